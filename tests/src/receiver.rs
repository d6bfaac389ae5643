//! Receiving servers for runs with faults, one per domain. They share a log that records every
//! connection and every message, without its body.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::history::{At, Connection, Recipient, Transaction, Tried};
use crate::sink::{Behaviour, Observer, Received, Sink, Tls};
use crate::test_message::{self, Kind};

/// The delays, deferral rates and connection limit of a receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct Manner {
    /// The range of the delay between the final dot and the reply.
    pub delay: RangeInclusive<Duration>,
    /// The fraction of recipients deferred with `452`, from 0 to 1.
    pub defer_recipients: f64,
    /// The fraction of messages deferred with `451` after the final dot, from 0 to 1.
    pub defer_messages: f64,
    /// Connections beyond this number get a `421` reply.
    pub most_connections: u32,
}

impl Default for Manner {
    fn default() -> Self {
        Self {
            delay: Duration::ZERO..=Duration::ZERO,
            defer_recipients: 0.0,
            defer_messages: 0.0,
            most_connections: u32::MAX,
        }
    }
}

/// Identifies the node behind a connection from its `EHLO` name and its address.
pub type NameNode = Arc<dyn Fn(&str, IpAddr) -> Option<u8> + Send + Sync>;

/// Everything that the receivers of a run saw.
pub struct Ledger {
    start: Instant,
    seen: Mutex<Seen>,
    name_node: NameNode,
}

#[derive(Default)]
struct Seen {
    connections: Vec<Connection>,
    transactions: Vec<Transaction>,
    tried: Vec<Tried>,
    /// For each connection, the time of its last `MAIL` command and its most recent messages.
    progress: Vec<Progress>,
    recipients_taken: usize,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    began: At,
    last: Option<usize>,
    last_but_one: Option<usize>,
}

/// An upper bound on connections and messages. Exceeding it means that the run is broken.
const MOST: usize = 2_000_000;

impl Ledger {
    /// An empty log. All its times are relative to `start`.
    #[must_use]
    pub fn new(start: Instant, name_node: NameNode) -> Arc<Self> {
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
    pub fn copy(&self) -> (Vec<Connection>, Vec<Transaction>, Vec<Tried>) {
        self.seen(|seen| (seen.connections.clone(), seen.transactions.clone(), seen.tried.clone()))
    }

    /// The number of recipients accepted so far, including duplicates.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.seen(|seen| seen.recipients_taken)
    }

    /// The time of the first message accepted after `after` for which `wanted` holds.
    #[must_use]
    pub fn first_taken(&self, after: At, wanted: impl Fn(&Transaction) -> bool) -> Option<At> {
        self.seen(|seen| {
            let taken = seen.transactions.iter().filter(|t| t.taken && t.dot > after);
            taken.filter(|t| wanted(t)).map(|t| t.dot).min()
        })
    }

    /// The recipients of messages whose `250` reply was sent before `before`.
    #[must_use]
    pub fn answered(&self, before: At) -> HashSet<Recipient> {
        self.seen(|seen| {
            let done = |t: &&Transaction| t.taken && t.replied.is_some_and(|at| at < before);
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
    desk: Arc<Desk>,
    _sink: Sink,
}

/// The observer of one receiver: it decides the replies and writes to the shared log.
struct Desk {
    number: u8,
    ledger: Arc<Ledger>,
    manner: Mutex<Manner>,
    rng: Mutex<StdRng>,
    open: Mutex<u32>,
}

impl Receiver {
    /// Starts receiver `number` for `domain` on a free port of `host`.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub async fn start(
        ledger: &Arc<Ledger>,
        number: u8,
        domain: &str,
        host: IpAddr,
        tls: Tls,
        manner: Manner,
    ) -> Result<Self> {
        let desk = Arc::new(Desk {
            number,
            ledger: Arc::clone(ledger),
            manner: Mutex::new(manner),
            rng: Mutex::new(StdRng::seed_from_u64(number.into())),
            open: Mutex::new(0),
        });
        let listener = TcpListener::bind((host, 0)).await?;
        let observer = Arc::clone(&desk) as Arc<dyn Observer>;
        let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(tls) };
        let sink = Sink::on(listener, behaviour)?;
        Ok(Self { domain: domain.to_owned(), address: sink.address, desk, _sink: sink })
    }

    /// Changes the receiver's policy from now on.
    pub fn set_manner(&self, manner: Manner) {
        *self.desk.manner.lock().expect("the lock is not poisoned") = manner;
    }
}

impl Desk {
    fn happens(&self, share: f64) -> bool {
        share > 0.0
            && self.rng.lock().expect("the lock is not poisoned").random_bool(share.min(1.0))
    }

    fn manner(&self) -> Manner {
        self.manner.lock().expect("the lock is not poisoned").clone()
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

impl Observer for Desk {
    fn opened(&self, peer: SocketAddr) -> Result<u32, String> {
        let most = self.manner().most_connections;
        let mut open = self.open.lock().expect("the lock is not poisoned");
        if *open >= most {
            return Err("421 4.3.2 too many connections".to_owned());
        }
        *open += 1;
        let opened = self.ledger.now();
        self.ledger.seen(|seen| {
            assert!(seen.connections.len() < MOST, "too many connections for one run");
            seen.connections.push(Connection {
                receiver: self.number,
                node: None,
                source: peer.ip(),
                opened,
                ended: None,
                mails_in_clear: 0,
            });
            seen.progress.push(Progress::default());
            Ok(u32::try_from(seen.connections.len() - 1).unwrap_or(u32::MAX))
        })
    }

    fn command(&self, connection: u32, line: &str, encrypted: bool) {
        let now = self.ledger.now();
        let at = connection as usize;
        self.ledger.seen(|seen| {
            let connection = &mut seen.connections[at];
            if let Some(name) = line.strip_prefix("EHLO ") {
                let node = (self.ledger.name_node)(&name.to_ascii_lowercase(), connection.source);
                connection.node = node;
            } else if line.starts_with("MAIL FROM:") {
                seen.progress[at].began = now;
                connection.mails_in_clear += u32::from(!encrypted);
            } else if line.starts_with("RCPT TO:") {
                assert!(seen.tried.len() < MOST, "too many recipients for one run");
                let (receiver, source) = (self.number, connection.source);
                seen.tried.push(Tried { receiver, source, at: now });
            } else if line == "QUIT" {
                connection.ended.get_or_insert(now);
            }
        });
    }

    fn recipient(&self, argument: &str) -> Option<String> {
        if let Some((Kind::Bounce, _)) = test_message::recognise(argument) {
            return Some("550 5.1.1 no such user".to_owned());
        }
        let defers = self.happens(self.manner().defer_recipients);
        defers.then(|| "452 4.2.2 not now".to_owned())
    }

    fn arrived(&self, connection: u32, message: &Received) -> (Duration, String) {
        let manner = self.manner();
        let taken = !self.happens(manner.defer_messages);
        let recipients: Vec<_> = message
            .recipients
            .iter()
            .filter_map(|argument| test_message::recognise(argument))
            .map(|(_, recipient)| recipient)
            .collect();
        let intact = test_message::is_intact(&message.data);
        let dot = self.ledger.now();
        let at = connection as usize;
        self.ledger.seen(|seen| {
            assert!(seen.transactions.len() < MOST, "too many messages for one run");
            seen.recipients_taken += if taken { recipients.len() } else { 0 };
            let last = seen.progress[at].last.replace(seen.transactions.len());
            if let Some(before) = std::mem::replace(&mut seen.progress[at].last_but_one, last) {
                seen.transactions[before].recorded = Some(dot);
            }
            seen.transactions.push(Transaction {
                receiver: self.number,
                node: seen.connections[at].node,
                source: seen.connections[at].source,
                recipients,
                began: seen.progress[at].began,
                dot,
                replied: None,
                taken,
                recorded: None,
                intact,
                encrypted: message.encrypted,
            });
        });
        let reply = if taken { "250 2.0.0 taken" } else { "451 4.3.0 not now" };
        (self.delay(&manner.delay), reply.to_owned())
    }

    fn replied(&self, connection: u32) {
        let now = self.ledger.now();
        self.ledger.seen(|seen| {
            if let Some(last) = seen.progress[connection as usize].last {
                seen.transactions[last].replied.get_or_insert(now);
            }
        });
    }

    fn closed(&self, connection: u32) {
        let now = self.ledger.now();
        let mut open = self.open.lock().expect("the lock is not poisoned");
        *open = open.saturating_sub(1);
        self.ledger.seen(|seen| {
            seen.connections[connection as usize].ended.get_or_insert(now);
        });
    }
}
