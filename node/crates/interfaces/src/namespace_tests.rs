//! Tests against the kernel. Each runs in a network namespace of its own, whose `eth0` is connected
//! to a neighbour in a second one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{fs, thread};

use convoy_base::clock::{self, Instant};

use crate::service::{client, server};
use crate::subscription::Subscription;
use crate::sysctl::{RpFilter, rp_filter};
use crate::{
    Access, AddressControl, Direct, Failure, Failures, LIFETIME, NoInterface, Placement, Snapshot,
    control, watch,
};

const INSIDE: &str = "CONVOY_TEST_IN_NAMESPACE";
const ETH0: u32 = 7;
const OWN_MAC: &str = "02:00:00:00:00:01";
const NEIGHBOUR_MAC: &str = "02:00:00:00:00:02";
const FLOATING: [&str; 2] = ["10.0.0.9", "fd00::9"];

fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Runs the current test again as the last argument of `wrapper`.
fn run_again(wrapper: &[&str]) {
    let name = thread::current().name().unwrap().to_owned();
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(std::env::current_exe().unwrap());
    let output = command.args([&name, "--exact", "--nocapture"]).env(INSIDE, "1").output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    println!("{text}");
}

fn in_namespace(test: impl FnOnce(&Neighbour)) {
    if is_inside() { test(&Neighbour::connect()) } else { run_again(&["unshare", "--net"]) }
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn shell(script: &str) -> String {
    run(Command::new("sh").args(["-ec", script]))
}

/// A process in another namespace, which ends when its input is closed.
struct Neighbour(Child);

impl Neighbour {
    fn connect() -> Self {
        let mut command = Command::new("unshare");
        let neighbour = Self(command.args(["--net", "cat"]).stdin(Stdio::piped()).spawn().unwrap());
        let id = neighbour.0.id();
        until(|| fs::read_to_string(format!("/proc/{id}/comm")).unwrap() == "cat\n");
        shell(&format!(
            "ip link add eth0 index {ETH0} address {OWN_MAC} type veth \
             peer name eth0 address {NEIGHBOUR_MAC} netns {id}"
        ));
        let set_up = |host: u8| {
            format!(
                "echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_dad
                 ip link set lo up; ip link set eth0 up
                 ip addr add 10.0.0.{host}/16 dev eth0; ip addr add fd00::{host}/64 dev eth0"
            )
        };
        shell(&set_up(1));
        neighbour.shell(&set_up(2));
        let is_ready = |routes: String| routes.contains("local fe80:");
        let routes = "ip -6 route show table local";
        until(|| is_ready(shell(routes)) && is_ready(neighbour.shell(routes)));
        neighbour
    }

    fn shell(&self, script: &str) -> String {
        let id = self.0.id().to_string();
        run(Command::new("nsenter").args(["--net", "--target", &id, "sh", "-ec", script]))
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        self.0.wait().unwrap();
    }
}

#[track_caller]
fn until(mut condition: impl FnMut() -> bool) {
    let end = later();
    while !condition() {
        assert!(clock::monotonic() < end, "the condition was not met");
        thread::sleep(Duration::from_millis(20));
    }
}

fn later() -> Instant {
    clock::monotonic() + Duration::from_secs(30)
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn place<const N: usize>(texts: [&str; N]) -> [Placement; N] {
    texts.map(|text| Placement { address: ip(text), link: ETH0 })
}

/// The line of `ip address` for an address, or nothing.
fn shown(address: &str) -> String {
    shell(&format!("ip -oneline address show to {address}"))
}

/// Holds addresses and then observes. Both are repeated if the addresses may have expired
/// meanwhile.
fn while_held<T>(control: &dyn AddressControl, held: &[Placement], observe: impl Fn() -> T) -> T {
    let mut observed = None;
    until(|| {
        let start = clock::monotonic();
        assert_eq!(control.hold(held, later()), Failures::new());
        observed = Some(observe());
        clock::monotonic() < start + LIFETIME * 3 / 4
    });
    observed.unwrap()
}

fn default_source(destination: &str) -> IpAddr {
    let any = if ip(destination).is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).unwrap();
    socket.connect((destination, 9)).unwrap();
    socket.local_addr().unwrap().ip()
}

#[test]
fn an_address_lasts_while_it_is_renewed() {
    in_namespace(|_| {
        let control = control("/nonexistent".as_ref());
        assert_eq!(control.access(), Ok(Access::Direct));
        let end = clock::monotonic() + 2 * LIFETIME;
        while clock::monotonic() < end {
            let [v4, v6] = while_held(&*control, &place(FLOATING), || FLOATING.map(shown));
            assert!(v4.contains("10.0.0.9/32 scope global deprecated"), "{v4}");
            assert!(v6.contains("fd00::9/128 scope global nodad deprecated"), "{v6}");
            thread::sleep(Duration::from_millis(300));
        }
        until(|| FLOATING.map(shown) == ["", ""]);
        assert_eq!(control.hold(&place(FLOATING), later()), Failures::new());
        for _ in 0..2 {
            assert_eq!(control.remove(&FLOATING.map(ip)), Failures::new());
            assert_eq!(FLOATING.map(shown), ["", ""]);
        }
    });
}

#[test]
fn static_addresses_are_neither_changed_nor_removed() {
    in_namespace(|_| {
        shell(
            "ip addr add 10.0.0.5/32 dev lo; ip addr add fd00::5/64 dev eth0 preferred_lft 0
             ip addr add 10.0.0.6/32 dev eth0 valid_lft 900 preferred_lft 0",
        );
        let texts = ["10.0.0.1", "fd00::1", "10.0.0.5", "fd00::5", "10.0.0.6"];
        let expected: Failures = texts.map(|text| (ip(text), Failure::Static)).into();
        let direct = Direct::new().unwrap();
        let with_bystander = [&place(texts)[..], &place(FLOATING)].concat();
        assert_eq!(direct.hold(&with_bystander, later()), expected);
        assert_eq!(direct.remove(&texts.map(ip)), expected);
        for line in texts.map(shown) {
            assert_eq!(line.lines().count(), 1, "{line}");
            assert!(["forever", "8", "900"].iter().any(|it| line.contains(&format!("d_lft {it}"))));
        }
    });
}

#[test]
fn one_refused_address_does_not_affect_the_others() {
    in_namespace(|_| {
        let mut placements = place(["10.0.0.7", "10.0.0.8", "10.0.0.9"]);
        placements[1].link = 99;
        let failures = Direct::new().unwrap().hold(&placements, later());
        assert_eq!(failures.keys().collect::<Vec<_>>(), [&ip("10.0.0.8")]);
        assert!(failures[&ip("10.0.0.8")].to_string().contains("No such device"));
    });
}

#[test]
fn an_address_that_is_handed_over_leaves_its_network_intact() {
    in_namespace(|_| {
        shell(
            "ip addr add 10.0.0.9/16 dev eth0; ip addr add fd00::9/64 dev eth0
             ip addr change 10.0.0.9/16 dev eth0 valid_lft 10 preferred_lft 0
             ip addr change fd00::9/64 dev eth0 valid_lft 10 preferred_lft 0 noprefixroute",
        );
        let direct = Direct::new().unwrap();
        for line in while_held(&direct, &place(FLOATING), || FLOATING.map(shown)) {
            assert_eq!(line.lines().count(), 1, "{line}");
            assert!((0..=2).any(|left| line.contains(&format!("valid_lft {left}sec"))), "{line}");
        }
        assert_eq!(direct.remove(&FLOATING.map(ip)), Failures::new());
        assert_eq!(FLOATING.map(shown), ["", ""]);
        assert_eq!(["10.0.0.2", "fd00::2"].map(default_source), ["10.0.0.1", "fd00::1"].map(ip));
        assert!(!shell("ip -6 route show fd00::/64").contains("expires"));
    });
}

#[test]
fn a_floating_address_is_not_the_default_source() {
    in_namespace(|_| {
        shell(
            "ip route add default via 10.0.0.2; ip -6 route add default via fd00::2
             ip route add 10.7.0.0/24 dev eth0
             ip route add 10.8.0.0/24 via 10.9.9.9 dev eth0 onlink
             ip link add bare index 20 type veth peer name other; ip link set bare up
             ip link set other up; ip route add 10.6.0.0/24 dev bare",
        );
        let on_bare = Placement { address: ip("10.6.0.9"), link: 20 };
        let held = [&place(FLOATING)[..], &[on_bare]].concat();
        let destinations = ["10.0.0.8", "192.0.2.1", "10.7.0.1", "10.8.0.1", "10.6.0.1"];
        let (v4, v6, can_bind) = while_held(&Direct::new().unwrap(), &held, || {
            let can_bind = held.iter().all(|it| UdpSocket::bind((it.address, 0)).is_ok());
            let v6 = ["fd00::8", "2001:db8::1"].map(default_source);
            (destinations.map(default_source), v6, can_bind)
        });
        assert_eq!((v4, v6, can_bind), ([ip("10.0.0.1"); 5], [ip("fd00::1"); 2], true));
    });
}

#[test]
fn nothing_is_written_after_the_deadline_and_a_late_write_is_undone() {
    static READINGS: AtomicU32 = AtomicU32::new(0);
    /// Jumps ahead between the check of the deadline and the end of the write.
    fn pausing_clock() -> Instant {
        let is_paused = READINGS.fetch_add(1, Ordering::Relaxed) >= 2;
        clock::monotonic() + Duration::from_secs(if is_paused { 60 } else { 0 })
    }
    in_namespace(|neighbour| {
        neighbour.shell("ip neigh add 10.0.0.9 lladdr 02:00:00:00:00:09 nud stale dev eth0");
        let late: Failures = FLOATING.map(|text| (ip(text), Failure::Late)).into();
        let mut events = crate::netlink::Netlink::subscribe(&[libc::RTNLGRP_IPV4_IFADDR], 65_536);
        let mut next_event = || {
            let message = events.as_mut().unwrap().receive().unwrap().next().unwrap();
            let address = crate::netlink::messages::address(message.payload()).unwrap();
            (message.message_type(), address.ip)
        };
        assert_eq!(Direct::new().unwrap().hold(&place(FLOATING), clock::monotonic()), late);
        shell("ip addr add 10.0.0.3/32 dev eth0");
        assert_eq!(next_event(), (libc::RTM_NEWADDR, ip("10.0.0.3")));

        let paused = Direct::with_clock(pausing_clock).unwrap();
        assert_eq!(paused.hold(&place(FLOATING), later()), late);
        assert_eq!(FLOATING.map(shown), ["", ""]);
        assert_eq!(next_event(), (libc::RTM_NEWADDR, ip("10.0.0.9")));
        assert!(!neighbour.shell("ip neigh show 10.0.0.9").contains(OWN_MAC));
    });
}

#[test]
fn neighbours_learn_the_new_owner_and_are_told_again() {
    in_namespace(|neighbour| {
        let direct = Direct::new().unwrap();
        for _ in 0..2 {
            for address in FLOATING {
                let entry = format!("{address} lladdr 02:00:00:00:00:09 nud stale dev eth0");
                neighbour.shell(&format!("ip neigh replace {entry}"));
            }
            until(|| {
                assert_eq!(direct.hold(&place(FLOATING), later()), Failures::new());
                let entries = FLOATING.map(|it| neighbour.shell(&format!("ip neigh show {it}")));
                entries.iter().all(|entry| entry.contains(OWN_MAC))
            });
        }
    });
}

#[test]
fn a_probe_through_the_service_finds_only_other_machines() {
    in_namespace(|neighbour| {
        let directory = tempfile::TempDir::new().unwrap();
        let socket = directory.path().join("socket");
        let networks = ["10.0.0.0/24", "fd00::/64"].map(|text| text.parse().unwrap()).into();
        let direct = Arc::new(Direct::new().unwrap());
        let server = server::Server::bind(&socket, networks, direct).unwrap();
        thread::spawn(move || server.run());
        let client = client::Client::new(&socket, String::new());

        neighbour.shell("ip addr add 10.0.0.9/16 dev eth0; ip addr add fd00::9/64 dev eth0");
        let asked = place(["10.0.0.1", "10.0.0.8", "10.0.0.9", "fd00::1", "fd00::8", "fd00::9"]);
        assert_eq!(client.hold(&place(FLOATING), later()), Failures::new());
        let mut found = Vec::new();
        until(|| {
            found = client.probe_conflicts(&asked).unwrap();
            found.len() >= 2
        });
        let found: Vec<_> = found.iter().map(|it| (it.address, it.mac.to_string())).collect();
        assert_eq!(found, FLOATING.map(|text| (ip(text), NEIGHBOUR_MAC.to_owned())));
    });
}

#[test]
fn a_process_without_the_rights_is_told_what_it_lacks() {
    if !is_inside() {
        for dropped in ["-net_admin", "-net_raw"] {
            let note = format!("DROPPED=CAP_{}", dropped[1..].to_uppercase());
            run_again(&["unshare", "--net", "setpriv", "--bounding-set", dropped, "env", &note]);
        }
        return;
    }
    let directory = tempfile::TempDir::new().unwrap();
    let text = control(&directory.path().join("socket")).access().unwrap_err().to_string();
    let dropped = std::env::var_os("DROPPED").unwrap();
    assert!(text.starts_with(&format!("mtad lacks {}, and", dropped.display())), "{text}");
    assert!(watch().is_ok());
}

#[test]
fn the_snapshot_follows_addresses_routes_and_links() {
    in_namespace(|neighbour| {
        shell("echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind");
        let snapshots = watch().unwrap();
        let expect = |script: &str, condition: fn(&Snapshot) -> bool| {
            shell(script);
            until(|| condition(&snapshots.borrow()));
        };
        assert!(snapshots.borrow().is_static(ip("127.1.2.3")));
        assert!(!snapshots.borrow().has(ip("10.0.0.9")));
        expect("ip addr add 10.0.0.9/16 dev eth0", |it| it.is_static(ip("10.0.0.9")));
        expect("ip addr change 10.0.0.9/16 dev eth0 valid_lft 10 preferred_lft 0", |it| {
            it.is_floating(ip("10.0.0.9"))
        });
        expect("ip addr del 10.0.0.9/16 dev eth0", |it| !it.has(ip("10.0.0.9")));
        expect("ip addr add 10.3.0.1 peer 10.3.0.2 dev eth0", |it| it.has(ip("10.3.0.1")));
        expect("ip route add local 10.5.0.0/24 dev lo", |it| it.has(ip("10.5.0.7")));
        expect("ip route add local fd05::/64 dev lo", |it| it.has(ip("fd05::7")));
        expect(
            "ip route add local default dev lo table 9; ip route del local 10.5.0.0/24 dev lo",
            |it| !it.has(ip("10.5.0.7")),
        );
        expect(
            "echo 1 > /proc/sys/net/ipv6/conf/eth0/accept_dad; ip addr add fd00::2/64 dev eth0",
            |it| it.is_static(ip("fd00::2")),
        );
        assert!(!snapshots.borrow().has(ip("fd00::2")) && !snapshots.borrow().has(ip("10.3.0.2")));

        let interface = || snapshots.borrow().interface_for(ip("10.0.0.9"), None).cloned();
        assert_eq!(interface().unwrap().mac.unwrap().to_string(), OWN_MAC);
        neighbour.shell("ip link set eth0 down");
        until(|| interface() == Err(NoInterface::NoCarrier("eth0".into())));
    });
}

#[test]
fn the_snapshot_follows_gateways() {
    in_namespace(|_| {
        let snapshots = watch().unwrap();
        let is_gateway = |text: &str| snapshots.borrow().reserved(ip(text)) == Some("a gateway");
        shell(
            "ip route add default via 10.0.0.2; ip -6 route add default via fd00::2
             ip route add 10.8.0.0/16 nexthop via 10.0.0.3 nexthop via 10.0.0.4",
        );
        until(|| ["10.0.0.2", "fd00::2", "10.0.0.3", "10.0.0.4"].into_iter().all(is_gateway));
        shell("ip route del default");
        until(|| !is_gateway("10.0.0.2"));
    });
}

#[test]
fn the_snapshot_recovers_from_lost_notifications() {
    in_namespace(|_| {
        let (subscription, snapshots) = Subscription::open(0).unwrap();
        // Only routes that do not matter fit into the buffer.
        shell("seq -f 'route add 10.9.%g.0/24 dev eth0' 200 | ip -batch -");
        shell("ip addr add 10.0.0.9/16 dev eth0");
        thread::spawn(|| subscription.run());
        until(|| snapshots.borrow().has(ip("10.0.0.9")));
        shell("ip addr del 10.0.0.9/16 dev eth0");
        until(|| !snapshots.borrow().has(ip("10.0.0.9")));
    });
}

#[test]
fn many_addresses_are_added_renewed_and_removed() {
    in_namespace(|_| {
        let v4 = (0..4096).map(|n| Ipv4Addr::from_bits(0x0a00_1000 + n).into());
        let v6 = (0..1024).map(|n| Ipv6Addr::from_bits((0xfd << 120) + 0x1000 + n).into());
        let (direct, snapshots) = (Direct::new().unwrap(), watch().unwrap());
        for addresses in [v4.collect::<Vec<IpAddr>>(), v6.collect()] {
            let held: Vec<_> =
                addresses.iter().map(|&address| Placement { address, link: ETH0 }).collect();
            let count = || addresses.iter().filter(|it| snapshots.borrow().has(**it)).count();
            let timed = |step: &str, call: &dyn Fn() -> Failures| {
                let start = clock::monotonic();
                // On a slow machine, addresses expire while the table is read.
                until(|| call().is_empty());
                println!("{step} {} addresses: {:?}", held.len(), clock::monotonic() - start);
            };
            timed("adding", &|| direct.hold(&held, later()));
            thread::sleep(Duration::from_millis(600));
            timed("renewing", &|| direct.hold(&held, later()));
            until(|| direct.hold(&held, later()).is_empty() && count() > 0);
            timed("removing", &|| direct.remove(&addresses));
            assert_eq!(shell("ip -oneline address show deprecated"), "");
            until(|| count() == 0);
        }
    });
}

#[test]
fn the_higher_rp_filter_applies() {
    in_namespace(|_| {
        use RpFilter::{Loose, Off, Strict};
        for (all, own, expected) in [(0, 0, Off), (1, 0, Strict), (0, 1, Strict), (1, 2, Loose)] {
            let directory = "cd /proc/sys/net/ipv4/conf";
            shell(&format!("{directory}; echo {all} > all/rp_filter; echo {own} > eth0/rp_filter"));
            assert_eq!(rp_filter("eth0").unwrap(), expected);
        }
    });
}
