//! Checks whether a queue could send now, using only known state and making no connection.

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::settings::SourceHost;
use convoy_state::meta::queue_pattern::PauseMatcher;

use crate::backoff::BackoffState;
use crate::context::SharedContext;
use crate::route::{Routing, plan};

/// Whether the queue is not paused, is not in back-off mode, and has a source address that is
/// available and not disabled.
pub(crate) fn can_send_now(shared: &SharedContext, queue: &QueueName) -> bool {
    let config = shared.config.load();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let is_paused =
        PauseMatcher::new(&shared.store.pause_rules.borrow()).paused_by(queue).is_some();
    !is_paused
        && !shared.backoff.is_backoff(queue, &settings)
        && has_source(&shared.routing, &shared.backoff, &config, queue)
}

fn has_source(
    routing: &Routing,
    backoff: &BackoffState,
    config: &Config,
    queue: &QueueName,
) -> bool {
    let can_send = |source: &SourceHost| {
        let is_up = match &source.way {
            Some(way) => !routing.proxies.is_down(way),
            None => routing.egress.places(source.address).is_somewhere(),
        };
        is_up && !backoff.is_disabled(queue, source.address)
    };
    // A virtual MTA without source addresses uses the system's default address.
    plan::sources(config, &queue.vmta)
        .is_some_and(|sources| sources.is_empty() || sources.iter().any(can_send))
}
