//! The tenant `shop`, which each fixture from format 3 on has beside the two customers. It uses
//! what format 3 added.

mod check;
mod write;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::Sink;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{WRITTEN_AT_MS, Writer, close, customers, deliver_mail, launch_at, open_with};
use crate::customer::Access;
use crate::{release_program, words};

/// The file in the fixture that has the [`Notes`].
const NOTES_FILE: &str = "shop.json";
/// The wall clock of the node that opens the fixture. Most of the postponed mail is not yet due.
/// Until the machine that wrote the fixture reboots, a node there continues from its saved time.
const OPENED_AT_MS: i64 = WRITTEN_AT_MS + 6 * 3_600_000;
/// The provider that throttles a sender domain.
const PROVIDER: &str = "sender.shaped.test";
/// The keys of an output whose values change with time, or depend on the order in which a node
/// has read events, and the warnings, which are not stored.
const CHANGING: [&str; 5] = ["warning", "waitingFor", "waitingSince", "nextRetry", "retries"];

/// The output of commands that show the stored data.
pub(super) type Shown = BTreeMap<String, Value>;

/// What the release has answered while it wrote the fixture.
#[derive(Default, Deserialize, Serialize)]
struct Notes {
    /// The token of each API key, by its scope.
    tokens: BTreeMap<String, String>,
    webhook_secret: String,
    transmission_id: String,
    import_id: String,
    shown: Shown,
}

/// The JSON output of a command, whose times do not depend on the machine's zone.
pub(super) async fn show(node: &Access<'_>, line: &str) -> Result<Value> {
    let [mtactl, socket] =
        [&node.mtactl, &node.node.directory.join("mtad.sock")].map(|it| it.display().to_string());
    let command = ["TZ=UTC", &mtactl, "--socket", &socket, "--json"];
    let text = run("env", &[&command[..], &words(line)].concat()).await?;
    Ok(serde_json::from_str::<Value>(&text)?["data"].take())
}

/// The output of each command, at a moment when it does not warn that accounting is behind.
pub(super) async fn show_all(node: &Access<'_>, lines: &[&str]) -> Result<Shown> {
    let mut shown = Shown::new();
    let is_complete = |output: &Value| output["warning"].as_str().is_none_or(str::is_empty);
    for line in lines {
        let complete = async || show(node, line).await.ok().filter(is_complete);
        shown.insert((*line).to_owned(), eventually(line, complete).await?);
    }
    Ok(shown)
}

pub(super) async fn run_all(node: &Access<'_>, lines: &[&str]) -> Result<()> {
    for line in lines {
        node.mtactl(&words(line)).await?;
    }
    Ok(())
}

/// The places at which `found` lacks something that `expected` has. It may have further keys.
fn differences(place: &str, expected: &Value, found: &Value) -> Vec<String> {
    let below =
        |key: &str, expected, found| differences(&format!("{place}/{key}"), expected, found);
    match (expected, found) {
        (Value::Object(expected), Value::Object(_)) => {
            let stored = expected.iter().filter(|(key, _)| !CHANGING.contains(&key.as_str()));
            stored.flat_map(|(key, value)| below(key, value, &found[key])).collect()
        }
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            let pairs = expected.iter().zip(found).enumerate();
            pairs
                .flat_map(|(n, (expected, found))| below(&n.to_string(), expected, found))
                .collect()
        }
        _ if expected == found => Vec::new(),
        _ => vec![format!("{place} is {found}, not {expected}")],
    }
}

/// Waits until every command shows what it showed in the release.
pub(super) async fn check_shown(node: &Access<'_>, in_release: &Shown) -> Result<()> {
    let mut wrong = Vec::new();
    let waited = eventually("the stored data", async || {
        let mut found = Vec::new();
        for (line, expected) in in_release {
            let shown = show(node, line).await.unwrap_or_else(|it| it.to_string().into());
            found.extend(differences(&format!("{line}: "), expected, &shown));
        }
        wrong = found;
        wrong.is_empty().then_some(())
    });
    waited.await.with_context(|| wrong.join("\n"))
}

/// Makes a REST request with this token, and checks the response's status.
pub(super) async fn rest(
    (port, token): (u16, &str),
    path: &str,
    options: &[&str],
    status: u16,
) -> Result<Value> {
    let url = format!("http://127.0.0.1:{port}/api/v1{path}");
    let key = format!("Authorization: Bearer {token}");
    let usual = ["--noproxy", "*", "-sS", "--max-time", "60", "-w", "\n%{http_code}", "-H", &key];
    let response = run("curl", &[&usual[..], options, &[&url]].concat()).await?;
    let body = response.strip_suffix(&format!("\n{status}"));
    Ok(serde_json::from_str(body.with_context(|| format!("{path}: {response}"))?)?)
}

/// Starts the release with `shared` added to the shared configuration, and lets it store the
/// customers. Returns it with its REST port.
pub(super) async fn begin_fixture(directory: &Path, shared: &str) -> Result<(Writer, u16)> {
    let rest_port = free_port()?;
    let (own, shared) = (format!("http-mgmt-port {rest_port}\n"), write::config() + shared);
    Ok((Box::pin(customers::write(directory, &own, &shared)).await?, rest_port))
}

/// Lets the release store the tenant, and archives the fixture with the files `more`.
pub(super) async fn finish_fixture(writer: Writer, fixture: &str, more: &[&str]) -> Result<()> {
    let node = customers::access(&writer.node, release_program("mtactl")?);
    let notes = Box::pin(write::shop(&node)).await?;
    std::fs::write(node.files.join(NOTES_FILE), serde_json::to_string(&notes)?)?;
    writer.archive(fixture, &[&[customers::FILE, NOTES_FILE], more].concat()).await
}

/// A node of this tree that has opened a fixture.
pub(super) struct Opened {
    pub(super) node: Node,
    pub(super) sink: Sink,
    pub(super) rest_port: u16,
}

impl Opened {
    pub(super) async fn start(fixture: &str, directory: &Path) -> Result<Self> {
        let rest_port = free_port()?;
        let own =
            format!("http-mgmt-port {rest_port}\n{}", customers::node_config(directory).await?);
        let (node, sink) = open_with(fixture, &launch_at(directory, OPENED_AT_MS)?, &own).await?;
        Ok(Self { node, sink, rest_port })
    }

    pub(super) fn access(&self) -> Access<'_> {
        customers::access(&self.node, program("mtactl"))
    }

    /// Checks the tenant, the customers and the mail of every fixture.
    pub(super) async fn check(&self) -> Result<()> {
        let Self { node, sink, rest_port } = self;
        let notes = serde_json::from_slice(&std::fs::read(node.directory.join(NOTES_FILE))?)?;
        let shop = check::Shop { node: &self.access(), sink, rest_port: *rest_port, notes };
        Box::pin(shop.check()).await?;
        node.mtactl(&words("list --queue deferred.example/* --retry-now")).await?;
        deliver_mail(node, sink).await?;
        customers::check(node, sink).await
    }

    /// Checks that the store has reached the oldest level that is served, raises it further,
    /// and stops the node.
    pub(super) async fn finish_upgrade(self) -> Result<()> {
        let before = self.node.json(&words("cluster upgrade")).await?;
        ensure!(before["level"] == convoy_state::format::OLDEST_LEVEL, "{before}");
        let finished = self.node.json(&words("cluster upgrade --finish")).await?;
        ensure!(finished["raised"] == true, "{finished}");
        close(self.node).await
    }
}
