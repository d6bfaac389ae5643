//! Changes floating addresses in this process, which needs `CAP_NET_ADMIN` and `CAP_NET_RAW`.

mod plan;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use convoy_base::clock::{self, Instant};
use convoy_base::serial::Mutex;

use self::plan::{Holdings, Write};
use crate::control::{
    Access, AddressControl, Conflict, Failure, Failures, LIFETIME, Placement, fail_all,
};
use crate::neighbours::{self, Announcer};
use crate::netlink::Netlink;
use crate::netlink::messages::Request;
use crate::snapshot::{Address, Snapshot};

/// The number of requests between two looks at the clock.
const BATCH: usize = 16;
/// No batch starts this close to the deadline, because undoing a late renewal removes an address
/// that is in use.
const DEADLINE_MARGIN: Duration = Duration::from_millis(50);
/// The time that one call spends on announcements, so that they cannot delay the next renewal.
const ANNOUNCING_MAX: Duration = Duration::from_millis(200);

/// The [`AddressControl`] of a process that has the rights.
#[derive(Debug)]
pub struct Direct(Mutex<Writer>);

impl Direct {
    /// Checks the rights by using them, which also tells whether they apply to this network
    /// namespace.
    ///
    /// # Errors
    ///
    /// Says what the process lacks, as a sentence without its subject.
    pub fn new() -> Result<Self, String> {
        Self::with_clock(clock::monotonic)
    }

    pub(crate) fn with_clock(now: fn() -> Instant) -> Result<Self, String> {
        let unusable = |error| format!("cannot use netlink ({error})");
        let mut netlink = Netlink::open().map_err(unusable)?;
        // No interface has index 0, and the kernel checks the rights first.
        let ip = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        let none = Address { ip, link: 0, network: ip.into(), is_usable: false, is_floating: true };
        let results = netlink.change(&[Request::delete(&none)]).map_err(unusable)?;
        if matches!(&results[0], Err(error) if error.kind() == io::ErrorKind::PermissionDenied) {
            return Err("lacks CAP_NET_ADMIN".to_owned());
        }
        neighbours::packet_socket().map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => "lacks CAP_NET_RAW".to_owned(),
            _ => format!("cannot open a packet socket ({error})"),
        })?;
        let (holdings, announcer) = Default::default();
        Ok(Self(Mutex::new(Writer { netlink, holdings, announcer, now })))
    }
}

impl AddressControl for Direct {
    fn access(&self) -> Result<Access, Failure> {
        Ok(Access::Direct)
    }

    fn hold(&self, placements: &[Placement], deadline: Instant) -> Failures {
        let addresses = placements.iter().map(|placement| placement.address);
        let held = self.0.lock().hold(placements, deadline);
        held.unwrap_or_else(|error| fail_all(addresses, &failure("read the addresses", &error)))
    }

    fn remove(&self, addresses: &[IpAddr]) -> Failures {
        self.0.lock().remove(addresses).unwrap_or_else(|error| {
            fail_all(addresses.iter().copied(), &failure("read the addresses", &error))
        })
    }

    fn probe_conflicts(&self, placements: &[Placement]) -> Result<Vec<Conflict>, Failure> {
        let probe = || neighbours::probe(&Netlink::open()?.snapshot()?.value, placements);
        probe().map_err(|error| failure("probe for conflicts", &error))
    }
}

fn failure(action: &str, error: &io::Error) -> Failure {
    Failure::Kernel(format!("cannot {action}: {error}"))
}

#[derive(Debug)]
struct Writer {
    netlink: Netlink,
    holdings: Holdings,
    announcer: Announcer,
    now: fn() -> Instant,
}

impl Writer {
    fn hold(&mut self, placements: &[Placement], deadline: Instant) -> io::Result<Failures> {
        // The table is read afresh, because an address may just have become static. An incomplete
        // reading does no harm: adding an address never replaces an existing one.
        let machine = Snapshot::new(Vec::new(), self.netlink.addresses()?.value, Vec::new());
        let start = (self.now)();
        let mut plan = self.holdings.plan(&machine, placements, start);
        for batch in plan.writes.chunks(BATCH) {
            plan.failures.extend(self.write(batch, deadline));
        }
        // They expire by themselves if this fails.
        self.delete(&plan.misplaced);
        if let Err(error) = self.announce(start) {
            tracing::warn!("cannot announce floating addresses: {error}");
        }
        Ok(plan.failures)
    }

    fn write(&mut self, batch: &[Write], deadline: Instant) -> Failures {
        let all = batch.iter().map(|write| write.address.ip);
        let request = |write: &Write| {
            let build = if write.is_new { Request::add } else { Request::renew };
            build(&write.address, write.scope)
        };
        let requests: Vec<_> = batch.iter().map(request).collect();
        let before = (self.now)();
        if before + DEADLINE_MARGIN > deadline {
            return fail_all(all, &Failure::Late);
        }
        let results = self.netlink.change(&requests);
        if (self.now)() > deadline {
            // The process was paused, and another node may have the addresses by now.
            let was_refused = |index: usize| results.as_ref().is_ok_and(|all| all[index].is_err());
            let written = batch.iter().enumerate().filter(|(index, _)| !was_refused(*index));
            self.delete(&written.map(|(_, write)| write.address).collect::<Vec<_>>());
            return fail_all(all, &Failure::Late);
        }
        let results = match results {
            Ok(results) => results,
            Err(error) => return fail_all(all, &failure("add the address", &error)),
        };
        let mut failures = Failures::new();
        for (write, result) in batch.iter().zip(results) {
            match result {
                Ok(()) => self.holdings.wrote(write, before),
                // The reading missed the address. The next one shows whose it is.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    failures.insert(write.address.ip, Failure::Late);
                }
                Err(error) => {
                    failures.insert(write.address.ip, failure("add the address", &error));
                }
            }
        }
        failures
    }

    /// Sends the announcements that are due for the addresses written since `start`.
    fn announce(&mut self, start: Instant) -> io::Result<()> {
        let begun = (self.now)();
        let due = self.holdings.to_announce(start, begun);
        if due.is_empty() {
            return Ok(());
        }
        let links = self.netlink.links()?.value;
        let end = (begun + ANNOUNCING_MAX).min(start + LIFETIME);
        let (mut failed, mut result) = (BTreeSet::new(), Ok(()));
        for Placement { address, link } in due {
            let now = (self.now)();
            if now >= end {
                break;
            }
            let is_usable = |index| index == link && !failed.contains(&index);
            let Some(link) = links.iter().find(|link| is_usable(link.index)) else { continue };
            if let Err(error) = self.announcer.announce(link, address) {
                failed.insert(link.index);
                result = Err(io::Error::new(error.kind(), format!("{}: {error}", link.name)));
            }
            self.holdings.announced(address, now);
        }
        result
    }

    fn remove(&mut self, addresses: &[IpAddr]) -> io::Result<Failures> {
        let reading = self.netlink.addresses()?;
        let machine = Snapshot::new(Vec::new(), reading.value, Vec::new());
        let entries = addresses.iter().flat_map(|ip| machine.entries(*ip));
        let floating: Vec<_> = entries.filter(|entry| entry.is_floating).copied().collect();
        let mut failures = self.delete(&floating);
        for &ip in addresses {
            if machine.is_static(ip) {
                failures.insert(ip, Failure::Static);
            } else if !reading.is_complete && machine.entries(ip).is_empty() {
                let text = "the machine's addresses kept changing while they were read";
                failures.insert(ip, Failure::Kernel(text.to_owned()));
            }
        }
        Ok(failures)
    }

    fn delete(&mut self, addresses: &[Address]) -> Failures {
        let is_gone = |error: &io::Error| {
            matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::ENODEV))
        };
        let failed = |error: &io::Error| failure("remove the address", error);
        let mut failures = Failures::new();
        for batch in addresses.chunks(BATCH) {
            let all = batch.iter().map(|address| address.ip);
            all.clone().for_each(|ip| self.holdings.forget(ip));
            match self.netlink.change(&batch.iter().map(Request::delete).collect::<Vec<_>>()) {
                Ok(results) => failures.extend(all.zip(results).filter_map(|(ip, result)| {
                    Some((ip, failed(&result.err().filter(|error| !is_gone(error))?)))
                })),
                Err(error) => failures.extend(fail_all(all, &failed(&error))),
            }
        }
        failures
    }
}
