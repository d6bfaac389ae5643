//! Which virtual MTA sends a message.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::settings::{BY_SOURCE_IP, Config, SourceSettings};
use convoy_smtp::reply::Reply;
use parking_lot::Mutex;

/// The choice for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// This virtual MTA.
    One(String),
    /// One out of this pool for each recipient.
    Pool(String),
}

impl Choice {
    fn default_vmta() -> Self {
        Self::One(DEFAULT_VMTA.to_owned())
    }
}

/// Chooses: the `x-virtual-mta` header where it is processed, then what the source's `<pattern-list>`
/// selects, then the source's default.
///
/// # Errors
///
/// The reply when the header names nothing that exists and `reject-invalid-virtual-mta` holds.
pub(crate) fn choose<'c>(
    config: &'c Config,
    settings: &SourceSettings,
    header: Option<&str>,
    selected: impl FnOnce() -> Option<&'c str>,
    local: IpAddr,
) -> Result<Choice, Reply> {
    if let Some(name) = header.filter(|_| settings.process_x_virtual_mta) {
        if name.is_empty() && settings.allow_empty_x_virtual_mta {
            return Ok(Choice::default_vmta());
        }
        return named(config, settings, name);
    }
    // Configurations are checked: it exists.
    if let Some(choice) = selected().and_then(|name| find(config, name)) {
        return Ok(choice);
    }
    let chosen = match settings.default_virtual_mta.as_deref() {
        Some(name) if name.eq_ignore_ascii_case(BY_SOURCE_IP) => by_address(config, local),
        Some(name) => find(config, name),
        None => None,
    };
    Ok(chosen.unwrap_or_else(Choice::default_vmta))
}

/// The one that the client names.
///
/// # Errors
///
/// As for [`choose`].
pub(crate) fn named(
    config: &Config,
    settings: &SourceSettings,
    name: &str,
) -> Result<Choice, Reply> {
    match find(config, name) {
        Some(choice) => Ok(choice),
        None if settings.reject_invalid_virtual_mta => {
            Err(Reply::new(550, 3, 5, format!("unknown virtual MTA \"{name}\"")))
        }
        None => Ok(fallback(config)),
    }
}

/// Who sends mail whose client has named nobody that exists.
fn fallback(config: &Config) -> Choice {
    let name = config.server.invalid_vmta_fallback.as_deref();
    name.and_then(|name| find(config, name)).unwrap_or_else(Choice::default_vmta)
}

/// By exact name, else in any case of letters.
fn find(config: &Config, name: &str) -> Option<Choice> {
    fn named<'a, T>(map: &'a HashMap<String, T>, name: &str) -> Option<&'a str> {
        match map.get_key_value(name) {
            Some((key, _)) => Some(key),
            None => map.keys().map(String::as_str).find(|key| key.eq_ignore_ascii_case(name)),
        }
    }
    match named(&config.vmtas, name) {
        Some(vmta) => Some(Choice::One(vmta.to_owned())),
        None => named(&config.pools, name).map(|pool| Choice::Pool(pool.to_owned())),
    }
}

fn by_address(config: &Config, local: IpAddr) -> Option<Choice> {
    let mut matching: Vec<&str> = config
        .vmtas
        .values()
        .filter(|vmta| vmta.source_hosts.iter().any(|host| host.of_nodes().contains(&local)))
        .map(|vmta| vmta.name.as_str())
        .collect();
    // The map has no order; the same address must give the same name each time.
    matching.sort_unstable();
    matching.first().map(|name| Choice::One((*name).to_owned()))
}

/// Can mail be sent from a source address now, from this node or another?
pub type Living = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// Where each pool's round stands.
pub(crate) struct Rounds {
    next: Mutex<HashMap<String, usize>>,
    living: Living,
}

impl Rounds {
    pub(crate) fn new(living: Living) -> Self {
        Self { next: Mutex::default(), living }
    }

    /// The next member of a pool that mail can be sent from; the default virtual MTA when the pool
    /// is empty. When no member can send, they take turns all the same, and the message waits.
    pub(crate) fn draw(&self, config: &Config, pool: &str) -> String {
        let members = config.pools.get(pool).map_or(&[][..], |pool| &pool.members);
        if members.is_empty() {
            return DEFAULT_VMTA.to_owned();
        }
        let able: Vec<&String> =
            members.iter().filter(|name| self.can_send(config, name)).collect();
        let able = if able.is_empty() { members.iter().collect() } else { able };
        let mut next = self.next.lock();
        // Pools that a reload removed would stay for ever.
        if next.len() > config.pools.len() {
            next.retain(|name, _| config.pools.contains_key(name));
        }
        let turn = next.entry(pool.to_owned()).or_default();
        let member = able[*turn % able.len()].clone();
        *turn = turn.wrapping_add(1);
        member
    }

    /// Without addresses of its own a virtual MTA sends from whatever the system has, and through a
    /// proxy it sends from every node.
    fn can_send(&self, config: &Config, vmta: &str) -> bool {
        let own = config.vmtas.get(vmta).map_or(&[][..], |vmta| &vmta.source_hosts);
        let of_server = vmta == DEFAULT_VMTA && own.is_empty();
        let hosts = if of_server { &config.server.source_hosts } else { own };
        hosts.is_empty() || hosts.iter().any(|h| h.way.is_some() || (self.living)(h.address))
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

    /// How often each member is drawn in a hundred rounds of three, with these addresses.
    fn drawn(living: &[u8]) -> BTreeMap<String, usize> {
        let living: Vec<IpAddr> = living.iter().map(|n| IpAddr::from([10, 0, 0, *n])).collect();
        let rounds = Rounds::new(Arc::new(move |address| living.contains(&address)));
        let config = Config::from_text(CONFIG).unwrap();
        let mut counts = BTreeMap::new();
        for _ in 0..300 {
            *counts.entry(rounds.draw(&config, "all")).or_default() += 1;
        }
        counts
    }

    fn counts(expected: &[(&str, usize)]) -> BTreeMap<String, usize> {
        expected.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    #[test]
    fn members_without_a_living_address_are_passed_over_evenly() {
        assert_eq!(drawn(&[1, 2, 3, 4]), counts(&[("a", 100), ("b", 100), ("c", 100)]));
        assert_eq!(drawn(&[2, 4]), counts(&[("a", 150), ("c", 150)]));
        assert_eq!(drawn(&[]), counts(&[("a", 100), ("b", 100), ("c", 100)]), "they wait");
    }
}
