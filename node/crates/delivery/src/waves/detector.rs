//! Decides which mail to hold, from the delivery attempts of all nodes. It runs on the leader of
//! the meta group. The current time is an argument.
//!
//! It first asks whether one node or source address explains a failure (`origins`), and only then
//! whether certain receivers or senders do (`rates`). A failure from a node or address that is
//! already held begins no further hold.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::SuppressionKey;
use convoy_proto::waves::{Attempts, Fault, Refusal, Wave, WaveScope, WaveState};

use super::groups::Keys;
use super::origins::{Origins, Sum, Trial};
use super::progress::{ended, forgotten_at};
use super::rates::{Failure, MEMORY, Rates, Suspect};
use crate::bounded_map::BoundedMap;

const KINDS_MAX: usize = 8;
const DOMAINS_MAX: usize = 500;
/// A trial that has too little mail for a result ends after this time.
const TRIAL: Duration = Duration::from_secs(600);
/// After the mail of a trial has failed elsewhere too, its cause begins no other without a comparison.
const TRIAL_PAUSE: Duration = Duration::from_secs(3600);
/// How long an origin is held at first. That doubles each time that it fails again.
const FIRST_HOLD: Duration = Duration::from_secs(300);
/// A connection says something about its origin only if the receiver has accepted mail this recently.
const RECENT: Duration = Duration::from_secs(24 * 3600);
/// A node learns of a bounce by mail, and its suppression is dated, this much before it is counted.
const COUNT_DELAY: Duration = Duration::from_secs(2);

/// What the detector needs to know about the cluster.
pub(super) struct Setting<'a> {
    pub(super) waves: &'a [Wave],
    pub(super) now: Timestamp,
    /// The longest duration of a hold.
    pub(super) duration: Duration,
    /// `hold-refusal-waves`, and `hold-failing-mail` in a cluster whose level allows it.
    pub(super) holds_waves: bool,
    pub(super) holds_all: bool,
    /// Whether another node could take the work of one that is held.
    pub(super) has_other_node: bool,
    pub(super) floats: &'a (dyn Fn(&str) -> bool + Sync),
    /// Whether every virtual MTA that has a source address has another one too.
    pub(super) has_spare: &'a (dyn Fn(&str) -> bool + Sync),
}

/// What is to be stored.
pub(super) enum Found {
    Row(Box<Wave>),
    /// A hold on mail, which may depend on earlier deliveries.
    Mail(Box<Suspect>),
}

#[derive(Default)]
pub(super) struct Detector {
    pub(super) rates: Rates,
    origins: Origins,
    trial: Option<Trial>,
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

    /// Counts a sum of attempts. At most one row changes for it.
    pub(super) fn count(&mut self, attempts: Attempts, setting: &Setting<'_>) -> Option<Found> {
        let Attempts { mail, leader, accepted, deferred, failures, message } = attempts;
        let (mail, now) = (Arc::new(mail?), setting.now);
        let mut found = None;
        for refusal in failures {
            let Some(failure) = self.failure(&mail, refusal, message, setting) else { continue };
            let next = self.fail(&failure, leader, setting, found.is_none());
            found = found.or(next);
        }
        // The refusals of held mail are no evidence, so its successes must not be any either.
        let is_held = |it: &Wave| it.is_active(now.0) && !it.is_manual() && it.has_mail(&mail);
        if accepted + deferred > 0 && setting.holds_waves && !setting.waves.iter().any(is_held) {
            let keys = Keys::of(&visible(&mail, setting));
            let confirmed = self.rates.accept(&keys, (accepted + deferred) as usize, accepted > 0);
            self.confirmed.extend(confirmed.into_iter().map(|key| (now, key)));
        }
        if accepted > 0 {
            for name in [&mail.domain, &mail.provider] {
                self.accepted.insert(name.clone(), (now, Arc::clone(&mail)));
            }
            let sum = Sum::new((&mail, &Keys::of(&mail)), leader, (accepted as usize, None), now);
            found = self.compare(sum, setting, false).or(found);
        }
        found
    }

    fn failure(
        &self,
        mail: &WaveScope,
        refusal: Refusal,
        message: u64,
        setting: &Setting<'_>,
    ) -> Option<Arc<Failure>> {
        let mail = match refusal.fault() {
            Fault::Connection if !self.has_accepted(&mail.provider, setting.now) => return None,
            // The bounce does not say which way its mail has taken.
            Fault::ByMail => {
                let last = self.accepted.get(&mail.domain).map_or(mail, |(_, last)| last);
                let (domain, tenant) = (mail.domain.clone(), mail.tenant.clone());
                WaveScope { domain, tenant, node: 0, source: String::new(), ..last.clone() }
            }
            _ => mail.clone(),
        };
        Some(Arc::new(Failure { keys: Keys::of(&mail), mail, message, refusal }))
    }

    fn fail(
        &mut self,
        failure: &Arc<Failure>,
        leader: u64,
        setting: &Setting<'_>,
        may_hold: bool,
    ) -> Option<Found> {
        let Failure { mail, keys, message, refusal } = &**failure;
        let sum = Sum::new((mail, keys), leader, (0, Some(Arc::clone(failure))), setting.now);
        let of_origin = self.compare(sum, setting, may_hold);
        let is_own = |wave: &&Wave| wave.has_mail(mail) && wave.fault == refusal.fault;
        let mut own = setting.waves.iter().rev().filter(is_own).filter(|it| !it.is_manual());
        // Sessions apply the rows to the refusals of a transaction. These two have no session.
        if matches!(refusal.fault(), Fault::ByMail | Fault::Domain)
            && let Some(wave) = own.find(|wave| wave.state() != WaveState::Recovered)
            && setting.now.0 < forgotten_at(wave)
        {
            let mut next = Wave { accepted_retries: 0, ..wave.clone() };
            if next.provider().is_empty()
                && next.domains.len() < DOMAINS_MAX
                && !next.domains.contains(&mail.domain)
            {
                next.domains.push(mail.domain.clone());
            }
            let is_news = wave.is_active(setting.now.0) && next != *wave;
            return is_news.then(|| Found::Row(Box::new(next)));
        }
        if !setting.holds_waves {
            return of_origin;
        }
        let is_held = |wave: &Wave| {
            let has_node = |it: &WaveScope| [mail.node, leader].contains(&it.node);
            let has = |it: &WaveScope| it.source == mail.source || it.source.is_empty();
            wave.is_active(setting.now.0)
                && wave.origin().is_some_and(|it| has(it) && (it.node == 0 || has_node(it)))
        };
        let held = setting.waves.iter().find(|wave| is_held(wave));
        if held.is_some_and(|wave| !wave.is_trial) {
            return of_origin;
        }
        let mail = visible(mail, setting);
        let failure = Arc::new(Failure {
            keys: Keys::of(&mail),
            mail,
            message: *message,
            refusal: refusal.clone(),
        });
        self.rates.fail(&failure, setting.now);
        of_origin.or_else(|| {
            let may_hold = may_hold && held.is_none();
            let mut suspect =
                may_hold.then(|| self.rates.suspect(&failure, setting.holds_all))??;
            let mut wave = begin(suspect.wave, setting.duration, setting.now);
            if !setting.holds_all {
                // The row must be one of format 5.
                wave = Wave { refuses_all: false, fault: 0, ..wave };
            }
            suspect.wave = continued(wave, setting.waves);
            Some(Found::Mail(Box::new(suspect)))
        })
    }

    /// Advances the running trial by a sum, or begins one if the sum `may_begin` it.
    fn compare(&mut self, sum: Sum, setting: &Setting<'_>, may_begin: bool) -> Option<Found> {
        let Setting { waves, now, .. } = *setting;
        let mut held = waves.iter().filter(|it| it.is_active(now.0) && it.origin().is_some());
        let running = held.clone().find(|wave| wave.is_trial);
        if let Some(wave) = running {
            let Some(trial) = self.trial.as_mut().filter(|it| it.wave.scope == wave.scope) else {
                // The evidence was with the previous leader.
                return Some(Found::Row(Box::new(ended(wave, WaveState::Expired, now))));
            };
            let row = match trial.observe(&sum)? {
                true => {
                    self.rates.forget_where(|failure| trial.explains(failure));
                    confirmed(wave, setting)
                }
                false => ended(wave, WaveState::Recovered, now),
            };
            return Some(Found::Row(Box::new(row)));
        }
        self.origins.push(sum);
        if !may_begin {
            return None;
        }
        let suspects = self.origins.suspects(|scope| last_hold(scope, setting).is_some());
        let is_node_held = held.any(|it| it.origin().is_some_and(|it| it.source.is_empty()));
        let trial = suspects.into_iter().find_map(|it| allowed(it, is_node_held, setting))?;
        let wave = begin(Wave { is_trial: true, ..trial.wave.clone() }, TRIAL, now);
        self.trial = Some(trial);
        self.origins.clear();
        Some(Found::Row(Box::new(wave)))
    }
}

/// The mail as `hold-refusal-waves` alone tells it apart.
fn visible(mail: &WaveScope, setting: &Setting<'_>) -> WaveScope {
    let WaveScope { provider, domain, tenant, node, .. } = mail.clone();
    let released = WaveScope { provider, domain, tenant, node, ..WaveScope::default() };
    if setting.holds_all { mail.clone() } else { released }
}

/// The trial as the settings and the earlier trials allow it. A hold on an address that is not
/// floating has no node.
fn allowed(mut trial: Trial, is_node_held: bool, setting: &Setting<'_>) -> Option<Trial> {
    let Setting { waves, now, .. } = *setting;
    let (fault, scope) = (trial.wave.fault(), trial.wave.scope.as_mut()?);
    let cause = trial.wave.kinds.first().map(|kind| &kind.cause);
    let has_failed = |it: &Wave| {
        it.is_trial
            && it.state() == WaveState::Recovered
            && now.since(Timestamp(it.started_at)) < TRIAL_PAUSE
            && it.kinds.first().map(|kind| &kind.cause) == cause
            && it.origin().is_some_and(|it| it.source == scope.source)
    };
    let was_tried = waves.iter().any(has_failed);
    let is_node = scope.source.is_empty();
    let is_moved =
        is_node || (setting.floats)(&scope.source) && !was_tried && setting.has_other_node;
    if !is_moved {
        scope.node = 0;
    }
    let is_held = waves.iter().any(|it| it.is_active(now.0) && it.origin() == Some(scope));
    // Another node repeats these failures even without `hold-failing-mail`.
    let is_repeated = matches!(fault, Fault::Connection | Fault::Other);
    let is_allowed = match is_node {
        true => setting.has_other_node && !is_node_held && (setting.holds_all || is_repeated),
        false => setting.holds_all,
    };
    // Connections are reused, so each receiver may have seen only one of a virtual MTA's addresses.
    let leaves_elsewhere = is_moved || (setting.has_spare)(&scope.source);
    let has_evidence = trial.is_compared || leaves_elsewhere && setting.holds_all && !was_tried;
    (is_allowed && has_evidence && !is_held).then_some(trial)
}

/// The confirmed hold on an origin that has ended so recently that the origin is on probation.
fn last_hold<'a>(scope: &WaveScope, setting: &Setting<'a>) -> Option<&'a Wave> {
    let is_same = |it: &WaveScope| it.source == scope.source && [0, scope.node].contains(&it.node);
    let last = setting.waves.iter().rfind(|it| !it.is_trial && it.origin().is_some_and(is_same));
    last.filter(|wave| setting.now.0 < forgotten_at(wave))
}

fn confirmed(wave: &Wave, setting: &Setting<'_>) -> Wave {
    let last = wave.origin().and_then(|scope| last_hold(scope, setting));
    let doubled = last.map(|it| Timestamp(it.ends_at).since(Timestamp(it.started_at)) * 2);
    let ends_at = (setting.now + doubled.unwrap_or(FIRST_HOLD).min(setting.duration)).0;
    Wave { is_trial: false, ends_at, ..wave.clone() }
}

fn begin(wave: Wave, duration: Duration, now: Timestamp) -> Wave {
    let first_refused_at = (Timestamp(wave.first_refused_at) - COUNT_DELAY).max(now - MEMORY).0;
    Wave { first_refused_at, started_at: now.0, ends_at: (now + duration).0, ..wave }
}

/// Joins `new` to a wave of its scope that is active, or that has seemed to end just before. That
/// wave keeps its end, so that a provider that flaps cannot hold mail for longer.
fn continued(new: Wave, waves: &[Wave]) -> Wave {
    let goes_on = |old: &&Wave| {
        let shortly = old.ends_at.saturating_sub(old.started_at) / 12;
        let has_paused =
            old.state() == WaveState::Recovered && new.started_at < old.ended_at + shortly;
        old.scope == new.scope
            && old.fault == new.fault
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
        refuses_all: new.refuses_all || old.refuses_all,
        ended_at: 0,
        next_retry_at: 0,
        accepted_retries: 0,
        withdrawn: None,
        ..old.clone()
    }
}

#[cfg(test)]
mod tests;
