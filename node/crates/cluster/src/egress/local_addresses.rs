//! Local address detection: finds out which of the configured source addresses exist on this node,
//! and which connections have lost their local address.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_interfaces::Snapshots;
use convoy_outbound::connection::is_local;
use convoy_state::local_address::{Loss, Losses};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use rustix::io::Errno;

/// How often a check is repeated that cannot report changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Checks whether an address exists on this node.
pub trait AddressCheck: Send + Sync + 'static {
    /// Whether `address` exists on this node. Must not wait for I/O.
    ///
    /// # Errors
    ///
    /// Fails if that cannot be determined.
    fn has(&self, address: IpAddr) -> io::Result<bool>;

    /// Whether Convoy has added `address` as a floating address.
    fn is_leased(&self, _address: IpAddr) -> bool {
        false
    }

    /// Yields whenever the answers may have changed.
    fn changes(&self) -> BoxStream<'static, ()> {
        stream::repeat(POLL_INTERVAL).then(tokio::time::sleep).boxed()
    }
}

/// Reads the addresses that the kernel reports by netlink.
#[derive(Clone, Debug)]
pub struct NetlinkCheck(pub Snapshots);

impl AddressCheck for NetlinkCheck {
    fn has(&self, address: IpAddr) -> io::Result<bool> {
        // The unspecified address lets the system choose.
        Ok(address.is_unspecified() || self.0.borrow().has(address))
    }

    fn is_leased(&self, address: IpAddr) -> bool {
        self.0.borrow().is_floating(address)
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        let next = |mut snapshots: Snapshots| async move {
            snapshots.changed().await.ok().map(|()| ((), snapshots))
        };
        stream::unfold(self.0.clone(), next).boxed()
    }
}

/// Tests each address with a socket. It serves where netlink is unavailable.
#[derive(Clone, Copy, Debug, Default)]
pub struct BindCheck;

impl AddressCheck for BindCheck {
    fn has(&self, address: IpAddr) -> io::Result<bool> {
        is_local(address).or_else(|error| match Errno::from_io_error(&error) {
            // The system lacks the whole address family.
            Some(Errno::AFNOSUPPORT) => Ok(false),
            _ => Err(error),
        })
    }
}

/// The configured source addresses. A floating address that this node holds is in neither set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scan {
    pub(super) present: BTreeSet<IpAddr>,
    pub(super) absent: BTreeSet<IpAddr>,
}

#[derive(Debug)]
struct Connection {
    address: IpAddr,
    /// Whether `address` has been seen to exist.
    was_seen: bool,
    /// The peer of an outbound connection, and its local port once it is open.
    server: Option<SocketAddr>,
    port: Option<u16>,
}

/// The connections of this node.
#[derive(Default)]
pub(super) struct LocalConnections {
    all: Mutex<Losses<Connection>>,
    /// The addresses that existed when an outbound connection from them was added.
    sources: Mutex<BTreeSet<IpAddr>>,
}

impl LocalConnections {
    /// Adds an inbound connection, or one to `server` that is being opened.
    pub(super) fn add(
        &self,
        check: &dyn AddressCheck,
        address: IpAddr,
        server: Option<SocketAddr>,
    ) -> Loss {
        self.insert(check, Connection { address, was_seen: false, server, port: None })
    }

    /// Adds an open connection to `server`.
    pub(super) fn add_open(
        &self,
        check: &dyn AddressCheck,
        local: SocketAddr,
        server: SocketAddr,
    ) -> Loss {
        let (address, port) = (local.ip().to_canonical(), Some(local.port()));
        self.insert(check, Connection { address, was_seen: false, server: Some(server), port })
    }

    fn insert(&self, check: &dyn AddressCheck, new: Connection) -> Loss {
        let mut connections = self.all.lock();
        let was_seen = check.has(new.address).unwrap_or(false);
        if new.server.is_some() {
            if was_seen {
                self.sources.lock().insert(new.address);
            } else if self.has_left(new.address) {
                // The address has left since the session chose it, and no further scan may follow.
                return Loss::immediate(departure(new.address));
            }
        }
        connections.add(Connection { was_seen, ..new })
    }

    /// Whether a source address that the check does not find has left. The kernel must confirm
    /// that, because the check learns a little late of an address that has returned.
    fn has_left(&self, source: IpAddr) -> bool {
        self.sources.lock().contains(&source) && matches!(is_local(source), Ok(false))
    }

    /// The local address and the server of each open outbound connection.
    pub(super) fn outbound(&self) -> Vec<(SocketAddr, SocketAddr)> {
        let ends = |it: &Connection| Some((SocketAddr::new(it.address, it.port?), it.server?));
        self.all.lock().open().filter_map(ends).collect()
    }

    /// Closes the connections to `lost` that are being opened, or whose two ends are in `hung`.
    /// Another may have had its final dot, and would cause a duplicate.
    pub(super) fn close_hung(&self, lost: SocketAddr, hung: &BTreeSet<(SocketAddr, SocketAddr)>) {
        let reason = || format!("the node that made the connection no longer reaches {lost}");
        self.all.lock().signal(|it| {
            let hangs = |port| hung.contains(&(SocketAddr::new(it.address, port), lost));
            (it.server == Some(lost) && it.port.is_none_or(hangs)).then(reason)
        });
    }

    /// Closes the connections whose address has disappeared. An address that was never seen, as
    /// with a transparent proxy, cannot disappear.
    pub(super) fn close_lost(&self, check: &dyn AddressCheck) {
        let mut checked = HashMap::new();
        self.all.lock().signal(|Connection { address, was_seen, .. }| {
            let exists = (*checked.entry(*address).or_insert_with(|| check.has(*address).ok()))?;
            *was_seen |= exists;
            (*was_seen && !exists).then(|| departure(*address))
        });
    }
}

fn departure(address: IpAddr) -> String {
    format!("the address {address} has left its node")
}

/// Whether `smtp-source-host` names the address, other than as that of a proxy, which any node can
/// use.
pub(crate) fn is_source_address(config: &Config, address: IpAddr) -> bool {
    config.source_hosts_at(address).any(|host| host.way.is_none())
}

/// All addresses for which [`is_source_address`] holds.
fn configured(config: &Config) -> BTreeSet<IpAddr> {
    let of_vmtas = config.vmtas.values().flat_map(|vmta| &vmta.source_hosts);
    let all = of_vmtas.chain(&config.server.source_hosts);
    all.filter(|host| host.way.is_none()).map(|host| host.address).collect()
}

/// The configured source addresses that exist on this node. May block briefly.
#[must_use]
pub fn present(config: &Config) -> BTreeSet<IpAddr> {
    scan(&BindCheck, config, &BTreeSet::new()).present
}

/// Checks the configured source addresses. If a check fails, the answer is taken from `before`.
pub(super) fn scan(check: &dyn AddressCheck, config: &Config, before: &BTreeSet<IpAddr>) -> Scan {
    let has = |address: &IpAddr| {
        check.has(*address).unwrap_or_else(|error| {
            tracing::warn!("cannot find out whether {address} exists on this node: {error}");
            before.contains(address)
        })
    };
    let (mut present, absent): (BTreeSet<_>, _) = configured(config).into_iter().partition(has);
    present.retain(|address| !check.is_leased(*address));
    Scan { present, absent }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Gives the same answer for every address.
    struct Exists(bool);

    impl AddressCheck for Exists {
        fn has(&self, _: IpAddr) -> io::Result<bool> {
            Ok(self.0)
        }
    }

    /// Whether a connection from `source` is closed. The check finds its address in the first
    /// `seen` of these steps: an earlier connection, the start of this one and its opening. One
    /// scan runs, after `scanned` steps.
    fn is_closed(source: [u8; 4], seen: usize, scanned: usize) -> bool {
        let connections = LocalConnections::default();
        let (local, server): (SocketAddr, _) = ((source, 4001).into(), ([127, 0, 0, 1], 25).into());
        let mut loss = None;
        for step in 1..=3 {
            let check = Exists(step <= seen);
            loss = Some(match step {
                3 => connections.add_open(&check, local, server),
                _ => connections.add(&check, local.ip(), Some(server)),
            });
            if step == scanned {
                connections.close_lost(&Exists(false));
            }
        }
        loss.unwrap().happened().now_or_never().is_some()
    }

    #[test]
    fn a_connection_is_closed_at_whichever_step_its_address_leaves() {
        for seen in 1..=3 {
            for scanned in seen..=3 {
                assert!(is_closed([203, 0, 113, 77], seen, scanned), "{seen}, {scanned}");
            }
        }
    }

    #[test]
    fn an_address_that_was_never_seen_or_has_just_returned_keeps_its_connection() {
        assert!(!is_closed([203, 0, 113, 77], 0, 3));
        assert!(!is_closed([127, 0, 0, 1], 1, 3));
    }

    #[test]
    fn a_connection_that_gets_answers_survives_a_hung_one_to_the_same_server() {
        let (connections, at) = (LocalConnections::default(), |port| ([127, 0, 0, 1], port).into());
        let (lost, other): (SocketAddr, SocketAddr) = (at(25), at(26));
        let all = [
            connections.add(&BindCheck, lost.ip(), Some(lost)),
            connections.add_open(&BindCheck, at(4001), lost),
            connections.add_open(&BindCheck, at(4002), lost),
            connections.add_open(&BindCheck, at(4003), other),
        ];
        connections.close_hung(lost, &[(at(4001), lost), (at(4003), other)].into());
        let is_closed = all.map(|mut it| it.happened().now_or_never().is_some());
        assert_eq!(is_closed, [true, true, false, false]);
    }

    #[test]
    fn loopback_addresses_exist_and_documentation_addresses_do_not() {
        let text = "host-name mta.example\nsmtp-source-host 127.0.0.9 a.example\n\
            <virtual-mta v>\n smtp-source-host 192.0.2.1 b.example\n\
            smtp-source-host 127.0.0.8 c.example\n</virtual-mta>\n";
        let config = Config::from_text(text).unwrap();
        let found = present(&config);
        let named: BTreeSet<IpAddr> =
            [[127, 0, 0, 8], [127, 0, 0, 9]].into_iter().map(IpAddr::from).collect();
        assert_eq!(found, named);
        assert_eq!(configured(&config).len(), 3);
    }

    #[test]
    fn addresses_of_proxies_exist_on_no_node() {
        let text = "host-name mta.example\nsmtp-source-host 127.0.0.9 a.example\nuse-proxy p\n\
            <proxy p>\n server 192.0.2.2:5000\n client 192.0.2.1 b.example\n</proxy>\n\
            <virtual-mta v>\n smtp-source-host 127.0.0.8 c.example\n use-proxy \"\"\n\
            </virtual-mta>\n";
        let config = Config::from_text(text).unwrap();
        assert_eq!(configured(&config), BTreeSet::from([[127, 0, 0, 8].into()]));
    }

    #[test]
    fn failed_check_keeps_the_previous_state() {
        struct Broken;
        impl AddressCheck for Broken {
            fn has(&self, _: IpAddr) -> io::Result<bool> {
                Err(io::Error::other("too many open files"))
            }
        }
        let text = "host-name mta.example\nsmtp-source-host 127.0.0.9 a.example\n";
        let config = Config::from_text(text).unwrap();
        let before = present(&config);
        assert_eq!(scan(&Broken, &config, &before).present, before);
        assert!(scan(&Broken, &config, &BTreeSet::new()).present.is_empty());
    }

    #[test]
    fn a_held_floating_address_is_not_reported_as_static() {
        struct HoldsNine;
        impl AddressCheck for HoldsNine {
            fn has(&self, _: IpAddr) -> io::Result<bool> {
                Ok(true)
            }

            fn is_leased(&self, address: IpAddr) -> bool {
                address == IpAddr::from([192, 0, 2, 9])
            }
        }
        let text = "smtp-source-host 192.0.2.8 a.example\nsmtp-source-host 192.0.2.9 b.example\n";
        let found = scan(&HoldsNine, &Config::from_text(text).unwrap(), &BTreeSet::new());
        assert_eq!(found, Scan { present: [[192, 0, 2, 8].into()].into(), ..Scan::default() });
    }
}
