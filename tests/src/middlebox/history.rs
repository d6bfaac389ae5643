//! What was observed in one run.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::At;

/// A message with one recipient.
#[derive(Clone, Debug, Default)]
pub struct Message {
    pub receiver: u8,
    /// When the cluster accepted it.
    pub accepted: Option<At>,
    /// When the receiver stored each copy.
    pub copies: Vec<At>,
    /// Whether a connection on the faulty path got `354` for it. The message fits into a socket's
    /// buffer, so the node has then written the final dot.
    pub had_faulty_dot: bool,
    pub has_bounced: bool,
    pub is_suppressed: bool,
}

/// The observations since the fault began.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The drawn node.
    pub node: u8,
    /// When the first message was submitted.
    pub began: At,
    /// The messages by their numbers.
    pub messages: BTreeMap<usize, Message>,
    /// When the fault first hit a query, a packet or a connection.
    pub first_hit: Option<At>,
    /// Whether the faulty path has carried a message since then.
    pub has_faulty_path_delivered: bool,
    /// The first health finding on each node's ability to deliver.
    pub named: BTreeMap<u8, String>,
    /// The leaderships and addresses that have moved.
    pub moves: BTreeSet<String>,
    /// A sign that the machine has starved a node, which is a reason for moves.
    pub starvation: Option<String>,
    /// The connections that were begun to the faulty receiver, and each one's further transactions.
    pub attempts: usize,
}
