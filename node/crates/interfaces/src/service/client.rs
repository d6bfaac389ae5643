//! The node's side of the address service.

use std::io;
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use convoy_base::clock::{self, Instant};
use serde::de::DeserializeOwned;
use socket2::{Domain, SockAddr, Socket, Type};

use super::{Greeting, PROTOCOL, Request, read_line, write_line};
use crate::control::{Access, AddressControl, Conflict, Failure, Failures, Placement, fail_all};

const GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a reply is awaited. For a hold, it is counted from the deadline, so that a request
/// without a reply cannot take effect after a later one.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The [`AddressControl`] of a process without the rights.
#[derive(Debug)]
pub struct Client {
    socket: PathBuf,
    /// Why the process needs the service.
    reason: String,
}

impl Client {
    #[must_use]
    pub fn new(socket: &Path, reason: String) -> Self {
        Self { socket: socket.to_owned(), reason }
    }

    fn connect(&self) -> io::Result<(UnixStream, Greeting)> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        // The write timeout also limits `connect`.
        socket.set_write_timeout(Some(GREETING_TIMEOUT))?;
        socket.set_read_timeout(Some(GREETING_TIMEOUT))?;
        socket.connect(&SockAddr::unix(&self.socket)?)?;
        let stream = UnixStream::from(socket);
        let greeting: Greeting = read_line(&stream)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        if greeting.protocol != PROTOCOL {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Ok((stream, greeting))
    }

    /// Sends a request, which is built from the time that is left until `deadline`.
    fn call<T: DeserializeOwned>(
        &self,
        deadline: Instant,
        request: impl FnOnce(Duration) -> Request,
    ) -> Result<T, Failure> {
        let exchange = || -> io::Result<Result<T, Failure>> {
            let (stream, _) = self.connect()?;
            let left = deadline.saturating_duration_since(clock::monotonic());
            write_line(&stream, &request(left))?;
            stream.set_read_timeout(Some(left + REPLY_TIMEOUT))?;
            Ok(read_line(&stream)?.ok_or(io::ErrorKind::UnexpectedEof)?)
        };
        exchange().map_err(|error| self.unavailable(&error))?
    }

    fn unavailable(&self, error: &io::Error) -> Failure {
        let problem = match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                "is not running; start it with `systemctl enable --now mtad-addresses`".to_owned()
            }
            io::ErrorKind::PermissionDenied => {
                "may not be used by this user; run the service with the group of mtad".to_owned()
            }
            io::ErrorKind::Unsupported => "belongs to another version; restart it".to_owned(),
            io::ErrorKind::WouldBlock => "does not answer".to_owned(),
            _ => format!("failed: {error}"),
        };
        let (reason, socket) = (&self.reason, self.socket.display());
        Failure::Unavailable(format!("{reason}, and the address service at {socket} {problem}"))
    }
}

impl AddressControl for Client {
    fn access(&self) -> Result<Access, Failure> {
        let (_, greeting) = self.connect().map_err(|error| self.unavailable(&error))?;
        Ok(Access::Service(greeting.networks.iter().filter_map(|text| text.parse().ok()).collect()))
    }

    fn hold(&self, placements: &[Placement], deadline: Instant) -> Failures {
        let request = |left: Duration| Request::Hold {
            placements: placements.to_vec(),
            within_ms: left.as_millis().try_into().unwrap_or(u32::MAX),
        };
        let addresses = placements.iter().map(|placement| placement.address);
        self.call(deadline, request).unwrap_or_else(|failure| fail_all(addresses, &failure))
    }

    fn remove(&self, addresses: &[IpAddr]) -> Failures {
        self.call(clock::monotonic(), |_| Request::Remove { addresses: addresses.to_vec() })
            .unwrap_or_else(|failure| fail_all(addresses.iter().copied(), &failure))
    }

    fn probe_conflicts(&self, placements: &[Placement]) -> Result<Vec<Conflict>, Failure> {
        self.call(clock::monotonic(), |_| Request::Probe { placements: placements.to_vec() })
    }
}
