//! The findings about receivers that defer, refuse or block the cluster's mail. Performs no I/O.
//!
//! One cause should give one finding. A provider therefore gets none of its own if its failures are
//! explained by a node's outage, a hold or one source address, or if other providers report the
//! same fault of the sender or give the same reply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_config::model::reply_table::{Cause, Echoes, is_negative};
use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_proto::admin::{HealthFinding, ProviderOverview};
use convoy_proto::backlog::Trouble;
use convoy_proto::finding::Kind;
use convoy_proto::format::shell_word;
use convoy_proto::labels::{BOUNCED, DEFERRED};
use convoy_proto::shaping::controller::Phase;
use convoy_proto::waves::{ReplyKind, Wave, WaveScope, WaveState};
use convoy_state::meta::shaping::Controllers;

use super::trouble;
use crate::rpc::redaction::Redact as _;

/// The most providers that a finding names.
const NAMED_MAX: usize = 3;
const QUOTED_BYTES: usize = 300;
/// A circuit breaker explains the bounces of this time after it has tripped.
const BREAKER_MS: u64 = 15 * 60_000;

/// What the providers are judged against.
pub(super) struct Setting<'a> {
    pub(super) config: &'a Config,
    /// The waves that get a finding here, and all stored ones.
    pub(super) waves: &'a [Wave],
    pub(super) all_waves: &'a [Wave],
    pub(super) controllers: &'a Controllers,
    /// Tells whether mail to a provider can still leave from an address.
    pub(super) is_in_use: &'a dyn Fn(&ProviderOverview, IpAddr) -> bool,
    /// Tells whether a provider has a finding now. Other mail does not end that.
    pub(super) is_listed: &'a dyn Fn(&str) -> bool,
    pub(super) now_ms: u64,
}

impl Setting<'_> {
    /// The hold on an origin or on several providers that explains a provider's recent failures.
    fn hold_for(&self, provider: &ProviderOverview) -> Option<&Wave> {
        let ProviderOverview { name, last_error, .. } = provider;
        let server_reply = Some(last_error).filter(|it| is_negative(it));
        let is_alike = |kind: &ReplyKind| match server_reply {
            Some(reply) => {
                reply.get(..3).and_then(|code| code.parse().ok()) == Some(kind.code)
                    && self.config.read_reply(reply, &Echoes::default()).cause.name() == kind.cause
            }
            None => kind.code == 0 && !last_error.is_empty(),
        };
        let has_provider = |wave: &Wave| match wave.origin() {
            Some(origin) => origin.provider.is_empty() || origin.provider == *name,
            None => wave.provider().is_empty() && wave.state() != WaveState::Confirmed,
        };
        self.all_waves.iter().rfind(|it| {
            (it.is_active(self.now_ms) || !it.is_trial)
                && Timestamp(self.now_ms).since(Timestamp(it.end())) < RECENT_WINDOW
                && has_provider(it)
                && it.kinds.iter().any(is_alike)
        })
    }

    fn cause(&self, provider: &ProviderOverview) -> Cause {
        self.config.read_reply(&provider.last_error, &Echoes::default()).cause
    }
}

/// The words for a cause that is a fault of the mail or of its list.
const fn senders_fault(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        Cause::BadMailbox => "because its recipients do not exist",
        Cause::Content => "because of its content",
        Cause::InvalidSender => "because of its sender's address",
        Cause::Authentication => "because of SPF, DKIM or DMARC",
        Cause::ReverseDns => "because of a source address's reverse DNS",
        _ => return None,
    })
}

/// Adds the findings about receivers to the `others`.
pub(super) fn add(
    others: &mut Vec<HealthFinding>,
    providers: &[ProviderOverview],
    at: &Setting<'_>,
) {
    let least = trouble::least_harm(providers.iter().map(|it| volume(it) + it.delivered).sum());
    let (mut of_sources, mut by_cause) =
        (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    let mut of_holds = BTreeMap::<u64, u64>::new();
    for one in providers {
        if let Some(hold) = at.hold_for(one) {
            *of_holds.entry(hold.id).or_default() += volume(one);
            continue;
        }
        let unusable = unusable_sources(one, volume(one) + one.delivered >= least, at);
        let is_by_source = is_explained_by(one, &unusable);
        for (address, state) in unusable {
            of_sources.entry(address).or_default().push((state, one));
        }
        let harmed = harmed(one, least, at);
        let is_outage = |it: &&mut HealthFinding| {
            [Kind::UplinkDown, Kind::ResolverDown, Kind::SmartHostDown].iter().any(|k| it.is(*k))
        };
        match others.iter_mut().find(is_outage).filter(|_| !is_negative(&one.last_error)) {
            Some(outage) => outage.recipients += harmed,
            None if harmed == 0 || is_by_source => {}
            None => {
                let cause = at.cause(one);
                let reply = senders_fault(cause).is_none().then(|| quote(&one.last_error));
                by_cause.entry((cause, reply)).or_default().push((one, harmed));
            }
        }
    }
    let is_new_trip =
        |it: &HealthFinding| it.is(Kind::BreakerTripped) && at.now_ms < it.since_ms + BREAKER_MS;
    let has_tripped = others.iter().any(is_new_trip);
    for new in at.waves.iter().map(|one| wave(one, providers, of_holds.get(&one.id))) {
        // An address that is held at several providers has one finding.
        let is_same = |it: &&mut HealthFinding| it.name == new.name && it.subject == new.subject;
        match others.iter_mut().find(is_same) {
            Some(known) => known.recipients += new.recipients,
            None => others.push(new),
        }
    }
    let held = || at.waves.iter().filter_map(Wave::origin);
    of_sources.retain(|address, _| held().all(|it| it.source != *address));
    others.extend(of_sources.into_iter().map(|(address, places)| source(&address, &places)));
    // Fewer bounces may yet begin a hold, which knows the cause better.
    let is_much = |all: &[(&ProviderOverview, u64)]| {
        all.iter().map(|it| it.1).sum::<u64>() >= trouble::MIN_OUTCOMES
            || all.iter().any(|(it, _)| it.is_stuck || (at.is_listed)(&it.name))
    };
    for ((cause, reply), mut all) in by_cause {
        all.retain(|(it, _)| !(has_tripped && reply.is_none()) || it.is_stuck);
        // Two providers can have the same software.
        let is_alike = all.len() > 2 && is_negative(&all[0].0.last_error);
        if is_alike || reply.is_none() && all.len() > 1 {
            others.extend(is_much(&all).then(|| common_cause(cause, &all)));
        } else {
            all.retain(|one| is_much(&[*one]));
            others.extend(all.iter().map(|(one, harmed)| provider(one, *harmed)));
        }
    }
}

/// A listing puts all mail from its address at risk, so it counts the recent attempts from there.
pub(super) fn weigh_listings<'a>(
    all: &mut [HealthFinding],
    providers: impl Iterator<Item = &'a ProviderOverview>,
) {
    let mut attempts = BTreeMap::<&str, u64>::new();
    for it in providers.flat_map(|provider| &provider.sources) {
        *attempts.entry(&it.address).or_default() += it.delivered + it.deferred + it.bounced;
    }
    for one in all.iter_mut().filter(|one| one.is(Kind::SourceListed)) {
        one.recipients = attempts.get(one.source.as_str()).copied().unwrap_or(0);
    }
}

const fn volume(provider: &ProviderOverview) -> u64 {
    provider.queued_recipients + provider.bounced
}

/// The recipients that the provider's trouble harms, or 0 if they are too few for a finding. A
/// pause is the operator's decision, and a wave has a finding of its own.
fn harmed(provider: &ProviderOverview, least: u64, at: &Setting<'_>) -> u64 {
    let mut conditions = trouble::conditions(provider);
    conditions.remove(&Trouble::Paused);
    if conditions.remove(&Trouble::Wave) && conditions.is_empty() {
        return 0;
    }
    let is_counted = provider.stuck_recipients.is_some();
    conditions.retain(|it| !is_counted || ![Trouble::Unreachable, Trouble::NoSource].contains(it));
    let waits =
        !conditions.is_empty() || !is_counted && trouble::has_high_share(provider, DEFERRED);
    let stuck = provider.stuck_recipients.filter(|_| provider.is_stuck).unwrap_or(0);
    let is_many = waits && provider.queued_recipients >= trouble::MIN_OUTCOMES;
    let harmed = if is_many { provider.queued_recipients } else { stuck }
        + if trouble::has_high_share(provider, BOUNCED) { provider.bounced } else { 0 };
    if provider.is_stuck || harmed >= least || (at.is_listed)(&provider.name) { harmed } else { 0 }
}

fn why(provider: &ProviderOverview) -> String {
    format!("run `mtactl why {}`", shell_word(&provider.name))
}

/// A reply or error for the details. A finding goes to people who may not see recipients.
fn quote(text: &str) -> String {
    let mut masked = text.to_owned();
    masked.redact();
    masked.truncate(masked.floor_char_boundary(QUOTED_BYTES));
    let what = if is_negative(text) { "reply" } else { "error" };
    if text.is_empty() { masked } else { format!("{what}: {masked}") }
}

/// The first names, and the number of the others.
fn list(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = (names.len() > NAMED_MAX).then(|| format!("and {} more", names.len() - NAMED_MAX));
    names.take(NAMED_MAX).chain(more).collect::<Vec<_>>().join(", ")
}

fn provider(provider: &ProviderOverview, harmed: u64) -> HealthFinding {
    let ProviderOverview { name, trouble: text, queued_recipients, last_error, .. } = provider;
    let finding = Kind::ProviderInTrouble.of(name, format!("mail to {name} is in trouble: {text}"));
    let finding = finding.with_details(&format!("{queued_recipients} recipient(s) queued"));
    finding.with_details(&quote(last_error)).harming(harmed).with_step(&why(provider))
}

fn common_cause(cause: Cause, all: &[(&ProviderOverview, u64)]) -> HealthFinding {
    let words = senders_fault(cause).unwrap_or("with the same reply");
    let statement = format!("mail fails at {} providers {words}", all.len());
    let failing = all.iter().flat_map(|it| &it.0.sources).filter(|it| it.deferred + it.bounced > 0);
    let sources: BTreeSet<_> = failing.map(|it| it.address.clone()).collect();
    let mut names = list(all.iter().map(|(it, _)| it.name.clone()));
    if !sources.is_empty() {
        names = format!("{names}, from {}", list(sources.into_iter()));
    }
    let finding = Kind::MailFailing.of(cause.name(), statement).with_details(&names);
    let finding = finding.with_details(&quote(&all[0].0.last_error));
    finding.harming(all.iter().map(|it| it.1).sum()).with_step("run `mtactl report --by job`")
}

fn wave(wave: &Wave, providers: &[ProviderOverview], harmed: Option<&u64>) -> HealthFinding {
    let scope = wave.scope.clone().unwrap_or_default();
    let provider = providers.iter().find(|one| one.name == scope.provider);
    let (subject, statement) = match wave.origin() {
        Some(WaveScope { source, .. }) => (source.clone(), "reports failing mail"),
        None => (scope.to_string(), "holds mail"),
    };
    let statement = format!("refusal wave {} {statement} to {scope}", wave.id);
    let finding = Kind::RefusalWave
        .of(subject, statement)
        .with_details(&wave.evidence)
        .since(wave.started_at);
    let finding = finding.with_details(&quote(&wave.reply));
    finding
        .harming(harmed.copied().or(provider.map(|one| one.queued_recipients)).unwrap_or(0))
        .with_step("run `mtactl wave list`")
}

/// Why an address cannot send to a provider: the words that go before its name, and its reply.
type Unusable<'a> = (&'static str, &'a str);

fn source(address: &str, places: &[(Unusable<'_>, &ProviderOverview)]) -> HealthFinding {
    let states = list(places.iter().map(|((state, _), at)| format!("{state} {}", at.name)));
    let shares = places.iter().map(|(_, at)| volume(at) / at.sources.len().max(1) as u64);
    let reply = places.iter().map(|((_, reply), _)| *reply).find(|it| is_negative(it));
    let finding = Kind::SourceBlocked.of(address, format!("source address {address} is {states}"));
    let finding = finding.with_details(&quote(reply.unwrap_or_default()));
    finding.harming(shares.sum()).with_step(&why(places[0].1))
}

/// Whether the unusable addresses have most of the provider's failures.
fn is_explained_by(provider: &ProviderOverview, unusable: &BTreeMap<String, Unusable<'_>>) -> bool {
    let failures = |is_unusable: bool| {
        let all =
            provider.sources.iter().filter(|it| unusable.contains_key(&it.address) == is_unusable);
        all.map(|it| it.deferred + it.bounced).sum::<u64>()
    };
    let is_cut_off = |it: &Trouble| matches!(it, Trouble::Blocked | Trouble::NoSource);
    let is_cut_off = trouble::conditions(provider).iter().any(is_cut_off);
    !unusable.is_empty() && failures(true) + u64::from(is_cut_off) > failures(false)
}

/// The addresses that cannot send to a provider. At a small provider, greylisting or a few unknown
/// users can be all that an address has met.
fn unusable_sources<'a>(
    provider: &'a ProviderOverview,
    is_large: bool,
    at: &Setting<'a>,
) -> BTreeMap<String, Unusable<'a>> {
    let (mut states, conditions) = (BTreeMap::new(), trouble::conditions(provider));
    let is_dead_list = at.cause(provider) == Cause::BadMailbox;
    for source in &provider.sources {
        if source.is_disabled {
            states.insert(source.address.clone(), ("disabled for", &*provider.last_error));
        } else if is_large && !is_dead_list && trouble::is_refused(provider, &conditions, source) {
            states.insert(source.address.clone(), ("failing at", &*provider.last_error));
        }
    }
    for (address, controller) in at.controllers.of(&provider.name) {
        let is_blocked = matches!(controller.phase, Some(Phase::BlockedSince(_)));
        if is_blocked && (at.is_in_use)(provider, address) {
            states.insert(address.to_string(), ("blocked by", &*controller.reply));
        }
    }
    states
}

#[cfg(test)]
mod tests;
