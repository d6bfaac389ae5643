//! Detects that some mail has begun to fail, and finds the smallest group of mail (see `groups`)
//! that explains the failures. The current time is an argument.
//!
//! Every list has some dead addresses, so single refusals must not begin a hold. A group is counted
//! from its first failure, separately for each [`Fault`], and is held in two cases:
//!
//! - **Too much of it fails.** A cumulative sum (CUSUM) rises by [`WEIGHT`] for each refused
//!   recipient whose previous mail was delivered, and falls by one for each accepted recipient. It
//!   thus grows only while more than a ninth is refused. If 5 % is refused, it reaches
//!   [`THRESHOLD`] less than once in ten billion recipients.
//! - **All of it fails.** [`RUN`] recipients in a row get the same reply. This needs no history of
//!   each recipient, but the caller must confirm that the group's mail has been delivered before.
//!
//! A large group is held only if enough failures remain without its largest senders or receivers.
//! Otherwise those are held on their own, so that one bad list does not stop everyone's mail.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::SuppressionKey;
use convoy_proto::waves::{Fault, Refusal, ReplyKind, Wave, WaveScope};

use super::groups::{Keys, Receivers, Senders, Width};
use super::key::hash;
use crate::bounded_map::BoundedMap;

/// Ordinary lists have up to 5 % of dead addresses, and outages refuse 30 % or more.
const WEIGHT: usize = 8;
/// One more failure than a trial of an origin needs.
const THRESHOLD: usize = 16 * WEIGHT;
/// Even if half of a list is dead, chance gives such a run once in a million recipients.
pub(crate) const RUN: usize = 20;
/// The failures that must remain without the largest sender, or the two largest receivers.
const INDEPENDENT: usize = 6;
/// The failures that must remain without the largest receiver. Two closed companies do not have them.
const SECOND_RECEIVER: usize = RUN + 1;
/// Bounds a group's memory, and is enough for each of the tests.
const EVIDENCE_MAX: usize = 128;
/// A fault has few replies, and each must be compared with every refusal.
pub(super) const KINDS_MAX: usize = 8;
/// A refusal before this many accepted recipients in a row is not part of a later hold.
const CLEAN_RUN: usize = 50;
/// A group without a failure for this long begins again. No older suppression is withdrawn.
pub(super) const MEMORY: Duration = Duration::from_secs(6 * 3600);
/// Lists have many dead servers. One that has accepted mail within this time is expected to answer.
pub(super) const RECENT: Duration = Duration::from_secs(24 * 3600);
/// Refusals are no longer usual if this many come in a row, or if twice as many are not outweighed.
const UNUSUAL: usize = 3;

/// One failed recipient.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) mail: WaveScope,
    pub(super) keys: Keys,
    pub(super) message: u64,
    /// As in its sum of attempts.
    pub(super) leader: u64,
    pub(super) choice: String,
    pub(super) is_held: bool,
    pub(super) refusal: Refusal,
}

impl Failure {
    pub(super) fn cause(&self) -> Option<&str> {
        self.refusal.kind.as_ref().map(|kind| kind.cause.as_str())
    }

    pub(super) fn has_cause_of(&self, wave: &Wave) -> bool {
        wave.kinds.iter().any(|kind| Some(kind.cause.as_str()) == self.cause())
    }

    /// Whether a hold on an origin has its path and its cause.
    pub(super) fn is_on(&self, wave: &Wave) -> bool {
        wave.has_origin(&self.mail, self.leader) && self.has_cause_of(wave)
    }
}

/// A group that is to be held.
pub(super) struct Suspect {
    pub(super) wave: Wave,
    /// Set if the hold also depends on earlier deliveries: the providers of the failures.
    pub(super) providers: Option<Vec<String>>,
    /// The number of the group's failures.
    pub(super) failures: usize,
    keys: Keys,
    width: Width,
    fault: Fault,
}

#[derive(Default)]
pub(super) struct Rates(BoundedMap<(u64, u64), Vec<Count>, 50_000>);

#[derive(Default)]
struct Count {
    fault: Fault,
    since: Timestamp,
    updated_at: Timestamp,
    /// The recipients that were accepted since the last failure.
    clean: usize,
    /// The cumulative sum of all failures, and their number since it was zero.
    excess: usize,
    total: usize,
    /// The value of `total` before which the past is not looked up again.
    dismissed_until: usize,
    /// The cumulative sum of `refused`, and the accepted recipients since the first of them.
    sum: usize,
    refused: VecDeque<Arc<Failure>>,
    others: usize,
    run: VecDeque<Arc<Failure>>,
    /// The suppressions that are confirmed when `excess` returns to zero.
    unconfirmed: Vec<SuppressionKey>,
}

impl Rates {
    /// Counts recipients that were not refused. Returns the suppressions that they confirm, which
    /// takes a delivery.
    pub(super) fn accept(
        &mut self,
        keys: &Keys,
        recipients: usize,
        has_delivered: bool,
    ) -> Vec<SuppressionKey> {
        let mut confirmed = Vec::new();
        for key in Width::each(Fault::Receiver).chain([Width::ZONE]).filter_map(|it| keys.group(it))
        {
            let Some(counts) = self.0.get_mut(&key) else { continue };
            counts.iter_mut().for_each(|count| count.accept(recipients));
            if has_delivered && counts.iter().all(|count| count.excess == 0) {
                counts.iter_mut().for_each(|count| confirmed.append(&mut count.unconfirmed));
            }
            counts.retain(|count| count.excess > 0 || count.clean < CLEAN_RUN);
            if counts.is_empty() {
                self.0.remove(&key);
            }
        }
        confirmed
    }

    pub(super) fn fail(&mut self, failure: &Arc<Failure>, now: Timestamp) {
        let fault = failure.refusal.fault();
        for width in Width::each(fault) {
            let Some(key) = failure.keys.group(width) else { continue };
            let counts = self.0.get_or_insert_with(key, Vec::new);
            counts.retain(|count| now.since(count.updated_at) <= MEMORY);
            let at = counts.iter().position(|count| count.fault == fault).unwrap_or_else(|| {
                counts.push(Count { fault, since: now, ..Count::default() });
                counts.len() - 1
            });
            counts[at].fail(failure, failure.keys.of_server() == Some(width), now);
        }
    }

    /// The narrowest group of `failure` that is to be held. Without `knows_past`, no hold depends on
    /// earlier deliveries.
    pub(super) fn suspect(
        &self,
        failure: &Failure,
        knows_past: bool,
        has_zones: bool,
    ) -> Option<Suspect> {
        let fault = failure.refusal.fault();
        let count = |width| {
            self.0.get(&failure.keys.group(width)?)?.iter().find(|count| count.fault == fault)
        };
        Width::each(fault).filter(|it| has_zones || *it != Width::ZONE).find_map(|width| {
            let own = count(width)?;
            // A dead list fails beside the mail of others, and an outage for all.
            let fails_for_all = || count(Width(width.0, Senders::All)).is_some_and(Count::has_run);
            let run = || own.run(width).filter(|_| fault != Fault::Mailbox || fails_for_all());
            let (evidence, is_run) =
                own.share(width).map(|it| (it, false)).or_else(|| Some((run()?, true)))?;
            let needs_past = match fault {
                Fault::Receiver => {
                    width.0 == Receivers::All || is_run && !failure.refusal.is_unknown
                }
                Fault::Mailbox => is_run,
                _ => true,
            };
            (!needs_past || knows_past && own.total >= own.dismissed_until).then_some(())?;
            let providers = || names(&evidence, |mail| &mail.provider);
            Some(Suspect {
                wave: own.wave(width.scope(&failure.mail), &evidence, is_run),
                providers: needs_past.then(providers),
                failures: own.total,
                keys: failure.keys,
                width,
                fault,
            })
        })
    }

    /// Forgets the evidence for a hold that has been stored. The group's successes no longer count
    /// for the wider groups, or a large tenant would delay the hold for the small ones.
    pub(super) fn forget(&mut self, suspect: &Suspect) {
        let Suspect { keys, width, fault, .. } = *suspect;
        let counts = keys.group(width).and_then(|key| self.0.remove(&key)).unwrap_or_default();
        let Some(own) = counts.iter().find(|it| it.fault == fault) else { return };
        let wider = Width::each(fault).filter(|it| it.0 >= width.0 && it.1 > width.1);
        for key in wider.filter_map(|it| keys.group(it)) {
            for count in self.0.get_mut(&key).into_iter().flatten().filter(|it| it.fault == fault) {
                count.sum = (count.sum + own.others).min(count.refused.len() * WEIGHT);
            }
        }
    }

    /// Notes that the past does not support a hold, until a quarter more has failed.
    pub(super) fn dismiss(&mut self, suspect: &Suspect) {
        let Some(key) = suspect.keys.group(suspect.width) else { return };
        let counts = self.0.get_mut(&key).into_iter().flatten();
        counts.for_each(|count| count.dismissed_until = count.total + count.total / 4);
    }

    /// Forgets the groups whose latest failure a held node or address explains.
    pub(super) fn forget_where(&mut self, is_explained: impl Fn(&Failure) -> bool) {
        for (_, counts) in self.0.iter_mut() {
            counts.retain(|it| !it.run.iter().chain(&it.refused).any(|it| is_explained(it)));
        }
    }
}

impl Count {
    fn accept(&mut self, recipients: usize) {
        self.clean += recipients;
        self.others += recipients;
        self.excess = self.excess.saturating_sub(recipients);
        self.sum = self.sum.saturating_sub(recipients);
        self.run = VecDeque::new();
        if self.sum == 0 {
            (self.refused, self.others) = Default::default();
        }
        if self.excess == 0 {
            (self.total, self.dismissed_until) = (0, 0);
        }
    }

    fn fail(&mut self, failure: &Arc<Failure>, confirms: bool, now: Timestamp) {
        let Refusal { was_accepted, address, .. } = &failure.refusal;
        if self.sum == 0 {
            self.others = 0;
        }
        (self.updated_at, self.clean) = (now, 0);
        if push(&mut self.run, failure) {
            self.total += 1;
            self.excess = (self.excess + WEIGHT).min(EVIDENCE_MAX * WEIGHT);
        }
        let is_new = *was_accepted || matches!(self.fault, Fault::Sender | Fault::ByMail);
        if is_new && push(&mut self.refused, failure) {
            self.sum = (self.sum + WEIGHT).min(EVIDENCE_MAX * WEIGHT);
        }
        if self.run.len() >= UNUSUAL || self.excess > 2 * UNUSUAL * WEIGHT {
            self.unconfirmed.clear();
        } else if confirms && !address.is_empty() && self.unconfirmed.len() < EVIDENCE_MAX {
            let tenant = failure.mail.tenant.clone().unwrap_or_default();
            self.unconfirmed.push(SuppressionKey { tenant, address: address.clone() });
        }
    }

    fn share(&self, width: Width) -> Option<Vec<&Failure>> {
        let all = || self.refused.iter().map(Arc::as_ref).collect::<Vec<_>>();
        let all = (self.sum >= THRESHOLD).then(all)?;
        self.is_independent(width, &all, self.sum / WEIGHT).then_some(all)
    }

    /// A long list with many dead addresses has runs by chance, after many other failures.
    fn has_run(&self) -> bool {
        self.run.len() >= RUN && self.run.len() * 3 >= self.total * 2
    }

    /// The run of the latest reply, if different messages have got it.
    fn run(&self, width: Width) -> Option<Vec<&Failure>> {
        let last = self.run.back().filter(|_| self.has_run())?;
        let all = self.run.iter().map(Arc::as_ref);
        let same: Vec<_> = all.filter(|it| it.refusal.kind == last.refusal.kind).collect();
        let is_run = same.len() >= RUN
            && same.iter().any(|it| it.message != last.message || self.fault == Fault::Domain)
            && self.is_independent(width, &same, same.len());
        is_run.then_some(same)
    }

    /// Whether enough of `weight` failures remain without the largest narrower groups.
    fn is_independent(&self, width: Width, all: &[&Failure], weight: usize) -> bool {
        let largest = |key: &dyn Fn(&Keys) -> Option<u64>| {
            let mut parts = HashMap::<u64, usize>::new();
            all.iter()
                .filter_map(|it| key(&it.keys))
                .for_each(|it| *parts.entry(it).or_default() += 1);
            parts.into_values().fold((0, 0), |(a, b), size| (a.max(size), a.min(size).max(b)))
        };
        Width::each(self.fault).all(|narrower| match narrower {
            Width(set, same) if set < width.0 && same == width.1 => {
                let (first, second) = largest(&|keys| keys.receivers(set));
                weight >= (first + second + INDEPENDENT).min(first + SECOND_RECEIVER)
            }
            Width(same, set) if set < width.1 && same == width.0 => {
                weight >= largest(&|keys| keys.senders(set)).0 + INDEPENDENT
            }
            Width(..) => true,
        })
    }

    fn wave(&self, scope: WaveScope, all: &[&Failure], is_run: bool) -> Wave {
        let extent = match self.others {
            others if is_run || others == 0 => format!("{} recipients in a row", all.len()),
            others => format!("{} of {} recipients", all.len(), all.len() + others),
        };
        let what = match self.fault {
            Fault::Sender => "were refused for the sender's authentication or address",
            Fault::Domain if scope.zone.is_empty() => "are at a domain that no longer exists",
            Fault::Domain => "are at domains that no longer exist",
            Fault::ByMail => "have bounced by mail",
            Fault::Receiver if is_run => "of different messages got the same reply",
            _ if is_run => {
                "had a missing or full mailbox at a receiver that has accepted mail before"
            }
            _ => "were refused whose previous mail was delivered",
        };
        let is_total =
            is_run || self.others == 0 || matches!(self.fault, Fault::Sender | Fault::ByMail);
        Wave {
            // A queue whose domain does not exist waits by itself.
            refuses_all: is_total && self.fault != Fault::Domain,
            ..describe(scope, all, format!("{extent} {what}"), self.since)
        }
    }
}

/// The row of a hold on `scope` for these failures, of which the first came at `since`.
pub(super) fn describe(
    scope: WaveScope,
    all: &[&Failure],
    evidence: String,
    since: Timestamp,
) -> Wave {
    let mut replies: Vec<&Refusal> = all.iter().map(|it| &it.refusal).collect();
    let frequency =
        |kind: &Option<ReplyKind>| all.iter().filter(|it| it.refusal.kind == *kind).count();
    replies.sort_by_cached_key(|it| std::cmp::Reverse((frequency(&it.kind), hash(&it.kind))));
    replies.dedup_by_key(|it| &it.kind);
    let domains = if scope.provider.is_empty() { names(all, |it| &it.domain) } else { Vec::new() };
    Wave {
        scope: Some(scope),
        kinds: replies.iter().filter_map(|it| it.kind.clone()).take(KINDS_MAX).collect(),
        reply: replies.first().map(|it| it.reply.clone()).unwrap_or_default(),
        fault: replies.first().map_or(0, |it| it.fault),
        evidence,
        domains,
        first_refused_at: since.0,
        ..Wave::default()
    }
}

pub(super) fn names(all: &[&Failure], name: impl Fn(&WaveScope) -> &String) -> Vec<String> {
    let distinct: BTreeSet<&String> = all.iter().map(|it| name(&it.mail)).collect();
    distinct.into_iter().cloned().collect()
}

/// Adds a failure, unless its recipient is in the list. Returns whether it did.
fn push(list: &mut VecDeque<Arc<Failure>>, failure: &Arc<Failure>) -> bool {
    if list.iter().any(|it| it.refusal.recipient == failure.refusal.recipient) {
        return false;
    }
    if list.len() == EVIDENCE_MAX {
        list.pop_front();
    }
    list.push_back(Arc::clone(failure));
    true
}
