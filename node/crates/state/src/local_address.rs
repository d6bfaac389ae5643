//! Tells a connection that its local address is gone. The kernel reports no error on such a socket:
//! it accepts writes, and reads wait forever.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::oneshot;

use crate::floating::AddressUse;

/// What a connection holds of its address on this node.
#[derive(Debug)]
pub struct LocalAddress {
    /// Makes an orderly move of the address wait for the connection.
    pub usage: AddressUse,
    /// Happens when the address disappears from this node.
    pub loss: Loss,
}

/// Registers a connection that has the given local address.
pub type TrackAddress = Arc<dyn Fn(IpAddr) -> LocalAddress + Send + Sync>;

/// The loss of one connection's address. Polling it takes no lock.
#[derive(Debug)]
pub struct Loss(State);

#[derive(Debug)]
enum State {
    Watched(oneshot::Receiver<String>),
    Happened(String),
    Unwatched,
}

impl Loss {
    /// The loss of an address that was gone before its connection was registered.
    #[must_use]
    pub const fn immediate(reason: String) -> Self {
        Self(State::Happened(reason))
    }

    /// Polls for the reason. Once it is ready, it stays ready.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        if let State::Watched(receiver) = &mut self.0 {
            self.0 = ready!(Pin::new(receiver).poll(cx)).map_or(State::Unwatched, State::Happened);
        }
        match &self.0 {
            State::Happened(reason) => Poll::Ready(reason.clone()),
            State::Watched(_) | State::Unwatched => Poll::Pending,
        }
    }

    /// Waits for the reason. This method is cancel safe.
    pub async fn happened(&mut self) -> String {
        poll_fn(|cx| self.poll(cx)).await
    }
}

/// The connections that can lose their addresses, each described by a `T`.
#[derive(Debug)]
pub struct Losses<T>(Vec<(T, oneshot::Sender<String>)>);

impl<T> Default for Losses<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Losses<T> {
    /// Adds a connection, until the result is dropped.
    pub fn add(&mut self, connection: T) -> Loss {
        // Closed connections are removed only when the list is full, which takes constant time per
        // connection on average.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|(_, sender)| !sender.is_closed());
            self.0.reserve(self.0.len());
        }
        let (sender, receiver) = oneshot::channel();
        self.0.push((connection, sender));
        Loss(State::Watched(receiver))
    }

    /// The connections that are still open.
    pub fn open(&self) -> impl Iterator<Item = &T> {
        self.0.iter().filter(|(_, sender)| !sender.is_closed()).map(|(connection, _)| connection)
    }

    /// Tells each connection for which `reason` returns a text that it has lost its address.
    pub fn signal(&mut self, mut reason: impl FnMut(&mut T) -> Option<String>) {
        for (mut connection, sender) in std::mem::take(&mut self.0) {
            if sender.is_closed() {
                continue;
            }
            match reason(&mut connection) {
                Some(reason) => drop(sender.send(reason)),
                None => self.0.push((connection, sender)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_the_selected_connection_learns_of_a_loss() {
        let mut losses = Losses::default();
        let (mut lost, mut bystander) = (losses.add(1), losses.add(2));
        losses.signal(|number| (*number == 1).then(|| "gone".to_owned()));
        drop(losses);
        for _ in 0..2 {
            assert_eq!(lost.happened().now_or_never().as_deref(), Some("gone"));
            assert_eq!(bystander.happened().now_or_never(), None);
        }
    }

    #[test]
    fn closed_connections_do_not_accumulate() {
        let mut losses = Losses::default();
        let _open = losses.add(0);
        (1..1000).for_each(|number| drop(losses.add(number)));
        assert!(losses.0.len() < 10, "{}", losses.0.len());
        assert_eq!(losses.0[0].0, 0);
    }
}
