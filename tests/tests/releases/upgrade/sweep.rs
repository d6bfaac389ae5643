//! Runs every command of `readings.txt` in a cluster of mixed versions, and compares the results
//! with the expected ones.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use convoy_tests::cluster::Cluster;
use convoy_tests::rows;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::Version::{self, New, Old};
use super::readings::{self, Check, Reading, Test, select};
use super::stock::Stock;
use crate::words;

/// How long the nodes may take to show the expected state. The history and the figures of other
/// nodes lag, most of all after a change of leaders.
const SETTLING_TIME: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The commands of which a node runs only a few at a time. Others take all routes at once.
const EXCLUSIVE: [&str; 4] = ["audit", "backup", "doctor", "preflight"];
/// The number of characters of an output that a mismatch quotes.
const QUOTED_CHARACTERS: usize = 1500;

/// The program that asks, the node that it asks, and whether it uses the cluster listener.
#[derive(Clone, Copy, Debug)]
struct Route {
    mtactl: Version,
    node: Version,
    is_remote: bool,
}

const ROUTES: [Route; 5] = [
    Route { mtactl: Old, node: Old, is_remote: false },
    Route { mtactl: Old, node: New, is_remote: false },
    Route { mtactl: New, node: Old, is_remote: false },
    Route { mtactl: New, node: New, is_remote: false },
    // The cluster listener refuses an unknown call with another status than the socket does.
    Route { mtactl: New, node: Old, is_remote: true },
];

/// The parts of the output that must be the same on all routes, or the mismatch of one route.
type RouteResult = Result<Vec<Value>, String>;

/// The result of one run of `mtactl`.
struct Answer {
    status: Option<i32>,
    output: String,
    errors: String,
}

impl Answer {
    fn data(&self) -> Value {
        serde_json::from_str::<Value>(&self.output).map_or(Value::Null, |mut it| it["data"].take())
    }

    fn lacks_a_node(&self) -> bool {
        let has_line = |text: &str| text.lines().any(|line| line.starts_with("missing: n"));
        has_line(&self.output) || has_line(&self.errors) || self.output.contains("\"missing\":[{")
    }

    fn mismatch(&self, what: &str) -> String {
        let text = format!("{}{}", self.errors, self.output);
        let quoted: String = text.chars().take(QUOTED_CHARACTERS).collect();
        format!("{what}; it exited with {:?} after: {}", self.status, quoted.trim_end())
    }
}

/// A cluster with a node of the release and one of this tree.
pub(super) struct Sweep<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) stock: &'a Stock,
    pub(super) old: u8,
    pub(super) new: u8,
}

impl Sweep<'_> {
    /// Returns all mismatches that remain once the cluster has had time to settle.
    pub(super) async fn run(&self) -> Result<Vec<String>> {
        let (mut pending, _) = readings::load()?;
        let (start, count) = (Instant::now(), pending.len());
        let mut deadline = None;
        loop {
            let mut mismatches = Vec::new();
            for reading in std::mem::take(&mut pending) {
                let found = self.check(&reading).await?;
                pending.extend((!found.is_empty()).then_some(reading));
                mismatches.extend(found);
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + SETTLING_TIME);
            if pending.is_empty() || Instant::now() > deadline {
                eprintln!("{count} commands were checked in {:.0?}", start.elapsed());
                mismatches.iter().for_each(|mismatch| eprintln!("{mismatch}"));
                return Ok(mismatches);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs a command on all routes, and returns its mismatches.
    async fn check(&self, reading: &Reading) -> Result<Vec<String>> {
        let is_exclusive = EXCLUSIVE.contains(&words(&reading.line)[0]);
        let turns = Semaphore::new(if is_exclusive { 1 } else { ROUTES.len() });
        let check = async |route| {
            let _turn = turns.acquire().await?;
            self.check_route(reading, route).await
        };
        let [a, b, c, d, e] = ROUTES.map(|route| Box::pin(check(route)));
        let verdicts: [RouteResult; 5] = tokio::try_join!(a, b, c, d, e)?.into();
        let (mut mismatches, mut first) = (Vec::new(), None);
        for (route, verdict) in ROUTES.iter().zip(&verdicts) {
            let mismatch = match verdict {
                Ok(parts) if parts.is_empty() || parts == *first.get_or_insert(parts) => continue,
                Ok(parts) => {
                    format!("{:.400} differs from the first route", json!(parts).to_string())
                }
                Err(mismatch) => mismatch.clone(),
            };
            mismatches.push(format!("mtactl {} ({route:?}): {mismatch}", reading.line));
        }
        Ok(mismatches)
    }

    async fn check_route(&self, reading: &Reading, route: Route) -> Result<RouteResult> {
        let text = self.ask(reading, route, &[]).await?;
        let (mut status, mut tests) = (0, Vec::new());
        for check in &reading.checks {
            match check {
                Check::Exit(expected) => status = *expected,
                Check::Output(part, test) => tests.push((part, test)),
            }
        }
        let needs_json = tests.iter().any(|(part, _)| part.is_empty() || part.starts_with('/'));
        let json =
            if needs_json { Some(self.ask(reading, route, &["--json"]).await?) } else { None };
        for answer in std::iter::once(&text).chain(&json) {
            if answer.status != Some(status) || answer.lacks_a_node() {
                return Ok(Err(answer.mismatch(&format!("expected {status} and all nodes"))));
            }
        }
        let data = json.as_ref().map(Answer::data).unwrap_or_default();
        let (mut failed, mut compared) = (Vec::new(), Vec::new());
        for (part, test) in tests {
            let value = match part.as_str() {
                "text" => json!(text.output),
                "errors" => json!(text.errors),
                _ => select(&data, part),
            };
            if !passes(test, &value) {
                failed.push(format!("{part} {test:?} fails for {:.400}", value.to_string()));
            }
            compared.extend(matches!(test, Test::Same).then_some(value));
        }
        let mismatch = || json.as_ref().unwrap_or(&text).mismatch(&failed.join(", "));
        Ok(failed.is_empty().then_some(compared).ok_or_else(mismatch))
    }

    async fn ask(&self, reading: &Reading, route: Route, options: &[&str]) -> Result<Answer> {
        let member = self.cluster.member(if route.node == Old { self.old } else { self.new });
        let mut command = Command::new(route.mtactl.program("mtactl")?);
        if route.is_remote {
            command.args(["--credentials", "operator.pem", "--node", &member.peer.to_string()]);
        } else {
            command.arg("--socket").arg(member.directory.join("mtad.sock"));
        }
        command.args(options);
        for word in words(&reading.line) {
            match word {
                "$MESSAGE" => command.arg(&self.stock.message),
                "$ACCOUNTING" => command.args(rows::files(&member.directory, "acct")?),
                "$NEW_FILE" => command.arg(format!("output-{}", rand::random::<u64>())),
                _ => command.arg(word.replace('~', " ")),
            };
        }
        command.current_dir(&self.stock.files).stdin(Stdio::null()).kill_on_drop(true);
        let ended = timeout(COMMAND_TIMEOUT, command.output()).await;
        let ended = ended.with_context(|| format!("mtactl {} timed out", reading.line))??;
        let [output, errors] =
            [&ended.stdout, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok(Answer { status: ended.status.code(), output, errors })
    }
}

/// Whether a part of the output passes a test. The caller compares the routes.
fn passes(test: &Test, value: &Value) -> bool {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match test {
        Test::Equals(expected) => value == expected,
        Test::Has(part) => text.contains(part),
        Test::Lacks(part) => !value.is_null() && !text.contains(part),
        Test::Same => !["", "null", "[]"].contains(&text.as_str()),
    }
}
