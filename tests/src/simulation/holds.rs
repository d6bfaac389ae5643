//! The scenarios `holds`, `holds-compared` and `deferrals`: mail that has worked starts to fail,
//! beside mail that still works.
//!
//! Three nodes with the settings of `mtad init` deliver one mailing. The same recipients are then
//! mailed again during an [`Incident`]. The run sees only what receivers and operators can see.

mod comparison;
mod goals;
mod incident;
mod mail;
mod receivers;
mod replies;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

pub use self::comparison::{Fate, harm, may_be_harmed};
use self::goals::Observations;
use self::incident::Group;
pub use self::incident::Incident;
use self::mail::{Mail, number_in};
use self::receivers::{Receivers, routes};
use crate::bench::internet::start_convoy;
use crate::client::Client;
use crate::cluster::{Cluster, STEADY_LEADERS, fresh_directory};
use crate::network::Network;
use crate::node::{eventually, program};
use crate::rows;

const NODES: u8 = 3;
/// The last octet of the first address of a pool.
const FIRST_SOURCE: u8 = 101;
const SURVEY_TIME: Duration = Duration::from_secs(10);
/// The duration of the mailing before the incident.
const HEALTHY_TIME: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Incident {
    /// The shared configuration beyond that of `mtad init`, and the clients that are refused.
    fn prepare(&self, network: &Network) -> Result<(String, Vec<IpAddr>)> {
        // No node fails, and heartbeats take most of a run's CPU time.
        let (mut lines, next) = (STEADY_LEADERS.to_owned() + &routes(), (self.node + 1) % NODES);
        if self.comparison.is_some_and(|it| it.is_baseline) {
            lines += "\nhold-failing-mail no";
        }
        let failing = match self.group {
            Group::TwoNodes => vec![network.address(self.node), network.address(next)],
            Group::PoolAddress => {
                let mut pool = String::new();
                for node in 0..NODES {
                    let address = network.add_address(node, FIRST_SOURCE + node)?;
                    lines += &format!(
                        "\n<virtual-mta v{node}>\n smtp-source-host {address} out.example\n</virtual-mta>"
                    );
                    pool += &format!(" virtual-mta v{node}\n");
                }
                lines += &format!(
                    "\n<virtual-mta-pool all>\n{pool}</virtual-mta-pool>\n<source 0/0>\n default-virtual-mta all\n</source>"
                );
                vec![network.on(FIRST_SOURCE + self.node)]
            }
            group => Vec::from_iter(group.is_node().then(|| network.address(self.node))),
        };
        Ok((lines, failing))
    }

    /// Runs the incident in this simulated process, logs the figures, and returns the missed goals.
    pub(super) async fn run(&self, fates: &mut Vec<Fate>) -> Result<Vec<String>> {
        let mut network = Network::with_base([192, 0, 2])?;
        network.grow(NODES - 1)?;
        let ((lines, failing), address) = (self.prepare(&network)?, network.address(self.node));
        let nodes: Vec<_> =
            (0..NODES).filter(|it| failing.contains(&network.address(*it))).collect();
        let receivers = Receivers::start(self, &network, &failing).await?;
        let (mtad, directory) = (program("mtad"), fresh_directory("holds")?);
        let cluster = Box::pin(start_convoy(&mtad, NODES, network, &directory, &lines)).await?;
        let has_holds = cluster.json(0, &["wave", "list"]).await?["enabled"] == true;
        ensure!(
            has_holds != self.comparison.is_some_and(|it| it.is_baseline),
            "holds: {has_holds}"
        );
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
        ensure!(
            !own.is_empty() || self.group == Group::PoolAddress,
            "node {} delivers to none of the receivers",
            self.node
        );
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
        let flapping = async {
            // The faults last for three quarters of each third of the time.
            let turns = if self.comparison.is_some_and(|it| it.flaps) { 2 } else { 0 };
            for (is_failing, twelfths) in [(false, 3), (true, 1)].repeat(turns) {
                sleep(self.duration * twelfths / 12).await;
                receivers.log().is_failing = is_failing;
            }
            Ok(())
        };
        let (accepted, mut seen, ()) = tokio::try_join!(traffic, watching, flapping)?;

        if self.group.is_deferred() {
            sleep(POLL_INTERVAL).await;
            observe(&cluster, &mut seen).await?;
        }
        seen.accepted = accepted;
        if let Some(comparison) = self.comparison {
            *fates = comparison::fates(self, &later, &receivers.log(), &seen);
            let ids = nodes.iter().map(|node| format!(" {}", cluster.member(*node).id));
            let origins: Vec<_> = ids.chain(failing.iter().map(IpAddr::to_string)).collect();
            let missed = comparison::check((self, comparison), &origins, &later, &seen);
            return Ok(if comparison.is_baseline { Vec::new() } else { missed });
        }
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
    let job = if mail.has_job { format!("X-Job: job{}\n", mail.number % 7) } else { String::new() };
    let text = format!("{job}From: {from}\nTo: {to}\nSubject: News\n\nThe news of the week.");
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
    // These findings name their nodes, or the receivers and addresses of a path, in their text.
    let subject = |it: &Value| match identity(it).map(Option::unwrap_or_default) {
        [name, subject]
            if subject.is_empty() || name == "SourceBlocked" || name == "MailFailing" =>
        {
            let text = it["evidence"].as_str().unwrap_or_default();
            format!("{name} {subject} {}", text.split("reply: ").next().unwrap_or_default())
        }
        words => words.join(" "),
    };
    seen.subjects.extend(others.iter().map(subject));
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
