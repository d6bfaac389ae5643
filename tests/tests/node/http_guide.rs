//! Runs the code blocks of `docs/how-to/send-over-http.md` against a node that `mtad init` has
//! configured. Only the directory and the listeners' addresses differ from the page.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use convoy_tests::dns;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::Command;

const GUIDE: &str = include_str!("../../../docs/how-to/send-over-http.md");

/// Acts as the reader of the guide.
struct Reader {
    /// Stands in for `/etc/convoy`.
    directory: PathBuf,
    api_port: u16,
    endpoint_port: u16,
}

impl Reader {
    /// Starts the node of the tutorial on free ports. It sends all mail to the sink.
    async fn start_node(&self, sink: &Sink) -> Result<Node> {
        let mut init = Command::new(program("mtad"));
        init.args(["init", "--domain", "example.com", "--host-name", "mx1.example.com"]);
        init.args(["--listen-address", "127.0.0.1", "--out"]).arg(&self.directory);
        for name in ["smtp", "submission", "tls", "cluster", "console", "metrics"] {
            init.arg(format!("--{name}-port")).arg(free_port()?.to_string());
        }
        let output = init.output().await?;
        ensure!(output.status.success(), "{output:?}");
        let file = self.directory.join("config");
        let config = format!(
            "{}name-server {}\n<domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
            std::fs::read_to_string(&file)?,
            dns::serve([].into()).await?,
            sink.address.port()
        );
        std::fs::write(&file, config)?;
        // The node's name is not in the DNS, so curl gets its address from this file.
        let curl = format!("noproxy = *\nresolve = mx1.example.com:{}:127.0.0.1\n", self.api_port);
        std::fs::write(self.directory.join(".curlrc"), curl)?;
        Node::restart(&self.directory).await
    }

    /// The guide's code blocks in order, with this test's directory and addresses.
    fn blocks(&self) -> Vec<String> {
        let blocks = GUIDE.split("```").skip(1).step_by(2);
        let contents = blocks.filter_map(|block| block.split_once('\n'));
        let adapted = contents.map(|(_language, text)| {
            text.replace("0.0.0.0", "127.0.0.1")
                .replace(":8443", &format!(":{}", self.api_port))
                .replace(":9000/", &format!(":{}/", self.endpoint_port))
                .replace(", 9000)", &format!(", {})", self.endpoint_port))
                .replace("/etc/convoy", &self.directory.to_string_lossy())
        });
        adapted.collect()
    }

    /// Runs commands in a shell that stops at the first failure, and returns their output.
    async fn shell(&self, commands: &str, token: &str) -> Result<String> {
        let output = Command::new("sh")
            .arg("-ec")
            .arg(format!("PATH=\"$PROGRAMS:$PATH\"\n{commands}"))
            .env("PROGRAMS", program(""))
            .env("MTACTL_SOCKET", self.directory.join("mtad.sock"))
            .env("CURL_HOME", &self.directory)
            .env("TOKEN", token)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await?;
        ensure!(output.status.success(), "{commands}\n{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// The rest of the line that begins with `label`.
fn value_after<'a>(label: &str, output: &'a str) -> Result<&'a str> {
    let value = output.lines().find_map(|line| line.strip_prefix(label));
    value.with_context(|| format!("no line begins with {label:?}:\n{output}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guide_leads_from_an_api_key_to_a_verified_webhook() -> Result<()> {
    let place = TempDir::new()?;
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = place.path().join("convoy");
    let reader = Reader { directory, api_port: free_port()?, endpoint_port: free_port()? };
    let node = reader.start_node(&sink).await?;
    let blocks = reader.blocks();
    let [enable, create, endpoint, send, response, record] = blocks.as_slice() else {
        bail!("this test does not know the guide's blocks: {blocks:#?}");
    };

    reader.shell(enable, "").await?;
    let created = reader.shell(create, "").await?;
    let token = value_after("Token: ", &created)?;
    let printed = place.path().join("printed");
    let _python = Command::new("python3")
        .arg("-c")
        .arg(endpoint)
        .env("SECRET", value_after("Secret: ", &created)?)
        .stdout(std::fs::File::create(&printed)?)
        .kill_on_drop(true)
        .spawn()?;
    for port in [reader.api_port, reader.endpoint_port] {
        let connect = async || TcpStream::connect(("127.0.0.1", port)).await.ok();
        eventually("a listener", connect).await?;
    }

    let first = reader.shell(send, token).await?;
    let answer: Value = serde_json::from_str(&first)?;
    let id = answer["results"]["id"].as_str().with_context(|| first.clone())?;
    let expected: Value = serde_json::from_str(&response.replace('…', id))?;
    assert_eq!(answer, expected);
    // A retry gets the first message's id, and the same key with another body is refused.
    assert_eq!(reader.shell(send, token).await?, first);
    let refused = reader.shell(&send.replace("Thank you", "Thanks"), token).await?;
    let refused: Value = serde_json::from_str(&refused)?;
    assert_eq!(refused["errors"][0]["code"], "422");

    let lines = async || std::fs::read_to_string(&printed).ok().filter(|it| it.ends_with('\n'));
    let received = eventually("a record", lines).await.with_context(|| node.log())?;
    assert_eq!(&received, record);
    let messages = sink.wait_for(1).await;
    assert_eq!(messages.len(), 1);
    let message = String::from_utf8_lossy(&messages[0].data);
    ensure!(message.contains("Subject: Order 1234\r\n"), "{message}");

    let url = format!("http://127.0.0.1:{}/", reader.endpoint_port);
    let unsigned = run("curl", &["-si", "--noproxy", "*", "--json", "[]", &url]).await?;
    ensure!(unsigned.starts_with("HTTP/1.0 401"), "{unsigned}");
    node.stop().await
}
