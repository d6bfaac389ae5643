//! Manual reroute: moves queued recipients to other virtual MTAs at an operator's request.

use std::collections::BTreeSet;

use arc_swap::ArcSwap;
use convoy_base::id::{Locator, QueueName};
use convoy_config::Config;
use convoy_config::model::pseudo_queues::sends_nothing;
use convoy_state::model::OpenRecipient;
use futures_util::{StreamExt as _, stream};

use super::scan::reroute_report;
use crate::store::QueueStore;
use crate::store::commit::commit_reports;

/// How many messages are rerouted concurrently.
const CONCURRENCY: usize = 64;

/// Moves the given recipients to the virtual MTAs `to`, round-robin, and returns how many were
/// moved. Recipients in flight are not moved.
pub(crate) async fn reroute(
    store: &QueueStore,
    config: &ArcSwap<Config>,
    messages: Vec<(Locator, Vec<u16>)>,
    to: &[String],
) -> u64 {
    let moving =
        messages.into_iter().map(|(at, recipients)| message(store, config, at, recipients, to));
    let moved: Vec<u64> = stream::iter(moving).buffer_unordered(CONCURRENCY).collect().await;
    moved.into_iter().sum()
}

async fn message(
    store: &QueueStore,
    config: &ArcSwap<Config>,
    locator: Locator,
    recipients: Vec<u16>,
    to: &[String],
) -> u64 {
    let led = store.source.led().into_iter().find(|(group, _)| *group == locator.group);
    let Some((_, term)) = led else { return 0 };
    let Some((_claim, stored)) = store.claim(locator, recipients).await else { return 0 };
    let config = config.load_full();
    let of = |waiting: &OpenRecipient| stored.recipient(waiting.recipient);
    let open = || stored.waiting.iter();
    let queues: BTreeSet<&QueueName> = open().map(|waiting| &of(waiting).queue).collect();
    let mut reports = Vec::new();
    for from in queues {
        let others: Vec<String> = to.iter().filter(|vmta| **vmta != from.vmta).cloned().collect();
        if !others.is_empty() && !sends_nothing(&from.domain) {
            let here = open().filter(|waiting| of(waiting).queue == *from);
            reports.push(reroute_report(&config, from, &others, &stored, here));
        }
    }
    let moved: u64 = reports.iter().map(|report| report.results.len() as u64).sum();
    if commit_reports(store, term, reports).await { moved } else { 0 }
}
