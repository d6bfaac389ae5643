//! Traffic sampler: reads the ingress and delivery counters every second and maintains the sliding
//! windows that `show status` prints. It reads only these two values and never blocks.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock;

pub use crate::ports::Monitor;
use crate::ports::{DeliveryPort, IngressPort};

/// Samples every second until the task is dropped or aborted.
pub async fn run(
    monitor: Arc<Monitor>,
    ingress: Arc<dyn IngressPort>,
    delivery: Arc<dyn DeliveryPort>,
) {
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        tick.tick().await;
        monitor.sample(clock::monotonic(), ingress.accepted(), delivery.delivered());
    }
}
