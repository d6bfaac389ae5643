//! Builds the indexes of the virtual MTAs, and looks them up.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use crate::resolve::domain_precedence::DomainTable;
use crate::resolve::vmta_index::VmtaIndex;
use crate::settings::{Config, SourceHost, VirtualMta, VirtualMtaPool};

/// The directives that decide whether a queue's mail may move to a rollup.
const ROUTING: [&str; 3] = ["disable-mx-rollup", "smtp-hosts", "type"];

impl VmtaIndex {
    pub(crate) fn new(config: &Config) -> Self {
        let (mut index, levels) = (Self::default(), &config.rules.domains);
        let mut names: Vec<_> = config.vmtas.keys().chain(config.pools.keys()).collect();
        names.sort_unstable();
        names.dedup();
        for name in names {
            index.spellings.entry(name.to_ascii_lowercase()).or_default().push(name.clone());
            let Some(vmta) = config.vmtas.get(name) else { continue };
            let hosts = &vmta.source_hosts;
            let addresses = hosts.iter().flat_map(|it| it.of_nodes().iter().chain([&it.address]));
            for address in addresses.collect::<HashSet<_>>() {
                index.by_address.entry(*address).or_default().push(name.clone());
            }
            let host_names = hosts.iter().flat_map(|it| &it.host_name).chain(&vmta.host_name);
            index.host_names.extend(host_names.map(|it| it.to_ascii_lowercase()));
            for cold in &vmta.cold {
                index.by_cold.entry(cold.clone()).or_default().push(name.clone());
            }
        }
        index.by_cold.values_mut().for_each(Vec::dedup);
        let routes = |(_, table): &(&String, &DomainTable)| ROUTING.iter().any(|it| table.has(it));
        let pools: HashMap<_, _> = levels.pools.iter().filter(routes).collect();
        let members = levels.pool_of.iter().filter(|(_, pool)| pools.contains_key(pool));
        let own = levels.vmtas.iter().filter(routes).map(|(name, _)| name);
        index.with_own_routes = own.chain(members.map(|(name, _)| name)).cloned().collect();
        index
    }

    fn find<'a, T>(&self, all: &'a HashMap<String, T>, name: &str) -> Option<&'a T> {
        let similar = || self.spellings.get(&name.to_ascii_lowercase());
        all.get(name).or_else(|| similar()?.iter().find_map(|name| all.get(name)))
    }
}

impl Config {
    /// The virtual MTA with this name, or else with one that differs only in case.
    #[must_use]
    pub fn find_vmta(&self, name: &str) -> Option<&VirtualMta> {
        self.vmta_index.find(&self.vmtas, name)
    }

    /// Like [`Self::find_vmta`], for a pool.
    #[must_use]
    pub fn find_pool(&self, name: &str) -> Option<&VirtualMtaPool> {
        self.vmta_index.find(&self.pools, name)
    }

    /// The virtual MTAs that send from an address or reach a proxy from it, in order of name.
    pub fn vmtas_at(&self, address: IpAddr) -> impl Iterator<Item = &VirtualMta> {
        let names = self.vmta_index.by_address.get(&address).into_iter().flatten();
        names.filter_map(|name| self.vmtas.get(name))
    }

    /// Each `smtp-source-host` with this address.
    pub fn source_hosts_at(&self, address: IpAddr) -> impl Iterator<Item = &SourceHost> {
        let hosts = self.vmtas_at(address).flat_map(|vmta| &vmta.source_hosts);
        hosts.chain(&self.server.source_hosts).filter(move |host| host.address == address)
    }

    /// Whether the server or a virtual MTA greets with this name.
    #[must_use]
    pub fn greets_as(&self, name: &str) -> bool {
        self.server.host_name.eq_ignore_ascii_case(name)
            || self.vmta_index.host_names.contains(&name.to_ascii_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const CONFIG: &str = "host-name mta.example\nsmtp-source-host 192.0.2.9\n\
        <mx-rollup-list>\n mx mx.a.example big.rollup\n</mx-rollup-list>\n\
        <virtual-mta B>\n smtp-source-host 192.0.2.1 B.example\n\
        <domain a.example>\n smtp-hosts relay.example\n</domain>\n</virtual-mta>\n\
        <virtual-mta A>\n smtp-source-host 192.0.2.1\n\
        <domain b.example>\n max-smtp-out 1\n</domain>\n</virtual-mta>\n\
        <virtual-mta c>\n</virtual-mta>\n<virtual-mta d>\n</virtual-mta>\n\
        <virtual-mta-pool Rest>\n virtual-mta c\n virtual-mta d\n\
        <domain a.example>\n disable-mx-rollup yes\n</domain>\n</virtual-mta-pool>\n";

    #[test]
    fn virtual_mtas_are_found_by_any_spelling_by_address_and_by_host_name() {
        let config = Config::from_text(CONFIG).unwrap();
        let vmtas = ["b", "C", "rest"].map(|name| config.find_vmta(name).map(|it| &*it.name));
        assert_eq!(vmtas, [Some("B"), Some("c"), None]);
        let pools = ["REST", "b"].map(|name| config.find_pool(name).map(|it| &*it.name));
        assert_eq!(pools, [Some("Rest"), None]);
        let address = |last| IpAddr::from([192, 0, 2, last]);
        assert_eq!(Vec::from_iter(config.vmtas_at(address(1)).map(|it| &*it.name)), ["A", "B"]);
        let are_sources = [1, 2, 9].map(|it| config.source_hosts_at(address(it)).next().is_some());
        assert_eq!(are_sources, [true, false, true]);
        let greets = ["b.EXAMPLE", "MTA.example", "c.example"].map(|it| config.greets_as(it));
        assert_eq!(greets, [true, true, false]);
    }

    #[test]
    fn the_sections_of_a_virtual_mta_or_its_pool_can_keep_mail_out_of_a_rollup() {
        let config = Config::from_text(CONFIG).unwrap();
        let may = |domain| ["A", "B", "c"].map(|vmta| config.may_roll_up(domain, vmta));
        assert_eq!([may("a.example"), may("b.example")], [[true, false, false], [true; 3]]);
    }

    #[test]
    fn only_queues_that_match_the_same_sections_share_their_settings() {
        let config = Config::from_text(CONFIG).unwrap();
        let share = |domain, [a, b]: [&str; 2]| {
            Arc::ptr_eq(&config.queue(domain, a), &config.queue(domain, b))
        };
        assert!(share("c.example", ["A", "B"]) && share("a.example", ["c", "d"]));
        assert!(!share("b.example", ["A", "B"]) && !share("a.example", ["B", "c"]));
    }
}
