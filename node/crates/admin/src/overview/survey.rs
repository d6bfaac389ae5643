//! Sums this node's queues and recent outcomes by provider.
//!
//! The work is linear in the number of queues, with a small cost for each. The costly lookups, of
//! back-off modes, disabled addresses and pauses, are made only for a bounded number of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_message::Outcomes;
use convoy_proto::admin::{ProviderOverview, SourceOutcomes};
use convoy_proto::backlog::Trouble;
use convoy_proto::pauses::PauseType;
use convoy_state::activity::Activity;
use convoy_state::meta::queue_pattern::PauseMatcher;

use super::providers::{choose, shortlist};
use super::trouble;
use crate::ports::Ports;
use crate::queues::modes::Modes;
use crate::queues::state::Circumstances;

/// Maximum number of providers that a node reports. It is larger than the number in the overview,
/// so that the sums over all nodes are complete for the providers that matter.
const PROVIDERS_MAX: usize = 200;
/// Maximum number of a provider's queues that are examined.
const QUEUES_MAX: usize = 16;
/// The provider under which delivery counts the queues that it has no room for.
const OVERFLOW: &str = "*";

/// This node's share of the overview.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) queued_recipients: u64,
    pub(super) providers: Vec<ProviderOverview>,
}

/// A queue that has mail or recent outcomes.
struct Queue<'a> {
    name: &'a QueueName,
    recipients: u64,
    outcomes: Outcomes,
    failure: Option<&'a Activity>,
}

impl Queue<'_> {
    /// A retry time without mail is left over from mail that is gone or has another leader.
    fn is_unavailable(&self) -> bool {
        self.recipients > 0 && self.failure.is_some_and(|failure| failure.retry_at.is_some())
    }
}

/// The recent outcomes of each provider by source address.
type BySource<'a> = HashMap<&'a str, BTreeMap<IpAddr, Outcomes>>;

pub(super) fn survey(ports: &Ports) -> Survey {
    let (queued, lately) = (ports.queue.queues(), ports.delivery.lately());
    let (failures, by_source) = (ports.delivery.failures(), ports.delivery.lately_by_source());
    let failures: HashMap<_, _> = failures.iter().map(|(name, one)| (name, one)).collect();
    let with_mail =
        queued.iter().map(|(name, stats)| (name, stats.recipients, Outcomes::default()));
    let with_outcomes = lately.iter().map(|(name, outcomes)| (name, 0, *outcomes));
    let queues = join(with_mail.chain(with_outcomes), &failures);
    let examiner =
        Examiner::new(ports, &by_source, lately.iter().any(|(q, _)| q.domain == OVERFLOW));
    let all = queues.chunk_by(|a, b| a.name.domain == b.name.domain).collect();
    let candidates = choose(all, PROVIDERS_MAX, |queues| examiner.rank(queues));
    let rows = candidates.into_iter().map(|queues| examiner.provider(queues)).collect();
    Survey {
        queued_recipients: queued.iter().map(|(_, stats)| stats.recipients).sum(),
        providers: shortlist(rows, PROVIDERS_MAX),
    }
}

/// Sums the recipients and outcomes of each queue, and sorts the queues by name. Pseudo-queues,
/// such as that of the bounce processor, belong to no provider and are left out.
fn join<'a>(
    parts: impl Iterator<Item = (&'a QueueName, u64, Outcomes)>,
    failures: &HashMap<&QueueName, &'a Activity>,
) -> Vec<Queue<'a>> {
    let mut parts: Vec<_> =
        parts.filter(|(name, ..)| !name.domain.starts_with(['{', '*'])).collect();
    parts.sort_by_key(|(name, ..)| *name);
    let queue = |parts: &[(&'a QueueName, u64, Outcomes)]| Queue {
        name: parts[0].0,
        recipients: parts.iter().map(|part| part.1).sum(),
        outcomes: parts.iter().map(|part| part.2).sum(),
        failure: failures.get(parts[0].0).copied(),
    };
    parts.chunk_by(|a, b| a.0 == b.0).map(queue).collect()
}

/// What is needed to judge the queues of a provider.
struct Examiner<'a> {
    config: Arc<Config>,
    modes: Modes,
    around: Circumstances,
    pauses: PauseMatcher,
    by_source: BySource<'a>,
    /// Whether some queues are missing from the recent outcomes by queue.
    has_overflow: bool,
    /// The providers that a back-off setting, a disabled address or a pause names.
    restricted: HashSet<String>,
    /// The addresses that may be disabled for some queue.
    disabled: BTreeSet<IpAddr>,
}

impl<'a> Examiner<'a> {
    fn new(ports: &Ports, cells: &'a [(String, IpAddr, Outcomes)], has_overflow: bool) -> Self {
        let (modes, rules) = (Modes::new(ports), ports.queue.pause_rules());
        let mut by_source = BySource::new();
        for (provider, source, outcomes) in cells {
            by_source.entry(provider).or_default().insert(*source, *outcomes);
        }
        let paused = rules.names(PauseType::Queue);
        let patterns = modes.restricted().map(|target| &target.queues).chain(&paused);
        let domains = patterns.filter_map(|pattern| pattern.split('/').next());
        Self {
            config: ports.runtime.config(),
            around: Circumstances::new(ports),
            pauses: PauseMatcher::new(&rules),
            by_source,
            has_overflow,
            restricted: domains.map(str::to_owned).collect(),
            disabled: modes.restricted().filter_map(|target| target.source).collect(),
            modes,
        }
    }

    /// Whether the provider of these queues may be in trouble, and its volume.
    fn rank(&self, queues: &[Queue<'_>]) -> (bool, u64) {
        let Outcomes { delivered, deferred, bounced } = self.outcomes(queues);
        let recipients: u64 = queues.iter().map(|queue| queue.recipients).sum();
        let is_suspect = queues.iter().any(Queue::is_unavailable)
            || self.restricted.contains(&queues[0].name.domain)
            || self.around.is_delayed(&queues[0].name.domain)
            || delivered == 0 && recipients >= trouble::MIN_OUTCOMES
            || trouble::high_shares(delivered, deferred, bounced).next().is_some();
        (is_suspect, recipients + delivered + deferred + bounced)
    }

    /// The provider's recent outcomes. If its queues may have been counted under [`OVERFLOW`], the
    /// counts by source address stand in for them.
    fn outcomes(&self, queues: &[Queue<'_>]) -> Outcomes {
        let counted: Outcomes = queues.iter().map(|queue| queue.outcomes).sum();
        if !self.has_overflow || counted != Outcomes::default() {
            return counted;
        }
        let sources = self.by_source.get(queues[0].name.domain.as_str());
        sources.into_iter().flat_map(BTreeMap::values).copied().sum()
    }

    fn provider(&self, queues: &[Queue<'_>]) -> ProviderOverview {
        let mut examined: Vec<_> = queues.iter().collect();
        examined.sort_by_cached_key(|queue| {
            let Outcomes { delivered, deferred, bounced } = queue.outcomes;
            let has_mail = queue.recipients > 0;
            let is_shaped = has_mail && self.around.is_shaped(queue.name);
            let load = (has_mail, deferred + bounced, queue.recipients, delivered);
            Reverse((queue.is_unavailable(), is_shaped, load))
        });
        examined.truncate(QUEUES_MAX);
        let conditions: Vec<_> = examined.iter().map(|queue| self.conditions(queue)).collect();
        let worst = examined[conditions.iter().position(|all| !all.is_empty()).unwrap_or(0)];
        let Outcomes { delivered, deferred, bounced } = self.outcomes(queues);
        let others = examined.iter().filter(|it| it.recipients > 0 && it.name != worst.name);
        let mut provider = ProviderOverview {
            name: worst.name.domain.clone(),
            queued_recipients: queues.iter().map(|queue| queue.recipients).sum(),
            delivered,
            deferred,
            bounced,
            last_error: self.last_error(queues, &examined),
            queue: worst.name.to_string(),
            other_queues: others.map(|it| it.name.to_string()).collect(),
            sources: self.sources(&examined),
            ..ProviderOverview::default()
        };
        trouble::set(&mut provider, &conditions.into_iter().flatten().collect());
        provider
    }

    /// The trouble that needs no census, and can therefore be found for many queues.
    fn conditions(&self, queue: &Queue<'_>) -> Vec<Trouble> {
        let lacks_sources = self.modes.lacks_sources(queue.name);
        let all = [
            (queue.is_unavailable() && !lacks_sources, Trouble::Unreachable),
            (queue.is_unavailable() && lacks_sources, Trouble::NoSource),
            (self.modes.backoff(queue.name).is_some(), Trouble::Backoff),
            (self.pauses.paused_by(queue.name).is_some(), Trouble::Paused),
        ];
        all.into_iter().filter_map(|(holds, condition)| holds.then_some(condition)).collect()
    }

    /// The latest failure of any of the queues, or a reply that has restricted one of the `examined`.
    /// Convoy's own text about a queue without addresses would hide that reply, and is left out.
    fn last_error(&self, queues: &[Queue<'_>], examined: &[&Queue<'_>]) -> String {
        let causes: Vec<_> = examined.iter().flat_map(|it| self.modes.causes(it.name)).collect();
        let failed = queues.iter().filter_map(|it| Some((it.failure?.last_error.as_ref()?, it)));
        let errors =
            failed.filter(|(_, it)| causes.is_empty() || !self.modes.lacks_sources(it.name));
        let latest = errors.map(|(error, _)| error).chain(&causes).max();
        latest.map(|(_, text)| text.clone()).unwrap_or_default()
    }

    /// The addresses that have recent outcomes with the provider, or are disabled for it.
    fn sources(&self, queues: &[&Queue<'_>]) -> Vec<SourceOutcomes> {
        let provider = queues[0].name.domain.as_str();
        let used = self.by_source.get(provider).cloned().unwrap_or_default();
        let disabled: BTreeSet<IpAddr> =
            queues.iter().flat_map(|queue| self.disabled_for(queue.name, &used)).collect();
        let all: BTreeSet<&IpAddr> = used.keys().chain(&disabled).collect();
        let row = |address: &IpAddr| {
            let Outcomes { delivered, deferred, bounced } =
                used.get(address).copied().unwrap_or_default();
            let is_disabled = disabled.contains(address);
            SourceOutcomes {
                address: address.to_string(),
                delivered,
                deferred,
                bounced,
                is_disabled,
            }
        };
        all.into_iter().map(row).collect()
    }

    /// The disabled addresses that the queue would otherwise use. If its virtual MTA names none,
    /// these are among the addresses that the provider has `used`.
    fn disabled_for(&self, queue: &QueueName, used: &BTreeMap<IpAddr, Outcomes>) -> Vec<IpAddr> {
        let hosts = self.config.source_hosts(&queue.vmta);
        let chosen_by_system = used.keys().copied().filter(|_| hosts.is_empty());
        let addresses = hosts.iter().map(|host| host.address).chain(chosen_by_system);
        let suspects = addresses.filter(|address| self.disabled.contains(address));
        suspects.filter(|address| self.modes.is_disabled(queue, *address)).collect()
    }
}
