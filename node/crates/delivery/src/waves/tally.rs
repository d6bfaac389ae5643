//! One node's counts of delivery attempts, from which holds are begun and ended.
//!
//! It buffers the counts that have not been sent to the leader of the meta group yet, and this
//! node's results for mail that is under a hold. A hold may cover more mail than the receiver
//! refuses, so the tally lets a sample of each kind of mail to each domain through, and then all of
//! a kind that is accepted.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::waves::{Attempts, Fault, Wave, WaveScope};

use super::key::hash;
use super::progress::Seen;
use super::rates::RECENT;
use super::ruling::{Answer, Before, Ruling, is_outage};
use crate::bounded_map::BoundedMap;

/// The most sums that wait for the leader. Further ones are not counted.
const UNREPORTED_MAX: usize = 5000;
/// While first attempts wait, each kind of mail sends this many samples in a period, so that one
/// dead address does not decide.
const SAMPLES: usize = 3;
/// The period is half the age of the wave, within the bounds of the intervals between probes.
const PERIOD_MIN: Duration = Duration::from_secs(60);
const PERIOD_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(crate) struct Tally {
    /// The accepted and the deferred recipients, by their mail and its pool or virtual MTA.
    accepted: HashMap<(WaveScope, String), (u32, u32)>,
    /// When each provider has last accepted mail from a source address. A new leader lacks that.
    paths: BoundedMap<u64, Timestamp>,
    failed: Vec<Attempts>,
    /// This node, once it has counted something.
    me: u64,
    waves: BoundedMap<u64, InWave>,
}

/// What has become of one kind of mail to one domain.
#[derive(Default)]
struct Kind {
    /// Whether it was accepted the last time.
    passes: Option<bool>,
    /// The first attempts that it has asked for since the start of a period.
    asked: usize,
    since: Timestamp,
    has_waiting: bool,
}

#[derive(Default)]
struct InWave {
    seen: Seen,
    kinds: BoundedMap<u64, Kind>,
    /// The postponed recipients that were made due as probes, and have not been screened yet.
    probes: u32,
    /// Rises whenever there may be more mail to release.
    changes: u64,
}

impl Tally {
    /// Keeps a sum for the leader.
    pub(crate) fn add(&mut self, mut sum: Attempts, now: Timestamp) {
        let Some(mail) = sum.mail.as_ref().filter(|_| !self.is_full()) else { return };
        let path = hash((&mail.provider, &mail.source));
        if sum.accepted > 0 {
            self.paths.insert(path, now);
        }
        for failure in sum.failures.iter_mut().filter(|it| !is_outage(it.fault())) {
            failure.was_accepted = self.paths.get(&path).is_some_and(|at| now < *at + RECENT);
        }
        match sum.mail {
            Some(mail) if sum.failures.is_empty() => {
                let (accepted, deferred) = self.accepted.entry((mail, sum.choice)).or_default();
                (*accepted, *deferred) = (*accepted + sum.accepted, *deferred + sum.deferred);
                self.me = sum.leader;
            }
            _ => self.failed.push(sum),
        }
    }

    fn is_full(&self) -> bool {
        self.accepted.len() + self.failed.len() >= UNREPORTED_MAX
    }

    pub(super) fn has_unreported(&self) -> bool {
        !self.failed.is_empty() || !self.accepted.is_empty()
    }

    /// Takes the sums that wait, the successes first.
    pub(super) fn take(&mut self) -> Vec<Attempts> {
        let sum = |((mail, choice), (accepted, deferred))| Attempts {
            choice,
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
        (answers, kind): (&[Answer<'_>], u64),
        waves: &[Wave],
        interval: Duration,
        now: Timestamp,
    ) -> bool {
        let mut has_news = false;
        for answer in answers {
            for wave in answer.waves(waves).filter(|wave| wave.is_active(now.0)) {
                let is_refused = answer.refusal.is_some()
                    && matches!(answer.rule(std::slice::from_ref(wave), now), Ruling::Hold(_));
                // Some domains of a zone may never have been missing.
                let is_other = wave.fault() == Fault::Domain
                    && wave.provider().is_empty()
                    && !wave.domains.contains(&answer.mail.domain);
                if is_other || !is_refused && !answer.is_delivered {
                    continue;
                }
                let InWave { seen, kinds, changes, .. } = self.in_wave(wave.id);
                let own =
                    kinds.get_or_insert_with(hash((kind, &answer.mail.domain)), Kind::default);
                let is_retry = answer.before == Before::Held;
                if matches!(wave.fault(), Fault::ByMail | Fault::Domain) {
                    seen.accepted_for_now(answer.before == Before::Postponed, interval);
                } else if is_refused {
                    let was_passing = own.passes.replace(false) == Some(true);
                    seen.refused(is_retry, was_passing, interval);
                } else {
                    *changes += u64::from(std::mem::take(&mut own.has_waiting));
                    own.asked = 0;
                    seen.accepted(is_retry, own.passes.replace(true));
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

    /// Whether a kind of mail to a domain is accepted although `wave` makes first attempts wait.
    pub(crate) fn passes(&self, wave: &Wave, kind: (u64, &str)) -> bool {
        let own = self.waves.get(&wave.id).and_then(|it| it.kinds.get(&hash(kind)));
        own.is_some_and(|it| it.passes == Some(true))
    }

    /// Whether a first attempt is made although `wave` refuses all. The refusals may concern only
    /// one sender, job or domain, so each is tried now and then.
    pub(crate) fn admits(
        &mut self,
        wave: &Wave,
        (kind, was_postponed): ((u64, &str), bool),
        now: Timestamp,
    ) -> bool {
        if self.passes(wave, kind) {
            return true;
        }
        let InWave { kinds, probes, .. } = self.in_wave(wave.id);
        if was_postponed && *probes > 0 {
            *probes -= 1;
            return true;
        }
        let period = (now.since(Timestamp(wave.started_at)) / 2).clamp(PERIOD_MIN, PERIOD_MAX);
        let own = kinds.get_or_insert_with(hash(kind), Kind::default);
        if now.since(own.since) >= period {
            (own.asked, own.since) = (0, now);
        }
        own.asked += 1;
        own.has_waiting |= own.asked > SAMPLES;
        own.asked <= SAMPLES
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
