//! The slow peers: clients that stall in the middle of a transaction, and receivers that stall
//! before their reply to the final dot.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::chaos::engine::mail::{BULK_DOMAIN, DOMAINS};
use crate::client::Client;
use crate::history::{At, Attempt, History, Recipient, Sent, SubmitResult, Transaction};
use crate::load::{Load, Pace, Source};
use crate::node::eventually;
use crate::receiver::ReceiverPolicy;
use crate::test_message::{self, Kind};
use crate::test_run::{Target, TestRun};

/// A stall that a node waits for, unless it begins late.
const SECONDS: Duration = Duration::from_secs(4);
/// A stall that a node has to cut.
const MINUTES: Duration = Duration::from_secs(120);
const SECONDS_DOMAIN: &str = "seconds.example";
const MINUTES_DOMAIN: &str = "minutes.example";
/// The number of the receiver that stalls for minutes. The ordinary receivers come first.
const MINUTES_RECEIVER: u8 = DOMAINS.len() as u8 + 1;
/// Each slow client, and the mail of each slow receiver, has a range of this many message numbers.
/// The first range is that of the ordinary load.
const IDS: u32 = 1_000_000;
/// How long a slow client's session may take, apart from its stall.
const SESSION_TIME: Duration = Duration::from_secs(60);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// Which peers are slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slowness {
    /// One client of the floating listener and one receiver, which both stall for minutes.
    OneOfEach,
    /// Clients of both entrances and two receivers. Some stall for seconds, and some for minutes.
    Mixed,
}

/// The slow receivers, which follow the ordinary ones. They stall for up to twice the stated time.
pub(super) fn targets() -> [Target; 2] {
    [(SECONDS_DOMAIN, SECONDS), (MINUTES_DOMAIN, MINUTES)].map(|(domain, stall)| Target {
        domain: domain.to_owned(),
        directives: " max-smtp-out 200\n retry-after 1s\n retry-recipients-after 1s".to_owned(),
        encrypted: false,
        policy: ReceiverPolicy { delay: stall..=2 * stall, ..ReceiverPolicy::default() },
    })
}

/// Whether a slow receiver got this transaction.
pub(super) fn is_slow(transaction: &Transaction) -> bool {
    usize::from(transaction.receiver) >= DOMAINS.len()
}

/// A node may have cut a slow receiver's session before the reply, which the receiver does not
/// notice while it stalls. So its transactions count as unanswered, and may be repeated.
pub(super) fn excuse_duplicates(history: &mut History) {
    for transaction in &mut history.transactions {
        if is_slow(transaction) {
            transaction.replied = None;
        }
    }
}

/// Releases the mail that is on hold because five of its deliveries in a row were cut, as the log
/// tells the operator to. Only the receiver that stalls for minutes can cause that.
pub(super) async fn release_held(test_run: &TestRun) -> Result<()> {
    let queue = format!("{MINUTES_DOMAIN}/*");
    let release = ["list", "--queue", &queue, "--maxitems", "0", "--release"];
    let node = super::tasks::first(&test_run.cluster)?;
    // The command asks to be repeated if a leadership moves while it runs.
    let attempt = async || match test_run.cluster.mtactl(node, &release).await {
        Err(error) if format!("{error:#}").contains("repeat the command later") => None,
        result => Some(result),
    };
    eventually("the release of held mail", attempt).await?.map(drop)
}

/// What the slow peers have done.
#[derive(Default)]
pub(super) struct SlowRecord {
    /// The messages of the slow clients, and those for the slow receivers.
    pub(super) sent: Vec<Sent>,
    /// When a node cut a stalling client, and the code of its reply if there was one.
    pub(super) cuts: Vec<(At, Option<u16>)>,
}

/// The slow clients, and the mail for the slow receivers. They stop when dropped.
pub(super) struct SlowPeers {
    stop: watch::Sender<()>,
    clients: JoinSet<SlowRecord>,
    /// How many clients are stalling now.
    stalling: Arc<AtomicUsize>,
    /// The steady mail for the receiver that stalls for seconds.
    steady: Option<Source>,
    /// The mail for the receiver that stalls for minutes.
    sent: Vec<Sent>,
}

impl SlowPeers {
    pub(super) fn start(
        test_run: &TestRun,
        slowness: Slowness,
        entrances: [SocketAddr; 2],
    ) -> Self {
        let [listener, front] = entrances;
        let mut kinds = vec![(listener, MINUTES)];
        let mut steady = None;
        if slowness == Slowness::Mixed {
            kinds.extend([(listener, MINUTES), (listener, SECONDS), (front, SECONDS)]);
            // HAProxy spreads these over the nodes.
            kinds.extend([(front, MINUTES); 3]);
            let load = Load::new(entrances.to_vec(), &[SECONDS_DOMAIN], IDS);
            let pace = Pace::Open(0.5);
            steady = Some(test_run.send(Load { pace, retries: 30, first_id: IDS, ..load }));
        }
        let ((stop, stopped), mut clients) = (watch::channel(()), JoinSet::new());
        let stalling = Arc::new(AtomicUsize::new(0));
        for ((server, stall), number) in kinds.into_iter().zip(0_u32..) {
            let client = SlowClient {
                server,
                stall,
                stalls_in_data: number.is_multiple_of(2),
                start: test_run.start,
                stalling: Arc::clone(&stalling),
                stopped: stopped.clone(),
                record: SlowRecord::default(),
            };
            clients.spawn(client.run((3 + number) * IDS));
        }
        Self { stop, clients, stalling, steady, sent: Vec::new() }
    }

    /// Gives each node a message for the receiver that stalls for minutes. Waits until that
    /// receiver has begun a new stall, and all slow clients are stalling.
    pub(super) async fn stall(&mut self, test_run: &TestRun) -> Result<()> {
        let now = test_run.now();
        for listener in test_run.cluster.listeners() {
            let first_id = 2 * IDS + self.sent.len() as u32;
            let load = Load::new(vec![listener], &[MINUTES_DOMAIN], 1);
            self.sent.extend(test_run.send(Load { first_id, retries: 30, ..load }).finish().await);
        }
        let log = &test_run.receiver_log;
        let arrived = async || log.first_accepted(now, |t| t.receiver == MINUTES_RECEIVER);
        eventually("the slow receiver to stall", arrived).await?;
        let (count, stalling) = (self.clients.len(), &self.stalling);
        let all = async || (stalling.load(Ordering::SeqCst) >= count).then_some(());
        eventually("the slow clients to stall", all).await
    }

    /// Ends all stalls, so that the mail can be finished.
    pub(super) async fn stop(self, test_run: &TestRun) -> SlowRecord {
        let Self { stop, clients, steady, sent, .. } = self;
        drop(stop);
        for receiver in &test_run.receivers[DOMAINS.len()..] {
            receiver.end_delays();
        }
        let mut all = SlowRecord { sent, cuts: Vec::new() };
        if let Some(source) = steady {
            all.sent.extend(source.stop().await);
        }
        for record in clients.join_all().await {
            all.sent.extend(record.sent);
            all.cuts.extend(record.cuts);
        }
        all
    }
}

/// A client that stalls once in each message, and connects again when it is cut.
struct SlowClient {
    server: SocketAddr,
    stall: Duration,
    /// Whether it stalls in the middle of the data. Otherwise it stalls before `DATA`.
    stalls_in_data: bool,
    start: Instant,
    stalling: Arc<AtomicUsize>,
    stopped: watch::Receiver<()>,
    record: SlowRecord,
}

impl SlowClient {
    async fn run(mut self, mut id: u32) -> SlowRecord {
        while self.stopped.has_changed().is_ok() {
            let (mut dot, limit) = (None, self.stall + SESSION_TIME);
            let tried = timeout(limit, self.send(id, &mut dot)).await;
            let result = match tried {
                Ok(Ok(result)) => result,
                _ if dot.is_some() => SubmitResult::Unknown,
                _ => SubmitResult::Unsent,
            };
            let attempts = vec![Attempt { node: 0, dot, ended: self.start.elapsed(), result }];
            self.record.sent.push(Sent { id, recipients: 1, refused: Vec::new(), attempts });
            id += 1;
            sleep(RECONNECT_DELAY).await;
        }
        self.record
    }

    async fn send(&mut self, id: u32, dot: &mut Option<At>) -> Result<SubmitResult> {
        let to = test_message::address(Recipient { id, n: 0 }, Kind::Mail, BULK_DOMAIN);
        let text = test_message::text(id, 2_000).replace("\r\n.", "\r\n..");
        let (first, rest) = text.as_bytes().split_at(text.len() / 2);
        let mut client = Client::connect(self.server).await?;
        client.ehlo().await?;
        client.send("MAIL FROM:<>").await?;
        client.expect(250).await?;
        client.send(&format!("RCPT TO:<{to}>")).await?;
        client.expect(250).await?;
        if !self.stalls_in_data && !self.outlasts_stall(&mut client).await {
            return Ok(SubmitResult::Unsent);
        }
        client.send("DATA").await?;
        client.expect(354).await?;
        client.raw(first).await?;
        if self.stalls_in_data && !self.outlasts_stall(&mut client).await {
            return Ok(SubmitResult::Unsent);
        }
        client.raw(rest).await?;
        *dot = Some(self.start.elapsed());
        client.send(".").await?;
        Ok(match client.reply().await?.code {
            250 => SubmitResult::Accepted,
            code @ 500.. => SubmitResult::Refused(code),
            code => SubmitResult::Deferred(code),
        })
    }

    /// Stalls, and returns whether the session is still open afterwards.
    async fn outlasts_stall(&mut self, client: &mut Client) -> bool {
        self.stalling.fetch_add(1, Ordering::SeqCst);
        let stall = sleep(self.stall);
        let cut = tokio::select! {
            reply = client.reply() => Some(reply.ok().map(|reply| reply.code)),
            () = stall => None,
            _ = self.stopped.changed() => None,
        };
        self.stalling.fetch_sub(1, Ordering::SeqCst);
        let now = self.start.elapsed();
        self.record.cuts.extend(cut.map(|code| (now, code)));
        cut.is_none()
    }
}
