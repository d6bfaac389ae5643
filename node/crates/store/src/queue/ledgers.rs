//! This node's tenant ledger, and the nodes whose ledgers do not answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_proto::peer::{TenantLedgerReply, TenantLedgerRequest};
use convoy_state::api::TenantLedger;

/// How long a node is not asked after a timeout, so that it does not delay every submission.
const SKIP_PERIOD: Duration = Duration::from_secs(5);
/// The minimum time between two warnings about the same node.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// This node's ledger, and the nodes whose ledgers do not answer.
#[derive(Default)]
pub(crate) struct Ledgers {
    local: Mutex<Option<Arc<dyn TenantLedger>>>,
    skipped_until: Mutex<HashMap<NodeId, Instant>>,
    warned_at: Mutex<HashMap<NodeId, Instant>>,
}

impl Ledgers {
    pub(crate) fn serve(&self, ledger: Arc<dyn TenantLedger>) {
        *self.local.lock() = Some(ledger);
    }

    /// Answers another node. Until ingress has started, nothing is admitted.
    pub(crate) fn answer(&self, request: &TenantLedgerRequest) -> TenantLedgerReply {
        let local = self.local.lock().clone();
        local.map(|ledger| ledger.answer(request)).unwrap_or_default()
    }

    /// Whether to call a node. After a timeout, only one call per period finds out whether the node
    /// is back.
    pub(crate) fn should_call(&self, node: NodeId, now: Instant) -> bool {
        let mut skipped_until = self.skipped_until.lock();
        let Some(until) = skipped_until.get_mut(&node) else { return true };
        let is_due = *until <= now;
        if is_due {
            *until = now + SKIP_PERIOD;
        }
        is_due
    }

    pub(crate) fn is_warning_due(&self, node: NodeId, now: Instant) -> bool {
        let mut warned_at = self.warned_at.lock();
        let is_due = warned_at.get(&node).is_none_or(|at| *at + WARNING_INTERVAL <= now);
        if is_due {
            warned_at.insert(node, now);
        }
        is_due
    }

    pub(crate) fn record(&self, node: NodeId, timed_out: bool) {
        let mut skipped_until = self.skipped_until.lock();
        if timed_out {
            skipped_until.insert(node, monotonic() + SKIP_PERIOD);
        } else {
            skipped_until.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_timed_out_is_called_once_per_period_until_it_answers() {
        let (ledgers, node, now) = (Ledgers::default(), NodeId(2), monotonic());
        ledgers.record(node, true);
        assert_eq!([node, NodeId(3)].map(|node| ledgers.should_call(node, now)), [false, true]);
        let later = monotonic() + SKIP_PERIOD;
        assert_eq!([node; 2].map(|node| ledgers.should_call(node, later)), [true, false]);
        ledgers.record(node, false);
        assert!(ledgers.should_call(node, later));
    }

    #[test]
    fn each_silent_node_gets_one_warning_per_interval() {
        let (ledgers, now) = (Ledgers::default(), monotonic());
        let due = [(2, now), (2, now + SKIP_PERIOD), (3, now), (2, now + WARNING_INTERVAL)]
            .map(|(node, at)| ledgers.is_warning_due(NodeId(node), at));
        assert_eq!(due, [true, false, true, true]);
    }
}
