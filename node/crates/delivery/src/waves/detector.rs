//! Recognises a wave from the refusals of all nodes. The time is an argument.
//!
//! A refusal counts in four scopes: for its tenant or all, and for its domain or all. Each scope
//! keeps a cumulative sum (CUSUM) that rises by [`WEIGHT`] for a refused recipient whose previous
//! mail was delivered, and falls by one for a recipient that is not refused. It thus grows only
//! while more than a ninth is refused. At 5 %, it reaches [`THRESHOLD`] less than once in ten
//! billion recipients. Each scope also keeps the current run of unknown replies.
//!
//! A scope of all tenants or all domains needs evidence that holds without the largest of them.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_schema::waves::{
    JudgeRequest, Refusal, ReplyKind, ScopeCount, Wave, WaveScope, WaveState,
};

use super::key::hash;
use crate::bounded_map::BoundedMap;

const WEIGHT: usize = 8;
const THRESHOLD: usize = 16 * WEIGHT;
/// The length at which a run of one unknown reply is a wave, if it has more than one message.
const UNKNOWN_RUN: usize = 20;
/// The refusals that must remain without the largest tenant, and without the largest domain.
const INDEPENDENT: usize = 5;
const EVIDENCE_MAX: usize = 128;
const KINDS_MAX: usize = 8;
/// A scope without a refusal for this long begins again. No older suppression is withdrawn.
const MEMORY: Duration = Duration::from_secs(6 * 3600);

#[derive(Default)]
pub(super) struct Detector(BoundedMap<WaveScope, Count>);

#[derive(Default)]
struct Count {
    sum: usize,
    /// The refusals in `sum`, and the other recipients since the first of them.
    refused: VecDeque<Evidence>,
    others: usize,
    unknown: VecDeque<Evidence>,
    updated_at: Timestamp,
}

#[derive(Clone)]
struct Evidence {
    recipient: u64,
    message: u64,
    tenant: u64,
    domain: u64,
    kind: ReplyKind,
    since: u64,
}

impl Detector {
    /// Forgets the evidence for a wave that has been stored. In the wider scopes, the recipients
    /// that were accepted beside it no longer count against the refusals of the other mail.
    pub(super) fn forget(&mut self, scope: &WaveScope) {
        let Some(Count { others, .. }) = self.0.remove(scope) else { return };
        let of_all = |tenant: bool, domain: bool| WaveScope {
            provider: scope.provider.clone(),
            domain: if domain { String::new() } else { scope.domain.clone() },
            tenant: scope.tenant.clone().filter(|_| !tenant),
        };
        for wider in HashSet::from([of_all(true, false), of_all(false, true), of_all(true, true)]) {
            if let Some(count) = self.0.get_mut(&wider) {
                count.sum = (count.sum + others).min(count.refused.len() * WEIGHT);
            }
        }
    }

    /// Counts a transaction. Returns the rows of the waves that it begins, resumes or extends.
    pub(super) fn count(
        &mut self,
        request: &JudgeRequest,
        waves: &[Wave],
        now: Timestamp,
        duration: Duration,
    ) -> Vec<Wave> {
        let (provider, tenant) = (&request.provider, &request.tenant);
        let mut found: Vec<Wave> = Vec::new();
        for counted in &request.counts {
            let Some(scope) = &counted.scope else { continue };
            let is_new = |it: &&Refusal| {
                let holds = |wave: &Wave| {
                    wave.covers(provider, &it.domain, tenant)
                        && wave.is_active(now.0)
                        && it.kind.as_ref().is_some_and(|kind| wave.kinds.contains(kind))
                };
                scope.contains(provider, &it.domain, tenant)
                    && !waves.iter().chain(&found).any(holds)
            };
            let refusals: Vec<&Refusal> = request.refusals.iter().filter(is_new).collect();
            let count = self.0.get_or_insert_with(scope.clone(), Count::default);
            count.add(request, counted, &refusals, now);
            let Some(last) = refusals.last() else { continue };
            let Some(wave) = count.share(scope).or_else(|| count.run(scope)) else { continue };

            let commonest = refusals.iter().find(|it| it.kind.as_ref() == wave.kinds.first());
            let wave = Wave {
                scope: Some(scope.clone()),
                reply: commonest.unwrap_or(last).reply.clone(),
                first_refused_at: wave.first_refused_at.max((now - MEMORY).0),
                started_at: now.0,
                ends_at: (now + duration).0,
                ..wave
            };
            found.push(continued(wave, waves));
        }
        found
    }
}

impl Count {
    fn add(
        &mut self,
        request: &JudgeRequest,
        counted: &ScopeCount,
        refusals: &[&Refusal],
        now: Timestamp,
    ) {
        if now.since(self.updated_at) > MEMORY {
            *self = Self::default();
        }
        self.updated_at = now;
        self.subtract(counted.before as usize);
        for refusal in refusals {
            let evidence = Evidence {
                recipient: refusal.recipient,
                message: request.message,
                tenant: hash(&request.tenant),
                domain: hash(&refusal.domain),
                kind: refusal.kind.clone().unwrap_or_default(),
                since: counted.refusing_since,
            };
            if refusal.is_unknown {
                push(&mut self.unknown, evidence.clone());
            }
            if refusal.was_accepted && push(&mut self.refused, evidence) {
                self.sum += WEIGHT;
            }
        }
        self.subtract(counted.within as usize);
        self.sum = self.sum.min(EVIDENCE_MAX * WEIGHT);
    }

    fn subtract(&mut self, recipients: usize) {
        self.sum = self.sum.saturating_sub(recipients);
        self.others += recipients;
        if self.sum == 0 {
            (self.refused, self.others) = Default::default();
        }
        if recipients > 0 {
            self.unknown = VecDeque::new();
        }
    }

    /// The wave, if a large share of recently accepted recipients is refused.
    fn share(&self, scope: &WaveScope) -> Option<Wave> {
        let all: Vec<&Evidence> = self.refused.iter().collect();
        let needed = || (largest_part(scope, &all) + INDEPENDENT) * WEIGHT;
        (self.sum >= THRESHOLD && self.sum >= needed()).then(|| {
            let extent = match self.others {
                0 => format!("{} recipients in a row", all.len()),
                others => format!("{} of {} recipients", all.len(), all.len() + others),
            };
            wave_of(&all, format!("{extent} were refused whose previous mail was delivered"))
        })
    }

    /// The wave, if different messages get the same unknown reply.
    fn run(&self, scope: &WaveScope) -> Option<Wave> {
        let last = self.unknown.back()?;
        let same: Vec<&Evidence> = self.unknown.iter().filter(|it| it.kind == last.kind).collect();
        let is_wave = same.len() >= UNKNOWN_RUN
            && same.len() >= largest_part(scope, &same) + INDEPENDENT
            && same.iter().any(|it| it.message != last.message);
        let text = "recipients of different messages in a row got the same unknown reply";
        is_wave.then(|| wave_of(&same, format!("{} {text}", same.len())))
    }
}

/// Adds a refusal, unless its recipient is in the list. Returns whether it did.
fn push(list: &mut VecDeque<Evidence>, evidence: Evidence) -> bool {
    if list.iter().any(|it| it.recipient == evidence.recipient) {
        return false;
    }
    if list.len() == EVIDENCE_MAX {
        // The first refusal dates the wave.
        list.remove(1);
    }
    list.push_back(evidence);
    true
}

/// The most refusals that one tenant or one domain has, where `scope` has all of them.
fn largest_part(scope: &WaveScope, all: &[&Evidence]) -> usize {
    let tenants = all.iter().filter(|_| scope.tenant.is_none()).map(|it| (true, it.tenant));
    let domains = all.iter().filter(|_| scope.domain.is_empty()).map(|it| (false, it.domain));
    let mut parts = HashMap::<_, usize>::new();
    tenants.chain(domains).for_each(|part| *parts.entry(part).or_default() += 1);
    parts.into_values().max().unwrap_or_default()
}

fn wave_of(all: &[&Evidence], evidence: String) -> Wave {
    let mut kinds: Vec<&ReplyKind> = all.iter().map(|it| &it.kind).collect();
    kinds
        .sort_by_cached_key(|kind| (all.iter().filter(|it| it.kind == **kind).count(), hash(kind)));
    kinds.dedup();
    let kinds = kinds.into_iter().rev().take(KINDS_MAX).cloned().collect();
    let first_refused_at = all.iter().map(|it| it.since).min().unwrap_or_default();
    Wave { kinds, evidence, first_refused_at, ..Wave::default() }
}

/// Joins `new` to a wave of its scope that is active, or that has seemed to end just before. That
/// wave keeps its end, so that a provider that flaps cannot hold mail for longer.
fn continued(new: Wave, waves: &[Wave]) -> Wave {
    let goes_on = |old: &&Wave| {
        let shortly = old.ends_at.saturating_sub(old.started_at) / 12;
        let has_paused =
            old.state() == WaveState::Recovered && new.started_at < old.ended_at + shortly;
        old.scope == new.scope
            && !old.is_manual()
            && new.started_at < old.ends_at
            && (old.state() == WaveState::Active || has_paused)
    };
    let Some(old) = waves.iter().rfind(goes_on) else { return new };
    let earlier = old.kinds.iter().filter(|kind| !new.kinds.contains(kind));
    Wave {
        state: WaveState::Active.into(),
        kinds: new.kinds.iter().chain(earlier).take(KINDS_MAX).cloned().collect(),
        reply: new.reply,
        ended_at: 0,
        next_retry_at: 0,
        accepted_retries: 0,
        withdrawn: None,
        ..old.clone()
    }
}
