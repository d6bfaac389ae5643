//! Raft over the store: the only module that knows openraft.
//!
//! A [`Group`] is a Raft group as the rest of the queue sees it: it proposes, knows whether this
//! node leads and may send, and tells when leadership comes and goes. What goes to disk and over
//! the wire are our own messages: types of a pre-release library are not a format.

pub(crate) mod beat;
mod behind;
mod clocks;
mod convert;
pub mod group;
mod incoming;
mod leadership;
mod leave;
mod log;
pub(crate) mod members;
mod network;
mod news;
mod outgoing;
pub(crate) mod pace;
mod recovery;
mod rejoin;
mod service;
mod state;

mod tied;
mod wire;

#[cfg(test)]
mod suite_test;

use std::fmt;
use std::sync::Arc;

pub use network::{Alone, Peers};
pub(crate) use network::{MESSAGE_BYTES, is_unheard};
pub(crate) use service::RaftService;

use crate::queue::machine::Answer;
use crate::queue::store::entry::Proposal;

openraft::declare_raft_types!(
    /// Types of all groups.
    pub(crate) TypeConfig:
        D = AppData,
        R = Answers,
        NodeId = u64,
        Node = openraft::impls::BasicNode,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

/// A proposal as Raft carries it.
#[derive(Clone, Debug)]
pub(crate) struct AppData {
    proposal: Arc<Proposal>,
    /// False if a body is damaged on this node: the entry must not be replicated then.
    is_complete: bool,
}

impl fmt::Display for AppData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.proposal.fmt(f)
    }
}

/// What the machine answered.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answers(pub(crate) Vec<Answer>);
