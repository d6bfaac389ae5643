//! The benchmark of the ways of submission: the CPU time that the same mail costs one node through
//! each of them. The node stores each message and discards it.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_proto::submission::SubmitRequest;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::flow::Workload;
use super::noisy::clients::{Client as HttpClient, request};
use super::objects::node_directory;
use super::results::{Metric, Sample};
use super::source::{Amount, SERVER_NAME};
use super::testbed::Testbed;
use super::usage::Usage;
use crate::client::Client;
use crate::node::mtactl;
use crate::objects::Objects;

/// The lines for Convoy's configuration.
pub(super) const LINES: &str =
    "pickup pickup pickup-bad\n<domain discard.example>\n type discard\n</domain>";
const SENDER: &str = "news@bench.example";
/// The recipients of one merge or template.
const BATCH: usize = 250;
const LINKS: usize = 24;
/// Stands for the reader's number in the page.
const READER: &str = "@@";

#[derive(Clone, Copy)]
enum Way {
    Smtp,
    Merge,
    Http,
    Template,
    Grpc,
    Pickup,
}

struct Submitter<'a> {
    stage: &'a Testbed<'a>,
    directory: PathBuf,
    key: String,
    html: String,
    /// The lines of the attachment in base64, or nothing.
    file: String,
}

/// The first of the workload's sizes is that of the HTML, and the second that of an attachment.
pub(super) async fn ways(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let directory = node_directory(stage)?.to_owned();
    // The node does this only at its first scan.
    std::fs::create_dir_all(directory.join("pickup"))?;
    let created = mtactl(&directory, &["apikey", "create", "bench", "--scope", "send"]).await?;
    let key = created.split_whitespace().find(|it| it.starts_with("cvy_")).context("no key")?;
    let rng = &mut StdRng::seed_from_u64(stage.bench.seed.into());
    let (html, mut file) = (page(rng, workload.sizes[0]), String::new());
    let bytes: Vec<u8> =
        (0..workload.sizes.get(1).map_or(0, |it| *it)).map(|_| rng.random()).collect();
    bytes.chunks(57).for_each(|line| file += &(STANDARD.encode(line) + "\r\n"));
    let submitter = Submitter { stage, directory, key: key.to_owned(), html, file };
    let Amount::Messages(count) = workload.amount else { anyhow::bail!("use --messages") };
    let (count, mut sample) = (count as usize, Sample::default());
    let base = submitter.cost(Way::Smtp, 0..count).await?;
    sample.metrics.insert(Metric::Cpu, base * 1e6 / count as f64);
    let others = [
        (Way::Merge, Metric::MergeCost),
        (Way::Http, Metric::HttpCost),
        (Way::Template, Metric::TemplateCost),
        (Way::Grpc, Metric::GrpcCost),
        (Way::Pickup, Metric::PickupCost),
    ];
    for (round, (way, metric)) in (1..).zip(others) {
        let cost = submitter.cost(way, round * count..(round + 1) * count).await?;
        sample.metrics.insert(metric, cost / base);
    }
    Ok(sample)
}

/// HTML with personal links.
fn page(rng: &mut StdRng, bytes: usize) -> String {
    let (mut html, mut next_link) = (String::new(), 0);
    while html.len() < bytes {
        if html.len() >= next_link {
            html += &format!("<a href=\"https://bench.example/c/{READER}\">more</a>\r\n");
            next_link += (bytes / LINKS).max(500);
        }
        let letter = |rng: &mut StdRng| char::from(b"etaoinshrdlu  "[rng.random_range(0..14)]);
        let line: String = (0..rng.random_range(40..100)).map(|_| letter(rng)).collect();
        html += &format!("<p>{line}</p>\r\n");
    }
    html
}

fn address(reader: impl std::fmt::Display) -> String {
    format!("r{reader}@discard.example")
}

impl Submitter<'_> {
    /// The node's CPU time in seconds until the mail of these readers has left.
    async fn cost(&self, way: Way, readers: Range<usize>) -> Result<f64> {
        let running = &self.stage.running;
        let (before, readers) = (Usage::of(&running.processes), Vec::from_iter(readers));
        match way {
            Way::Smtp | Way::Merge => self.by_smtp(way, &readers).await?,
            Way::Http | Way::Template => self.by_http(way, &readers).await?,
            Way::Grpc => self.by_grpc(&readers).await?,
            Way::Pickup => self.by_pickup(&readers)?,
        }
        let has_files = || std::fs::read_dir(self.directory.join("pickup")).map(Iterator::count);
        while has_files()? > 0 || running.queued().await? > 0 {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(Usage::of(&running.processes).since(before).cpu.as_secs_f64())
    }

    fn message(&self, reader: &str) -> String {
        let head =
            format!("From: {SENDER}\r\nTo: {}\r\nSubject: News {reader}\r\n", address(reader));
        let part = format!("Content-Type: text/html\r\n\r\n{}", self.html.replace(READER, reader));
        if self.file.is_empty() {
            return head + &part;
        }
        format!(
            "{head}Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n{part}--b\r\n\
             Content-Type: application/pdf\r\nContent-Transfer-Encoding: base64\r\n\r\n{}--b--\r\n",
            self.file
        )
    }

    async fn by_smtp(&self, way: Way, readers: &[usize]) -> Result<()> {
        let mut client = Client::connect(self.stage.running.listeners[0]).await?;
        client.ehlo().await?;
        let mut client = client.starttls(SERVER_NAME, Arc::clone(&self.stage.bench.client)).await?;
        client.ehlo().await?;
        for batch in readers.chunks(if matches!(way, Way::Merge) { BATCH } else { 1 }) {
            let (commands, accepted, reader) = if matches!(way, Way::Merge) {
                let mut lines = format!("XMRG FROM:<{SENDER}>\r\n");
                for n in batch {
                    write!(lines, "XDFN n={n}\r\nRCPT TO:<{}>\r\n", address(n))?;
                }
                (lines + "XPRT 1 LAST\r\n", 1 + 2 * batch.len(), "[n]".to_owned())
            } else {
                let to = address(batch[0]);
                (
                    format!("MAIL FROM:<{SENDER}>\r\nRCPT TO:<{to}>\r\nDATA\r\n"),
                    2,
                    batch[0].to_string(),
                )
            };
            client.raw(commands.as_bytes()).await?;
            for code in std::iter::repeat_n(250, accepted).chain([354]) {
                client.expect(code).await?;
            }
            client.raw((self.message(&reader) + ".\r\n").as_bytes()).await?;
            client.expect(250).await?;
        }
        client.send("QUIT").await
    }

    async fn by_http(&self, way: Way, readers: &[usize]) -> Result<()> {
        let api = self.stage.noisy.as_ref().context("the workload has no HTTP API")?.api;
        let mut wire =
            HttpClient { api, tls: Arc::clone(&self.stage.bench.client) }.connect().await?;
        let is_template = matches!(way, Way::Template);
        for batch in readers.chunks(if is_template { BATCH } else { 1 }) {
            let reader = if is_template { "{{n}}".to_owned() } else { batch[0].to_string() };
            let recipient = |n: &usize| {
                let data = is_template.then(|| json!({"n": n.to_string()}));
                json!({"address": address(n), "substitution_data": data})
            };
            let file = json!({"name": "a.pdf", "type": "application/pdf", "data": self.file});
            let body = json!({
                "recipients": Value::from_iter(batch.iter().map(recipient)),
                "content": {
                    "from": SENDER,
                    "subject": format!("News {reader}"),
                    "html": self.html.replace(READER, &reader),
                    "attachments": Vec::from_iter((!self.file.is_empty()).then_some(file)),
                },
            });
            wire.write(&request(&self.key, &body.to_string())).await?;
            while !wire.ahead().trim_ascii_end().ends_with(b"}") {
                wire.fill().await?;
            }
            let response = String::from_utf8_lossy(wire.ahead()).into_owned();
            ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
            wire.take(wire.ahead().len());
        }
        Ok(())
    }

    async fn by_grpc(&self, readers: &[usize]) -> Result<()> {
        let mut client =
            Objects::connect(&self.directory, Duration::from_secs(60)).await?.submission();
        for n in readers {
            let request = SubmitRequest {
                sender: SENDER.to_owned(),
                recipients: vec![address(n)],
                message: self.message(&n.to_string()).into_bytes().into(),
                ..SubmitRequest::default()
            };
            client.submit(request).await?;
        }
        Ok(())
    }

    fn by_pickup(&self, readers: &[usize]) -> Result<()> {
        let draft = self.directory.join("draft");
        for n in readers {
            let envelope = format!("x-sender: {SENDER}\r\nx-receiver: {}\r\n", address(n));
            std::fs::write(&draft, envelope + &self.message(&n.to_string()))?;
            std::fs::rename(&draft, self.directory.join(format!("pickup/{n}")))?;
        }
        Ok(())
    }
}
