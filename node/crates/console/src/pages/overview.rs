//! The first page: cluster health, traffic, the providers in trouble and the top senders.

use std::time::Duration;

use askama::Template;
use convoy_admin::calls::{Admin, Lookups};
use convoy_base::clock::Timestamp;
use convoy_proto::admin::{
    HealthLevel, OverviewReply, OverviewRequest, ProviderOverview, TrafficRequest, TrafficSpan,
};
use convoy_proto::labels::OUTCOMES;
use convoy_proto::lookups::OutcomesRequest;
use convoy_proto::senders::ListSendersReply;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::reports::table::HEADINGS;
use super::{health, senders};
use crate::calls::timed_out;
use crate::chart::{self, Chart};
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

/// The page waits only briefly for the history, so that it never holds up the cluster's health.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_SENDERS: u32 = 5;
/// The chart has this many of [`OUTCOMES`].
const SERIES: usize = 4;

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage {
    frame: Frame,
    overview: Loaded<OverviewReply>,
    top: Loaded<ListSendersReply>,
    is_day: bool,
    /// The data of the chart, as JSON.
    series: Loaded<String>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let is_day = context.parameters.get("span") == "day";
    let traffic = timeout(HISTORY_TIMEOUT, Box::pin(traffic(context, is_day)));
    let top = timeout(HISTORY_TIMEOUT, senders::load(context, MAX_SENDERS));
    let (overview, traffic, top) =
        tokio::join!(context.read(Admin::overview, OverviewRequest {}), traffic, top);
    let traffic = traffic.unwrap_or_else(|_| Err(timed_out(HISTORY_TIMEOUT)));
    response::html(&OverviewPage {
        frame: Frame::new(context, ""),
        overview: overview.map_err(Notice::from),
        top: top.unwrap_or_else(|_| Err(timed_out(HISTORY_TIMEOUT).into())),
        is_day,
        series: traffic.map_err(Notice::from),
    })
}

async fn traffic(context: &Context, is_day: bool) -> Result<String, Status> {
    let (span, step_ms, count): (_, u64, u64) =
        if is_day { (TrafficSpan::Day, 900_000, 96) } else { (TrafficSpan::Hour, 60_000, 60) };
    let last = Timestamp::now().as_millis() / step_ms + 1;
    let asked: Vec<u64> = (last.saturating_sub(count)..=last).map(|n| n * step_ms).collect();
    let request = OutcomesRequest { bounds_ms: asked.clone(), ..OutcomesRequest::default() };
    // Before the table of outcomes has these steps, the history may have them.
    let steps = match context.read(Lookups::outcomes, request).await {
        Ok(reply) if reply.carried_until_ms == 0 => chart::steps(&reply, reply.total.as_ref()),
        Err(status) if status.code() != Code::FailedPrecondition => return Err(status),
        Ok(_) | Err(_) => steps_of_history(context, span, &asked).await?,
    };
    let mut chart = Chart::new(asked);
    for (at, (key, name)) in OUTCOMES.into_iter().zip(HEADINGS).enumerate().take(SERIES) {
        chart.add(name, key, steps.iter().map(|counts| counts[at]));
    }
    Ok(chart.json(false, |ms| ms.time().get(..16).unwrap_or_default().to_owned()))
}

async fn steps_of_history(
    context: &Context,
    span: TrafficSpan,
    bounds_ms: &[u64],
) -> Result<Vec<[u64; OUTCOMES.len()]>, Status> {
    let reply = context.read(Admin::traffic, TrafficRequest { span: span.into() }).await?;
    let sum = |bounds: &[u64]| {
        let mut sums = [0; OUTCOMES.len()];
        for it in reply.steps.iter().filter(|it| (bounds[0]..bounds[1]).contains(&it.start_ms)) {
            let counts = [it.accepted, it.delivered, it.deferred, it.bounced];
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        sums
    };
    Ok(bounds_ms.windows(2).map(sum).collect())
}

/// The label of the findings after the first three, which must not hide that some are critical.
fn folded(overview: &OverviewReply) -> String {
    let rest = overview.all_findings.get(3..).unwrap_or_default();
    match rest.iter().filter(|it| it.level() == HealthLevel::Critical).count() {
        0 => format!("{} more", rest.len()),
        critical => format!("{} more, {critical} critical", rest.len()),
    }
}

fn in_trouble(overview: &OverviewReply) -> Vec<&ProviderOverview> {
    overview.providers.iter().filter(|provider| !provider.trouble.is_empty()).collect()
}
