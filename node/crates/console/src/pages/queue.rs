//! The page of one queue: why its mail waits, the replies, the recipients and the actions.

use std::time::Duration;

use askama::Template;
use convoy_admin::calls::{Admin, Controllers};
use convoy_proto::admin::{
    DisabledSource, DisabledSourcesRequest, ListRow, QueueMode, QueueRow, QueuesRequest, Sort,
};
use convoy_proto::advice::is_web_url;
use convoy_proto::backlog::{Cause, QueueState, Waiting};
use convoy_proto::controllers::{ControllerFilter, ListControllersRequest, ListedController};
use convoy_proto::objects::Diversion;
use convoy_proto::{format, obstacles, text_codec};
use tonic::Status;

use super::queues;
use super::replies::{self, ReplyGroup};
use crate::calls::in_queue;
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

/// The number of recipients whose replies are grouped.
const MAX_SAMPLED: u64 = 1000;
const MAX_LISTED: usize = 50;
const MAX_CONTROLLERS: u32 = 10;
const MAX_ERRORS: usize = 4;
const SCAN_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Template)]
#[template(path = "queue.html")]
struct QueuePage {
    frame: Frame,
    name: String,
    diagnosis: Loaded<Diagnosis>,
    /// `None` in a refresh, which must not scan the store.
    sample: Option<Loaded<Sample>>,
}

impl QueuePage {
    fn offers_retry(&self) -> bool {
        !self.diagnosis.as_ref().is_ok_and(|diagnosis| diagnosis.row.avoids_retry())
    }
}

/// The facts that `mtactl why` reports.
struct Diagnosis {
    row: QueueRow,
    state: QueueState,
    /// The latest first.
    errors: Vec<RepeatedError>,
    disabled: Vec<DisabledSource>,
    diversions: Vec<Diversion>,
    shaping: Vec<ListedController>,
    warnings: Vec<Notice>,
}

impl Diagnosis {
    /// The start of the sentence that a group's text completes.
    fn who_waits(&self, group: &Waiting) -> String {
        let about = if self.state.is_estimate { "About " } else { "" };
        let verb = if group.recipients == 1 { "waits" } else { "wait" };
        format!("{about}{} {verb}", group.recipients.of("recipient"))
    }

    /// Evidence without its reply, if the list of errors shows that.
    fn unless_listed(&self, evidence: &str) -> String {
        if !self.errors.iter().any(|error| replies::quote_same_reply(&error.text, evidence)) {
            return evidence.to_owned();
        }
        let rule = text_codec::quoted_reply(evidence);
        rule.map(|(_, rule)| format!("The reply below from {rule}")).unwrap_or_default()
    }

    fn has_error(&self) -> bool {
        !self.state.last_error.is_empty() || self.row.latest_error().is_some()
    }

    fn enable_label(&self, source: &DisabledSource) -> &'static str {
        if self.row.must_await_unblocking(source) { "Enable after delisting" } else { "Enable" }
    }

    fn oldest(&self) -> String {
        let about = if self.state.is_estimate { "about " } else { "" };
        self.state.oldest_s.map_or_else(|| "–".to_owned(), |s| format!("{about}{}", format::age(s)))
    }

    fn untried(&self) -> String {
        self.state.untried.map_or_else(|| "–".to_owned(), |untried| self.state.count(untried))
    }
}

/// An error or another event of a queue.
struct RepeatedError {
    /// The time of the latest occurrence; 0 if it is not known.
    at_ms: u64,
    text: String,
    /// How many of the queue's recent events have it.
    events: u64,
}

/// The first recipients of the queue.
struct Sample {
    count: u64,
    /// Whether the queue may have further recipients.
    is_partial: bool,
    replies: Vec<ReplyGroup>,
    listed: Vec<ListRow>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let name = context.text("name");
    if !name.contains('/') || name.contains('*') {
        return response::redirect(&links::provider(&name));
    }
    let is_refresh = context.parameters.get("refresh") == "yes";
    let sample = async { if is_refresh { None } else { Some(sample(context, &name).await) } };
    let (diagnosis, sample) = tokio::join!(diagnose(context, &name), sample);
    response::html(&QueuePage { frame: Frame::new(context, "queues"), name, diagnosis, sample })
}

async fn diagnose(context: &Context, name: &str) -> Loaded<Diagnosis> {
    let disabled =
        context.read(Admin::disabled_sources, DisabledSourcesRequest { pattern: name.to_owned() });
    let ((row, state, warnings), disabled) = tokio::try_join!(find(context, name), disabled)?;
    let filter = ControllerFilter { provider: row.name.clone(), ..ControllerFilter::default() };
    let request = ListControllersRequest { filter: Some(filter), max_items: MAX_CONTROLLERS };
    Ok(Diagnosis {
        shaping: context.read(Controllers::list, request).await?.controllers,
        disabled: obstacles::disabled_sources(&row.name, &disabled.sources).cloned().collect(),
        diversions: disabled.diversions,
        errors: errors(&row, &state),
        row,
        state,
        warnings,
    })
}

/// The last error and the events of a queue, with one item for all that quote the same reply.
fn errors(row: &QueueRow, state: &QueueState) -> Vec<RepeatedError> {
    let last = Some((state.last_error_ms, state.last_error.as_str()));
    let last = last.filter(|(_, text)| !text.is_empty()).or_else(|| row.latest_error());
    let new =
        |(at_ms, text): (u64, &str), events| RepeatedError { at_ms, text: text.into(), events };
    let mut errors: Vec<_> = last.map(|last| new(last, 0)).into_iter().collect();
    for event in row.events.iter().rev() {
        match errors.iter_mut().find(|it| replies::quote_same_reply(&it.text, &event.text)) {
            Some(same) => same.events += 1,
            None => errors.push(new((event.at_ms, event.text.as_str()), 1)),
        }
    }
    errors.truncate(MAX_ERRORS);
    errors
}

/// The queue's row and state, with warnings about what they cover.
async fn find(
    context: &Context,
    name: &str,
) -> Result<(QueueRow, QueueState, Vec<Notice>), Status> {
    let request = |errors| QueuesRequest {
        pattern: name.to_owned(),
        sort: Sort::Recipients.into(),
        max_items: 1,
        ages: true,
        queued_replies: true,
        errors,
        ..QueuesRequest::default()
    };
    let (mut rows, end) = context.queue_states(request(false)).await?;
    if rows.is_empty() {
        // An empty queue is listed only among the queues with errors.
        rows = context.queue_states(request(true)).await?.0;
    }
    let empty = || QueueRow { name: name.into(), ..QueueRow::default() };
    let (row, state) = rows.pop().unwrap_or_else(|| (empty(), QueueState::default()));
    let mut warnings = Notice::of_missing(&end.missing);
    warnings.extend(format::shared_queue(name, [row.name.as_str()]).map(Notice::warning));
    Ok((row, state, warnings))
}

/// What a recipient waits for, without the command, which the diagnosis shows once.
fn waits(row: &ListRow) -> String {
    match Cause::try_from(row.cause) {
        Ok(Cause::Retry) => format!("{} at {}", row.statement, row.due_ms.time()),
        _ if row.statement.is_empty() => row.next.clone(),
        _ => row.statement.clone(),
    }
}

async fn sample(context: &Context, name: &str) -> Loaded<Sample> {
    let mut rows = Vec::new();
    let done =
        context.scan((in_queue(name), MAX_SAMPLED), SCAN_TIMEOUT, |row| rows.push(row)).await?;
    let is_partial = done.is_none_or(|done| done.more || !done.missing.is_empty());
    let replies = replies::group(rows.iter().map(|row| row.last_error.as_str()));
    let count = rows.len() as u64;
    rows.truncate(MAX_LISTED);
    Ok(Sample { count, is_partial, replies, listed: rows })
}
