//! Decides what to write to the kernel and what to announce. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;

use crate::control::{ADDRESSES_MAX, Failure, Failures, Placement};
use crate::snapshot::{Address, Snapshot};

/// The pauses between the announcements of an address. A switch may drop some of a burst.
const ANNOUNCEMENT_PAUSES: [Duration; 5] = [
    Duration::from_millis(300),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
];

/// Linux examines every expiring IPv6 address whenever one is written. With more than this number,
/// an address is not renewed again within [`IPV6_RENEWAL_PAUSE`].
const MANY_IPV6: usize = 256;
const IPV6_RENEWAL_PAUSE: Duration = Duration::from_millis(600);

/// No address is added to a machine that has this many floating ones. It leaves room for those of
/// an earlier configuration to expire.
const FLOATING_MAX: usize = 2 * ADDRESSES_MAX;

/// An address to add or renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) address: Address,
    pub(super) is_new: bool,
    pub(super) scope: u8,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The most urgent first.
    pub(super) writes: Vec<Write>,
    /// Floating entries of the same addresses on other interfaces.
    pub(super) misplaced: Vec<Address>,
    pub(super) failures: Failures,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    link: u32,
    written: Instant,
    announcements: usize,
    /// When the next announcement is due.
    announce: Option<Instant>,
}

/// When each floating address was written and announced.
#[derive(Debug, Default)]
pub(super) struct Holdings(BTreeMap<IpAddr, Held>);

impl Holdings {
    pub(super) fn plan(
        &mut self,
        machine: &Snapshot,
        placements: &[Placement],
        now: Instant,
    ) -> Plan {
        self.0.retain(|ip, _| machine.is_floating(*ip));
        let floating = machine.addresses().iter().filter(|address| address.is_floating);
        let mut room = FLOATING_MAX.saturating_sub(floating.clone().count());
        let has_many_ipv6 = floating.filter(|address| address.ip.is_ipv6()).count() > MANY_IPV6;
        let numbered = links_with_static_ipv4(machine);
        let mut plan = Plan::default();
        for &Placement { address: ip, link } in placements {
            if machine.is_static(ip) {
                plan.failures.insert(ip, Failure::Static);
                continue;
            }
            let entries = machine.entries(ip);
            let present = entries.iter().find(|entry| entry.link == link);
            plan.misplaced.extend(entries.iter().filter(|entry| entry.link != link));
            let scope = scope(ip, numbered.contains(&link));
            match present {
                Some(_) if has_many_ipv6 && ip.is_ipv6() && self.is_fresh(ip, now) => {}
                Some(&address) => plan.writes.push(Write { address, is_new: false, scope }),
                None if room == 0 => {
                    let text = format!("the machine has {FLOATING_MAX} floating addresses");
                    plan.failures.insert(ip, Failure::Kernel(text));
                }
                None => {
                    room -= 1;
                    let network = ip.into();
                    let address = Address { ip, link, network, is_usable: true, is_floating: true };
                    plan.writes.push(Write { address, is_new: true, scope });
                }
            }
        }
        // If the deadline cuts a round short, the next one starts with what was left over.
        let written = |write: &Write| self.0.get(&write.address.ip).map(|held| held.written);
        plan.writes.sort_by_cached_key(|write| (write.is_new, written(write)));
        plan
    }

    fn is_fresh(&self, ip: IpAddr, now: Instant) -> bool {
        self.0.get(&ip).is_some_and(|held| now < held.written + IPV6_RENEWAL_PAUSE)
    }

    /// Records a write that succeeded at or after `at`.
    pub(super) fn wrote(&mut self, write: &Write, at: Instant) {
        let link = write.address.link;
        let new = Held { link, written: at, announcements: 0, announce: Some(at) };
        let held = self.0.entry(write.address.ip).or_insert(new);
        *held = if write.is_new { new } else { Held { written: at, ..*held } };
    }

    pub(super) fn forget(&mut self, ip: IpAddr) {
        self.0.remove(&ip);
    }

    /// The addresses written since `since` whose announcement is due, the longest overdue first.
    pub(super) fn to_announce(&self, since: Instant, now: Instant) -> Vec<Placement> {
        let renewed = self.0.iter().filter(|(_, held)| held.written >= since);
        let mut due: Vec<_> = renewed
            .filter_map(|(&address, held)| {
                let due = held.announce.filter(|due| *due <= now)?;
                Some((due, Placement { address, link: held.link }))
            })
            .collect();
        due.sort();
        due.into_iter().map(|(_, placement)| placement).collect()
    }

    pub(super) fn announced(&mut self, ip: IpAddr, now: Instant) {
        if let Some(held) = self.0.get_mut(&ip) {
            held.announce = ANNOUNCEMENT_PAUSES.get(held.announcements).map(|pause| now + *pause);
            held.announcements += 1;
        }
    }
}

fn links_with_static_ipv4(machine: &Snapshot) -> BTreeSet<u32> {
    let is_global = |ip| matches!(ip, IpAddr::V4(ip) if !ip.is_link_local() && !ip.is_loopback());
    let addresses = machine.addresses().iter();
    addresses.filter(|it| !it.is_floating && is_global(it.ip)).map(|it| it.link).collect()
}

/// Linux ignores deprecation when it chooses an IPv4 source, and falls back to the interface's
/// first address. Where no static address comes first, host scope keeps a floating one from being
/// chosen. It is not used everywhere, because such an address is listed before all others.
fn scope(ip: IpAddr, has_static_ipv4: bool) -> u8 {
    if ip.is_ipv4() && !has_static_ipv4 { libc::RT_SCOPE_HOST } else { libc::RT_SCOPE_UNIVERSE }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use convoy_base::clock;

    use super::*;
    use crate::testing::{address, floating};

    fn on(link: u32, text: &str) -> Placement {
        Placement { address: text.parse().unwrap(), link }
    }

    fn machine(addresses: Vec<Address>) -> Snapshot {
        Snapshot::new(Vec::new(), addresses, Vec::new())
    }

    fn many_ipv6(count: usize) -> (Snapshot, Vec<Placement>) {
        let texts = (1..=count as u128).map(|n| Ipv6Addr::from_bits((0xfd << 120) + n).to_string());
        let (addresses, placements) =
            texts.map(|text| (floating(&format!("{text}/128"), 2), on(2, &text))).unzip();
        (machine(addresses), placements)
    }

    #[test]
    fn a_plan_renews_before_it_adds_and_leaves_static_addresses() {
        let (handed_over, elsewhere) = (floating("10.0.0.7/24", 2), floating("10.0.0.8/32", 3));
        let machine = machine(vec![address("10.0.0.1/24", 2), handed_over, elsewhere]);
        let wanted = [on(3, "10.0.0.1"), on(3, "10.0.0.9"), on(2, "10.0.0.8"), on(2, "10.0.0.7")];
        let expected = Plan {
            writes: vec![
                Write { address: handed_over, is_new: false, scope: 0 },
                Write { address: floating("10.0.0.9/32", 3), is_new: true, scope: 254 },
                Write { address: floating("10.0.0.8/32", 2), is_new: true, scope: 0 },
            ],
            misplaced: vec![elsewhere],
            failures: [(wanted[0].address, Failure::Static)].into(),
        };
        assert_eq!(Holdings::default().plan(&machine, &wanted, clock::monotonic()), expected);
    }

    #[test]
    fn many_ipv6_addresses_are_renewed_less_often_and_the_oldest_first() {
        for (count, after_ms, expected) in [(256, 500, 256), (300, 500, 200), (300, 600, 300)] {
            let ((machine, wanted), start) = (many_ipv6(count), clock::monotonic());
            let mut holdings = Holdings::default();
            let first = holdings.plan(&machine, &wanted, start);
            first.writes[..100].iter().for_each(|write| holdings.wrote(write, start));
            let next = holdings.plan(&machine, &wanted, start + Duration::from_millis(after_ms));
            assert_eq!((next.writes.len(), next.writes[0]), (expected, first.writes[100]));
        }
    }

    #[test]
    fn a_full_machine_renews_but_does_not_add() {
        let (machine, held) = many_ipv6(FLOATING_MAX);
        let wanted = [held[0], on(2, "10.0.0.9")];
        let plan = Holdings::default().plan(&machine, &wanted, clock::monotonic());
        assert_eq!(plan.writes.len(), 1);
        assert_eq!(plan.failures.keys().collect::<Vec<_>>(), [&wanted[1].address]);
    }

    #[test]
    fn announcements_follow_renewals_and_then_end() {
        let (start, mut holdings) = (clock::monotonic(), Holdings::default());
        let write = Write { address: floating("10.0.0.9/32", 2), is_new: true, scope: 0 };
        let mut announced_ms = Vec::new();
        for ms in (0..60_000).step_by(500) {
            let now = start + Duration::from_millis(ms);
            if ms != 1500 {
                holdings.wrote(&Write { is_new: ms == 0, ..write }, now);
            }
            for placement in holdings.to_announce(now, now) {
                holdings.announced(placement.address, now);
                announced_ms.push(ms);
            }
        }
        assert_eq!(announced_ms, [0, 500, 2000, 4000, 8000, 16_000]);
    }
}
