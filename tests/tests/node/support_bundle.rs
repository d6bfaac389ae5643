//! Tests of `mtactl support-bundle`. The test's DNS server knows no name, so `doctor` probes no
//! host.

use std::collections::HashMap;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::dns;
use convoy_tests::node::Node;

const CONFIG: &str = "smtp-listener 127.0.0.1:0
# The old one was planted-comment.
<smtp-user ann>
 password planted-word
</smtp-user>
<source 127.0.0.0/8>
 always-allow-relaying yes
 log-commands yes
 log-data yes
</source>
<domain pipe.example>
 type pipe
 command \"/bin/true planted-argument\"
</domain>
<domain inbox.example>
 type discard
 log-messages yes
</domain>
";

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_describes_the_node_without_secrets_recipients_or_bodies() -> Result<()> {
    let (directory, names) = (tempfile::tempdir()?, dns::serve(HashMap::new()).await?);
    let node = Node::start(directory.path(), &format!("name-server {names}\n{CONFIG}")).await?;
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    let message = "Subject: planted title\n\nplanted body";
    client.message("planted-from@shop.example", &["planted-to@inbox.example"], message).await?;
    drop(client);
    node.wait_for_log("planted body").await?;
    node.mtactl(&["suppress", "add", "planted-gone@inbox.example"]).await?;
    node.mtactl(&["history", "--job", "planted"]).await.ok();
    node.wait_for_log("planted: searched").await?;

    let path = directory.path().join("support.txt");
    let file = path.to_str().context("the path is not UTF-8")?;
    let command = ["support-bundle", file, "--probe", "probe.example"];
    node.mtactl(&command).await?;
    let text = std::fs::read_to_string(&path)?;
    ensure!(!text.contains("planted"), "{text}");
    for part in ["= status =", "= doctor =", "log-data yes", "convoy_ready", "listening on"] {
        ensure!(text.contains(part), "no {part} in {text}");
    }
    ensure!(path.metadata()?.permissions().mode() & 0o777 == 0o600);
    ensure!(node.mtactl(&command).await.is_err_and(|error| error.to_string().contains("exists")));
    ensure!(std::fs::read_to_string(&path)? == text);
    node.stop().await
}
