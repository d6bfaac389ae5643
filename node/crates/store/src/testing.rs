//! A queue on one node, for tests.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_state::api::NoPeers;
use convoy_state::testing::LastPayloadMachine;

use crate::QueueOptions;
use crate::db::FatalHook;
use crate::db::testing::SIZES;
use crate::raft::group::Timing;

/// Options for a standalone node's queue in `dir`, with a stub for the accounting state machine.
pub fn options(dir: &Path, partitions: u32) -> QueueOptions {
    QueueOptions {
        dir: dir.to_owned(),
        node: NodeId(1),
        peers: Arc::new(NoPeers),
        founder: true,
        partitions,
        accounting: Box::new(LastPayloadMachine),
        sizes: SIZES,
        timing: Timing::default(),
        commit_timeout: Duration::from_secs(30),
        min_free_bytes: 0,
        max_recipients: None,
        fatal: FatalHook::new(|reason| panic!("the store failed: {reason}")),
    }
}
