//! A load generator: it sends over many connections to several nodes at once, and records the
//! result of every submission.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::Client;
use crate::history::{At, Attempt, Recipient, Sent, SubmitResult};
use crate::test_message::{self, Form, Kind};

/// How messages are paced.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// Closed loop: each connection sends the next message after the reply to the previous one.
    Closed,
    /// Open loop: this many messages per second over all connections, regardless of replies. The
    /// generator falls behind by at most one second, and skips any further sending slots.
    Open(f64),
}

/// What to send, and how.
#[derive(Clone)]
pub struct Load {
    /// The SMTP listeners, in order of node number.
    pub nodes: Vec<SocketAddr>,
    /// The local address of the connections, unless the kernel is to choose it.
    pub source: Option<Ipv4Addr>,
    /// If set, STARTTLS is used with this configuration and server name.
    pub tls: Option<(Arc<rustls::ClientConfig>, String)>,
    /// The number of concurrent connections, assigned to the nodes round-robin.
    pub connections: usize,
    /// Messages per connection.
    pub per_connection: u32,
    /// The recipient domains, which a message's recipients use round-robin.
    pub domains: Vec<String>,
    /// The range for the number of recipients per message.
    pub recipients: RangeInclusive<u16>,
    /// Body sizes in bytes, chosen with equal probability.
    pub sizes: Vec<usize>,
    /// Generates a message that is no part of a campaign, from its number and size.
    pub text: fn(u32, usize) -> String,
    /// Whether most messages are campaign mail, as [`Form::of`] determines. The nodes must then
    /// sign: see [`crate::test_run::RunSpec::sign_mail`].
    pub campaign: bool,
    /// The fraction of recipients that the receiver will reject, from 0 to 1.
    pub bounces: f64,
    /// Whether the load includes the recipients of [`Load::suppressed`].
    pub has_suppressed: bool,
    /// How messages are paced.
    pub pace: Pace,
    /// The maximum number of retries for a message that did not get a `250` reply.
    pub retries: u32,
    /// Whether a connection moves on to the next node after a failure.
    pub fails_over: bool,
    /// Whether it goes back to its first node for the next message.
    pub returns_home: bool,
    /// The number of the first message.
    pub first_id: u32,
    /// The total number of messages.
    pub total: u32,
    /// The seed for sizes, recipients and bounces.
    pub seed: u64,
}

impl Load {
    /// A default load: small messages over a few persistent connections, in a closed loop.
    #[must_use]
    pub fn new(nodes: Vec<SocketAddr>, domains: &[&str], most: u32) -> Self {
        Self {
            connections: nodes.len() * 2,
            nodes,
            source: None,
            tls: None,
            per_connection: 50,
            domains: domains.iter().map(|&domain| domain.to_owned()).collect(),
            recipients: 1..=1,
            sizes: vec![1024],
            text: test_message::text,
            campaign: false,
            bounces: 0.0,
            has_suppressed: false,
            pace: Pace::Closed,
            retries: 0,
            fails_over: true,
            returns_home: false,
            first_id: 0,
            total: most,
            seed: 0,
        }
    }

    /// The position of a recipient's domain in `domains`.
    #[must_use]
    pub fn domain_of(&self, to: Recipient) -> usize {
        (to.id as usize + usize::from(to.n)) % self.domains.len()
    }

    /// The address of a recipient.
    #[must_use]
    pub fn address(&self, to: Recipient, kind: Kind) -> String {
        test_message::address(to, kind, &self.domains[self.domain_of(to)])
    }

    /// The recipients that the caller must put on a suppression list before the load starts.
    pub fn suppressed(&self) -> impl Iterator<Item = Recipient> + '_ {
        let ids = self.first_id..self.first_id + self.total;
        ids.map(|id| Recipient { id, n: 0 }).filter(|to| self.is_suppressed(*to))
    }

    const fn is_suppressed(&self, to: Recipient) -> bool {
        // The period is prime, so that every form of message and every domain has such recipients.
        self.has_suppressed && to.n == 0 && to.id.is_multiple_of(23)
    }
}

/// A running load.
pub struct Source {
    shared: Arc<Shared>,
    workers: JoinSet<()>,
}

struct Shared {
    load: Load,
    start: Instant,
    next: AtomicU32,
    stop: AtomicBool,
    is_paused: AtomicBool,
    permits: Semaphore,
    sent: Mutex<Vec<Sent>>,
    accepted: AtomicU32,
}

/// The timeout for one step of a session.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay between connection attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often the open loop releases messages.
const TICK: Duration = Duration::from_millis(20);

impl Source {
    /// Starts the load. All recorded times are relative to `start`.
    #[must_use]
    pub fn start(load: Load, start: Instant) -> Self {
        let shared = Arc::new(Shared {
            start,
            next: AtomicU32::new(0),
            stop: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            permits: Semaphore::new(0),
            sent: Mutex::default(),
            accepted: AtomicU32::new(0),
            load,
        });
        let mut workers = JoinSet::new();
        for number in 0..shared.load.connections {
            workers.spawn(work(Arc::clone(&shared), number));
        }
        if let Pace::Open(rate) = shared.load.pace {
            workers.spawn(pace(Arc::clone(&shared), rate));
        }
        Self { shared, workers }
    }

    /// The number of messages accepted with `250` so far.
    #[must_use]
    pub fn accepted(&self) -> u32 {
        self.shared.accepted.load(Ordering::SeqCst)
    }

    /// The records of all messages that are finished so far.
    #[must_use]
    pub fn sent(&self) -> Vec<Sent> {
        self.shared.sent.lock().expect("the lock is not poisoned").clone()
    }

    /// Runs `work` while an open loop releases no further messages.
    pub async fn paused<T>(&self, work: impl Future<Output = T>) -> T {
        self.shared.is_paused.store(true, Ordering::SeqCst);
        let result = work.await;
        self.shared.is_paused.store(false, Ordering::SeqCst);
        result
    }

    /// Stops after the messages in flight, and returns the records.
    pub async fn stop(mut self) -> Vec<Sent> {
        self.shared.stop.store(true, Ordering::SeqCst);
        self.shared.permits.close();
        while self.workers.join_next().await.is_some() {}
        self.sent()
    }

    /// Waits until all messages are sent, and returns the records.
    pub async fn finish(mut self) -> Vec<Sent> {
        while self.workers.join_next().await.is_some() {}
        self.sent()
    }
}

impl Shared {
    fn now(&self) -> At {
        self.start.elapsed()
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::SeqCst)
    }

    /// The number of the next message; `None` when all are sent.
    async fn next(&self) -> Option<u32> {
        if let Pace::Open(_) = self.load.pace {
            self.permits.acquire().await.ok()?.forget();
        }
        let number = self.next.fetch_add(1, Ordering::SeqCst);
        if number >= self.load.total {
            self.permits.close();
        }
        (number < self.load.total && !self.stopped()).then(|| self.load.first_id + number)
    }
}

async fn pace(shared: Arc<Shared>, rate: f64) {
    let mut owed = 0.0;
    let mut last = Instant::now();
    let backlog = rate.max(1.0).ceil() as usize;
    while !shared.stopped() && !shared.permits.is_closed() {
        tokio::time::sleep(TICK).await;
        owed += last.elapsed().as_secs_f64() * rate;
        last = Instant::now();
        let room = backlog.saturating_sub(shared.permits.available_permits());
        let now = (owed as usize).min(room);
        if !shared.is_paused.load(Ordering::SeqCst) {
            shared.permits.add_permits(now);
        }
        owed = (owed - owed.floor()).min(1.0);
    }
}

/// A message to send: its recipient addresses and its content.
struct OutgoingMessage {
    to: Vec<String>,
    /// The recipients that must bounce.
    refused: Vec<u16>,
    text: String,
    /// For a mail merge, the `XDFN` command of each recipient; otherwise empty.
    variables: Vec<String>,
}

fn build_message(load: &Load, id: u32) -> OutgoingMessage {
    let mut rng = StdRng::seed_from_u64(load.seed ^ u64::from(id).wrapping_mul(0x9e37_79b9));
    let count = rng.random_range(load.recipients.clone());
    let size = load.sizes[rng.random_range(0..load.sizes.len())];
    let mut refused = Vec::new();
    let mut address = |n: u16| {
        let bounces = load.bounces > 0.0 && rng.random_bool(load.bounces);
        let to = Recipient { id, n };
        let kind = match (load.is_suppressed(to), bounces) {
            (true, _) => Kind::Suppressed,
            (false, true) => Kind::Bounce,
            (false, false) => Kind::Mail,
        };
        refused.extend((kind != Kind::Mail).then_some(n));
        load.address(to, kind)
    };
    let to = (0..count).map(&mut address).collect();
    let form = if load.campaign { Form::of(id) } else { Form::Other };
    let text = match form {
        Form::Newsletter | Form::Merge => test_message::campaign_text(id),
        Form::Other => (load.text)(id, size),
    };
    let merged = (0..count).filter(|_| form == Form::Merge);
    let variables = merged.map(|n| test_message::merge_variables(Recipient { id, n })).collect();
    OutgoingMessage { to, refused, text, variables }
}

/// A worker that sends messages, reconnecting as needed, until all are sent.
async fn work(shared: Arc<Shared>, number: usize) {
    let home = number % shared.load.nodes.len();
    let mut link = Link { shared: &shared, node: home, open: None };
    while let Some(id) = shared.next().await {
        if shared.load.returns_home && link.node != home {
            link.close().await;
            link.node = home;
        }
        let parcel = build_message(&shared.load, id);
        let mut attempts = Vec::new();
        loop {
            let attempt = link.send(&parcel).await;
            let accepted = attempt.result == SubmitResult::Accepted;
            attempts.push(attempt);
            let tries = attempts.len();
            if accepted || tries > shared.load.retries as usize || shared.stopped() {
                shared.accepted.fetch_add(u32::from(accepted), Ordering::SeqCst);
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let recipients = u16::try_from(parcel.to.len()).unwrap_or(u16::MAX);
        let sent = Sent { id, recipients, refused: parcel.refused, attempts };
        shared.sent.lock().expect("the lock is not poisoned").push(sent);
    }
    link.close().await;
}

struct Link<'a> {
    shared: &'a Shared,
    node: usize,
    open: Option<(Client, u32)>,
}

impl Link<'_> {
    async fn send(&mut self, parcel: &OutgoingMessage) -> Attempt {
        let node = u8::try_from(self.node).unwrap_or(u8::MAX);
        let mut dot = None;
        let answer = match tokio::time::timeout(STEP_TIMEOUT, self.try_send(parcel, &mut dot)).await
        {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => {
                self.open = None;
                if dot.is_some() { SubmitResult::Unknown } else { SubmitResult::Unsent }
            }
        };
        let ended = self.shared.now();
        if answer == SubmitResult::Unsent {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        if matches!(
            answer,
            SubmitResult::Unsent | SubmitResult::Deferred(_) | SubmitResult::Refused(_)
        ) {
            self.close().await;
            if self.shared.load.fails_over {
                self.node = (self.node + 1) % self.shared.load.nodes.len();
            }
        }
        Attempt { node, dot, ended, result: answer }
    }

    async fn try_send(
        &mut self,
        parcel: &OutgoingMessage,
        dot: &mut Option<At>,
    ) -> Result<SubmitResult> {
        if self.open.as_ref().is_some_and(|(_, sent)| *sent >= self.shared.load.per_connection) {
            self.close().await;
        }
        if self.open.is_none() {
            self.open = Some((connect(&self.shared.load, self.node).await?, 0));
        }
        let Some((client, sent)) = &mut self.open else { return Ok(SubmitResult::Unsent) };
        *sent += 1;
        transaction(client, parcel, || *dot = Some(self.shared.now())).await
    }

    async fn close(&mut self) {
        if let Some((mut client, _)) = self.open.take() {
            // Errors are ignored, because the server may have closed the connection first.
            let _ = client.send("QUIT").await;
            let _ = tokio::time::timeout(RETRY_DELAY, client.reply()).await;
        }
    }
}

async fn connect(load: &Load, node: usize) -> Result<Client> {
    let mut client = match load.source {
        Some(source) => Client::connect_from(source, load.nodes[node]).await?,
        None => Client::connect(load.nodes[node]).await?,
    };
    client.ehlo().await?;
    if let Some((config, name)) = &load.tls {
        client = client.starttls(name, Arc::clone(config)).await?;
        client.ehlo().await?;
    }
    Ok(client)
}

async fn transaction(
    client: &mut Client,
    parcel: &OutgoingMessage,
    finishing: impl FnOnce(),
) -> Result<SubmitResult> {
    let is_merge = !parcel.variables.is_empty();
    client.send(if is_merge { "XMRG FROM:<>" } else { "MAIL FROM:<>" }).await?;
    let reply = client.reply().await?;
    if reply.code != 250 {
        return Ok(SubmitResult::Refused(reply.code));
    }
    let commands = parcel.to.iter().enumerate().flat_map(|(n, to)| {
        parcel.variables.get(n).cloned().into_iter().chain([format!("RCPT TO:<{to}>")])
    });
    for command in commands.collect::<Vec<_>>() {
        client.send(&command).await?;
        let reply = client.reply().await?;
        if reply.code != 250 {
            client.send("RSET").await?;
            client.reply().await?;
            return Ok(SubmitResult::Refused(reply.code));
        }
    }
    client.send(if is_merge { "XPRT 1 LAST" } else { "DATA" }).await?;
    let reply = client.reply().await?;
    if reply.code != 354 {
        return Ok(SubmitResult::Refused(reply.code));
    }
    client.raw(parcel.text.replace("\r\n.", "\r\n..").as_bytes()).await?;
    finishing();
    client.send(".").await?;
    let reply = client.reply().await?;
    Ok(match reply.code {
        250 => SubmitResult::Accepted,
        code @ 500.. => SubmitResult::Refused(code),
        code => SubmitResult::Deferred(code),
    })
}
