//! The delays in the timelines of `/history` and `/messages/ID`.

use convoy_admin::calls::Lookups;
use convoy_presentation::timeline_delays::Delays;
use convoy_proto::admin::Timeline;
use convoy_proto::delays as proto;
use serde::Serialize;
use utoipa::ToSchema;

use crate::access::Caller;
use crate::values::{Time, non_empty};

/// A time for which a recipient waited between two records.
#[derive(Serialize, ToSchema)]
pub(super) struct Delay {
    /// `queue-failure`, `held`, `paused`, `suspended`, `back-off`, `limited` or `scheduled`.
    cause: &'static str,
    since: Time,
    /// Null while the delay continues.
    until: Option<Time>,
    /// Set if the delay concerned a whole queue.
    queue: Option<String>,
    /// The enhanced status code of a queue failure.
    status: Option<String>,
    /// Null for a tenant's key, because it can name operators and quote replies to other mail.
    details: Option<String>,
}

/// The delays of each timeline.
pub(super) async fn of_each(caller: &Caller, timelines: &[Timeline]) -> Vec<Vec<Delay>> {
    let call = |request| async move { caller.call(Lookups::delays, request).await.ok() };
    let delays = Delays::fetch(timelines, call).await;
    let shown = |delay: &proto::Delay| Delay {
        cause: delay.name(),
        since: Time(delay.since_ms),
        until: Time::if_set(delay.until_ms),
        queue: non_empty(delay.queue.clone()),
        status: non_empty(delay.status.clone()),
        details: non_empty(delay.text.clone()).filter(|_| caller.tenant.is_none()),
    };
    timelines.iter().map(|timeline| delays.of(timeline).iter().map(shown).collect()).collect()
}
