//! Tests of one-click unsubscribe on a running node, with curl as the client.

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::node::Node;
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

#[tokio::test(flavor = "multi_thread")]
async fn a_link_works_after_a_crash_and_stops_further_mail() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let authority = TestCa::new("test")?;
    let certificate =
        authority.issue(&["mta.example", "127.0.0.1"])?.write(&directory.path().join("api.pem"))?;
    let ca_file = directory.path().join("ca.pem").display().to_string();
    std::fs::write(&ca_file, authority.pem())?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\none-click-unsubscribe yes\nunsubscribe-url https://u.example\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <transmissions-api>\n log-requests yes\n\
         <transmissions-api-listener 127.0.0.1:0>\n  tls-certificate {}\n\
         </transmissions-api-listener>\n</transmissions-api>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        certificate.display(),
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    node.submit("ann@x.example", "").await?;
    node.row("d", "ann@x.example").await?;
    let text = String::from_utf8_lossy(&sink.messages()[0].data).into_owned();
    let (_, rest) = text.split_once("List-Unsubscribe: <https://u.example").context("no link")?;
    let (path, _) = rest.split_once('>').context("the link does not end")?;
    node.kill().await?;

    let node = Node::restart(directory.path()).await?;
    let url = format!("https://{}{path}", node.api.first().context("no listener")?);
    let form = "List-Unsubscribe=One-Click";
    let arguments: &[&str] =
        &["--silent", "--fail", "--max-time", "30", "--cacert", &ca_file, "--form", form, &url];
    run("curl", arguments).await?;
    for form_of_request in [
        ["--request", "POST"].as_slice(),
        &["--data", form, "--header", "Transfer-Encoding: chunked"],
        &["--data", form, "--header", "Content-Type:", "--header", "Expect: 100-continue"],
        &["--data", form, "--header", "Content-Type: text/plain; charset=UTF-8"],
    ] {
        let common = ["--silent", "--fail", "--max-time", "30", "--cacert", &ca_file, &url];
        let arguments = [common.as_slice(), form_of_request].concat();
        run("curl", arguments.as_slice()).await?;
    }
    node.submit("ann@x.example", "").await?;
    let row = node.row("b", "ann@x.example").await?;
    ensure!(row["dsnDiag"].contains("(unsubscribe: "), "{row:?}");
    ensure!(!node.log().contains(path), "the log shows the token");
    node.stop().await
}
