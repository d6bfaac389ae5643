//! Finds the *origins*, which are nodes or source addresses, whose mail fails while the same mail is
//! delivered from others. It compares failure rates, and does not interpret the text of replies.
//!
//! Only like mail is compared: that of the failing senders (a tenant, job, sender domain and pool or
//! virtual MTA) to the same receiver. Often no other origin has mail for that receiver. A trial
//! then begins without a comparison, provided that several receivers fail or there is only one.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::waves::{Attempts, Fault, Wave, WaveScope};

use super::groups::{Keys, Receivers};
use super::key::hash;
use super::rates::{Failure, describe, names};

/// Fewer than `rates` needs, so that origins are asked first, and enough for [`SCORE`].
pub(crate) const FAILURES: usize = 15;
/// Failed connections bounce nothing and are repeated elsewhere, so a shorter run is compared.
const CONNECTIONS: usize = 6;
/// The failures that suffice for a known cause. One or two can be dead addresses.
pub(super) const FEW_FAILURES: usize = 3;
/// One message has one origin, so the failures must be those of this many messages, or of two that
/// each stand for a whole queue.
const MESSAGES: usize = 5;
/// The successes that are needed for a comparison. A few can date from before the fault.
const SUCCESSES: usize = 5;
/// An origin fails if this share of its mail does, and the others' share is this part of that.
/// Ordinary lists fail less.
const SHARE: f64 = 0.2;
/// The share that counts as all, since reports of earlier successes come late.
const NEARLY_ALL: f64 = 0.9;
/// The square of the Mantel-Haenszel score from which the rates differ. Chance gives it to one of
/// 3,000 healthy origins whose failures meet the other conditions.
const SCORE: f64 = 12.0;
/// A trial is confirmed when its successes are this unlikely at the held origin's rate.
const CHANCE: f64 = 1e-3;
/// So many failing receivers may get no further mail, so their trial compares the mail to any.
const MANY_RECEIVERS: usize = 8;
/// Nodes report their successes up to a second late, so earlier ones say nothing about a trial.
pub(super) const REPORT_DELAY: Duration = Duration::from_millis(1500);
/// A receiver is the only one if no other has had mail for this long, which covers the retries that
/// follow a mailing.
const ONLY_RECEIVER: Duration = Duration::from_secs(3 * 3600);
/// Bounds the time that one failure takes to examine.
const RESULTS_MAX: usize = 8192;

/// A node, and the hash of a configured source address. A static address has no node.
type Origin = (u64, Option<u64>);

/// The results of one sum of attempts.
#[derive(Clone)]
pub(super) struct Sum {
    pub(super) at: Timestamp,
    leader: u64,
    /// `None` if no node has connected.
    pub(super) exit: Option<Origin>,
    sender: u64,
    domain: Option<u64>,
    pub(super) receiver: Option<u64>,
    accepted: usize,
    pub(super) failure: Option<Arc<Failure>>,
}

impl Sum {
    /// One failure of `attempts`, or else their successes.
    pub(super) fn new(
        mail: &WaveScope,
        attempts: &Attempts,
        failure: Option<&Arc<Failure>>,
        floats: bool,
        at: Timestamp,
    ) -> Self {
        let (keys, source) =
            (Keys::of(mail), (!mail.source.is_empty()).then(|| hash(&mail.source)));
        let node = if floats || source.is_none() { mail.node } else { 0 };
        Self {
            at,
            leader: attempts.leader,
            exit: (mail.node != 0).then_some((node, source)),
            sender: hash((&mail.tenant, &mail.job, &mail.sender, &attempts.choice)),
            domain: keys.receivers(Receivers::Domain),
            receiver: keys.receivers(Receivers::Route).or(keys.receivers(Receivers::Provider)),
            accepted: if failure.is_some() { 0 } else { attempts.accepted as usize },
            failure: failure.cloned(),
        }
    }
}

/// The results that are comparable with one failure.
#[derive(Clone)]
struct Comparison {
    /// Whether the origin is the node that signs the mail, resolves its route and verifies the
    /// server, instead of the one that connects.
    is_of_leaders: bool,
    /// `None` for a failure that came before any mail was offered.
    senders: Option<Vec<u64>>,
    like: Arc<Failure>,
}

impl Comparison {
    /// The origin of a sum, and those of its failures and successes that count.
    fn results(&self, sum: &Sum) -> Option<(Origin, Results)> {
        let origin = match self.is_of_leaders {
            true => (sum.leader != 0).then_some((sum.leader, None))?,
            false => sum.exit?,
        };
        let has_failed = sum.failure.as_ref().is_some_and(|it| it.cause() == self.like.cause());
        let results = Results { failed: usize::from(has_failed), accepted: sum.accepted };
        self.senders
            .as_ref()
            .is_none_or(|all| all.contains(&sum.sender))
            .then_some((origin, results))
    }

    /// One company's mailboxes can be dead at a provider that works.
    fn receiver(&self, sum: &Sum) -> Option<u64> {
        if self.like.refusal.fault() == Fault::Mailbox { sum.domain } else { sum.receiver }
    }

    /// The origin of a failure, as a hold names it.
    fn scope(&self, Failure { mail, leader, .. }: &Failure) -> WaveScope {
        match self.is_of_leaders {
            true => WaveScope { node: *leader, ..WaveScope::default() },
            false => {
                WaveScope { node: mail.node, source: mail.source.clone(), ..Default::default() }
            }
        }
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

/// What the mail of a trial does at another origin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Works,
    /// All of it fails there, and that origin has joined the trial.
    Spreads,
    /// It fails at a similar rate.
    Fails,
}

/// Origins that are held to see how their mail does elsewhere.
pub(super) struct Trial {
    /// The evidence, and the latest failure.
    pub(super) wave: Wave,
    pub(super) like: Arc<Failure>,
    /// At least one. All are nodes, static addresses or floating addresses.
    pub(super) origins: Vec<WaveScope>,
    /// The failing providers; empty for all.
    pub(super) providers: Vec<String>,
    /// The scopes of its rows.
    pub(super) scopes: Vec<WaveScope>,
    /// Whether other origins have already done better at the same receivers.
    pub(super) is_compared: bool,
    /// Whether the fault cannot be confined to some receivers.
    pub(super) is_whole: bool,
    /// Whether the mail keeps its floating address, and only the node changes.
    pub(super) moves: bool,
    comparison: Comparison,
    held: Vec<Origin>,
    /// The receivers whose results count; `None` for all.
    receivers: Option<HashSet<Option<u64>>>,
    share: f64,
    began: Timestamp,
    /// The results that decide at another origin.
    needed: Results,
    elsewhere: HashMap<Origin, Results>,
    /// The failures since it began.
    failures: usize,
}

impl Trial {
    /// A trial for the origins of these failures, of which there must be one.
    fn new(comparison: Comparison, failed: &[&Sum], evidence: String) -> Option<Self> {
        let (last, mut origins) = (failed.iter().max_by_key(|it| it.at)?, BTreeMap::new());
        let own = comparison.results(last)?.0;
        for sum in failed {
            let origin = comparison.results(sum)?.0;
            if (origin.0 == 0, origin.1.is_some()) == (own.0 == 0, own.1.is_some()) {
                origins.insert(origin, comparison.scope(sum.failure.as_ref()?));
            }
        }
        let failures: Vec<&Failure> =
            failed.iter().filter_map(|it| it.failure.as_deref()).collect();
        let since = failed.iter().map(|it| it.at).min()?;
        Some(Self {
            wave: describe(WaveScope::default(), &failures, evidence, since),
            like: Arc::clone(&comparison.like),
            held: origins.keys().copied().collect(),
            origins: origins.into_values().collect(),
            providers: names(&failures, |it| &it.provider),
            scopes: Vec::new(),
            is_compared: false,
            is_whole: true,
            moves: false,
            comparison,
            receivers: None,
            share: 1.0,
            began: last.at,
            needed: Results { failed: FEW_FAILURES, accepted: SUCCESSES },
            elsewhere: HashMap::new(),
            failures: 0,
        })
    }

    /// The trial of a floating address from which nothing leaves. Its queues make few attempts.
    pub(super) fn of_silence(failed: &[&Sum]) -> Option<Self> {
        let like = Arc::clone(failed.last()?.failure.as_ref()?);
        let comparison = Comparison { is_of_leaders: false, senders: None, like };
        let trial = Self::new(comparison, failed, "all its mail failed on that node".to_owned())?;
        let needed = Results { failed: failed.len().min(FEW_FAILURES), accepted: 1 };
        Some(Self { providers: Vec::new(), moves: true, needed, ..trial })
    }

    /// Whether it holds source addresses wherever they are.
    pub(super) fn is_static(&self) -> bool {
        !self.moves && self.held[0].1.is_some()
    }

    /// Whether a hold on the mail of `failure` should wait for the result. A trial without a result
    /// must not let the mail bounce for long.
    pub(super) fn may_explain(&self, failure: &Failure) -> bool {
        failure.cause() == self.like.cause() && self.failures < FAILURES
    }

    /// Takes a later sum.
    pub(super) fn observe(&mut self, sum: &Sum) -> Option<Outcome> {
        let (origin, mut results) = self.comparison.results(sum)?;
        self.failures += results.failed;
        let receiver = self.comparison.receiver(sum);
        let is_same = self.receivers.as_ref().is_none_or(|it| it.contains(&receiver))
            && (!self.moves || self.held.iter().any(|it| it.1 == origin.1));
        // A held node signs mail until its partitions have moved.
        let is_led = self.providers.is_empty() && self.held.contains(&(sum.leader, None));
        if !is_same || self.held.contains(&origin) || is_led && results.failed > 0 {
            return None;
        }
        if sum.at < self.began + REPORT_DELAY && !self.moves {
            results.accepted = 0;
        }
        let own = self.elsewhere.entry(origin).or_default();
        *own = own.plus(results);
        if own.share() > self.share * SHARE && own.failed >= self.needed.failed {
            if own.share() < NEARLY_ALL || origin.1.is_some() != self.held[0].1.is_some() {
                return Some(Outcome::Fails);
            }
            self.elsewhere.remove(&origin);
            self.held.push(origin);
            self.origins.push(self.comparison.scope(sum.failure.as_ref()?));
            return Some(Outcome::Spreads);
        }
        let all = self.elsewhere.values().fold(Results::default(), |all, it| all.plus(*it));
        let chance =
            (1.0 - self.share).powf(all.accepted as f64) * all.len().powi(all.failed as i32);
        let works = all.share() <= self.share * SHARE && all.accepted >= self.needed.accepted;
        (works && chance < CHANCE).then_some(Outcome::Works)
    }
}

/// The latest results of all nodes, the oldest first.
#[derive(Default)]
pub(super) struct Origins(VecDeque<Sum>);

/// Sums with their origins and results, the latest first.
type Window<'a> = Vec<(&'a Sum, Origin, Results)>;

impl Origins {
    pub(super) fn push(&mut self, sum: Sum) {
        if self.0.len() == RESULTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sum);
    }

    /// Forgets the failures whose meaning a trial will decide.
    pub(super) fn forget(&mut self, trial: &Trial) {
        let is_own =
            |(origin, it): (Origin, Results)| it.failed > 0 && trial.held.contains(&origin);
        self.0.retain(|sum| !trial.comparison.results(sum).is_some_and(is_own));
    }

    /// The origins that may explain the latest failure, those with a comparison first.
    pub(super) fn suspects(&self, is_armed: bool) -> Vec<Trial> {
        let Some(last @ Sum { failure: Some(like), .. }) = self.0.back() else { return Vec::new() };
        let needed = if is_armed { FEW_FAILURES } else { FAILURES };
        let examine = |is_of_leaders| {
            let of_all = Comparison { is_of_leaders, senders: None, like: Arc::clone(like) };
            of_all.results(last)?;
            let of = |senders, needed| {
                self.examine(Comparison { senders, ..of_all.clone() }, needed, last)
            };
            if like.refusal.fault() == Fault::Connection {
                let is_cut_off =
                    |it: &Trial| it.is_compared && it.is_whole && it.held[0].1.is_none();
                return of(None, needed).or_else(|| of(None, CONNECTIONS).filter(is_cut_off));
            }
            of(Some(vec![last.sender]), needed)
                .or_else(|| of(Some(self.failing_senders(&of_all, needed)?), needed))
        };
        let mut all: Vec<_> = [false, true].into_iter().filter_map(examine).collect();
        all.sort_by_key(|trial| !trial.is_compared);
        all
    }

    /// The senders of the last `needed` failures, unless nearly all are those of one.
    fn failing_senders(&self, of_all: &Comparison, needed: usize) -> Option<Vec<u64>> {
        let mut counts = HashMap::<u64, usize>::new();
        for (sum, ..) in self.window(of_all, needed)?.iter().filter(|it| it.2.failed > 0) {
            *counts.entry(sum.sender).or_default() += 1;
        }
        counts.values().all(|it| it * 5 <= needed * 4).then(|| counts.into_keys().collect())
    }

    /// The sums since the first of the last `needed` failures.
    fn window(&self, comparison: &Comparison, needed: usize) -> Option<Window<'_>> {
        let (mut window, mut failures) = (Vec::new(), 0);
        for sum in self.0.iter().rev() {
            let Some((origin, results)) = comparison.results(sum) else { continue };
            failures += results.failed;
            window.push((sum, origin, results));
            if failures == needed {
                return Some(window);
            }
        }
        None
    }

    fn examine(&self, comparison: Comparison, needed: usize, last: &Sum) -> Option<Trial> {
        let (window, fault) = (self.window(&comparison, needed)?, comparison.like.refusal.fault());
        let failing = failing(&window).filter(|all| all.contains(&window[0].1))?;
        let works = |it: &(&Sum, Origin, Results)| it.2.accepted > 0 && !failing.contains(&it.1);
        if failing.len() > 1 && fault != Fault::Sender && !window.iter().any(works) {
            return None;
        }
        let mut table = table(&window, &comparison, &failing);
        let total = |table: &HashMap<_, [Results; 2]>, side: usize| {
            table.values().fold(Results::default(), |sum, it| sum.plus(it[side]))
        };
        let (anywhere, everywhere) = (total(&table, 0), total(&table, 1));
        table.retain(|_, [_, own]| own.failed > 0);
        let (others, own) = (total(&table, 0), total(&table, 1));
        let evidence = window.iter().filter(|it| it.2.failed > 0 && failing.contains(&it.1));
        let is_compared = others.accepted >= SUCCESSES && score(table.values()) >= SCORE;
        let is_only = || {
            let mut recent = self.0.iter().rev().take_while(|it| last.at < it.at + ONLY_RECEIVER);
            recent.all(|it| comparison.receiver(it) == comparison.receiver(last))
        };
        let is_broad = match table.len() {
            _ if own.share() < NEARLY_ALL => {
                table.len() > 2 && fault != Fault::Mailbox && failing.len() == 1
            }
            // SPF depends on the address.
            _ if fault == Fault::Sender && !comparison.is_of_leaders => true,
            // Two origins also fail together if one repeats the other's attempts at a dead server.
            count if failing.len() > 1 => {
                let paths = evidence.clone().map(|it| (it.1, comparison.receiver(it.0)));
                let is_untried = paths.collect::<HashSet<_>>().len() == count;
                let is_general = count > 2 && fault != Fault::Connection;
                match everywhere.share() >= NEARLY_ALL {
                    true => anywhere.accepted > 1 && (is_untried || is_general),
                    false => anywhere.accepted > 1 && is_untried && own.failed >= 2 * count,
                }
            }
            1 => needed == FEW_FAILURES || is_only(),
            _ => true,
        };
        let is_general = table.len() >= MANY_RECEIVERS;
        let share = if is_general { everywhere.share() } else { own.share() };
        if share < SHARE || !(is_compared || is_broad && everywhere.share() >= SHARE) {
            return None;
        }
        let failed: Vec<&Sum> = evidence.map(|it| it.0).collect();
        if needed > FEW_FAILURES && !has_several_messages(&failed) {
            return None;
        }
        let evidence = match comparison.senders {
            Some(_) => format!("{} of {} attempts failed", own.failed, own.len()),
            None => "its connections failed".to_owned(),
        };
        let evidence = format!("{evidence} at {} receiver(s)", table.len());
        let is_whole =
            comparison.is_of_leaders || everywhere.accepted == 0 && (table.len() > 1 || is_only());
        let trial = Trial::new(comparison, &failed, evidence)?;
        let receivers = (!is_general).then(|| table.into_keys().collect());
        Some(Trial { is_compared, is_whole, receivers, share, ..trial })
    }
}

fn has_several_messages(failed: &[&Sum]) -> bool {
    let distinct = |id: fn(&Failure) -> u64| {
        failed.iter().filter_map(|it| it.failure.as_deref()).map(id).collect::<HashSet<_>>().len()
    };
    distinct(|it| it.message) >= distinct(|it| it.refusal.recipient).clamp(2, MESSAGES)
}

/// For each receiver, the results of the other origins and of the failing ones.
fn table(
    window: &Window<'_>,
    comparison: &Comparison,
    failing: &[Origin],
) -> HashMap<Option<u64>, [Results; 2]> {
    let mut table = HashMap::<_, [Results; 2]>::new();
    for (sum, origin, results) in window {
        let cell = &mut table.entry(comparison.receiver(sum)).or_default();
        let cell = &mut cell[usize::from(failing.contains(origin))];
        *cell = cell.plus(*results);
    }
    table
}

/// The origins that have the failures of a window. One stray failure elsewhere is ignored.
fn failing(window: &Window<'_>) -> Option<Vec<Origin>> {
    let mut all = BTreeMap::<Origin, Results>::new();
    for (_, origin, results) in window {
        all.entry(*origin).and_modify(|it| *it = it.plus(*results)).or_insert(*results);
    }
    let single: Vec<_> = all.values().filter(|it| it.failed == 1).collect();
    let least = if single.len() == 1 { 2 } else { 1 };
    let is_clear = least == 2 || single.iter().all(|it| it.accepted == 0);
    is_clear.then(|| all.iter().filter(|it| it.1.failed >= least).map(|it| *it.0).collect())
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
