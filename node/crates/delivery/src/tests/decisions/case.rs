//! One case of the table: a new node sends one message to servers that give one reply at one stage.
//! The facts come from what the servers have seen, what was committed, and the state that the node
//! shares with its cluster.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId, QueueName};
use convoy_config::Config;
use convoy_dns::mx_cache::MxCache;
use convoy_message::signal::{Harm, Signal};
use convoy_message::{Class, Origin, Outcome, Record, RecordType};
use convoy_proto::shaping::{Flow, Sample};
use convoy_proto::warmup::Hold;
use convoy_state::api::{Meta, NoPeers, PastDeliveries, ReportError};
use convoy_state::codec;
use convoy_state::format::FORMAT;
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster, Configuration};
use convoy_state::model::RecipientResult;
use convoy_state::testing::lists::FakeLists;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{advance, sleep};

use super::receiver::{Receiver, Refusal, SOURCES, Stage};
use crate::limits::LocalAllocator;
use crate::testing::{FakePolicies, FakeQueue, Message, RecordedTlsEvents};
use crate::{Delivery, DeliveryDeps};

/// The settings of all cases. Apart from the source addresses, they only make decisions visible.
/// The first connection of a virtual MTA uses its second address.
const OBSERVERS: &str = "\
host-name mta.example
<acct-file acct.csv>
    records d, b, t, tq
</acct-file>
<circuit-breaker observer>
    max-hard-bounce-rate 10%
    max-deferral-rate 30%
</circuit-breaker>
<virtual-mta cold>
    smtp-source-host 127.0.0.3 b.example
    smtp-source-host 127.0.0.2 a.example
</virtual-mta>
<virtual-mta warm>
    cold-virtual-mta cold
    <domain *>
        max-cold-virtual-mta-msg 10/d,20/d
        hold-warm-up-when-throttled yes
    </domain>
</virtual-mta>
";
/// The lines that turn the protections off.
const BARE: &str = "provider-rules no\nhold-failing-mail no\nretry-from-other-node no\n<domain *>\n\
    adaptive-shaping no\nbounce-upon-5xx-greeting yes\nretry-after-greylisting \"\"\n</domain>\n";

/// The time after which delivery has done all that it does at once.
const STEP: Duration = Duration::from_millis(1100);
/// Mail that is due after this many steps counts as staying due.
const STEPS_MAX: usize = 60;
/// The number of rounds for which a permanent reply is followed.
const ROUNDS_MAX: usize = 5;

/// A configuration and a cluster, which make one column of the table.
pub(super) struct Setup {
    config: Arc<Config>,
    /// The domain of the queue, and that of the MX hosts.
    domains: (&'static str, &'static str),
    is_cluster: bool,
}

impl Setup {
    pub(super) fn all() -> [Self; 4] {
        let [none, init] = [BARE, "suppress-hard-bounces yes\n"].map(|settings| {
            let config = Config::from_text(&format!("{OBSERVERS}{settings}"));
            Arc::new(config.unwrap_or_else(|errors| panic!("{errors:#?}")))
        });
        let (ordinary, provider) = (("x.example", "x.example"), ("zoho.rollup", "zoho.com"));
        [
            Self { config: none, domains: ordinary, is_cluster: true },
            Self { config: Arc::clone(&init), domains: ordinary, is_cluster: false },
            Self { config: Arc::clone(&init), domains: ordinary, is_cluster: true },
            Self { config: init, domains: provider, is_cluster: true },
        ]
    }
}

/// What a fact is about, in the order of the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Tries,
    Outcome,
    Cause,
    Category,
    Evidence,
    Restraint,
    Wait,
    Retry,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fact {
    topic: Topic,
    pub(super) text: String,
}

/// Runs a case on a runtime of its own, whose clock is paused and which cannot open sockets.
pub(super) fn run(setup: &Setup, stage: Stage, reply: &'static str) -> BTreeSet<Fact> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true);
    let system = actix_rt::System::with_tokio_rt(|| runtime.build().unwrap());
    system.block_on(async { Case::start(setup, stage, reply).observe().await })
}

/// A meta group that notes holds of a warm-up, and a history without deliveries.
struct Metadata {
    lists: Arc<FakeLists>,
    holds_warm_up: Mutex<bool>,
}

impl Meta for Metadata {
    fn me(&self) -> NodeId {
        self.lists.me()
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.lists.cluster()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        self.lists.change(change)
    }

    fn configuration(&self, version: u64) -> BoxFuture<'_, Option<Configuration>> {
        self.lists.configuration(version)
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.lists.leader(group)
    }

    fn hold_warm_up(&self, _: Hold) -> BoxFuture<'_, Result<bool, ReportError>> {
        *self.holds_warm_up.lock() = true;
        Box::pin(ready(Ok(true)))
    }
}

impl PastDeliveries for Metadata {
    fn were_delivered(&self, addresses: Vec<String>) -> BoxFuture<'_, Option<Vec<bool>>> {
        Box::pin(ready(Some(vec![false; addresses.len()])))
    }
}

/// What has happened from the time that the message was due until it has left or waits.
struct Round {
    refusals: Vec<Refusal>,
    results: Vec<RecipientResult>,
    /// When the recipient is due, and when its queue connects again, if those are in the future.
    waits: [Option<Timestamp>; 2],
}

impl Round {
    fn tries(&self) -> String {
        let paths: Vec<&str> = self.refusals.iter().map(|it| it.path.as_str()).collect();
        format!("tries {}", if paths.is_empty() { "nothing".to_owned() } else { paths.join(" ") })
    }

    fn outcome(&self, reply: &str) -> String {
        let all: Vec<_> = self.results.iter().map(|result| describe(result, reply)).collect();
        if all.is_empty() { "no outcome".to_owned() } else { all.join(", then ") }
    }

    fn has_bounced(&self) -> bool {
        self.results.iter().any(|result| result.outcome.class == Class::Bounced)
    }
}

struct Case {
    reply: &'static str,
    config: Arc<Config>,
    name: QueueName,
    queue: Arc<FakeQueue>,
    receiver: Arc<Receiver>,
    metadata: Arc<Metadata>,
    delivery: Delivery,
    /// The number of reports that earlier rounds have seen.
    reports: usize,
    facts: BTreeSet<Fact>,
}

impl Case {
    fn start(setup: &Setup, stage: Stage, reply: &'static str) -> Self {
        let (queue, (domain, mx_domain)) = (FakeQueue::new(), setup.domains);
        queue.lists.edit_cluster(|cluster| cluster.level = FORMAT);
        let receiver = Arc::new(Receiver::new(stage, reply, mx_domain, setup.is_cluster));
        let deps = DeliveryDeps {
            lists: Some(queue.lists.clone()),
            work: queue.clone(),
            doubts: queue.clone(),
            resolver: receiver.resolver.clone(),
            exchangers: MxCache::new(receiver.resolver.clone()).0,
            validator: receiver.resolver.clone(),
            policies: Arc::new(FakePolicies::default()),
            reports: Arc::new(RecordedTlsEvents::default()),
            shared: Arc::new(LocalAllocator::default()),
            egress: receiver.clone(),
        };
        let config = Arc::clone(&setup.config);
        let current = Arc::new(ArcSwap::new(Arc::clone(&config)));
        let delivery = Delivery::start(current, deps, vec![actix_rt::Arbiter::current()]);
        let lists = Arc::clone(&queue.lists);
        let metadata = Arc::new(Metadata { lists, holds_warm_up: Mutex::new(false) });
        delivery.use_nodes(receiver.clone());
        actix_rt::spawn(delivery.hold_warm_ups(metadata.clone()));
        let waves = delivery.follow_waves(metadata.clone(), Arc::new(NoPeers), metadata.clone());
        actix_rt::spawn(waves);
        let (job, queue_domain) = (Some("job"), Some(domain));
        let message = Message { vmta: "cold", job, queue_domain, ..Message::default() };
        // Mail that Convoy has generated is exempt from suppression, breakers and waves.
        let origin = Origin::Pickup { host: "mta.example".to_owned() };
        queue.submit_edited(message, |envelope| envelope.origin = origin);
        let name = QueueName { domain: domain.to_owned(), vmta: "cold".to_owned() };
        let facts = BTreeSet::new();
        Self { reply, config, name, queue, receiver, metadata, delivery, reports: 0, facts }
    }

    fn note(&mut self, topic: Topic, text: impl Into<String>) {
        self.facts.insert(Fact { topic, text: text.into() });
    }

    async fn observe(mut self) -> BTreeSet<Fact> {
        let mut round = self.round().await;
        let outcome = round.outcome(self.reply);
        self.note(Topic::Tries, round.tries());
        self.note(Topic::Outcome, &outcome);
        for row in round.results.iter().filter_map(|result| result.record.as_ref()) {
            self.note_record(&codec::read_record(row).unwrap());
        }
        self.note_restraints();
        self.note_waits(&round);
        let rounds = if self.reply.starts_with('5') { ROUNDS_MAX } else { 2 };
        for number in 2..=rounds {
            let Some(due) = round.waits.into_iter().flatten().max() else { break };
            advance(due.since(Timestamp::now())).await;
            round = self.round().await;
            if number == 2 {
                self.note(Topic::Retry, format!("round 2: {}", round.tries()));
            }
            let later = round.outcome(self.reply);
            if round.has_bounced() || (number == 2 && later != outcome) {
                self.note(Topic::Retry, format!("round {number}: {later}"));
            }
        }
        self.facts
    }

    /// Lets time pass until the message has left the queue or waits for a retry.
    async fn round(&mut self) -> Round {
        let mut waits = [None; 2];
        for _ in 0..STEPS_MAX {
            sleep(STEP).await;
            let due = self.queue.inspect(|state| {
                state.messages.values().next().map(|(stored, _)| stored.waiting[0].due)
            });
            let Some(due) = due else { break };
            let retry_at = self.delivery.activity_of(&self.name).retry_at;
            waits = [Some(due), retry_at].map(|at| at.filter(|at| *at > Timestamp::now()));
            if waits != [None; 2] {
                break;
            }
        }
        let reports = self.queue.inspect(|state| state.reports[self.reports..].to_vec());
        self.reports += reports.len();
        let results = reports.into_iter().flat_map(|report| report.results).collect();
        Round { refusals: std::mem::take(&mut *self.receiver.refusals.lock()), results, waits }
    }

    fn note_record(&mut self, record: &Record) {
        let cause = if record.reply_cause.is_empty() { "missing" } else { &record.reply_cause };
        self.note(Topic::Cause, format!("cause {cause} {}", record.reply_scope).trim_end());
        self.note(Topic::Category, format!("category {}", record.bounce_cat));
        if let Some(learned) = &record.learned {
            let how = if learned.source == "bounce" { "as bounce" } else { "for a week" };
            self.note(Topic::Evidence, format!("suppresses {how}"));
        }
        let counted = match record.signal {
            Some(Signal::Result(harm) | Signal::FirstResult(harm)) => match harm {
                Some(Harm::HardBounce) => "a hard bounce",
                Some(Harm::Block) => "a block",
                Some(Harm::Complaint) => "a complaint",
                None => "a harmless result",
            },
            Some(Signal::FirstDeferral { is_harm: true }) => "a harmful deferral",
            Some(Signal::FirstDeferral { is_harm: false }) => "a harmless deferral",
            Some(Signal::Report(..)) => "a report",
            None => return,
        };
        self.note(Topic::Evidence, format!("breakers count {counted}"));
    }

    fn note_restraints(&mut self) {
        let shared = Arc::clone(&self.delivery.shared);
        if shared.backoff.effective_settings(&self.config, &self.name, Timestamp::now()).in_backoff
        {
            self.note(Topic::Restraint, "back-off mode");
        }
        for (name, address) in SOURCES {
            if shared.backoff.is_disabled(&self.name, address) {
                self.note(Topic::Restraint, format!("disables {name}"));
            }
        }
        if *self.metadata.holds_warm_up.lock() {
            self.note(Topic::Restraint, "holds the warm-up");
        }
        let samples = shared.shaping.meters.take();
        let sum = |count: fn(&Sample) -> u64| samples.iter().map(count).sum::<u64>();
        let flows = || samples.iter().flat_map(|sample| &sample.flows);
        let of_flows = |count: fn(&Flow) -> u64| flows().map(count).sum::<u64>();
        let of_address = of_flows(|it| it.of_address);
        for (count, what) in [
            (sum(|it| it.passed), "passed"),
            (sum(|it| it.refused), "refused connection"),
            (sum(|it| it.throttled) - of_address, "throttled"),
            (of_address, "throttled address"),
            (of_flows(|it| it.of_author + it.of_envelope + it.of_sender), "throttled sender"),
            (of_flows(|it| it.of_recipient), "throttled recipient domain"),
        ] {
            if count > 0 {
                self.note(Topic::Restraint, format!("shaping counts {count} {what}"));
            }
        }
    }

    fn note_waits(&mut self, round: &Round) {
        let since = round.refusals.last().map_or_else(Timestamp::now, |last| last.at);
        for (who, until) in ["recipient", "queue"].into_iter().zip(round.waits) {
            let Some(until) = until else { continue };
            // Jitter adds up to a minute to the longer waits, and a second to the others.
            let wait = match (until.since(since) + Duration::from_millis(500)).as_secs() {
                seconds @ ..300 => format!("{}s", seconds / 3 * 3),
                seconds => format!("{}m", seconds / 300 * 5),
            };
            self.note(Topic::Wait, format!("{who} waits {wait}"));
        }
        if round.waits == [None; 2] && !round.has_bounced() {
            self.note(Topic::Wait, "stays due");
        }
        let is_logged = |it: &&Record| it.kind == RecordType::TransientQueue && !it.is_unlogged;
        let count = self.queue.inspect(|state| state.records.iter().filter(is_logged).count());
        if count > 0 {
            self.note(Topic::Wait, format!("writes {count} tq"));
        }
    }
}

/// An outcome, without the status if that is the one of `reply`.
fn describe(result: &RecipientResult, reply: &str) -> String {
    let Outcome { class, status, reason, .. } = &result.outcome;
    let mut text = format!("{class:?}").to_lowercase();
    let is_status = |word: &&str| word.starts_with("4.") || word.starts_with("5.");
    let stated = reply.get(4..).and_then(|rest| rest.split(' ').next()).filter(is_status);
    let stated = stated.map_or_else(|| format!("{}.0.0", &reply[..1]), str::to_owned);
    let status = status.to_string();
    if status[1..] != stated[1..] {
        text += &format!(" {status}");
    } else if status != stated {
        text += &format!(" {}.x.x", &status[..1]);
    }
    if !result.outcome.reply.starts_with(&reply[..3]) {
        text += " without the reply";
    }
    if !reason.is_empty() {
        text += &format!(" \"{reason}\"");
    }
    if !result.counts_as_attempt {
        text += " (no attempt)";
    }
    text
}
