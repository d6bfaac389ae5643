//! Checks whether a queue could send now, using only known state and making no connection.

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::settings::SourceHost;
use convoy_state::meta::queue_pattern::PauseMatcher;

use crate::context::Environment;
use crate::route::plan;

/// Whether the queue is not paused, is not in back-off mode, and has a source address that is
/// available and not disabled.
pub(crate) fn can_send_now(env: &Environment, queue: &QueueName) -> bool {
    let config = env.config.load();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let is_paused = PauseMatcher::new(&env.switches.borrow()).paused_by(queue).is_some();
    !is_paused && !env.modes.is_backoff(queue, &settings) && has_source(env, &config, queue)
}

fn has_source(env: &Environment, config: &Config, queue: &QueueName) -> bool {
    let can_send = |source: &SourceHost| {
        let is_up = match &source.way {
            Some(way) => !env.proxies.is_down(way),
            None => env.egress.places(source.address).is_somewhere(),
        };
        is_up && !env.modes.is_disabled(queue, source.address)
    };
    // A virtual MTA without source addresses uses the system's default address.
    plan::sources(config, &queue.vmta)
        .is_some_and(|sources| sources.is_empty() || sources.iter().any(can_send))
}
