//! Tests of the HTTP transmissions API, with curl as the client.

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Posts a request with this API key, and returns the status and the response body.
async fn post(node: &Node, key: &str, request: &Value) -> Result<(u16, Value)> {
    let address = node.api.first().context("no listener")?;
    let url = format!("https://{address}/api/v1/transmissions");
    let authority = node.directory.join("ca.pem").display().to_string();
    let (key, request) = (format!("Authorization: {key}"), request.to_string());
    let arguments: &[&str] = &[
        "--silent",
        "--show-error",
        "--max-time",
        "30",
        "--cacert",
        &authority,
        "--header",
        &key,
        "--header",
        "Content-Type: application/json",
        "--data-binary",
        &request,
        "--write-out",
        "\n%{http_code}",
        &url,
    ];
    let text = run("curl", arguments).await?;
    let (answer, status) = text.rsplit_once('\n').context("no status")?;
    Ok((status.parse()?, serde_json::from_str(answer).with_context(|| answer.to_owned())?))
}

async fn start(directory: &TempDir, sink: &Sink) -> Result<Node> {
    let authority = TestCa::new("test")?;
    let certificate =
        authority.issue(&["mta.example", "127.0.0.1"])?.write(&directory.path().join("api.pem"))?;
    std::fs::write(directory.path().join("ca.pem"), authority.pem())?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\n\
         <transmissions-api>\n api-key secret-1\n log-requests yes\n\
         <transmissions-api-listener 127.0.0.1:0>\n  tls-certificate {}\n\
         </transmissions-api-listener>\n</transmissions-api>\n\
         <source {{transmissions-api}}>\n default-virtual-mta api\n</source>\n\
         <virtual-mta api>\n smtp-source-host 127.0.0.1 api.example\n</virtual-mta>\n\
         <acct-file acct.csv>\n records d\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        certificate.display(),
        sink.address.port()
    );
    Node::start(directory.path(), &config).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_from_curl_is_delivered_and_an_answered_one_may_be_sent_again() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = start(&directory, &sink).await?;
    let request = json!({
        "recipients": [{ "address": "a@x.example" }, { "address": "b@x.example" }],
        "campaign_id": "spring",
        "content": { "from": "Ann <ann@z.example>", "subject": "Hi", "text": "Grüße" },
    });
    let (status, answer) = post(&node, "secret-2", &request).await?;
    assert_eq!((status, answer["errors"][0]["code"].as_str()), (403, Some("403")));

    let (status, answer) = post(&node, "secret-1", &request).await?;
    ensure!(status == 200, "{answer}");
    assert_eq!(answer["results"]["total_accepted_recipients"], 2);
    for (own, other) in [("a@x.example", "b@x.example"), ("b@x.example", "a@x.example")] {
        let row = node.row("d", own).await?;
        let found = ["srcType", "jobId", "vmta", "orig"].map(|name| row[name].as_str());
        assert_eq!(found, ["api", "spring", "api", "ann@z.example"]);
        let messages = sink.messages();
        let mut own_ones = messages.iter().filter(|m| m.recipients[0].contains(own));
        let message = own_ones.next().context("not delivered")?;
        let text = String::from_utf8_lossy(&message.data);
        ensure!(text.contains(" with HTTP id ") && text.contains("\r\nDate: "), "{text}");
        ensure!(text.contains(&format!("To: <{own}>")) && !text.contains(other), "{text}");
        ensure!(own_ones.next().is_none(), "{own} received the message twice");
    }
    let line = "POST /api/v1/transmissions 200";
    eventually("the log", async || node.log().contains(line).then_some(())).await?;

    // The client has got its answer, so it means a second message.
    let request = json!({
        "recipients": [{ "address": "c@x.example" }],
        "return_path": "s@z.example",
        "content": { "email_rfc822": "Message-ID: <1@z.example>\nSubject: x\n\nhello" },
    });
    for _ in 0..2 {
        assert_eq!(post(&node, "secret-1", &request).await?.0, 200);
    }
    sink.wait_for(4).await;
    node.stop().await
}
