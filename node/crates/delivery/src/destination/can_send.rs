//! Checks whether a queue could send now, using only known state and making no connection.

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::settings::SourceHost;
use convoy_state::blocker::{QueueFacts, blocker};
use convoy_state::meta::queue_pattern::PauseMatcher;

use crate::context::SharedContext;
use crate::route::egress::is_in_service;
use crate::route::plan;

/// Whether the queue is not paused, is not in back-off mode, and has a source address that is
/// available, not disabled, and not blocked according to adaptive shaping.
pub(crate) fn can_send_now(shared: &SharedContext, queue: &QueueName) -> bool {
    let config = shared.config.load();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let pauses = PauseMatcher::new(&shared.store.pause_rules.borrow());
    let paused_by =
        pauses.paused_with(queue, &config.shared_queues(queue)).map(ToString::to_string);
    let lacks_source = !has_source(shared, &config, queue, settings.adaptive_shaping.is_some());
    let facts = QueueFacts { paused_by: paused_by.as_deref(), lacks_source, ..Default::default() };
    blocker(None, &facts).is_none() && !shared.backoff.is_backoff(queue, &settings)
}

fn has_source(shared: &SharedContext, config: &Config, queue: &QueueName, is_shaped: bool) -> bool {
    let SharedContext { routing, backoff, shaping, .. } = shared;
    let can_send = |source: &SourceHost| {
        let is_up = match &source.way {
            Some(way) => !routing.proxies.is_down(way),
            None => is_in_service(routing.egress.as_ref(), source.address),
        };
        is_up
            && !backoff.is_disabled(queue, source.address)
            && !(is_shaped && shaping.is_blocked(&queue.domain, source.address))
    };
    // A virtual MTA without source addresses uses the system's default address.
    plan::sources(config, &queue.vmta)
        .is_some_and(|sources| sources.is_empty() || sources.iter().any(can_send))
}
