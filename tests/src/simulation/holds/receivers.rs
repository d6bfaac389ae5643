//! The name server and the receivers, which refuse mail during the incident and log what they see.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::Result;
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::incident::{Group, Incident};
use super::mail::{RECEIVERS, RELAY, SECOND, SENDERS, domains, number_in};
use crate::dns::{Entry, Zone};
use crate::middlebox::fault::{Misbehaviour, Stage};
use crate::network::Network;
use crate::simulation::control;
use crate::sink::{Behaviour, Observer, Received, Sink, Tls};

/// The client's address in the examples of replies.
const EXAMPLE_CLIENT: &str = "198.51.100.7";
const DOT_DELAY: Duration = Duration::from_millis(50);

/// What the receivers have seen, by the numbers of the messages.
#[derive(Default)]
pub(super) struct Log {
    /// Whether the incident is in progress.
    pub(super) is_failing: bool,
    /// The messages that it refuses from every client.
    pub(super) unwanted: HashSet<usize>,
    /// By receiver, the client that has delivered its latest message.
    pub(super) last_clients: BTreeMap<u8, IpAddr>,
    pub(super) arrivals: HashMap<usize, Instant>,
    /// The client that got the first refusal.
    pub(super) refusals: HashMap<usize, IpAddr>,
    /// By receiver, the messages that another client has offered after that.
    pub(super) offered_again: HashMap<u8, HashSet<usize>>,
    /// By receiver, when it first refused a connection or a failing node.
    pub(super) refused_origins: HashMap<u8, Instant>,
    /// Each connection's client and current message.
    sessions: Vec<(IpAddr, Option<usize>)>,
}

/// The receivers. They stop when dropped.
pub(super) struct Receivers {
    log: Arc<Mutex<Log>>,
    _sinks: Vec<Sink>,
}

pub(super) fn address(receiver: u8) -> Ipv4Addr {
    Ipv4Addr::new(203, 0, 113, receiver + 1)
}

/// The configuration that sends the relay's domains to it.
pub(super) fn routes() -> String {
    let route = |name| format!("<domain {name}>\n smtp-hosts {}:25\n</domain>", address(RELAY));
    domains(RELAY).map(route).collect::<Vec<_>>().join("\n")
}

impl Receivers {
    /// Starts the receivers, and one more for the DSNs to the senders.
    pub(super) async fn start(
        incident: &Incident,
        network: &Network,
        failing: &[IpAddr],
    ) -> Result<Self> {
        let (zone, log, mut sinks) = (Zone::with_ttl(300), Arc::default(), Vec::new());
        let hosted = (0..RECEIVERS).map(|number| domains(number).collect::<Vec<_>>());
        for (number, names) in (0..).zip(hosted.chain([SENDERS.map(str::to_owned).to_vec()])) {
            let host: &str = format!("mx.host{number}.example").leak();
            zone.publish(host, Entry::Address(address(number)));
            for name in names {
                zone.publish(name.leak(), Entry::Mx(vec![(10, host)]));
            }
            control::add_address(None, address(number).into(), 24)?;
            let receiver = Receiver {
                number,
                incident: incident.clone(),
                failing: failing.to_vec(),
                log: Arc::clone(&log),
            };
            let mut behaviour = Behaviour::new(Tls::NotOffered);
            behaviour.observer = Some(Arc::new(receiver));
            sinks.push(Sink::on(TcpListener::bind((address(number), 25)).await?, behaviour)?);
        }
        zone.serve_at(SocketAddr::new(network.host(), 53)).await?;
        Ok(Self { log, _sinks: sinks })
    }

    pub(super) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("the lock is not poisoned")
    }
}

struct Receiver {
    number: u8,
    incident: Incident,
    /// The clients that are refused.
    failing: Vec<IpAddr>,
    log: Arc<Mutex<Log>>,
}

impl Receiver {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("the lock is not poisoned")
    }

    /// The reply, if the incident refuses this connection at this stage.
    fn refusal(&self, connection: u32, stage: Stage) -> Option<String> {
        let (incident, mut log) = (&self.incident, self.log());
        let (client, message) = log.sessions[connection as usize];
        let second = incident.comparison.and_then(|it| it.second);
        if let Some(reply) =
            second.filter(|_| log.is_failing && (self.number, stage) == (SECOND, Stage::Rcpt))
        {
            log.refusals.extend(message.map(|it| (it, client)));
            return Some(reply.text.to_owned());
        }
        if !log.is_failing || !incident.reaches(self.number) {
            return None;
        }
        let is_hit = self.failing.contains(&client)
            || message.is_some_and(|it| log.unwanted.contains(&it))
            || incident.group == Group::FlakyReceivers && rand::random_bool(0.25);
        if !is_hit || stage != incident.stage {
            return None;
        }
        if stage == Stage::Greeting || incident.group.is_node() {
            log.refused_origins.entry(self.number).or_insert_with(Instant::now);
        }
        if let Some(message) = message {
            log.refusals.entry(message).or_insert(client);
        }
        Some(incident.reply.text.replace(EXAMPLE_CLIENT, &client.to_string()))
    }
}

impl Observer for Receiver {
    fn opened(&self, peer: SocketAddr) -> Result<u32, String> {
        let connection = u32::try_from(self.log().sessions.len()).map_err(|it| it.to_string())?;
        self.log().sessions.push((peer.ip(), None));
        self.refusal(connection, Stage::Greeting).map_or(Ok(connection), Err)
    }

    fn command(&self, connection: u32, line: &str, _encrypted: bool) {
        let Some(sender) = line.strip_prefix("MAIL FROM:") else { return };
        let (mut log, message) = (self.log(), number_in(sender));
        log.sessions[connection as usize].1 = message;
        let client = log.sessions[connection as usize].0;
        if message.and_then(|it| log.refusals.get(&it)).is_some_and(|first| *first != client) {
            log.offered_again.entry(self.number).or_default().extend(message);
        }
    }

    fn limit(&self, connection: u32, stage: Stage, _accepted: usize) -> Option<String> {
        self.refusal(connection, stage)
    }

    fn arrived(&self, connection: u32, message: &Received) -> (Duration, String) {
        let refusal = self.refusal(connection, Stage::Dot);
        if let (None, Some(number)) = (&refusal, number_in(&message.mail)) {
            self.log().arrivals.entry(number).or_insert_with(Instant::now);
            self.log().last_clients.insert(self.number, message.peer.ip());
        }
        (DOT_DELAY, refusal.unwrap_or_else(|| "250 2.0.0 Ok".to_owned()))
    }

    /// Closes a connection from before the incident, with which a node would avoid the greeting.
    fn misbehaviour(&self, peer: SocketAddr, stage: Stage) -> Option<Misbehaviour> {
        let is_hit = self.failing.contains(&peer.ip()) && self.incident.reaches(self.number);
        let is_past_greeting = (self.incident.stage, stage) == (Stage::Greeting, Stage::Mail);
        (is_hit && is_past_greeting && self.log().is_failing).then_some(Misbehaviour::Drop)
    }
}
