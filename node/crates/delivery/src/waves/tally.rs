//! One node's counts of delivery attempts, from which holds are begun and ended.
//!
//! It buffers the counts that have not been sent to the leader of the meta group yet, and this
//! node's results for mail that is under a hold. A hold may cover more senders than the receiver
//! refuses, so the tally also lets a sample of each sender's mail through now and then.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::waves::{Attempts, Fault, Wave, WaveScope};

use super::progress::Seen;
use super::ruling::{Answer, Before, Ruling};
use crate::bounded_map::BoundedMap;

/// The most sums that wait for the leader. Further ones are not counted.
const UNREPORTED_MAX: usize = 5000;
/// While first attempts wait, a tenant's marketing or transactional mail sends this many probes in a
/// period, each of another kind of mail.
const SAMPLES_MAX: usize = 5;
/// The period is half the age of the wave, within these bounds.
const PERIOD_MIN: Duration = Duration::from_secs(60);
const PERIOD_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(crate) struct Tally {
    /// The accepted and the deferred recipients, by their mail.
    accepted: HashMap<WaveScope, (u32, u32)>,
    failed: Vec<Attempts>,
    /// This node, once it has counted something.
    me: u64,
    waves: BoundedMap<u64, InWave>,
}

/// Mail of which one message may tell how the rest fares, and whose turn its probe takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MailKind {
    pub(crate) owner: u64,
    pub(crate) sender: u64,
    pub(crate) provider: u64,
}

impl MailKind {
    /// Receivers differ in what they demand of a sender.
    const fn within(self, wave: &Wave) -> u64 {
        if wave.fault == Fault::Sender as i32 { self.sender ^ self.provider } else { self.sender }
    }
}

#[derive(Default)]
struct InWave {
    seen: Seen,
    /// By owner, the kinds that have sent a probe in this period.
    samples: BoundedMap<u64, Vec<(u64, Timestamp)>>,
    /// Whether each kind of mail was accepted the last time.
    passes: BoundedMap<u64, bool>,
    /// The postponed recipients that were made due as probes, and have not been screened yet.
    probes: u32,
    /// Rises whenever there may be more mail to release.
    changes: u64,
}

impl Tally {
    /// Keeps a sum for the leader.
    pub(crate) fn add(&mut self, sum: Attempts) {
        if self.is_full() {
            return;
        }
        match sum.mail {
            Some(mail) if sum.failures.is_empty() => {
                let (accepted, deferred) = self.accepted.entry(mail).or_default();
                (*accepted, *deferred) = (*accepted + sum.accepted, *deferred + sum.deferred);
                self.me = sum.leader;
            }
            _ => self.failed.push(sum),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.accepted.len() + self.failed.len() >= UNREPORTED_MAX
    }

    /// Whether there are failures, and whether there are successes.
    pub(crate) fn has_unreported(&self) -> (bool, bool) {
        (!self.failed.is_empty(), !self.accepted.is_empty())
    }

    /// Takes the sums that wait, the successes first.
    pub(super) fn take(&mut self) -> Vec<Attempts> {
        let sum = |(mail, (accepted, deferred))| Attempts {
            deferred,
            mail: Some(mail),
            leader: self.me,
            accepted,
            ..Default::default()
        };
        let mut all: Vec<_> = std::mem::take(&mut self.accepted).into_iter().map(sum).collect();
        all.append(&mut self.failed);
        all
    }

    /// Notes the results of a transaction for the active waves. `interval` is the time until the
    /// first probe. Returns whether a wave's row may have to change.
    pub(crate) fn note(
        &mut self,
        (answers, kind): (&[Answer<'_>], MailKind),
        waves: &[Wave],
        interval: Duration,
        now: Timestamp,
    ) -> bool {
        let mut has_news = false;
        for answer in answers {
            for wave in answer.waves(waves).filter(|wave| wave.is_active(now.0)) {
                let is_refused = answer.refusal.is_some()
                    && matches!(answer.rule(std::slice::from_ref(wave), now), Ruling::Hold(_));
                if !is_refused && !answer.is_delivered {
                    continue;
                }
                let InWave { seen, passes, changes, .. } = self.in_wave(wave.id);
                let is_retry = answer.before == Before::Held;
                if matches!(wave.fault(), Fault::ByMail | Fault::Domain) {
                    seen.accepted_for_now(answer.before == Before::Postponed, interval);
                } else if is_refused {
                    let was_passing = passes.insert(kind.within(wave), false) == Some(true);
                    seen.refused(is_retry, was_passing, interval);
                } else {
                    let before = passes.insert(kind.within(wave), true);
                    *changes += u64::from(wave.refuses_all && before != Some(true));
                    seen.accepted(is_retry, before);
                }
                has_news |= seen.changes(wave);
            }
        }
        has_news
    }

    /// Notes that a queue of a held server has delivered to another one.
    pub(crate) fn moved(&mut self, wave: u64) {
        let InWave { seen, changes, .. } = self.in_wave(wave);
        seen.accepted(true, None);
        *changes += 1;
    }

    /// Whether a kind of mail is accepted although `wave` makes other first attempts wait.
    pub(crate) fn passes(&self, wave: &Wave, kind: MailKind) -> bool {
        self.waves.get(&wave.id).and_then(|it| it.passes.get(&kind.within(wave))) == Some(&true)
    }

    /// Whether a first attempt is made although `wave` refuses all. The refusals may concern only
    /// one sender or job, so each kind of mail is tried now and then.
    pub(crate) fn admits(
        &mut self,
        wave: &Wave,
        (kind, was_postponed): (MailKind, bool),
        now: Timestamp,
    ) -> bool {
        if self.passes(wave, kind) {
            return true;
        }
        let InWave { samples, probes, .. } = self.in_wave(wave.id);
        if was_postponed && *probes > 0 {
            *probes -= 1;
            return true;
        }
        let period = (now.since(Timestamp(wave.started_at)) / 2).clamp(PERIOD_MIN, PERIOD_MAX);
        let (own, kind) = (samples.get_or_insert_with(kind.owner, Vec::new), kind.within(wave));
        own.retain(|(_, at)| now.since(*at) < period);
        let admits = own.len() < SAMPLES_MAX && own.iter().all(|(it, _)| *it != kind);
        own.extend(admits.then_some((kind, now)));
        admits
    }

    /// Lets the next postponed recipient of a wave pass [`Self::admits`].
    pub(crate) fn expect_probe(&mut self, wave: u64) {
        self.in_wave(wave).probes = 1;
    }

    /// A number that changes when more of a wave's mail may be free.
    pub(crate) fn changes(&self, wave: u64) -> u64 {
        self.waves.get(&wave).map_or(0, |it| it.changes)
    }

    pub(crate) fn take_seen(&mut self, wave: u64) -> Seen {
        self.in_wave(wave).seen.take()
    }

    pub(crate) fn restore_seen(&mut self, wave: u64, seen: Seen) {
        self.in_wave(wave).seen.restore(seen);
    }

    fn in_wave(&mut self, wave: u64) -> &mut InWave {
        self.waves.get_or_insert_with(wave, InWave::default)
    }
}
