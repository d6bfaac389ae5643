//! Local address detection: finds out which of the configured source addresses exist on this node.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, UdpSocket};

use convoy_config::Config;
use rustix::io::Errno;

/// Checks whether an address exists on this node.
pub trait AddressCheck: Send + Sync + 'static {
    /// Whether `address` exists on this node. May block briefly.
    ///
    /// # Errors
    ///
    /// Fails if that cannot be determined.
    fn has(&self, address: IpAddr) -> io::Result<bool>;
}

/// Asks the operating system: an address exists if a socket can be bound to it.
#[derive(Clone, Copy, Debug, Default)]
pub struct BindCheck;

impl AddressCheck for BindCheck {
    fn has(&self, address: IpAddr) -> io::Result<bool> {
        match UdpSocket::bind((address, 0)) {
            Ok(_) => Ok(true),
            Err(error) => match Errno::from_io_error(&error) {
                // `EAFNOSUPPORT` means that the system lacks the whole address family.
                Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT) => Ok(false),
                _ => Err(error),
            },
        }
    }
}

/// All addresses named by `smtp-source-host`, except those that are only used to connect to a
/// proxy: any node can use a proxy.
pub(super) fn configured(config: &Config) -> BTreeSet<IpAddr> {
    let of_vmtas = config.vmtas.values().flat_map(|vmta| &vmta.source_hosts);
    let all = of_vmtas.chain(&config.server.source_hosts);
    all.filter(|host| host.way.is_none()).map(|host| host.address).collect()
}

/// The configured source addresses that exist on this node. May block briefly.
#[must_use]
pub fn present(config: &Config) -> BTreeSet<IpAddr> {
    scan(&BindCheck, config, &BTreeSet::new())
}

/// Like [`present`]. If the check of an address fails, its state is taken from `before`.
pub(super) fn scan(
    check: &dyn AddressCheck,
    config: &Config,
    before: &BTreeSet<IpAddr>,
) -> BTreeSet<IpAddr> {
    let has = |address: &IpAddr| {
        check.has(*address).unwrap_or_else(|error| {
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
        assert_eq!(scan(&Broken, &config, &before), before);
        assert!(scan(&Broken, &config, &BTreeSet::new()).is_empty());
    }
}
