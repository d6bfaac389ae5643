//! Lifts the restrictions that replies have caused for a floating address, once it has left a node
//! from which its mail did not leave.
//!
//! Those replies may have come from a middlebox in front of that node. The address stays the same,
//! and a real block restricts it again at the next attempt. Each node lifts only the settings that
//! it has made itself, so an operator's setting stays.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_state::floating::FloatingAddresses;
use convoy_state::meta::throttle::{ThrottleExpiry, ThrottleSetting, ThrottleTarget};

use super::restrictions::Restriction;
use super::{BackoffState, mode_change};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl BackoffState {
    /// Runs until it is dropped. `has_failed_on` says whether an address has left a node because
    /// its mail failed there.
    pub(crate) async fn follow_moves(
        &self,
        floating: Arc<FloatingAddresses>,
        has_failed_on: impl Fn(IpAddr, NodeId) -> bool,
    ) {
        self.restrictions.floating.get_or_init(|| floating);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.lift_moved(Timestamp::now(), &has_failed_on);
        }
    }

    fn lift_moved(&self, now: Timestamp, has_failed_on: impl Fn(IpAddr, NodeId) -> bool) {
        let mut failed = BTreeMap::new();
        for (source, restriction) in self.restrictions.moved(now) {
            let Restriction { queue, address, node, .. } = &restriction;
            // Back-off mode would begin again while the address is disabled.
            if *failed.entry((*address, *node)).or_insert_with(|| has_failed_on(*address, *node))
                && (source.is_some() || !self.is_disabled(queue, *address))
            {
                self.lift(source, restriction, now);
            }
        }
    }

    /// Lifts a restriction, unless another setting has replaced it.
    fn lift(&self, source: Option<IpAddr>, restriction: Restriction, now: Timestamp) {
        let Restriction { queue, setting, address, node } = restriction;
        let (replicated, mut pending) = (self.replicated(), self.pending.lock());
        let latest = pending.latest(&replicated, &queue, source);
        if latest.is_some_and(|it| *it == ThrottleSetting { index: it.index, ..setting }) {
            let reason = format!("{address} has left {node}, where its mail failed");
            let lifted = mode_change(false, ThrottleExpiry::Never, now, &reason);
            pending.record(&replicated, &queue, source, lifted);
            drop(pending);
            self.notify(ThrottleTarget::of(&queue, source));
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::QueueName;
    use convoy_config::Config;
    use convoy_config::model::smtp_patterns::{ActionDuration, ModeAction};
    use convoy_state::floating::{AddressState, AddressStatus, View};
    use convoy_state::meta::model::Cluster;
    use tokio::sync::watch;

    use super::*;
    use crate::backoff::ModeTrigger;
    use crate::backoff::restrictions::MAX_AGE;

    fn place(state: &BackoffState, address: IpAddr, node: u64) {
        let floating = state.restrictions.floating.get_or_init(Arc::default);
        let (state, since) = (AddressState::Held(NodeId(node)), Timestamp(0));
        let status = AddressStatus { group: "a".into(), state, assigned: None, since };
        floating.publish(View { addresses: [(address, status)].into(), ..View::default() });
    }

    #[test]
    fn only_a_recent_automatic_restriction_ends_when_its_address_leaves_a_failing_node() {
        let [address, bystander] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let queue: QueueName = "a.example/v".parse().unwrap();
        let settings = Config::from_text("").unwrap().queue("a.example", "{default}");
        let endless = ActionDuration::Endless;
        for draw in 0..16 {
            let [stays, is_planned, is_old, is_manual] = [1, 2, 4, 8].map(|bit| draw & bit != 0);
            let (sender, receiver) = watch::channel(Arc::<Cluster>::default());
            let state = BackoffState::new(receiver);
            let disable = |it| state.disable(&queue, &settings, (it, endless), "554", None);
            place(&state, address, 1);
            assert_eq!([address, bystander].map(disable), [Ok(()); 2]);
            let trigger = ModeTrigger::Reply(ModeAction::Backoff(endless));
            state.on_trigger(&queue, &settings, trigger, "554", Some(address));
            let now = Timestamp::now() + if is_old { MAX_AGE } else { Duration::ZERO };
            if is_manual {
                let mut cluster = Cluster::default();
                let setting = mode_change(true, ThrottleExpiry::Never, now, "by administrator");
                let setting = ThrottleSetting { index: 1, ..setting };
                let target = ThrottleTarget::of(&queue, Some(address));
                Arc::make_mut(&mut cluster.restraints).apply(target, setting, None).unwrap();
                state.pending.lock().reconcile(&cluster.restraints, now);
                sender.send_replace(Arc::new(cluster));
            }
            place(&state, address, if stays { 1 } else { 2 });
            state.lift_moved(now, |_, _| !is_planned);
            assert_eq!(state.is_disabled(&queue, address), draw != 0, "{draw}");
            assert_eq!(state.is_backoff(&queue, &settings), draw != 0, "{draw}");
            assert!(state.is_disabled(&queue, bystander));

            disable(address).unwrap();
            state.lift_moved(now, |_, _| !is_planned);
            assert!(state.is_disabled(&queue, address), "a block on the new node stays");
        }
    }
}
