//! A queue's request for a connection at the node's [pacer](crate::content::pacing).

use actix::SpawnHandle;
use convoy_state::lane::Lane;

use crate::content::pacing::{Need, Ticket};

/// The state of a queue's request to the pacer.
#[derive(Debug, Default)]
pub(super) enum Pacing {
    #[default]
    Idle,
    Waiting(Request),
    Admitted(Ticket),
}

/// A request that has not been admitted yet.
#[derive(Debug)]
pub(super) struct Request {
    /// The future that holds the ticket.
    pub(super) handle: SpawnHandle,
    pub(super) lane: Lane,
    /// What the queue asked for, and with which priority.
    pub(super) terms: (Need, u8),
}

impl Pacing {
    /// Takes the ticket for a connection that is about to be opened. Mail that is not paced has
    /// none.
    pub(super) fn take_ticket(&mut self) -> Option<Ticket> {
        match std::mem::take(self) {
            Self::Admitted(ticket) => Some(ticket),
            other @ (Self::Idle | Self::Waiting(_)) => {
                *self = other;
                None
            }
        }
    }
}
