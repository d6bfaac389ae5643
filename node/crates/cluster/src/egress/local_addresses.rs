//! Which of the configured source addresses exist on this node.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, UdpSocket};

use convoy_config::Config;
use rustix::io::Errno;

/// Finds out whether an address exists on this node.
pub trait Look: Send + Sync + 'static {
    /// Blocks for a moment.
    ///
    /// # Errors
    ///
    /// When it could not be found out.
    fn has(&self, address: IpAddr) -> io::Result<bool>;
}

/// Asks the system: a socket can be bound to an address that exists.
#[derive(Clone, Copy, Debug, Default)]
pub struct System;

impl Look for System {
    fn has(&self, address: IpAddr) -> io::Result<bool> {
        match UdpSocket::bind((address, 0)) {
            Ok(_) => Ok(true),
            Err(error) => match Errno::from_io_error(&error) {
                // The second one is a family that the system does not have.
                Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT) => Ok(false),
                _ => Err(error),
            },
        }
    }
}

/// Every address that some `smtp-source-host` names, but for those that only proxies are connected
/// to from: any node uses a proxy.
pub(super) fn configured(config: &Config) -> BTreeSet<IpAddr> {
    let of_vmtas = config.vmtas.values().flat_map(|vmta| &vmta.source_hosts);
    let all = of_vmtas.chain(&config.server.source_hosts);
    all.filter(|host| host.way.is_none()).map(|host| host.address).collect()
}

/// The configured source addresses that exist on this node. Blocks for a moment.
#[must_use]
pub fn present(config: &Config) -> BTreeSet<IpAddr> {
    scan(&System, config, &BTreeSet::new())
}

/// As [`present`]. About an address of which nothing can be found out, `before` holds.
pub(super) fn scan(
    look: &dyn Look,
    config: &Config,
    before: &BTreeSet<IpAddr>,
) -> BTreeSet<IpAddr> {
    let has = |address: &IpAddr| {
        look.has(*address).unwrap_or_else(|error| {
            tracing::warn!("cannot find out whether {address} exists on this node: {error}");
            before.contains(address)
        })
    };
    configured(config).into_iter().filter(has).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_exists_and_addresses_for_documentation_do_not() {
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
    fn what_cannot_be_found_out_stays_as_it_was() {
        struct Broken;
        impl Look for Broken {
            fn has(&self, _: IpAddr) -> io::Result<bool> {
                Err(io::Error::other("too many open files"))
            }
        }
        let text = "host-name mta.example\nsmtp-source-host 127.0.0.9 a.example\n";
        let config = Config::from_text(text).unwrap();
        let before = present(&config);
        assert_eq!(scan(&Broken, &config, &before), before);
        assert!(scan(&Broken, &config, &BTreeSet::new()).is_empty());
    }
}
