//! Tests of the transmissions API with SparkPost's Python client.

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::node::Node;
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

/// Takes the listener's address, the CA file and an idempotency key, and prints the result's id.
/// The client puts `https://` before its `base_uri`.
const SCRIPT: &str = r#"
import sys
from sparkpost import SparkPost
address, authority, key = sys.argv[1:]
api = SparkPost("secret-1", base_uri=address).transmissions
assert api.uri.startswith("https://127.0.0.1:"), api.uri
session = api.transport.sess
session.trust_env, session.verify = False, authority
session.headers["Idempotency-Key"] = key
results = api.send(
    recipients=[{"address": {"email": key + "@x.example"}, "substitution_data": {"name": "A & B"}}],
    cc=["cc-" + key + "@x.example"], from_email="Shop <s@z.example>", subject="Hi {{name}}",
    html="<p>{{name}}</p>", text=None, metadata={"order": 7}, transactional=True, track_opens=True,
    attachments=[{"name": "a.txt", "type": "text/plain", "data": "aGk="}])
assert "open_tracking" in results["warnings"][0]["description"], results
print(results["id"])
"#;

async fn send(node: &Node, key: &str) -> Result<String> {
    let address = node.api.first().context("no listener")?.to_string();
    let authority = node.directory.join("ca.pem").display().to_string();
    run("python3", &["-W", "ignore", "-c", SCRIPT, &address, &authority, key]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_personalised_request_is_delivered_once_although_it_is_repeated_after_a_restart()
-> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let authority = TestCa::new("test")?;
    let certificate =
        authority.issue(&["mta.example", "127.0.0.1"])?.write(&directory.path().join("api.pem"))?;
    std::fs::write(directory.path().join("ca.pem"), authority.pem())?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<transmissions-api>\n api-key secret-1\n\
         <transmissions-api-listener 127.0.0.1:0>\n  tls-certificate {}\n\
         </transmissions-api-listener>\n</transmissions-api>\n\
         <acct-file acct.csv>\n records d\n record-fields d *, header_X-Metadata\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        certificate.display(),
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    let id = send(&node, "one").await?;
    node.row("d", "cc-one@x.example").await?;
    let row = node.row("d", "one@x.example").await?;
    assert_eq!(row["header_X-Metadata"], r#"{"order":7}"#);
    let text = String::from_utf8_lossy(&sink.messages()[0].data).into_owned();
    ensure!(text.contains("Subject: Hi A & B") && text.contains("<p>A &amp; B</p>"), "{text}");
    node.stop().await?;

    let node = Node::restart(directory.path()).await?;
    assert_eq!(send(&node, "one").await?, id);
    assert_ne!(send(&node, "two").await?, id);
    for recipient in ["two@x.example", "cc-two@x.example"] {
        node.row("d", recipient).await?;
    }
    assert_eq!(sink.messages().len(), 4);
    node.stop().await
}
