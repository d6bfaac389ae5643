//! Finds an *origin*, which is a node or a source address, whose mail fails while the same mail is
//! delivered from the others.
//!
//! It compares failure rates and does not interpret the text of replies. The current time is an
//! argument.
//!
//! A receiver may happen to fail while only one node sends to it, so failures alone do not prove
//! that the node is at fault. After [`FAILURES`] failures with one cause, all from one origin, that
//! origin is therefore held *on trial*, and its mail is sent from elsewhere. If it fails there at a
//! similar rate, the hold ends. If it succeeds, the hold is confirmed, and only then is a node
//! reported as faulty.
//!
//! Only like mail is compared: that of the failing senders (a tenant, job and sender domain) to the
//! same receiver. Often no other origin has mail for that receiver. A trial then begins without a
//! comparison, provided that several receivers fail or the cluster sends to only one.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::waves::{Fault, Wave, WaveScope};

use super::groups::{Keys, Receivers};
use super::key::hash;
use super::rates::{Failure, describe};

pub(crate) const FAILURES: usize = 15;
/// The failures that suffice for an origin whose last hold has just ended, and that end a trial.
const FEW_FAILURES: usize = 3;
/// The failures must be those of this many messages, or of two that each stand for a whole queue.
const MESSAGES: usize = 5;
/// The successes that are needed for a comparison.
const SUCCESSES: usize = 5;
/// An origin fails if this share of its mail does, and the others' share is this part of that.
const SHARE: f64 = 0.2;
/// The share that must fail at one or two receivers if no other origin has tried them.
const NEARLY_ALL: f64 = 0.9;
/// The square of the Mantel-Haenszel score from which the rates differ. Chance gives it to one of
/// 3,000 healthy origins whose failures meet the other conditions.
const SCORE: f64 = 12.0;
/// A trial is confirmed when its successes are this unlikely at the held origin's rate.
const CHANCE: f64 = 1e-3;
/// With this many failing receivers, a trial compares the mail to any receiver.
const MANY_RECEIVERS: usize = 8;
/// Nodes report their successes up to a second late, so earlier ones say nothing about a trial.
const REPORT_DELAY: Duration = Duration::from_millis(1500);
/// A receiver is the only one if no other has had mail for this long, which covers the retries that
/// follow a mailing.
const ONLY_RECEIVER: Duration = Duration::from_secs(3 * 3600);
const RESULTS_MAX: usize = 8192;

/// The results of one sum of attempts.
pub(super) struct Sum {
    at: Timestamp,
    leader: u64,
    /// The sending node, and the hash of the configured source address.
    exit: (u64, Option<u64>),
    sender: u64,
    domain: Option<u64>,
    receiver: Option<u64>,
    accepted: usize,
    failure: Option<Arc<Failure>>,
}

impl Sum {
    pub(super) fn new(
        (mail, keys): (&WaveScope, &Keys),
        leader: u64,
        (accepted, failure): (usize, Option<Arc<Failure>>),
        at: Timestamp,
    ) -> Self {
        Self {
            at,
            leader,
            exit: (mail.node, (!mail.source.is_empty()).then(|| hash(&mail.source))),
            sender: hash((&mail.tenant, &mail.job, &mail.sender)),
            domain: keys.receivers(Receivers::Domain),
            receiver: keys.receivers(Receivers::Route).or(keys.receivers(Receivers::Provider)),
            accepted,
            failure,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The node that signs the mail, resolves its route and verifies the server.
    Leader(u64),
    /// The node that connects, with its configured source address.
    Exit(u64, Option<u64>),
}

/// The results that are comparable with one failure.
#[derive(Clone)]
struct Comparison {
    origin: Origin,
    /// `None` for a failure that came before any mail was offered.
    senders: Option<Vec<u64>>,
    like: Arc<Failure>,
}

impl Comparison {
    fn is_own(&self, sum: &Sum) -> bool {
        match self.origin {
            Origin::Leader(node) => sum.leader == node,
            Origin::Exit(node, source) => sum.exit == (node, source),
        }
    }

    /// The failures and successes of a sum that count.
    fn results(&self, sum: &Sum) -> Option<Results> {
        let cause = |it: &Failure| it.refusal.kind.as_ref().map(|kind| hash(&kind.cause));
        let has_failed = sum.failure.as_ref().is_some_and(|it| cause(it) == cause(&self.like));
        let is_known = match self.origin {
            Origin::Leader(_) => sum.leader != 0,
            Origin::Exit(..) => sum.exit.0 != 0,
        };
        (is_known && self.senders.as_ref().is_none_or(|all| all.contains(&sum.sender)))
            .then_some(Results { failed: usize::from(has_failed), accepted: sum.accepted })
    }

    /// One company's mailboxes can be dead at a provider that works.
    fn receiver(&self, sum: &Sum) -> Option<u64> {
        if self.like.refusal.fault() == Fault::Mailbox { sum.domain } else { sum.receiver }
    }
}

#[derive(Clone, Copy, Default)]
struct Results {
    failed: usize,
    accepted: usize,
}

impl Results {
    const fn plus(self, other: Self) -> Self {
        Self { failed: self.failed + other.failed, accepted: self.accepted + other.accepted }
    }

    const fn len(self) -> f64 {
        (self.failed + self.accepted) as f64
    }

    fn share(self) -> f64 {
        self.failed as f64 / self.len().max(1.0)
    }
}

/// An origin that is to be held on trial.
pub(super) struct Trial {
    pub(super) wave: Wave,
    /// Whether other origins have already done better at the same receivers.
    pub(super) is_compared: bool,
    comparison: Comparison,
    /// The receivers whose results count; `None` for all.
    receivers: Option<HashSet<Option<u64>>>,
    share: f64,
    began: Timestamp,
    elsewhere: Results,
}

impl Trial {
    /// Takes a later sum. Returns whether the origin is at fault, once that is known.
    pub(super) fn observe(&mut self, sum: &Sum) -> Option<bool> {
        let Self { comparison, receivers, share, .. } = self;
        let is_same = receivers.as_ref().is_none_or(|it| it.contains(&comparison.receiver(sum)));
        let mut results = comparison.results(sum).filter(|_| is_same && !comparison.is_own(sum))?;
        if sum.at < self.began + REPORT_DELAY {
            results.accepted = 0;
        }
        self.elsewhere = self.elsewhere.plus(results);
        let Results { failed, accepted } = self.elsewhere;
        if self.elsewhere.share() > *share * SHARE {
            return (failed >= FEW_FAILURES).then_some(false);
        }
        let chance =
            (1.0 - *share).powf(accepted as f64) * (self.elsewhere.len()).powi(failed as i32);
        (accepted >= SUCCESSES && chance < CHANCE).then_some(true)
    }

    /// Whether a failure is one that the held origin explains.
    pub(super) fn explains(&self, failure: &Failure) -> bool {
        let node = self.wave.origin().map_or(0, |it| it.node);
        failure.mail.node == node || self.comparison.origin == Origin::Leader(node)
    }
}

/// The latest results of all nodes, the oldest first.
#[derive(Default)]
pub(super) struct Origins(VecDeque<Sum>);

impl Origins {
    pub(super) fn push(&mut self, sum: Sum) {
        if self.0.len() == RESULTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sum);
    }

    /// Forgets all results, because a trial will decide what they mean.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// The origins that may explain the latest failure, those with a comparison first.
    /// `is_on_probation` says whether an origin's last hold has just ended.
    pub(super) fn suspects(&self, is_on_probation: impl Fn(&WaveScope) -> bool) -> Vec<Trial> {
        let Some(last @ Sum { failure: Some(like), .. }) = self.0.back() else { return Vec::new() };
        let origins = [
            (Origin::Exit(last.exit.0, last.exit.1), last.exit.0, like.mail.source.clone()),
            (Origin::Leader(last.leader), last.leader, String::new()),
        ];
        let examine = |(origin, node, source): (Origin, u64, String)| {
            let scope = WaveScope { node, source, ..WaveScope::default() };
            let needed = if is_on_probation(&scope) { FEW_FAILURES } else { FAILURES };
            let of_all = Comparison { origin, senders: None, like: Arc::clone(like) };
            let of = |senders| {
                self.examine(Comparison { senders, ..of_all.clone() }, scope.clone(), needed, last)
            };
            match like.refusal.fault() {
                Fault::Connection => of(None),
                _ => of(Some(vec![last.sender]))
                    .or_else(|| of(Some(self.failing_senders(&of_all, needed)?))),
            }
        };
        let mut all: Vec<_> =
            origins.into_iter().filter(|it| it.1 != 0).filter_map(examine).collect();
        all.sort_by_key(|trial| !trial.is_compared);
        all
    }

    /// The senders of the origin's last `needed` failures, unless nearly all are those of one.
    fn failing_senders(&self, of_all: &Comparison, needed: usize) -> Option<Vec<u64>> {
        let mut counts = HashMap::<u64, usize>::new();
        for (sum, results) in self.window(of_all, needed)? {
            if results.failed > 0 && of_all.is_own(sum) {
                *counts.entry(sum.sender).or_default() += 1;
            }
        }
        counts.values().all(|it| it * 5 <= needed * 4).then(|| counts.into_keys().collect())
    }

    /// The sums since the origin's last `needed` failures, unless the others have had two.
    fn window(&self, comparison: &Comparison, needed: usize) -> Option<Vec<(&Sum, Results)>> {
        let (mut window, mut failures) = (Vec::new(), [0, 0]);
        for sum in self.0.iter().rev() {
            let Some(results) = comparison.results(sum) else { continue };
            failures[usize::from(comparison.is_own(sum))] += results.failed;
            window.push((sum, results));
            match failures {
                [others, _] if others > 1 => return None,
                [_, own] if own == needed => return Some(window),
                _ => {}
            }
        }
        None
    }

    fn examine(
        &self,
        comparison: Comparison,
        scope: WaveScope,
        needed: usize,
        last: &Sum,
    ) -> Option<Trial> {
        let window = self.window(&comparison, needed)?;
        // For each receiver, the results of the other origins and of this one.
        let mut table = HashMap::<Option<u64>, [Results; 2]>::new();
        for (sum, results) in &window {
            let cell = &mut table.entry(comparison.receiver(sum)).or_default();
            let cell = &mut cell[usize::from(comparison.is_own(sum))];
            *cell = cell.plus(*results);
        }
        let total = |table: &HashMap<_, [Results; 2]>, side: usize| {
            table.values().fold(Results::default(), |sum, it| sum.plus(it[side]))
        };
        let everywhere = total(&table, 1);
        table.retain(|_, [_, own]| own.failed > 0);
        let (others, own) = (total(&table, 0), total(&table, 1));
        let is_compared = others.accepted >= SUCCESSES && score(table.values()) >= SCORE;
        let is_only = || {
            let mut recent = self.0.iter().rev().take_while(|it| last.at < it.at + ONLY_RECEIVER);
            recent.all(|it| comparison.receiver(it) == comparison.receiver(last))
        };
        let is_dead_list = comparison.like.refusal.fault() == Fault::Mailbox;
        let is_broad = match table.len() {
            _ if own.share() < NEARLY_ALL => table.len() > 2 && !is_dead_list,
            1 => needed < FAILURES || is_only(),
            _ => true,
        };
        let is_general = table.len() >= MANY_RECEIVERS;
        let share = if is_general { everywhere.share() } else { own.share() };
        if share < SHARE || !(is_compared || is_broad && everywhere.share() >= SHARE) {
            return None;
        }
        let is_evidence = |it: &&(&Sum, Results)| it.1.failed > 0 && comparison.is_own(it.0);
        let failed = || window.iter().filter(is_evidence).map(|it| it.0);
        let failures: Vec<&Failure> = failed().filter_map(|it| it.failure.as_deref()).collect();
        // One message always has one origin, whatever its recipients.
        let distinct = |id: fn(&Failure) -> u64| {
            failures.iter().map(|it| id(it)).collect::<HashSet<_>>().len()
        };
        let least = distinct(|it| it.refusal.recipient).clamp(2, MESSAGES);
        if needed == FAILURES && distinct(|it| it.message) < least {
            return None;
        }
        let evidence = match comparison.senders {
            Some(_) => format!("{} of {} attempts failed", own.failed, own.len()),
            None => "its connections failed".to_owned(),
        };
        let evidence = format!("{evidence} at {} receiver(s)", table.len());
        Some(Trial {
            wave: describe(scope, &failures, evidence, failed().next_back()?.at),
            is_compared,
            receivers: (!is_general).then(|| table.into_keys().collect()),
            comparison,
            share,
            began: last.at,
            elsewhere: Results::default(),
        })
    }
}

/// The square of the Mantel-Haenszel score: by how many standard deviations the origin's failures
/// exceed those that it would have if, at each receiver, all origins failed alike.
fn score<'a>(table: impl Iterator<Item = &'a [Results; 2]>) -> f64 {
    let (mut excess, mut variance) = (0.0, 0.0);
    for [others, own] in table.filter(|[others, _]| others.len() > 0.0) {
        let all = others.plus(*own);
        excess += own.failed as f64 - own.len() * all.share();
        variance +=
            own.len() * others.len() * all.share() * (1.0 - all.share()) / (all.len() - 1.0);
    }
    if excess > 0.0 { excess * excess / variance } else { 0.0 }
}
