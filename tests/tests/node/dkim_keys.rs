//! Tests of replicated DKIM keys: the `mtactl dkim` commands, sealing and signing.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::Node;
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
