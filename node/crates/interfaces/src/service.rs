//! The address service: a small privileged process that changes floating addresses for a node
//! without rights, and its client.
//!
//! Each request has its own connection, so either side can restart at any time. The service sends
//! a greeting, the client a request, and the service a reply, each as one line of JSON.
//!
//! A deadline is sent as the time that is left when the client has read the greeting. The service
//! counts it from before it wrote the greeting, so no delay on either side can extend it.

pub mod client;
pub mod server;
mod trust;

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::trust::check_only_root_can_change;
use crate::control::Placement;

const PROTOCOL: u32 = 1;
/// Enough for a failure of every address.
const LINE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Debug, Serialize, Deserialize)]
struct Greeting {
    protocol: u32,
    networks: Vec<String>,
}

/// The reply is a `Result` of `Failures`, or of conflicts for a probe.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Request {
    Hold { placements: Vec<Placement>, within_ms: u32 },
    Remove { addresses: Vec<IpAddr> },
    Probe { placements: Vec<Placement> },
}

fn write_line(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line)
}

/// Returns `None` if the peer closed the connection without sending anything. Each side waits for
/// the other after a line, so the buffer never holds a part of the next one.
fn read_line<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<Option<T>> {
    let mut line = Vec::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line)?;
    match line.last() {
        None => Ok(None),
        Some(b'\n') => Ok(Some(serde_json::from_slice(&line)?)),
        Some(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "the line is cut or too long")),
    }
}

#[cfg(test)]
mod tests;
