//! The messages that ingress sends to the actors of its SMTP connections, and their addresses.

use std::collections::HashMap;

use actix::{Message, Recipient};
use convoy_base::serial::Mutex;

/// A message to a connection.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub(crate) enum Order {
    /// End the session with `421` once no message is in progress.
    Drain,
    /// Cancels [`Order::Drain`].
    Resume,
    /// Close the connection as soon as it waits for its client.
    Close,
    /// Use the current configuration from the next message on.
    Reconfigure,
}

/// The open SMTP connections, by their numbers.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<HashMap<u64, Recipient<Order>>>);

impl Sessions {
    pub(crate) fn add(&self, number: u64, actor: Recipient<Order>) {
        self.0.lock().insert(number, actor);
    }

    pub(crate) fn remove(&self, number: u64) {
        self.0.lock().remove(&number);
    }

    pub(crate) fn tell_all(&self, order: Order) {
        for actor in self.0.lock().values() {
            // The mailbox has no limit, so this fails only if the connection has ended.
            let _ended = actor.try_send(order);
        }
    }
}
