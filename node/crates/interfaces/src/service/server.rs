//! The privileged side of the address service. A client chooses only addresses, interfaces and the
//! deadline. It cannot choose a lifetime or a prefix, or reach an address outside the networks.

use std::fs::{self, Permissions};
use std::net::IpAddr;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use convoy_base::clock::{self, Instant};
use ipnet::IpNet;

use super::{Greeting, PROTOCOL, Request, read_line, write_line};
use crate::control::{
    ADDRESSES_MAX, AddressControl, Conflict, Failure, Failures, Placement, fail_all,
};

/// The number of connections that are served at once. Others wait in the socket's backlog.
const THREADS: usize = 8;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Server {
    listener: UnixListener,
    networks: Vec<IpNet>,
    control: Arc<dyn AddressControl>,
}

impl Server {
    /// Listens on a socket that only this process's user and group can use.
    ///
    /// # Errors
    ///
    /// Fails if another service listens there, or if the socket cannot be created.
    pub fn bind(
        socket: &Path,
        networks: Vec<IpNet>,
        control: Arc<dyn AddressControl>,
    ) -> io::Result<Self> {
        let is_socket = fs::symlink_metadata(socket).is_ok_and(|it| it.file_type().is_socket());
        let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        if is_socket && UnixStream::connect(socket).is_err_and(is_refused) {
            fs::remove_file(socket)?;
        }
        let listener = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
        listener.bind(&socket2::SockAddr::unix(socket)?)?;
        // No client can connect before `listen`, whatever the umask is.
        fs::set_permissions(socket, Permissions::from_mode(0o660))?;
        listener.listen(64)?;
        Ok(Self { listener: listener.into(), networks, control })
    }

    /// Serves clients until the process ends. The addresses then expire by themselves.
    pub fn run(&self) -> ! {
        thread::scope(|scope| {
            for _ in 1..THREADS {
                scope.spawn(|| self.accept());
            }
            self.accept()
        })
    }

    fn accept(&self) -> ! {
        loop {
            if let Err(error) = self.serve_one() {
                tracing::warn!("a request failed: {error}");
                thread::sleep(ACCEPT_ERROR_PAUSE);
            }
        }
    }

    pub(super) fn serve_one(&self) -> io::Result<()> {
        let (stream, _) = self.listener.accept()?;
        stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
        stream.set_write_timeout(Some(CLIENT_TIMEOUT))?;
        let networks = self.networks.iter().map(IpNet::to_string).collect();
        let greeted = clock::monotonic();
        write_line(&stream, &Greeting { protocol: PROTOCOL, networks })?;
        match read_line(&stream)? {
            None => Ok(()),
            Some(Request::Hold { placements, within_ms }) => {
                let deadline = greeted + Duration::from_millis(within_ms.into());
                write_line(&stream, &self.hold(placements, deadline))
            }
            Some(Request::Remove { addresses }) => write_line(&stream, &self.remove(addresses)),
            Some(Request::Probe { placements }) => write_line(&stream, &self.probe(&placements)),
        }
    }

    fn allows(&self, ip: IpAddr) -> bool {
        let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
        let is_mapped = ip != ip.to_canonical();
        !is_special && !is_mapped && self.networks.iter().any(|network| network.contains(&ip))
    }

    fn hold(&self, placements: Vec<Placement>, deadline: Instant) -> Result<Failures, Failure> {
        check_count(placements.len())?;
        let (allowed, refused): (Vec<_>, Vec<_>) =
            placements.into_iter().partition(|placement| self.allows(placement.address));
        let mut failures = self.control.hold(&allowed, deadline);
        failures.extend(fail_all(refused.iter().map(|it| it.address), &Failure::NotAllowed));
        Ok(failures)
    }

    fn remove(&self, addresses: Vec<IpAddr>) -> Result<Failures, Failure> {
        check_count(addresses.len())?;
        let (allowed, refused): (Vec<_>, Vec<_>) =
            addresses.into_iter().partition(|address| self.allows(*address));
        let mut failures = self.control.remove(&allowed);
        failures.extend(fail_all(refused, &Failure::NotAllowed));
        Ok(failures)
    }

    fn probe(&self, placements: &[Placement]) -> Result<Vec<Conflict>, Failure> {
        check_count(placements.len())?;
        if !placements.iter().all(|placement| self.allows(placement.address)) {
            return Err(Failure::NotAllowed);
        }
        self.control.probe_conflicts(placements)
    }
}

fn check_count(count: usize) -> Result<(), Failure> {
    if count > ADDRESSES_MAX {
        let text = format!("the address service takes at most {ADDRESSES_MAX} addresses at once");
        return Err(Failure::Unavailable(text));
    }
    Ok(())
}
