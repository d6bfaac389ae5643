//! Virtual MTA selection for incoming messages.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_base::serial::Mutex;
use convoy_config::settings::{BY_SOURCE_IP, Config, SourceHost, SourceSettings};
use convoy_message::sender_domains::SenderDomains;
use convoy_message::{Envelope, RecordType};
use convoy_smtp::reply::Reply;
use convoy_state::meta::model::Cluster;
use convoy_state::model::Submission;

/// The virtual MTA or pool selected for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VmtaChoice {
    /// A single virtual MTA.
    One(String),
    /// A pool, from which a member is chosen for each recipient.
    Pool(String),
}

impl VmtaChoice {
    pub(crate) fn default_vmta() -> Self {
        Self::One(DEFAULT_VMTA.to_owned())
    }
}

/// A virtual MTA or pool, and how it was selected.
pub(crate) struct Selection {
    pub(crate) choice: VmtaChoice,
    /// Whether neither the client nor a `<pattern-list>` named it.
    pub(crate) is_default: bool,
}

impl Selection {
    const fn named(choice: VmtaChoice) -> Self {
        Self { choice, is_default: false }
    }

    /// The given default, or else the default virtual MTA.
    fn default_or(choice: Option<VmtaChoice>) -> Self {
        Self { choice: choice.unwrap_or_else(VmtaChoice::default_vmta), is_default: true }
    }
}

/// Selects a virtual MTA or pool. In order of precedence: the `x-virtual-mta` header if the source
/// processes it, the source's `<pattern-list>`, and the source's default.
///
/// # Errors
///
/// Returns the rejection reply if the header has an unknown name and `reject-invalid-virtual-mta`
/// is set.
pub(crate) fn choose<'c>(
    config: &'c Config,
    settings: &SourceSettings,
    header: Option<&str>,
    selected: impl FnOnce() -> Option<&'c str>,
    local: IpAddr,
) -> Result<Selection, Reply> {
    if let Some(name) = header.filter(|_| settings.process_x_virtual_mta) {
        if name.is_empty() && settings.allow_empty_x_virtual_mta {
            return Ok(Selection::default_or(None));
        }
        return named(config, settings, name);
    }
    // Configuration validation ensures that the selected name exists.
    if let Some(choice) = selected().and_then(|name| find(config, name)) {
        return Ok(Selection::named(choice));
    }
    let chosen = match settings.default_virtual_mta.as_deref() {
        Some(name) if name.eq_ignore_ascii_case(BY_SOURCE_IP) => by_address(config, local),
        Some(name) => find(config, name),
        None => None,
    };
    Ok(Selection::default_or(chosen))
}

/// Resolves the virtual MTA or pool that the client named.
///
/// # Errors
///
/// See [`choose`].
pub(crate) fn named(
    config: &Config,
    settings: &SourceSettings,
    name: &str,
) -> Result<Selection, Reply> {
    match find(config, name) {
        Some(choice) => Ok(Selection::named(choice)),
        None if settings.reject_invalid_virtual_mta => {
            Err(Reply::new(550, 3, 5, format!("unknown virtual MTA \"{name}\"")))
        }
        None => Ok(fallback(config)),
    }
}

/// The virtual MTA or pool to use when the client names an unknown one.
fn fallback(config: &Config) -> Selection {
    let name = config.server.invalid_vmta_fallback.as_deref();
    Selection::default_or(name.and_then(|name| find(config, name)))
}

/// Finds a virtual MTA or pool by exact name, or else case-insensitively.
pub(crate) fn find(config: &Config, name: &str) -> Option<VmtaChoice> {
    let vmta = config.find_vmta(name).map(|vmta| VmtaChoice::One(vmta.name.clone()));
    vmta.or_else(|| config.find_pool(name).map(|pool| VmtaChoice::Pool(pool.name.clone())))
}

fn by_address(config: &Config, local: IpAddr) -> Option<VmtaChoice> {
    let uses = |host: &SourceHost| host.of_nodes().contains(&local);
    let first = config.vmtas_at(local).find(|vmta| vmta.source_hosts.iter().any(uses))?;
    Some(VmtaChoice::One(first.name.clone()))
}

/// Moves recipients, given by index, to other queues. Receipt rows are updated to match, except
/// that a pool name in `vmta` is kept.
pub(crate) fn reassign(submission: &mut Submission, moves: Vec<(usize, QueueName)>) {
    for (number, queue) in moves {
        // The receipt rows, if any, come first, one per recipient.
        let row = submission.records.get_mut(number);
        if let Some(record) = row.filter(|record| record.kind == RecordType::Receipt) {
            if record.vmta_pool.is_empty() {
                record.vmta.clone_from(&queue.vmta);
            }
            record.queue = queue.to_string();
        }
        submission.envelope.recipients[number].queue = queue;
    }
}

/// Drops the moves of recipients whose provider throttles the message's sender, because that mail
/// could harm the reputation of the other member's addresses.
pub(crate) fn keep_throttled(
    cluster: &Cluster,
    Submission { envelope, body, .. }: &Submission,
    moves: &mut Vec<(usize, QueueName)>,
) {
    let senders =
        SenderDomains::of(&envelope.sender, body).for_tenant(cluster.shaped_tenant(envelope));
    let throttles =
        |provider: &str| cluster.shaping.narrow_for(provider, &senders, "").next().is_some();
    moves.retain(|(number, to)| {
        !throttles(&envelope.recipients[*number].queue.domain) && !throttles(&to.domain)
    });
}

/// Returns the recipients that their pool diverts from a blocked member, by index, each with its
/// new queue.
pub type FindDiverted = Arc<dyn Fn(&Config, &Envelope) -> Vec<(usize, QueueName)> + Send + Sync>;

/// Reports whether mail can currently be sent from a source address, on this node or another.
pub type IsAddressUsable = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// The round-robin position of each pool.
pub(crate) struct PoolRoundRobin {
    next: Mutex<HashMap<String, usize>>,
    is_usable: IsAddressUsable,
}

impl PoolRoundRobin {
    pub(crate) fn new(living: IsAddressUsable) -> Self {
        Self { next: Mutex::default(), is_usable: living }
    }

    /// A round-robin for messages that are composed only to be measured, and must not take turns
    /// from real ones.
    pub(crate) fn detached() -> Self {
        Self::new(Arc::new(|_| true))
    }

    /// Returns the next pool member that can send, or the default virtual MTA if the pool is empty.
    /// If no member can send, all members are used round-robin anyway and the message waits in its
    /// queue.
    pub(crate) fn next_member(&self, config: &Config, pool: &str) -> String {
        let members = config.pools.get(pool).map_or(&[][..], |pool| &pool.members);
        if members.is_empty() {
            return DEFAULT_VMTA.to_owned();
        }
        let mut next = self.next.lock();
        // Drop the entries of pools that a reload has removed, which would otherwise leak.
        if next.len() > config.pools.len() {
            next.retain(|name, _| config.pools.contains_key(name));
        }
        let turn = next.entry(pool.to_owned()).or_default();
        let mut order = (*turn..*turn + members.len()).map(|at| at % members.len());
        let able = order.find(|at| self.can_send(config, &members[*at]));
        let chosen = able.unwrap_or(*turn % members.len());
        *turn = chosen + 1;
        members[chosen].clone()
    }

    /// Whether a virtual MTA has a usable source address. A virtual MTA without configured
    /// addresses always does, because it uses the system's default address. So does one that sends
    /// through a proxy, because any node can use the proxy.
    fn can_send(&self, config: &Config, vmta: &str) -> bool {
        let hosts = config.source_hosts(vmta);
        hosts.is_empty() || hosts.iter().any(|h| h.way.is_some() || (self.is_usable)(h.address))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const CONFIG: &str = "host-name mta.example\n\
        <virtual-mta a>\n smtp-source-host 10.0.0.1 a.example\n\
        smtp-source-host 10.0.0.2 a.example\n</virtual-mta>\n\
        <virtual-mta b>\n smtp-source-host 10.0.0.3 b.example\n</virtual-mta>\n\
        <virtual-mta c>\n smtp-source-host 10.0.0.4 c.example\n</virtual-mta>\n\
        <virtual-mta-pool all>\n virtual-mta a\n virtual-mta b\n virtual-mta c\n\
        </virtual-mta-pool>\n";

    /// Counts how often each member is chosen in 300 picks when only the given addresses are
    /// usable.
    fn drawn(living: &[u8]) -> BTreeMap<String, usize> {
        let living: Vec<IpAddr> = living.iter().map(|n| IpAddr::from([10, 0, 0, *n])).collect();
        let rounds = PoolRoundRobin::new(Arc::new(move |address| living.contains(&address)));
        let config = Config::from_text(CONFIG).unwrap();
        let mut counts = BTreeMap::new();
        for _ in 0..300 {
            *counts.entry(rounds.next_member(&config, "all")).or_default() += 1;
        }
        counts
    }

    fn counts(expected: &[(&str, usize)]) -> BTreeMap<String, usize> {
        expected.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    #[test]
    fn members_without_a_usable_address_are_skipped_and_the_rest_share_evenly() {
        assert_eq!(drawn(&[1, 2, 3, 4]), counts(&[("a", 100), ("b", 100), ("c", 100)]));
        assert_eq!(drawn(&[2, 4]), counts(&[("a", 150), ("c", 150)]));
        assert_eq!(
            drawn(&[]),
            counts(&[("a", 100), ("b", 100), ("c", 100)]),
            "with no usable member, all members get mail"
        );
    }
}
