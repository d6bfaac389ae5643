//! Is a new node where it says that it is?
//!
//! While it asks to be let in, it greets everybody who connects to its cluster listener, and the
//! member that it asks goes there first. So a copied address, a name that does not resolve and a
//! firewall are told to whoever sets the node up, before it is a member that nobody can reach.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// Nobody else says it.
pub(crate) type Greeting = [u8; 16];

/// Connecting and hearing the greeting take no longer.
const TIME_LIMIT: Duration = Duration::from_secs(3);

/// Greets until it is ended.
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
                // Whoever does not read it asks again.
                let _gone = caller.write_all(&greeting).await;
            }
        });
        Ok(Self { greeting, task })
    }

    /// Leaves the address to others.
    pub(crate) async fn end(self) {
        self.task.abort();
        let _ended = self.task.await;
    }
}

/// Goes to `address` and listens who is there.
///
/// # Errors
/// Why the new node is not reached there.
pub(crate) async fn reach(address: &str, expected: &[u8]) -> Result<(), String> {
    let heard = async {
        let mut greeting = vec![0; expected.len()];
        let mut there = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
        match there.read_exact(&mut greeting).await {
            Ok(_) if greeting == expected => Ok(()),
            Ok(_) | Err(_) => Err(SOMEBODY_ELSE.to_owned()),
        }
    };
    match tokio::time::timeout(TIME_LIMIT, heard).await {
        Ok(heard) => heard,
        // A member waits for a handshake.
        Err(_) => Err(format!("no answer, or {SOMEBODY_ELSE}")),
    }
}

const SOMEBODY_ELSE: &str = "another program answers there";

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_new_node_itself_is_found_where_it_says() {
        let anywhere = "127.0.0.1:0".parse().unwrap();
        let taken = TcpListener::bind::<SocketAddr>(anywhere).await.unwrap();
        let address = taken.local_addr().unwrap();
        assert!(Greeter::start(address).await.is_err(), "somebody listens there");
        drop(taken);
        let greeter = Greeter::start(address).await.unwrap();
        let place = address.to_string();
        assert_eq!(reach(&place, &greeter.greeting).await, Ok(()));
        assert_eq!(reach(&place, &[1; 16]).await, Err(SOMEBODY_ELSE.to_owned()));
        let greeting = greeter.greeting;
        greeter.end().await;
        assert!(reach(&place, &greeting).await.unwrap_err().contains("refused"));
        // It can be listened to at once.
        TcpListener::bind(address).await.unwrap();
    }
}
