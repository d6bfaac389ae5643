//! Decides which providers have so much mail waiting after failures that it deserves a finding.
//!
//! Every large mailing leaves a few deferred recipients. They are therefore compared with all mail
//! that was delivered during their wait, and not with recent traffic, which stops when the mailing
//! ends. Both figures come from stored data, so the answer stays the same between retries and after
//! a restart.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::model::reply_table::is_negative;
use convoy_proto::admin::ProviderOverview;
use convoy_proto::backlog::{QueueState, Stuck};
use convoy_proto::labels;
use convoy_proto::lookups::OutcomesRequest;
use convoy_proto::outcomes::Label;
use futures_util::future::join_all;

use super::recent::TIMEOUT;
use super::trouble::{self, DEFERRED_PERCENT, MIN_OUTCOMES, MIN_RECIPIENTS};
use crate::accounting::outcomes;
use crate::ports::Ports;
use crate::queues::state::{MAX_QUEUES, stuck};
use crate::rpc::fan_out::Scope;

/// [`MIN_RECIPIENTS`] that have waited this long are many, whatever else is delivered.
const LONG_S: u64 = 1800;
/// A provider's deliveries are counted for at most this time, which bounds the cost.
const PROVIDER_WINDOW_S: u64 = 3600;

/// The queues whose states are needed, each provider's main queue first.
pub(super) fn queues(all: &[ProviderOverview]) -> Vec<String> {
    let main = all.iter().filter(|it| it.queued_recipients > 0).map(|it| &it.queue);
    let large = all.iter().filter(|it| it.queued_recipients >= MIN_OUTCOMES);
    main.chain(large.flat_map(|it| &it.other_queues)).take(MAX_QUEUES).cloned().collect()
}

/// Sets each provider's stuck recipients. `is_listed` says whether a provider has a finding now.
pub(super) async fn mark(
    ports: &Ports,
    all: &mut [ProviderOverview],
    states: &[QueueState],
    is_listed: &(dyn Fn(&str) -> bool + Sync),
) {
    let volume = all.iter().map(|it| it.delivered).sum();
    let each = all.iter_mut().map(|one| {
        let least = (!is_listed(&one.name)).then_some(volume);
        mark_one(ports, one, states, least)
    });
    join_all(each).await;
}

/// `volume` is that of all recent deliveries, unless the provider's size no longer matters.
async fn mark_one(
    ports: &Ports,
    one: &mut ProviderOverview,
    states: &[QueueState],
    volume: Option<u64>,
) {
    let own =
        states.iter().filter(|it| it.queue == one.queue || one.other_queues.contains(&it.queue));
    let found = own.filter_map(|it| it.stuck.clone()).reduce(stuck::sum);
    let Some(found) = found.or_else(|| (one.queued_recipients == 0).then(Stuck::default)) else {
        return;
    };
    one.stuck_recipients = Some(found.recipients);
    if found.recipients < MIN_OUTCOMES {
        return;
    }
    if let Some(recent) = volume {
        let everywhere = delivered(ports, None, found.waited_s).await.unwrap_or(recent);
        if found.recipients < trouble::least_harm(everywhere) {
            return;
        }
    }
    let here = delivered(ports, Some(&one.name), found.waited_s.min(PROVIDER_WINDOW_S)).await;
    one.is_stuck = is_much(&found, here.unwrap_or(one.delivered));
    // An outage of our own does not take over a finding that the receiver's replies have caused.
    let is_outage = volume.is_none() && !is_negative(&one.last_error);
    let has_no_reply = is_outage || trouble::high_shares_of(one).next().is_none();
    if one.is_stuck && !found.reply.is_empty() && has_no_reply {
        one.last_error = found.reply;
    }
}

const fn is_much(stuck: &Stuck, delivered: u64) -> bool {
    stuck.recipients * 100 >= (stuck.recipients + delivered) * DEFERRED_PERCENT
        || stuck.recipients >= MIN_RECIPIENTS && stuck.waited_s >= LONG_S
}

/// The deliveries of the last `seconds`, if the table of outcomes answers in time.
async fn delivered(ports: &Ports, provider: Option<&str>, seconds: u64) -> Option<u64> {
    let (now, name) = (Timestamp::now(), provider.map(str::to_ascii_lowercase));
    let request = OutcomesRequest {
        bounds_ms: vec![(now - Duration::from_secs(seconds + 60)).0, now.0 + 60_000],
        filters: name.iter().map(|it| labels::filter(Label::Provider, &[it])).collect(),
        ..OutcomesRequest::default()
    };
    let read = Box::pin(outcomes::read(ports, Scope::Everywhere, request));
    let reply = tokio::time::timeout(TIMEOUT, read).await.ok()?.ok()?;
    let counts = reply.groups.iter().filter_map(|it| labels::sum(&it.periods).counts);
    (reply.kept_days > 0).then(|| counts.map(|it| it.delivered).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stuck_mail_is_compared_with_the_deliveries_of_the_same_time() {
        for (recipients, waited_s, delivered, expected) in [
            (40, 0, 0, true),
            (40, 9000, 120, true),
            (40, 9000, 121, false),
            (1000, 600, 90_000, false),
            (1000, 1800, 90_000, true),
        ] {
            let stuck = Stuck { recipients, waited_s, ..Stuck::default() };
            assert_eq!(is_much(&stuck, delivered), expected, "{stuck:?} {delivered}");
        }
    }
}
