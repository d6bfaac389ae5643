//! The scenarios `holds` and `deferrals`: mail that has worked starts to fail, beside mail that
//! still works.
//!
//! Three nodes with the settings of `mtad init` deliver one mailing. The same recipients are then
//! mailed again during an [`Incident`]. The run sees only what receivers and operators can see.

mod goals;
mod incident;
mod mail;
mod receivers;
mod replies;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use self::goals::Observations;
pub use self::incident::Incident;
use self::mail::{Mail, number_in};
use self::receivers::{Receivers, routes};
use crate::bench::internet::start_convoy;
use crate::client::Client;
use crate::cluster::{Cluster, fresh_directory};
use crate::network::Network;
use crate::node::{eventually, program};
use crate::rows;

const NODES: u8 = 3;
const SURVEY_TIME: Duration = Duration::from_secs(10);
/// The duration of the mailing before the incident.
const HEALTHY_TIME: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Incident {
    /// Runs the incident in this simulated process, logs the figures, and returns the missed goals.
    pub(super) async fn run(&self) -> Result<Vec<String>> {
        let mut network = Network::with_base([192, 0, 2])?;
        network.grow(NODES - 1)?;
        let (receivers, address) =
            (Receivers::start(self, &network).await?, network.address(self.node));
        let (mtad, directory) = (program("mtad"), fresh_directory("holds")?);
        let cluster = Box::pin(start_convoy(&mtad, NODES, network, &directory, &routes())).await?;
        let has_arrived = |mail: &Mail| receivers.log().arrivals.contains_key(&mail.number);
        let deliver = async |all: &[Mail], time| {
            submit(&cluster, all, time).await?;
            eventually("a healthy mailing", async || all.iter().all(has_arrived).then_some(()))
                .await
        };

        // Domain affinity decides which node delivers to a quiet receiver.
        deliver(&Mail::survey(self.node), SURVEY_TIME).await?;
        let clients = receivers.log().last_clients.clone();
        eprintln!("the client of each receiver: {clients:?}");
        let mut own: Vec<u8> =
            clients.keys().copied().filter(|it| clients[it] == address).collect();
        own.retain(|receiver| self.reaches(*receiver));
        ensure!(!own.is_empty(), "node {} delivers to none of the receivers", self.node);
        let (earlier, later) = Mail::draw(self, &own);
        deliver(&earlier, HEALTHY_TIME).await?;

        eprintln!("the incident begins: {self}");
        receivers
            .log()
            .unwanted
            .extend(later.iter().filter(|it| it.is_refused).map(|it| it.number));
        receivers.log().is_failing = true;
        let end = Instant::now() + self.duration + self.aftermath;
        let traffic = async {
            let accepted = submit(&cluster, &later, self.duration).await?;
            sleep_until(end).await;
            eprintln!("the last message is submitted, and a fault is repaired");
            receivers.log().is_failing = self.group.is_harmless();
            Ok(accepted)
        };
        let watching = async {
            let mut seen = Observations::default();
            while Instant::now() < end + self.drain_time() {
                sleep(POLL_INTERVAL).await;
                observe(&cluster, &mut seen).await?;
                let is_done =
                    |mail: &Mail| has_arrived(mail) || seen.bounces.contains(&mail.number);
                if later.iter().all(is_done) {
                    break;
                }
            }
            anyhow::Ok(seen)
        };
        let (accepted, mut seen) = tokio::try_join!(traffic, watching)?;

        if self.group.is_deferred() {
            sleep(POLL_INTERVAL).await;
            observe(&cluster, &mut seen).await?;
        }
        seen.accepted = accepted;
        seen.permanent = permanent_suppressions(&cluster).await?;
        let id = &cluster.member(self.node).id;
        Ok(goals::check(self, id, &later, &receivers.log(), &seen))
    }
}

/// Submits mail evenly within this time, and returns when each message was accepted.
async fn submit(cluster: &Cluster, all: &[Mail], time: Duration) -> Result<Vec<Instant>> {
    let (mut due, interval) = (Instant::now(), time / u32::try_from(all.len())?);
    let (mut clients, mut accepted) = ([const { None }; NODES as usize], Vec::new());
    'mail: for mail in all {
        due += interval;
        sleep_until(due).await;
        // Like a load balancer, the client turns to the next node if one refuses.
        for node in (0..NODES).map(|step| (mail.node + step) % NODES) {
            let client = &mut clients[usize::from(node)];
            match offer(client.take(), cluster.member(node).smtp, mail).await {
                Ok(open) => {
                    *client = Some(open);
                    accepted.push(Instant::now());
                    continue 'mail;
                }
                Err(error) => eprintln!("node {node} has refused {}: {error:#}", mail.to),
            }
        }
        bail!("all nodes have refused {}", mail.to);
    }
    Ok(accepted)
}

async fn offer(open: Option<Client>, listener: SocketAddr, mail: &Mail) -> Result<Client> {
    let mut client = if let Some(client) = open {
        client
    } else {
        let mut client = Client::connect(listener).await?;
        client.ehlo().await?;
        client
    };
    let (from, to) = (mail.sender(), &mail.to);
    let text = format!("From: {from}\nTo: {to}\nSubject: News\n\nThe news of the week.");
    let reply = client.message(&from, &[to], &text).await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(client)
}

/// Adds what the accounting files, the list of holds and the findings show now.
async fn observe(cluster: &Cluster, seen: &mut Observations) -> Result<()> {
    let rows = rows::read(&cluster.member(0).directory, "acct")?;
    ensure!(!rows.is_empty(), "the accounting files are empty");
    let bounces = rows.iter().filter(|row| row["type"] == "b");
    seen.bounces.extend(bounces.filter_map(|row| number_in(&row["orig"])));

    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    for hold in items(&cluster.json(0, &["wave", "list"]).await?["wave"]) {
        if hold["isTrial"] != true {
            seen.held_nodes.extend(hold["node"].as_str().map(str::to_owned));
        }
        seen.holds.insert(hold["id"].to_string(), hold);
    }
    let findings = cluster.json(0, &["top"]).await?["allFindings"].take();
    let identity = |it: &Value| ["name", "subject"].map(|key| it[key].as_str().map(str::to_owned));
    // The nodes share a self-signed certificate, and have no DKIM key for the senders.
    let mut others = items(&findings);
    others.retain(|it| it["name"] != "CertificateFaulty" && it["name"] != "SignaturesMissing");
    let all = others.iter().flat_map(identity).flatten().collect::<Vec<_>>().join(" ");
    if seen.findings.last().map_or(!all.is_empty(), |(_, last)| *last != all) {
        seen.findings.push((Instant::now(), all));
    }
    let findings = findings.to_string();
    let ids = (0..NODES).map(|node| cluster.member(node).id.clone());
    seen.named_nodes.extend(ids.filter(|id| findings.contains(&format!("\"{id} cannot "))));
    Ok(())
}

/// The number of suppressions without an expiry.
async fn permanent_suppressions(cluster: &Cluster) -> Result<usize> {
    let text = cluster.mtactl(0, &["suppress", "export"]).await?;
    let mut reader = csv::Reader::from_reader(text.as_bytes());
    let entries: Vec<rows::Row> = reader.deserialize().collect::<Result<_, _>>()?;
    Ok(entries.iter().filter(|entry| entry["expires"].is_empty()).count())
}
