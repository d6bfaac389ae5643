//! What one node counts for waves: the recipients between its refusals, and the results within
//! active waves. A scope is counted only from its first refusal on.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_schema::waves::{JudgeRequest, Refusal, ScopeCount, Wave, WaveScope};

use super::key::hash;
use super::progress::Seen;
use super::ruling::{Answer, Before, Ruling, Transaction};
use crate::bounded_map::BoundedMap;

/// A refusal before this many accepted recipients in a row is not part of a later wave.
const CLEAN_RUN: u32 = 50;
/// While first attempts wait, this many kinds of mail send one recipient each in a period.
const SAMPLES_MAX: usize = 10;
pub(crate) const SAMPLE_PERIOD: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Tally {
    /// By the hash of the scope.
    scopes: BoundedMap<u64, Count, 100_000>,
    waves: BoundedMap<u64, InWave>,
}

#[derive(Default)]
struct Count {
    /// The recipients that were not refused since the last request, and since the last refusal.
    unreported: u32,
    run: u32,
    refusing_since: Option<Timestamp>,
}

#[derive(Default)]
struct InWave {
    seen: Seen,
    samples: Vec<(u64, Timestamp)>,
    /// How often first attempts were postponed.
    postponed: u64,
}

/// The tenant and the domain of the scopes in which an answer counts. The widest sorts first.
///
/// The mail of an active wave counts only within that wave. Its refusals are no evidence, so its
/// acceptances would hide the same fault in the other mail.
fn scopes<'a>(
    sent: &Transaction<'a>,
    answer: &'a Answer<'_>,
    waves: &[Wave],
    now: Timestamp,
) -> impl Iterator<Item = (Option<&'a str>, &'a str)> + use<'a> {
    let wave = sent.waves_of(answer, waves).find(|it| it.is_active(now.0) && !it.is_manual());
    let within = wave.and_then(|wave| wave.scope.as_ref());
    let of_all_tenants = within.is_none_or(|it| it.tenant.is_none());
    let of_all_domains = within.is_none_or(|it| it.domain.is_empty());
    let (tenant, domain) = (Some(sent.tenant), answer.domain.as_str());
    let all = [(None, ""), (None, domain), (tenant, ""), (tenant, domain)].into_iter();
    all.filter(move |it| (of_all_tenants || it.0.is_some()) && (of_all_domains || !it.1.is_empty()))
}

/// A deferral counts once, or the dead addresses would form a run while a server greylists.
fn is_counter_evidence(answer: &Answer<'_>) -> bool {
    answer.is_delivered || answer.refusal.is_none() && answer.before == Before::Untried
}

impl Tally {
    /// Counts a transaction whose refused recipients have been looked up. Returns the request for
    /// the leader if the transaction has evidence of a wave.
    pub(crate) fn count(
        &mut self,
        sent: &Transaction<'_>,
        waves: &[Wave],
        now: Timestamp,
    ) -> Option<JudgeRequest> {
        let Transaction { provider, tenant, message, .. } = *sent;
        let mut within = HashMap::<u64, u32>::new();
        for answer in &sent.answers {
            for key in scopes(sent, answer, waves, now).map(|scope| hash((provider, scope))) {
                if answer.refusal.is_some() {
                    let count = self.scopes.get_or_insert_with(key, Count::default);
                    count.refusing_since.get_or_insert(now);
                    count.run = 0;
                } else if is_counter_evidence(answer) {
                    *within.entry(key).or_default() += 1;
                    if let Some(count) = self.scopes.get_mut(&key) {
                        count.unreported = count.unreported.saturating_add(1);
                        count.run = count.run.saturating_add(1);
                        count.refusing_since.take_if(|_| count.run >= CLEAN_RUN);
                    }
                }
            }
        }
        let open = sent
            .answers
            .iter()
            .filter(|it| it.evidence().is_some() && sent.settled(it, waves, now).is_none());
        let refusals: Vec<Refusal> = open.clone().filter_map(Answer::evidence).cloned().collect();
        let all: BTreeSet<_> = open.flat_map(|it| scopes(sent, it, waves, now)).collect();
        let report = |scope @ (tenant, domain): (Option<&str>, &str)| {
            let key = hash((provider, scope));
            let count = self.scopes.get_or_insert_with(key, Count::default);
            let within = within.get(&key).copied().unwrap_or_default();
            let (provider, domain) = (provider.to_owned(), domain.to_owned());
            ScopeCount {
                scope: Some(WaveScope { provider, domain, tenant: tenant.map(str::to_owned) }),
                before: std::mem::take(&mut count.unreported).saturating_sub(within),
                within,
                refusing_since: count.refusing_since.unwrap_or(now).0,
            }
        };
        let counts = all.into_iter().map(report).collect();
        (!refusals.is_empty()).then(|| {
            let (provider, tenant) = (provider.to_owned(), tenant.to_owned());
            JudgeRequest { provider, tenant, message, refusals, counts }
        })
    }

    /// Notes the results of a transaction for the active waves. `interval` is the queue's first
    /// retry interval. Returns whether a wave's row may have to change.
    pub(crate) fn note(
        &mut self,
        sent: &Transaction<'_>,
        waves: &[Wave],
        interval: Duration,
        now: Timestamp,
    ) -> bool {
        let mut has_news = false;
        for answer in &sent.answers {
            for wave in sent.waves_of(answer, waves).filter(|wave| wave.is_active(now.0)) {
                let seen = &mut self.in_wave(wave.id).seen;
                let is_retry = answer.before == Before::Held;
                if answer.is_delivered {
                    seen.accepted(is_retry);
                } else if let Ruling::Hold(_) = sent.rule(answer, std::slice::from_ref(wave), now) {
                    seen.refused(is_retry, interval);
                }
                has_news |= seen.changes(wave);
            }
        }
        has_news
    }

    /// Whether a first attempt is made although `wave` refuses all. The refusals may concern only
    /// one sender, job or address, so each `kind` of mail is tried now and then.
    pub(crate) fn admits(&mut self, wave: u64, kind: u64, now: Timestamp) -> bool {
        let InWave { samples, postponed, .. } = self.in_wave(wave);
        samples.retain(|(_, at)| now.since(*at) < SAMPLE_PERIOD);
        let admits = samples.len() < SAMPLES_MAX && samples.iter().all(|(it, _)| *it != kind);
        samples.extend(admits.then_some((kind, now)));
        *postponed += u64::from(!admits);
        admits
    }

    /// How often [`Self::admits`] has returned false.
    pub(crate) fn postponed(&self, wave: u64) -> u64 {
        self.waves.get(&wave).map_or(0, |it| it.postponed)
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
