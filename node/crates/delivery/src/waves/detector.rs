//! Decides which paths to hold, from the delivery attempts of all nodes. It is a pure state machine
//! that runs on the leader of the meta group.
//!
//! An attempt takes a *path*: an origin (a node or a source address), a receiver and a sender. A
//! hold is *counting*, *open*, *probing* or *armed*, by these rules:
//!
//! 1. **Evidence opens a hold on the paths that fail.** Origins are asked first (`origins`,
//!    `silence`), and then receivers and senders (`rates`). A hold begins at one receiver, and
//!    widens with the third. Any number of holds can be open.
//! 2. **Routing avoids a held origin,** unless the mail has no other. The last origin of some mail
//!    is never held. Only a hold without an origin makes mail wait that has not failed yet.
//! 3. **The failing mail is the test.** A hold on an origin is a trial until the same mail succeeds
//!    elsewhere. An origin at which it fails too joins the trial. If none is left, the trial ends,
//!    and the failures count against the receiver or sender. Mail that waits is probed (`progress`).
//! 4. **A failure has one cause.** One that a confirmed hold or a node's outage explains is no
//!    evidence for another hold.
//! 5. **A hold that has ended stays armed,** and opens again after [`FEW_FAILURES`].
//! 6. **Moves are consequences.** A node that is held at all receivers gives up its partitions, and
//!    a floating address leaves the node on which it is held.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::SuppressionKey;
use convoy_proto::waves::{Attempts, EndCause, Fault, Refusal, Wave, WaveScope, WaveState};

use super::groups::Keys;
use super::origins::{FEW_FAILURES, Origins, Outcome, Sum, Trial};
use super::progress::{expired, forgotten_at};
use super::rates::{Failure, KINDS_MAX, MEMORY, RECENT, Rates, Suspect};
use super::silence::Silence;
use crate::bounded_map::BoundedMap;

/// Two receivers can block an address by coincidence; a third means that the address has a fault.
const WIDE: usize = 3;
/// Keeps a row small, since each change replicates all of it.
const DOMAINS_MAX: usize = 500;
/// A trial with too little mail for a result ends after one usual retry interval.
const TRIAL: Duration = Duration::from_secs(600);
/// After a trial has failed everywhere, its cause begins no other without a comparison for this
/// long, because moving partitions disturbs other mail.
const TRIAL_PAUSE: Duration = Duration::from_secs(3600);
/// A floating address has no other way to recover, so its pause begins at twice this, and doubles.
const FLOATING_PAUSE: Duration = Duration::from_secs(30);
/// Only mail shows that an origin has recovered, so its first hold is short. Later ones double.
const FIRST_HOLD: Duration = Duration::from_secs(300);
/// A node learns of a bounce by mail, and its suppression is dated, this much before it is counted.
const COUNT_DELAY: Duration = Duration::from_secs(2);

/// What the detector needs to know about the cluster.
pub(super) struct Setting<'a> {
    pub(super) waves: &'a [Wave],
    pub(super) now: Timestamp,
    /// The longest duration of a hold.
    pub(super) duration: Duration,
    /// `hold-refusal-waves` and `hold-failing-mail`.
    pub(super) holds_waves: bool,
    pub(super) holds_all: bool,
    /// Whether the cluster's format can store a hold on a zone.
    pub(super) has_zones: bool,
    /// The number of running nodes.
    pub(super) nodes: usize,
    /// Whether a node has found that its own connections or lookups fail.
    pub(super) has_outage: &'a (dyn Fn(u64) -> bool + Sync),
    /// The group of a floating address.
    pub(super) group_of: &'a (dyn Fn(&str) -> Option<Arc<str>> + Sync),
    /// The number of source addresses of a pool or virtual MTA.
    pub(super) addresses: &'a (dyn Fn(&str) -> usize + Sync),
}

impl<'a> Setting<'a> {
    fn active(&self) -> impl Iterator<Item = &'a Wave> {
        self.waves.iter().filter(|it| it.is_active(self.now.0))
    }

    /// The latest armed hold for which `is_own` holds.
    fn armed(&self, is_own: impl Fn(&Wave) -> bool) -> Option<&'a Wave> {
        self.waves.iter().rfind(|it| it.is_armed(self.now.0) && is_own(it))
    }

    /// The stored rows of a trial.
    fn rows(&self, trial: &Trial) -> Vec<&'a Wave> {
        let is_own = |it: &&Wave| it.origin().is_some_and(|it| trial.scopes.contains(it));
        self.active().filter(|it| it.is_trial).filter(is_own).collect()
    }
}

/// What is to be stored.
pub(super) enum Found {
    Row(Box<Wave>),
    /// A hold on mail, which may depend on earlier deliveries.
    Mail(Box<Suspect>),
}

fn found(rows: impl IntoIterator<Item = Wave>) -> Vec<Found> {
    rows.into_iter().map(|it| Found::Row(Box::new(it))).collect()
}

#[derive(Default)]
pub(super) struct Detector {
    pub(super) rates: Rates,
    origins: Origins,
    silence: Silence,
    trials: Vec<Trial>,
    /// By the id of an armed hold, its failures in a row.
    relapses: HashMap<u64, usize>,
    /// For each recipient domain and provider, when it last accepted mail, and that mail.
    accepted: BoundedMap<String, (Timestamp, Arc<WaveScope>), 50_000>,
    /// The suppressions that have had their second observation, each with its time.
    pub(super) confirmed: Vec<(Timestamp, SuppressionKey)>,
}

impl Detector {
    /// Whether this leader has seen a domain or provider accept mail.
    pub(super) fn has_accepted(&self, name: &str, now: Timestamp) -> bool {
        self.accepted.get(name).is_some_and(|(at, _)| now.since(*at) < RECENT)
    }

    /// Counts a sum of attempts. The results must be stored before the next call.
    pub(super) fn count(&mut self, mut attempts: Attempts, setting: &Setting<'_>) -> Vec<Found> {
        let Some(mail) = attempts.mail.take().map(Arc::new) else { return Vec::new() };
        let Attempts { leader, accepted, deferred, .. } = attempts;
        let now = setting.now;
        let (group, mut changes) = ((setting.group_of)(&mail.source), Vec::new());
        for refusal in std::mem::take(&mut attempts.failures) {
            let Some(failure) = self.failure(&mail, refusal, &attempts, now) else { continue };
            let sum = Sum::new(&failure.mail, &attempts, Some(&failure), group.is_some(), now);
            group.iter().for_each(|group| self.silence.note(group, &sum));
            // One decision must be stored before the next.
            if changes.iter().all(|it| matches!(it, Found::Mail(_))) {
                let next = self.decide(&failure, sum, setting);
                changes = if next.is_empty() { changes } else { next };
            }
        }
        // The refusals of held mail are no evidence, so its successes must not be any either.
        let is_held =
            |it: &Wave| !it.is_manual() && it.fault() != Fault::Domain && it.has_mail(&mail);
        if accepted + deferred > 0 && setting.holds_waves && !setting.active().any(is_held) {
            let keys = Keys::of(&visible(&mail, setting));
            let confirmed = self.rates.accept(&keys, (accepted + deferred) as usize, accepted > 0);
            self.confirmed.extend(confirmed.into_iter().map(|key| (now, key)));
        }
        if accepted > 0 {
            for name in [&mail.domain, &mail.provider] {
                self.accepted.insert(name.clone(), (now, Arc::clone(&mail)));
            }
            let has_path = |it: &Wave| it.has_mail(&mail) || it.has_origin(&mail, leader);
            self.relapses
                .retain(|id, _| setting.armed(|it| it.id == *id && !has_path(it)).is_some());
            let sum = Sum::new(&mail, &attempts, None, group.is_some(), now);
            group.iter().for_each(|group| self.silence.note(group, &sum));
            changes.extend(found(self.test(&sum, setting)));
            self.origins.push(sum);
        }
        changes
    }

    /// The changes that follow from the time and from the state of the nodes.
    pub(super) fn advance(&mut self, setting: &Setting<'_>) -> Vec<Found> {
        let now = setting.now;
        self.trials.retain(|trial| !setting.rows(trial).is_empty());
        let followed: Vec<_> = self.trials.iter().flat_map(|it| &it.scopes).collect();
        let end = |wave: &Wave| {
            if wave.fault() == Fault::Connection && wave.node().is_some_and(setting.has_outage) {
                return Some(wave.recovered(EndCause::Outage, now.0));
            }
            // The evidence of such a trial was with the previous leader.
            (wave.is_trial && !followed.contains(&wave.origin()?)).then(|| expired(wave, now))
        };
        let mut rows: Vec<_> = setting.active().filter_map(end).collect();
        for trial in self.silence.suspects(now) {
            let is_running =
                self.trials.iter().any(|it| it.origins[0].source == trial.origins[0].source);
            if !is_running && !was_tried(&trial, setting) && has_other_origin(&trial, setting) {
                self.silence.forget(&trial);
                rows.extend(self.open(trial, setting));
            }
        }
        found(rows)
    }

    fn failure(
        &self,
        mail: &WaveScope,
        mut refusal: Refusal,
        attempts: &Attempts,
        now: Timestamp,
    ) -> Option<Arc<Failure>> {
        let mut mail = mail.clone();
        match refusal.fault() {
            Fault::Connection
                if !refusal.was_accepted && !self.has_accepted(&mail.provider, now) =>
            {
                return None;
            }
            // A receiver that has accepted nothing yet may be greylisting in its own words.
            Fault::Other
                if attempts.is_held
                    && refusal.kind.as_ref().is_some_and(|kind| kind.code < 500)
                    && !self.has_accepted(&mail.provider, now) =>
            {
                return None;
            }
            Fault::Domain => refusal.was_accepted = self.has_accepted(&mail.domain, now),
            // The bounce does not say which way its mail has taken.
            Fault::ByMail => {
                let last = self.accepted.get(&mail.domain).map_or(&mail, |(_, last)| last);
                let (domain, tenant) = (mail.domain.clone(), mail.tenant.clone());
                mail = WaveScope { domain, tenant, node: 0, source: String::new(), ..last.clone() };
            }
            _ => {}
        }
        let Attempts { message, leader, is_held, .. } = *attempts;
        let (keys, choice) = (Keys::of(&mail), attempts.choice.clone());
        Some(Arc::new(Failure { mail, keys, message, leader, choice, is_held, refusal }))
    }

    fn decide(&mut self, failure: &Arc<Failure>, sum: Sum, setting: &Setting<'_>) -> Vec<Found> {
        let Failure { mail, leader, refusal, .. } = &**failure;
        let held = setting.active().filter(|it| failure.is_on(it)).min_by_key(|it| it.is_trial);
        let is_outage = refusal.fault() == Fault::Connection
            && (setting.has_outage)(if mail.node == 0 { *leader } else { mail.node });
        if held.is_some_and(|it| !it.is_trial) {
            return Vec::new();
        }
        let mut rows = self.test(&sum, setting);
        if rows.is_empty() && held.is_none() && !is_outage {
            self.origins.push(sum);
            rows = self
                .reopen(failure, setting)
                .map_or_else(|| self.suspect(failure, setting), |it| vec![it]);
        }
        if failure.is_held || !setting.holds_waves {
            return found(rows);
        }
        // Sessions apply the rows to the refusals of a transaction. These two have no session.
        let is_own = |it: &&Wave| {
            (it.has_mail(mail) && it.fault == refusal.fault && !it.is_manual())
                && it.state() != WaveState::Recovered
        };
        if matches!(refusal.fault(), Fault::ByMail | Fault::Domain)
            && let Some(wave) = setting.waves.iter().rfind(is_own)
            && setting.now.0 < forgotten_at(wave)
        {
            let mut next = Wave { accepted_retries: 0, ..wave.clone() };
            let is_new = next.provider().is_empty() && !next.domains.contains(&mail.domain);
            next.domains
                .extend((is_new && next.domains.len() < DOMAINS_MAX).then(|| mail.domain.clone()));
            return found((wave.is_active(setting.now.0) && next != *wave).then_some(next));
        }
        let mail = visible(mail, setting);
        let failure = Arc::new(Failure { keys: Keys::of(&mail), mail, ..(**failure).clone() });
        self.rates.fail(&failure, setting.now);
        let is_open = rows.is_empty() && !self.trials.iter().any(|it| it.may_explain(&failure));
        let suspect =
            is_open.then(|| self.rates.suspect(&failure, setting.holds_all, setting.has_zones));
        let Some(mut suspect) = suspect.flatten() else { return found(rows) };
        let mut wave = begin(suspect.wave, setting.duration, setting.now);
        if !setting.holds_all {
            // `hold-refusal-waves` alone lets first attempts wait only after a long run.
            wave = Wave { refuses_all: false, fault: 0, ..wave };
        }
        suspect.wave = continued(wave, setting);
        vec![Found::Mail(Box::new(suspect))]
    }

    /// Rule 5, for waiting mail and for a static address. Either may have no path for a trial.
    fn reopen(&mut self, failure: &Failure, setting: &Setting<'_>) -> Option<Wave> {
        let Refusal { kind, reply, was_held, .. } = &failure.refusal;
        let is_refusal = setting.holds_waves && failure.refusal.fault() != Fault::Other;
        let wave = setting.armed(|it| match it.origin() {
            Some(origin) => origin.node == 0 && failure.is_on(it),
            None if !is_refusal && !it.is_manual() => false,
            None => {
                it.has_mail(&failure.mail)
                    && kind.as_ref().is_some_and(|kind| it.has_reply(kind, reply))
            }
        })?;
        let is_released = wave.end_cause() == EndCause::Released;
        // The mail that is left over from an outage is that to dead addresses.
        let is_leftover = wave.origin().is_none() && (*was_held || wave.fault() == Fault::ByMail);
        if failure.is_held || is_leftover && !is_released {
            return None;
        }
        let count = self.relapses.entry(wave.id).or_default();
        *count += 1;
        if *count < FEW_FAILURES && !(is_released && *was_held) {
            return None;
        }
        self.relapses.remove(&wave.id);
        let refuses_all = setting.holds_all && !wave.is_manual() && wave.fault() != Fault::Domain;
        Some(match wave.origin() {
            Some(_) => {
                let evidence = format!("its mail has failed again after wave {}", wave.id);
                let again = Wave { first_refused_at: setting.now.0, evidence, ..wave.clone() };
                confirmed(&begin(again, TRIAL, setting.now), setting)
            }
            None => resumed(wave, refuses_all),
        })
    }

    /// Rule 1, for origins.
    fn suspect(&mut self, failure: &Failure, setting: &Setting<'_>) -> Vec<Wave> {
        let armed =
            setting.armed(|it| failure.is_on(it) && it.origin().is_some_and(|it| it.node != 0));
        let suspects = self.origins.suspects(armed.is_some());
        let trial = suspects.into_iter().find_map(|it| allowed(it, armed, setting));
        trial.map(|it| self.open(it, setting)).unwrap_or_default()
    }

    fn open(&mut self, mut trial: Trial, setting: &Setting<'_>) -> Vec<Wave> {
        let rows = add_rows(&mut trial, setting);
        self.origins.forget(&trial);
        self.trials.push(trial);
        rows
    }

    /// Rule 3.
    fn test(&mut self, sum: &Sum, setting: &Setting<'_>) -> Vec<Wave> {
        let mut changes = Vec::new();
        self.trials.retain_mut(|trial| {
            let Some(outcome) = trial.observe(sum) else { return true };
            let rows = setting.rows(trial);
            if outcome == Outcome::Spreads && !rows.is_empty() && has_other_origin(trial, setting) {
                changes.extend(add_rows(trial, setting));
                return true;
            }
            if outcome == Outcome::Works {
                self.rates.forget_where(|failure| rows.iter().any(|it| failure.is_on(it)));
            }
            changes.extend(rows.into_iter().map(|row| match outcome {
                Outcome::Works => confirmed(row, setting),
                _ => row.recovered(EndCause::FailedElsewhere, setting.now.0),
            }));
            false
        });
        changes
    }
}

/// The mail as `hold-refusal-waves` alone tells it apart.
fn visible(mail: &WaveScope, setting: &Setting<'_>) -> WaveScope {
    let WaveScope { provider, domain, tenant, node, .. } = mail.clone();
    let released = WaveScope { provider, domain, tenant, node, ..WaveScope::default() };
    if setting.holds_all { mail.clone() } else { released }
}

/// The trial with its width, if the settings and the earlier trials allow it.
fn allowed(mut trial: Trial, armed: Option<&Wave>, setting: &Setting<'_>) -> Option<Trial> {
    let WaveScope { node, source, .. } = trial.origins[0].clone();
    let is_own = |it: &&WaveScope| it.source == source && [0, node].contains(&it.node);
    let known = setting.active().filter_map(Wave::origin).filter(is_own).count();
    let is_wide =
        trial.providers.len() + known >= WIDE || armed.is_some_and(|it| it.provider().is_empty());
    let has_spare = (setting.addresses)(&trial.like.choice) > trial.origins.len();
    // A floating address first tries another node, unless only a few receivers object to it.
    trial.moves =
        (setting.group_of)(&source).is_some() && (is_wide || trial.is_whole || !has_spare);
    trial.moves = trial.moves && !was_tried(&trial, setting) && has_other_origin(&trial, setting);
    if is_wide || trial.moves || source.is_empty() && trial.is_whole {
        trial.providers.clear();
    }
    // Another node repeats these failures even without `hold-failing-mail`.
    let is_repeated =
        source.is_empty() && matches!(trial.wave.fault(), Fault::Connection | Fault::Other);
    let has_evidence = match trial.is_compared {
        true => setting.holds_all || is_repeated,
        false => setting.holds_all && !was_tried(&trial, setting),
    };
    // The comparison has had another address.
    let has_other = trial.is_compared && trial.is_static() || has_other_origin(&trial, setting);
    (has_evidence && has_other).then_some(trial)
}

/// Rule 2: whether the trial's mail has an origin left.
fn has_other_origin(trial: &Trial, setting: &Setting<'_>) -> bool {
    if trial.is_static() {
        return (setting.addresses)(&trial.like.choice) > trial.origins.len();
    }
    let applies = |it: &&WaveScope| {
        it.source == trial.origins[0].source
            && (it.provider.is_empty() || trial.providers.contains(&it.provider))
    };
    let held = setting.active().filter_map(Wave::origin).filter(applies).chain(&trial.origins);
    setting.nodes > held.map(|it| it.node).collect::<BTreeSet<_>>().len()
}

/// Whether such a trial has failed so recently that its pause lasts.
fn was_tried(trial: &Trial, setting: &Setting<'_>) -> bool {
    let is_same = |it: &WaveScope| {
        it.source == trial.origins[0].source && (it.node == 0) == trial.is_static()
    };
    let has_failed = |it: &&Wave| {
        (it.is_trial && it.state() == WaveState::Recovered && it.origin().is_some_and(is_same))
            && matches!(it.end_cause(), EndCause::FailedElsewhere | EndCause::Unspecified)
            && setting.now.since(Timestamp(it.ended_at)) < RECENT
            && trial.like.has_cause_of(it)
    };
    let ends: Vec<_> = setting.waves.iter().filter(has_failed).map(|it| it.ended_at).collect();
    let doubled = FLOATING_PAUSE.saturating_mul(2_u32.saturating_pow(ends.len() as u32));
    let pause = if trial.moves { doubled.min(TRIAL_PAUSE) } else { TRIAL_PAUSE };
    ends.iter().any(|at| setting.now.since(Timestamp(*at)) < pause)
}

/// The rows that a trial lacks: one for each origin and provider.
fn add_rows(trial: &mut Trial, setting: &Setting<'_>) -> Vec<Wave> {
    let (all, mut rows) = ([String::new()], Vec::new());
    for origin in &trial.origins {
        for provider in if trial.providers.is_empty() { &all[..] } else { &trial.providers } {
            let node = if trial.is_static() { 0 } else { origin.node };
            let scope = WaveScope { node, provider: provider.clone(), ..origin.clone() };
            if !trial.scopes.contains(&scope)
                && setting.active().all(|it| it.origin() != Some(&scope))
            {
                trial.scopes.push(scope.clone());
                let row = Wave { scope: Some(scope), ..trial.wave.clone() };
                rows.push(Wave { is_trial: true, ..begin(row, TRIAL, setting.now) });
            }
        }
    }
    rows
}

fn confirmed(wave: &Wave, setting: &Setting<'_>) -> Wave {
    let last = setting.armed(|it| it.scope == wave.scope);
    let doubled = last.map(|it| Timestamp(it.ends_at).since(Timestamp(it.started_at)) * 2);
    let ends_at = (setting.now + doubled.unwrap_or(FIRST_HOLD).min(setting.duration)).0;
    Wave { is_trial: false, ends_at, ..wave.clone() }
}

/// A new row with the scope and the evidence of `wave`.
fn begin(wave: Wave, duration: Duration, now: Timestamp) -> Wave {
    let first_refused_at = (Timestamp(wave.first_refused_at) - COUNT_DELAY).max(now - MEMORY).0;
    let (started_at, ends_at) = (now.0, (now + duration).0);
    Wave { id: 0, first_refused_at, started_at, ends_at, ..resumed(&wave, wave.refuses_all) }
}

/// A wave that resumes keeps its end, so that a provider that flaps cannot hold mail for longer.
fn resumed(wave: &Wave, refuses_all: bool) -> Wave {
    let (state, end_cause, ended_at, next_retry_at, accepted_retries) = Default::default();
    // The probes begin again, since the last ones have succeeded.
    let (retry_interval_ms, withdrawn) = Default::default();
    Wave {
        state,
        end_cause,
        ended_at,
        next_retry_at,
        accepted_retries,
        retry_interval_ms,
        withdrawn,
        refuses_all,
        ..wave.clone()
    }
}

/// Joins `new` to a wave of its scope that is active or armed.
fn continued(new: Wave, setting: &Setting<'_>) -> Wave {
    let goes_on = |old: &&Wave| {
        (old.scope == new.scope && old.fault == new.fault && !old.is_manual())
            && (old.is_active(setting.now.0) || old.is_armed(setting.now.0))
    };
    let Some(old) = setting.waves.iter().rfind(goes_on) else { return new };
    let earlier = old.kinds.iter().filter(|kind| !new.kinds.contains(kind));
    let kinds = new.kinds.iter().chain(earlier).take(KINDS_MAX).cloned().collect();
    Wave { kinds, reply: new.reply, ..resumed(old, new.refuses_all || old.refuses_all) }
}

#[cfg(test)]
mod tests;
