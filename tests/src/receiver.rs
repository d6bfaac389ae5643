//! Receiving servers for runs with faults, one per domain. They share a log that records every
//! connection and every message, without its body.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::history::{At, Connection, RcptAttempt, Recipient, Refusal, Transaction};
use crate::middlebox::fault::{Misbehaviour, Stage};
use crate::middlebox::rules::{DATA_STAGES, can_follow_dot};
use crate::sink::{Behaviour, Observer, Received, Sink, Tls};
use crate::test_message::{self, Kind};

/// The delays, deferral rates and connection limit of a receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceiverPolicy {
    /// The range of the delay between the final dot and the reply.
    pub delay: RangeInclusive<Duration>,
    /// The fraction of recipients deferred with `452`, from 0 to 1.
    pub defer_recipients: f64,
    /// The fraction of messages deferred with `451` after the final dot, from 0 to 1.
    pub defer_messages: f64,
    /// Connections beyond this number get a `421` reply.
    pub max_connections: u32,
    /// A connection's transactions beyond this number get a `421` reply.
    pub max_transactions: usize,
    /// A transaction's recipients beyond this number get a `452` reply.
    pub max_recipients: usize,
}

impl Default for ReceiverPolicy {
    fn default() -> Self {
        Self {
            delay: Duration::ZERO..=Duration::ZERO,
            defer_recipients: 0.0,
            defer_messages: 0.0,
            max_connections: u32::MAX,
            max_transactions: usize::MAX,
            max_recipients: usize::MAX,
        }
    }
}

/// Identifies the node behind a connection from its `EHLO` name and its address.
pub type IdentifyNode = Arc<dyn Fn(&str, IpAddr) -> Option<u8> + Send + Sync>;

/// What a middlebox does to the sessions from a source address.
pub type Middlebox = Arc<dyn Fn(IpAddr, Stage) -> Option<Misbehaviour> + Send + Sync>;

/// Everything that the receivers of a run saw.
pub struct ReceiverLog {
    start: Instant,
    seen: Mutex<Seen>,
    name_node: IdentifyNode,
}

#[derive(Default)]
struct Seen {
    connections: Vec<Connection>,
    transactions: Vec<Transaction>,
    tried: Vec<RcptAttempt>,
    refusals: Vec<Refusal>,
    /// For each connection, the time of its last `MAIL` command and its most recent messages.
    progress: Vec<Progress>,
    recipients_taken: usize,
    hit_in_data: HashMap<Recipient, At>,
}

impl Seen {
    fn refuse(&mut self, receiver: u8, source: IpAddr, recipients: usize, at: At) -> usize {
        let (recipients, read_by, ended) = (recipients as u64, None, None);
        self.refusals.push(Refusal { receiver, source, recipients, at, read_by, ended });
        self.refusals.len() - 1
    }

    /// Sets a time of those refusals on a connection that do not have it yet.
    fn mark(&mut self, connection: usize, time: fn(&mut Refusal) -> &mut Option<At>, now: At) {
        for at in &self.progress[connection].refusals {
            time(&mut self.refusals[*at]).get_or_insert(now);
        }
    }

    /// Notes the message on this connection, if the middlebox can fail it after its final dot.
    fn note_hit(&mut self, connection: usize, middlebox: &Middlebox, now: At) {
        let (progress, source) = (&self.progress[connection], self.connections[connection].source);
        let fails = |stage| middlebox(source, stage).is_some_and(|it| can_follow_dot(stage, it));
        if progress.is_in_data && DATA_STAGES.into_iter().any(fails) {
            for to in &progress.envelope {
                self.hit_in_data.entry(*to).or_insert(now);
            }
        }
    }
}

#[derive(Default)]
struct Progress {
    began: At,
    /// The recipients that were named since then.
    envelope: Vec<Recipient>,
    /// Whether `DATA` has followed them, and the reply to the final dot is still to come.
    is_in_data: bool,
    /// The number of `MAIL` commands.
    transactions: usize,
    /// The positions of the connection's negative replies.
    refusals: Vec<usize>,
    last: Option<usize>,
    last_but_one: Option<usize>,
}

/// An upper bound on connections and messages. Exceeding it means that the run is broken.
const MAX_RECORDS: usize = 2_000_000;

impl ReceiverLog {
    /// An empty log. All its times are relative to `start`.
    #[must_use]
    pub fn new(start: Instant, name_node: IdentifyNode) -> Arc<Self> {
        Arc::new(Self { start, seen: Mutex::default(), name_node })
    }

    fn now(&self) -> At {
        self.start.elapsed()
    }

    fn seen<T>(&self, work: impl FnOnce(&mut Seen) -> T) -> T {
        work(&mut self.seen.lock().expect("the lock is not poisoned"))
    }

    /// A copy of the connections, transactions and `RCPT` commands so far.
    #[must_use]
    pub fn copy(&self) -> (Vec<Connection>, Vec<Transaction>, Vec<RcptAttempt>) {
        self.seen(|seen| (seen.connections.clone(), seen.transactions.clone(), seen.tried.clone()))
    }

    /// The negative replies so far.
    #[must_use]
    pub fn refusals(&self) -> Vec<Refusal> {
        self.seen(|seen| seen.refusals.clone())
    }

    /// See [`History::hit_in_data`](crate::history::History::hit_in_data).
    #[must_use]
    pub fn hit_in_data(&self) -> HashMap<Recipient, At> {
        self.seen(|seen| seen.hit_in_data.clone())
    }

    /// The number of recipients accepted so far, including duplicates.
    #[must_use]
    pub fn accepted_recipients(&self) -> usize {
        self.seen(|seen| seen.recipients_taken)
    }

    /// The time of the first message accepted after `after` for which `wanted` holds.
    #[must_use]
    pub fn first_accepted(&self, after: At, wanted: impl Fn(&Transaction) -> bool) -> Option<At> {
        self.seen(|seen| {
            let taken = seen.transactions.iter().filter(|t| t.accepted && t.dot > after);
            taken.filter(|t| wanted(t)).map(|t| t.dot).min()
        })
    }

    /// The recipients of messages whose `250` reply was sent before `before`.
    #[must_use]
    pub fn answered(&self, before: At) -> HashSet<Recipient> {
        self.seen(|seen| {
            let done = |t: &&Transaction| t.accepted && t.replied.is_some_and(|at| at < before);
            let taken = seen.transactions.iter().filter(done);
            taken.flat_map(|t| t.recipients.iter().copied()).collect()
        })
    }
}

/// A receiving server for one domain.
pub struct Receiver {
    /// The domain that it receives mail for.
    pub domain: String,
    /// The address on which it listens.
    pub address: SocketAddr,
    recorder: Arc<Recorder>,
    _sink: Sink,
}

/// The observer of one receiver: it decides the replies and writes to the shared log.
struct Recorder {
    number: u8,
    ledger: Arc<ReceiverLog>,
    policy: Mutex<ReceiverPolicy>,
    rng: Mutex<StdRng>,
    open: Mutex<u32>,
    middlebox: Mutex<Option<Middlebox>>,
    delays_ended: watch::Sender<bool>,
}

impl Receiver {
    /// Starts receiver `number` for `domain` on a free port of `host`.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub async fn start(
        ledger: &Arc<ReceiverLog>,
        number: u8,
        domain: &str,
        host: IpAddr,
        tls: Tls,
        policy: ReceiverPolicy,
    ) -> Result<Self> {
        let recorder = Arc::new(Recorder {
            number,
            ledger: Arc::clone(ledger),
            policy: Mutex::new(policy),
            rng: Mutex::new(StdRng::seed_from_u64(number.into())),
            open: Mutex::new(0),
            middlebox: Mutex::default(),
            delays_ended: watch::Sender::new(false),
        });
        let listener = TcpListener::bind((host, 0)).await?;
        let observer = Arc::clone(&recorder) as Arc<dyn Observer>;
        let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(tls) };
        let sink = Sink::on(listener, behaviour)?;
        Ok(Self { domain: domain.to_owned(), address: sink.address, recorder, _sink: sink })
    }

    /// Changes the receiver's policy from now on.
    pub fn set_policy(&self, policy: ReceiverPolicy) {
        *self.recorder.policy.lock().expect("the lock is not poisoned") = policy;
    }

    /// Puts a middlebox in front of the receiver, or removes it.
    pub fn set_middlebox(&self, middlebox: Option<Middlebox>) {
        if let Some(middlebox) = &middlebox {
            self.note_hits(middlebox);
        }
        *self.recorder.middlebox.lock().expect("the lock is not poisoned") = middlebox;
    }

    /// Notes the messages in transfer that this middlebox can fail after their final dot.
    pub fn note_hits(&self, middlebox: &Middlebox) {
        let Recorder { number, ledger, .. } = &*self.recorder;
        ledger.seen(|seen| {
            for at in 0..seen.connections.len() {
                if seen.connections[at].receiver == *number {
                    seen.note_hit(at, middlebox, ledger.now());
                }
            }
        });
    }

    /// Sends the replies that are being delayed, and delays no further one.
    pub fn end_delays(&self) {
        self.recorder.delays_ended.send_replace(true);
    }
}

impl Recorder {
    fn happens(&self, share: f64) -> bool {
        share > 0.0
            && self.rng.lock().expect("the lock is not poisoned").random_bool(share.min(1.0))
    }

    fn policy(&self) -> ReceiverPolicy {
        self.policy.lock().expect("the lock is not poisoned").clone()
    }

    fn delay(&self, range: &RangeInclusive<Duration>) -> Duration {
        let within = range.end().saturating_sub(*range.start());
        if within.is_zero() {
            return *range.start();
        }
        let part: f64 = self.rng.lock().expect("the lock is not poisoned").random();
        *range.start() + within.mul_f64(part)
    }
}

impl Observer for Recorder {
    fn opened(&self, peer: SocketAddr) -> Result<u32, String> {
        let most = self.policy().max_connections;
        let mut open = self.open.lock().expect("the lock is not poisoned");
        if *open >= most {
            self.ledger.seen(|seen| seen.refuse(self.number, peer.ip(), 1, self.ledger.now()));
            return Err("421 4.3.2 too many connections".to_owned());
        }
        *open += 1;
        let opened = self.ledger.now();
        self.ledger.seen(|seen| {
            assert!(seen.connections.len() < MAX_RECORDS, "too many connections for one run");
            seen.connections.push(Connection {
                receiver: self.number,
                node: None,
                source: peer.ip(),
                opened,
                ended: None,
                plaintext_mails: 0,
            });
            seen.progress.push(Progress::default());
            Ok(u32::try_from(seen.connections.len() - 1).unwrap_or(u32::MAX))
        })
    }

    fn command(&self, connection: u32, line: &str, encrypted: bool) {
        let now = self.ledger.now();
        let at = connection as usize;
        let middlebox = self.middlebox.lock().expect("the lock is not poisoned").clone();
        self.ledger.seen(|seen| {
            let connection = &mut seen.connections[at];
            if let Some(name) = line.strip_prefix("EHLO ") {
                let node = (self.ledger.name_node)(&name.to_ascii_lowercase(), connection.source);
                connection.node = node;
            } else if line.starts_with("MAIL FROM:") {
                seen.progress[at].began = now;
                seen.progress[at].envelope.clear();
                seen.progress[at].is_in_data = false;
                seen.progress[at].transactions += 1;
                connection.plaintext_mails += u32::from(!encrypted);
                seen.mark(at, |it| &mut it.ended, now);
            } else if let Some(to) = line.strip_prefix("RCPT TO:") {
                let named = test_message::recognise(&to.to_ascii_lowercase());
                seen.progress[at].envelope.extend(named.map(|(_, to)| to));
                assert!(seen.tried.len() < MAX_RECORDS, "too many recipients for one run");
                let (receiver, source) = (self.number, connection.source);
                seen.tried.push(RcptAttempt { receiver, source, at: now });
            } else if line == "DATA" {
                seen.progress[at].is_in_data = true;
                if let Some(middlebox) = &middlebox {
                    seen.note_hit(at, middlebox, now);
                }
            } else if line == "QUIT" {
                connection.ended.get_or_insert(now);
                seen.mark(at, |it| &mut it.read_by, now);
            }
        });
    }

    fn limit(&self, connection: u32, stage: Stage, accepted: usize) -> Option<String> {
        let policy = self.policy();
        if stage == Stage::Rcpt {
            let is_full = accepted >= policy.max_recipients;
            return is_full.then(|| "452 4.5.3 too many recipients".to_owned());
        }
        let begun = self.ledger.seen(|seen| seen.progress[connection as usize].transactions);
        let is_full = begun > policy.max_transactions;
        is_full.then(|| "421 4.7.0 too many messages on this connection".to_owned())
    }

    fn refused(&self, connection: u32, recipients: usize) {
        let (at, now) = (connection as usize, self.ledger.now());
        self.ledger.seen(|seen| {
            let position = seen.refuse(self.number, seen.connections[at].source, recipients, now);
            seen.progress[at].refusals.push(position);
        });
    }

    fn recipient(&self, argument: &str) -> Option<String> {
        if let Some((Kind::Bounce, _)) = test_message::recognise(argument) {
            return Some("550 5.1.1 no such user".to_owned());
        }
        let defers = self.happens(self.policy().defer_recipients);
        defers.then(|| "452 4.2.2 not now".to_owned())
    }

    fn arrived(&self, connection: u32, message: &Received) -> (Duration, String) {
        let policy = self.policy();
        let taken = !self.happens(policy.defer_messages);
        let recipients: Vec<_> = message
            .recipients
            .iter()
            .filter_map(|argument| test_message::recognise(argument))
            .map(|(_, recipient)| recipient)
            .collect();
        let intact = recipients.iter().all(|to| test_message::is_intact(&message.data, *to));
        let dot = self.ledger.now();
        let at = connection as usize;
        self.ledger.seen(|seen| {
            assert!(seen.transactions.len() < MAX_RECORDS, "too many messages for one run");
            seen.mark(at, |it| &mut it.read_by, dot);
            seen.recipients_taken += if taken { recipients.len() } else { 0 };
            let last = seen.progress[at].last.replace(seen.transactions.len());
            if let Some(before) = std::mem::replace(&mut seen.progress[at].last_but_one, last) {
                seen.transactions[before].recorded = Some(dot);
            }
            seen.transactions.push(Transaction {
                receiver: self.number,
                connection,
                node: seen.connections[at].node,
                source: seen.connections[at].source,
                recipients,
                envelope_size: message.recipients.len() as u64,
                began: seen.progress[at].began,
                dot,
                replied: None,
                accepted: taken,
                recorded: None,
                intact,
                encrypted: message.encrypted,
            });
        });
        let reply = if taken { "250 2.0.0 taken" } else { "451 4.3.0 not now" };
        (self.delay(&policy.delay), reply.to_owned())
    }

    fn wait(&self, delay: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let mut ended = self.delays_ended.subscribe();
        Box::pin(async move {
            // The reply is due whether the delay has passed or was ended.
            let _ = timeout(delay, ended.wait_for(|ended| *ended)).await;
        })
    }

    fn replied(&self, connection: u32) {
        let now = self.ledger.now();
        self.ledger.seen(|seen| {
            seen.progress[connection as usize].is_in_data = false;
            seen.mark(connection as usize, |it| &mut it.ended, now);
            if let Some(last) = seen.progress[connection as usize].last {
                seen.transactions[last].replied.get_or_insert(now);
            }
        });
    }

    fn misbehaviour(&self, peer: SocketAddr, stage: Stage) -> Option<Misbehaviour> {
        self.middlebox.lock().expect("the lock is not poisoned").as_ref()?(peer.ip(), stage)
    }

    fn closed(&self, connection: u32) {
        let now = self.ledger.now();
        let mut open = self.open.lock().expect("the lock is not poisoned");
        *open = open.saturating_sub(1);
        self.ledger.seen(|seen| {
            seen.connections[connection as usize].ended.get_or_insert(now);
            seen.mark(connection as usize, |it| &mut it.ended, now);
            seen.progress[connection as usize].is_in_data = false;
        });
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test]
    async fn a_middlebox_hits_only_the_data_that_is_on_its_path_while_it_is_there() {
        let [faulty, healthy] = [1, 2].map(|n| IpAddr::from(Ipv4Addr::new(127, 0, 0, n)));
        let log = ReceiverLog::new(Instant::now(), Arc::new(|_, _| None));
        let (tls, policy) = (Tls::NotOffered, ReceiverPolicy::default());
        let receiver = Receiver::start(&log, 0, "a.example", faulty, tls, policy).await.unwrap();
        let send = |id: u32, source, last| {
            let connection = receiver.recorder.opened(SocketAddr::new(source, 1)).unwrap();
            for line in ["MAIL FROM:<>", &format!("RCPT TO:<M{id}.0@A.EXAMPLE>"), last] {
                receiver.recorder.command(connection, line, false);
            }
            connection
        };
        receiver.recorder.replied(send(1, faulty, "DATA"));
        receiver.recorder.closed(send(2, faulty, "DATA"));
        send(3, faulty, "DATA");
        receiver.set_middlebox(Some(Arc::new(move |source, stage| {
            (source == faulty && stage == Stage::AnyPacket).then_some(Misbehaviour::Drop)
        })));
        send(4, faulty, "DATA");
        send(5, faulty, "NOOP");
        send(6, healthy, "DATA");
        receiver.set_middlebox(None);
        send(7, faulty, "DATA");
        let hit: HashSet<u32> = log.hit_in_data().keys().map(|to| to.id).collect();
        assert_eq!(hit, HashSet::from([3, 4]));
    }
}
