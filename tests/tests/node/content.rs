//! Tests that making mail fit for SMTP changes neither its content nor its signatures. Python's
//! `email` package, OpenSSL and dkimpy read the results.

use std::fs;

use anyhow::{Context, Result, ensure};
use convoy_message::header_repair::{Repair, repair};
use convoy_message::transport::{self, Width};
use convoy_tests::client::submit;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::node::Node;
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

const TREES: usize = 200;
const HEADER: &str = "From: a@shop.example\r\nTo: u@to.example\r\n";

#[tokio::test]
async fn generated_mime_trees_decode_to_the_same_content() -> Result<()> {
    let directory = TempDir::new()?;
    let script = convoy_tests::package_directory().join("mime_trees.py").display().to_string();
    let (path, count) = (directory.path().display().to_string(), TREES.to_string());
    run("python3", &[&script, "write", &path, &count]).await?;
    for seed in 0..TREES {
        let mut message = fs::read(format!("{path}/{seed}.eml"))?;
        if let Some(Repair { text, rest }) = repair(&message) {
            message = [&text, &message[rest..]].concat();
        }
        for (form, width) in [("8bit", Width::EightBit), ("7bit", Width::SevenBit)] {
            fs::write(format!("{path}/{seed}.{form}"), transport::adapt(&message, width))?;
        }
    }
    run("python3", &[&script, "check", &path, &count]).await.map(drop)
}

/// A node that signs its mail and converts it for a server without 8BITMIME.
struct Site {
    directory: TempDir,
    keys: DkimKeys,
    sink: Sink,
    node: Node,
}

impl Site {
    async fn start() -> Result<Self> {
        let (directory, mut keys) = (TempDir::new()?, DkimKeys::new()?);
        let key = keys.key("own", "shop.example", "ed25519").await?;
        let mut behaviour = Behaviour::new(Tls::NotOffered);
        behaviour.extensions.retain(|extension| extension != "8BITMIME");
        let sink = Sink::start(behaviour).await?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\n{key}\
             <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n dkim-sign yes\n convert-to-7bit yes\n\
             </domain>\n",
            sink.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        Ok(Self { directory, keys, sink, node })
    }

    /// Returns the message as it arrives, and the validity of its DKIM signatures from the top.
    async fn relay(&self, message: &str) -> Result<(Vec<u8>, Vec<bool>)> {
        let count = self.sink.messages().len() + 1;
        submit(self.node.listeners[0], &["u@to.example"], message).await?;
        let data = self.sink.wait_for(count).await.pop().context("no message")?.data;
        let valid = self.keys.verify([data.as_slice()]).await?.remove(0);
        Ok((data, valid))
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn smime_signatures_survive_long_lines_and_conversion() -> Result<()> {
    let site = Site::start().await?;
    let [key, certificate, file] = ["key", "certificate", "file"].map(|name| site.path(name));
    let request = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=shop"];
    run("openssl", &[&request[..], &["-keyout", &key, "-out", &certificate]].concat()).await?;
    let long = "<p>some words</p> ".repeat(200);
    for text in [long.as_str(), "K\u{f6}ln"] {
        fs::write(&file, format!("Content-Type: text/html; charset=utf-8\r\n\r\n{text}\r\n"))?;
        let sign = ["smime", "-sign", "-in", &file, "-signer", &certificate, "-inkey", &key];
        let signed = run("openssl", &sign).await?;
        let (data, valid) = site.relay(&format!("{HEADER}Subject: {long}\r\n{signed}")).await?;
        assert_eq!(valid, [true]);
        let rest = String::from_utf8_lossy(&data).replace(&format!("\r\n{text}\r\n"), "");
        ensure!(transport::fits(rest.as_bytes(), Width::SevenBit), "{rest}");
        fs::write(&file, data)?;
        run("openssl", &["smime", "-verify", "-noverify", "-in", &file]).await?;
    }
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lines_stay_only_where_the_mail_needs_the_clients_signature() -> Result<()> {
    let mut site = Site::start().await?;
    // dkimpy signs with relaxed canonicalization for Ed25519 keys, and simple for RSA keys.
    site.keys.key("s", "relaxed.example", "ed25519").await?;
    site.keys.key("s", "simple.example", "rsa:2048").await?;
    site.keys.key("s", "shop.example", "ed25519").await?;
    let words = "word ".repeat(300) + "end";
    let long_body = format!("\r\n{words}\r\n");
    let long_field = format!("Subject: {words}\r\n\r\nhello\r\n");
    let converted = format!("\r\nK\u{f6}ln {words}\r\n");
    // The last two columns say which signatures are valid on arrival, and whether the message fits.
    for (author, signer, rest, footer, valid, fits) in [
        ("news.relaxed", "relaxed", &long_body, "", vec![true], false),
        ("relaxed", "relaxed", &long_body, "added after signing\r\n", vec![false], true),
        ("relaxed", "relaxed", &long_field, "", vec![true], true),
        ("simple", "simple", &long_field, "", vec![true], false),
        ("relaxed", "relaxed", &converted, "", vec![false], true),
        ("simple", "relaxed", &long_body, "", vec![true], false),
        ("shop", "shop", &long_body, "", vec![true, false], true),
    ] {
        let message = format!("From: a@{author}.example\r\n{rest}");
        let signed = site.keys.sign("s", &format!("{signer}.example"), &message).await? + footer;
        let (data, found) = site.relay(&signed).await?;
        let found = (found, transport::fits(&data, Width::SevenBit));
        assert_eq!(found, (valid, fits), "{}", String::from_utf8_lossy(&data));
    }
    site.node.stop().await
}
