//! Tests of replicated DKIM keys: the `mtactl dkim` commands, sealing and signing.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::Node;
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

const FROM: &str = "From: news@shop.example\n";

fn write_sealing_key(path: &Path, number: u8) -> Result<()> {
    Ok(std::fs::write(path, format!("{number:064x}\n"))?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verified_key_signs_during_a_rotation_and_only_with_its_sealing_key() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    dkim_keys.key("old", "shop.example", "ed25519").await?;
    let (name, record) = dkim_keys.records.iter().next().context("no DNS record")?;
    let text: &'static str = String::leak(record.clone());
    let zone = HashMap::from([(&*String::leak(name.clone()), Entry::Text(text))]);
    let names = dns::serve(zone).await?;
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let sealing = dkim_keys.path("sealing.key");
    write_sealing_key(&sealing, 1)?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {names}\nsealing-key-file {}\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n dkim-sign yes\n</domain>\n",
        sealing.display(),
        sink.address.port()
    );
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), &config).await?;

    let file = dkim_keys.path("old.shop.example.pem").display().to_string();
    let said = node.mtactl(&["dkim", "import", "shop.example", &file, "--selector", "old"]).await?;
    ensure!(said.contains("shop.example/old, which is active"), "{said}");
    let said = node.mtactl(&["dkim", "rotate", "shop.example", "--selector", "new"]).await?;
    ensure!(said.starts_with("new._domainkey.shop.example. IN TXT ( \"v=DKIM1; "), "{said}");
    ensure!(node.mtactl(&["dkim", "verify", "shop.example/new"]).await.is_err());
    node.mtactl(&["dkim", "check", "shop.example"]).await?;

    node.submit("user@to.example", FROM).await?;
    let messages = sink.wait_for(1).await;
    let verified = dkim_keys.verify(messages.iter().map(|message| message.data.as_slice())).await?;
    assert_eq!(verified, [[true]]);

    write_sealing_key(&sealing, 2)?;
    node.mtactl(&["reload"]).await?;
    let said = node.mtactl(&["status"]).await?;
    ensure!(said.contains("cannot open 2 DKIM key(s)"), "{said}");
    node.stop().await
}

/// Lets Rspamd generate an Ed25519 key. Returns the content of its file and its DNS record.
async fn key_of_rspamd(path: &Path) -> Result<(String, String)> {
    let file = path.display().to_string();
    let said = run("rspamadm", &["dkim_keygen", "-t", "ed25519", "-k", &file]).await?;
    let public = said.split('"').find(|part| part.starts_with("p=")).context("no record")?;
    Ok((std::fs::read_to_string(path)?, format!("v=DKIM1; k=ed25519; {public}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn raw_ed25519_keys_sign_from_every_source() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    let (file, seed_file) = (dkim_keys.path("rspamd.key"), dkim_keys.path("dkimpy.key"));
    let (pair, record) = key_of_rspamd(&file).await?;
    let seed = BASE64_STANDARD.encode(&BASE64_STANDARD.decode(pair.trim())?[..32]);
    std::fs::write(&seed_file, format!("\u{feff}{seed}\r\n"))?;
    let sources = ["file", "inline", "imported", "header"];
    for source in sources {
        dkim_keys.records.insert(format!("s._domainkey.{source}.example"), record.clone());
    }
    let zone = HashMap::from([("s._domainkey.imported.example", Entry::Text(record.leak()))]);
    let names = dns::serve(zone).await?;
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let sealing = dkim_keys.path("sealing.key");
    write_sealing_key(&sealing, 1)?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {names}\nsealing-key-file {}\n\
         domain-key s, file.example, {}\ndomain-key-inline s inline.example {seed}\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n process-x-dkim-key yes\n\
         process-x-dkim-options yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n dkim-sign yes\n</domain>\n",
        sealing.display(),
        file.display(),
        sink.address.port()
    );
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), &config).await?;
    let seed_file = seed_file.display().to_string();
    let import = ["dkim", "import", "imported.example", &seed_file, "--selector", "s"];
    let said = node.mtactl(&import).await?;
    ensure!(said.contains("imported.example/s, which is active"), "{said}");

    let own_key = format!("X-DKIM-Options: s=s; d=header.example\nX-DKIM-Key: {}\n", pair.trim());
    for source in sources {
        let more = if source == "header" { own_key.as_str() } else { "" };
        node.submit("user@to.example", &format!("From: news@{source}.example\n{more}")).await?;
    }
    let messages = sink.wait_for(sources.len()).await;
    let verified = dkim_keys.verify(messages.iter().map(|message| message.data.as_slice())).await?;
    assert_eq!(verified, [[true]; 4]);
    node.stop().await
}
