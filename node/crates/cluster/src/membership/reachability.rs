//! Reachability check: verifies that a joining node can be reached at its advertised address.
//!
//! While its join request is pending, the node sends a random greeting to every client of its
//! cluster listener, and the member connects to check it before admitting the node. A copied
//! address, a name that does not resolve or a firewall is thus reported to the operator before the
//! node becomes an unreachable member.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use convoy_dns::happy_eyeballs::connect_to_peer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// A random nonce that identifies the joining node.
pub(crate) type Greeting = [u8; 16];

/// Timeout for connecting and reading the greeting.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// A temporary listener that sends the greeting to every client until it is stopped.
pub(crate) struct Greeter {
    pub(crate) greeting: Greeting,
    task: JoinHandle<()>,
}

impl Greeter {
    /// Listens at `address`.
    pub(crate) async fn start(address: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let greeting: Greeting = rand::random();
        let task = tokio::spawn(async move {
            while let Ok((mut caller, _)) = listener.accept().await {
                // Ignore errors: a member that fails to read the greeting will try again.
                let _gone = caller.write_all(&greeting).await;
            }
        });
        Ok(Self { greeting, task })
    }

    /// Stops listening and releases the address.
    pub(crate) async fn end(self) {
        self.task.abort();
        let _ended = self.task.await;
    }
}

/// Connects to `address` and checks that it sends the expected greeting.
///
/// # Errors
///
/// Returns the reason why the new node is not reachable there.
pub(crate) async fn reach(address: &str, expected: &[u8]) -> Result<(), String> {
    let heard = async {
        let mut greeting = vec![0; expected.len()];
        let mut there = connect_to_peer(address).await.map_err(|error| error.to_string())?;
        match there.read_exact(&mut greeting).await {
            Ok(_) if greeting == expected => Ok(()),
            Ok(_) | Err(_) => Err(SOMEBODY_ELSE.to_owned()),
        }
    };
    match tokio::time::timeout(CHECK_TIMEOUT, heard).await {
        Ok(heard) => heard,
        // A timeout may also mean that an existing member listens at this address: it would send
        // nothing and wait for a TLS handshake.
        Err(_) => Err(format!("no answer, or {SOMEBODY_ELSE}")),
    }
}

const SOMEBODY_ELSE: &str = "another process answers at that address";

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reachability_check_accepts_only_the_joining_node() {
        let anywhere = "127.0.0.1:0".parse().unwrap();
        let taken = TcpListener::bind::<SocketAddr>(anywhere).await.unwrap();
        let address = taken.local_addr().unwrap();
        assert!(Greeter::start(address).await.is_err(), "the address is already in use");
        drop(taken);
        let greeter = Greeter::start(address).await.unwrap();
        let place = address.to_string();
        assert_eq!(reach(&place, &greeter.greeting).await, Ok(()));
        assert_eq!(reach(&place, &[1; 16]).await, Err(SOMEBODY_ELSE.to_owned()));
        let greeting = greeter.greeting;
        greeter.end().await;
        assert!(reach(&place, &greeting).await.unwrap_err().contains("refused"));
        // The address can be bound again immediately.
        TcpListener::bind(address).await.unwrap();
    }
}
