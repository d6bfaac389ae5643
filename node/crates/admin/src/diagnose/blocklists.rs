//! The task that looks up this node's source addresses in `source-blocklists`, on a schedule.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_config::Config;
use convoy_dns::Resolve;
use futures_util::{StreamExt as _, stream};
use tracing::{info, warn};

use super::check_sources::{CONCURRENT_LOOKUPS, listing, sources};
use super::preflight::sources::is_public;
use crate::ports::Ports;
use crate::ports::listings::{Listing, ListingState, Listings};

/// How often the task tests whether a check is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A first label of this length is a customer's key for the blocklist.
const KEY_BYTES: usize = 20;

/// Runs the task until it is dropped.
pub async fn run(ports: Arc<Ports>) {
    loop {
        let mut config = ports.runtime.config();
        let due = monotonic().checked_add(config.source_blocklists.interval);
        if config.source_blocklists.zones.is_empty() {
            ports.monitor.listings.lock().clear();
        } else {
            // The hosts file may give the host name an address that receivers do not see.
            let dns = ports.runtime.fresh_resolver().unwrap_or_else(|_| Arc::clone(&ports.dns));
            let earlier = ports.monitor.listings.lock().clone();
            let found = Box::pin(check(&*dns, &config, &earlier)).await;
            *ports.monitor.listings.lock() = found;
        }
        while due.is_none_or(|due| monotonic() < due) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let earlier = std::mem::replace(&mut config, ports.runtime.config());
            if !Arc::ptr_eq(&earlier, &config) && asks_for_other_checks(&earlier, &config) {
                break;
            }
        }
    }
}

/// Lists limit their queries, so not every change of the configuration starts a check.
fn asks_for_other_checks(old: &Config, new: &Config) -> bool {
    old.source_blocklists != new.source_blocklists
        || !(new.source_blocklists.zones.is_empty()
            || sources(old, "").keys().eq(sources(new, "").keys()))
}

/// Checks every address in every list, and logs what has changed.
pub(super) async fn check(dns: &dyn Resolve, config: &Config, earlier: &Listings) -> Listings {
    let (mut addresses, is_complete) = addresses(dns, config).await;
    if !is_complete {
        addresses.extend(earlier.values().flat_map(|states| states.keys()));
    }
    if addresses.is_empty() {
        warn!("no blocklist was checked: no public source address is known");
    }
    let mut all = Listings::new();
    for zone in &config.source_blocklists.zones {
        let lookups: Vec<_> =
            addresses.iter().map(|address| listing(dns, zone, *address)).collect();
        let found: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).collect().await;
        let name = without_key(zone);
        let states = all.entry(name.to_owned()).or_default();
        for (address, found) in addresses.iter().zip(found) {
            let before = earlier.get(name).and_then(|states| states.get(address));
            states.insert(*address, next_state(before.copied(), found, name, *address));
        }
    }
    all
}

/// The addresses that receivers see, and whether all lookups for them succeeded. The addresses of
/// its EHLO name stand in for a source that is private or that the system chooses.
async fn addresses(dns: &dyn Resolve, config: &Config) -> (BTreeSet<IpAddr>, bool) {
    let is_seen = |address: &IpAddr| is_public(*address) || address.is_loopback();
    let (mut addresses, mut names) = (BTreeSet::new(), BTreeSet::new());
    for (address, name) in sources(config, "").into_keys() {
        if is_seen(&address) {
            addresses.insert(address);
        } else {
            names.insert(name);
        }
    }
    for vmta in config.vmtas.values().filter(|vmta| vmta.source_hosts.is_empty()) {
        names.insert(vmta.host_name.as_ref().unwrap_or(&config.server.host_name).to_lowercase());
    }
    let mut is_complete = true;
    for name in names {
        match dns.addresses(name).await {
            Ok(found) => addresses.extend(found.into_iter().filter(is_seen)),
            Err(error) => is_complete &= error.temporary().is_none(),
        }
    }
    (addresses, is_complete)
}

/// A failed check neither begins nor ends a listing.
fn next_state(
    before: Option<ListingState>,
    found: Listing,
    list: &str,
    address: IpAddr,
) -> ListingState {
    let before = before.unwrap_or_default();
    match &found {
        Listing::Listed(codes) if !before.is_listed => {
            warn!("source address {address} is listed by {list} ({codes})");
        }
        Listing::Clear if before.is_listed => {
            info!("source address {address} is no longer listed by {list}");
        }
        Listing::Unknown(why) if !before.has_failed => {
            warn!("source address {address} was not checked: {list} {why}");
        }
        Listing::Listed(_) | Listing::Clear | Listing::Unknown(_) => {}
    }
    match found {
        Listing::Clear => ListingState::default(),
        Listing::Listed(_) => ListingState { is_listed: true, has_failed: false },
        Listing::Unknown(_) => ListingState { has_failed: true, ..before },
    }
}

/// The name of a zone for logs and metrics, which must not show a key.
fn without_key(zone: &str) -> &str {
    zone.split_once('.').filter(|(first, _)| first.len() >= KEY_BYTES).map_or(zone, |it| it.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_in_a_zone_is_not_shown() {
        assert_eq!(without_key("abcdefghijklmnopqrstuvwxyz.zen.dq.example"), "zen.dq.example");
        assert_eq!(without_key("zen.example"), "zen.example");
    }
}
