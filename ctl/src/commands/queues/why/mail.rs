//! Gathers what the queue and the history know about a recipient, a message, a job or a tenant.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use convoy_proto::admin::list_item::Item;
use convoy_proto::admin::{
    Filter, HistoryReply, ListDone, ListRequest, ListRow, MessageReply, MessageRequest,
    PausesRequest,
};
use convoy_proto::backlog::QueueState;
use convoy_proto::jobs::ListJobsRequest;
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::objects::tenants_client::TenantsClient;
use convoy_proto::objects::{GetRequest, Pause};
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::states;
use super::subject::{Subject, is_id};
use crate::client::{Client, Connection, admin_client};
use crate::commands::history::{Notes, is_unfinished};
use crate::commands::truncated_reply;
use crate::error::Error;

/// The most queued recipients that are read, and how long the queue is searched for them.
const SAMPLE_MAX: u32 = 1000;
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// The most recipients of a job or tenant that are read from the history.
const RECENT_MAX: u32 = 200;
/// The most pages of the history that are read, since a page may be short.
const PAGES_MAX: usize = 5;
/// The most messages that are looked up one by one.
const MESSAGES_MAX: usize = 20;

/// What is known about a subject.
#[derive(Debug)]
pub(super) struct Mail {
    pub(super) subject: Subject,
    pub(super) queued: Vec<ListRow>,
    /// `more` is set if the queue may have further recipients.
    pub(super) end: ListDone,
    /// The states of the queues that have most of `queued`.
    pub(super) states: Vec<QueueState>,
    /// The most recently active recipients, or why the history cannot be read.
    pub(super) history: Result<HistoryReply, String>,
    pub(super) notes: Notes,
    /// The pauses of a job or a tenant, which also stop its later mail.
    pub(super) pauses: Vec<Pause>,
}

impl Mail {
    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty() && !self.history.as_ref().is_ok_and(|it| !it.timelines.is_empty())
    }
}

/// Reads a subject's mail. `max_items` limits its timelines and its queues; 0 means no limit.
pub(super) async fn fetch(
    connection: &Connection,
    subject: Subject,
    max_items: u32,
) -> Result<Mail, Error> {
    let mut client = admin_client(connection.clone());
    let max_items = if max_items == 0 { SAMPLE_MAX } else { max_items.min(SAMPLE_MAX) };
    let recent = if subject.is_bulk() { RECENT_MAX } else { max_items };
    let history = search(&mut client, &subject, recent).await;
    let (mut queued, end) = match subject.filter() {
        Some(filter) => sample(&mut client, filter, SEARCH_TIME).await?,
        None => of_messages(&mut client, subject.parts().1, history.as_ref().ok()).await?,
    };
    if matches!(subject, Subject::Recipient(_)) {
        for row in queued.iter_mut().take(MESSAGES_MAX) {
            add_state_of_queue(&mut client, row).await;
        }
    }
    let mut states = Vec::new();
    for queue in largest_queues(&queued, max_items as usize) {
        states.extend(states::of_queue(connection, queue).await?);
    }
    let notes = match &history {
        Ok(found) if !subject.is_bulk() => Notes::fetch(connection, &found.timelines).await,
        Ok(_) | Err(_) => Notes::default(),
    };
    let pauses = client.pauses(PausesRequest {}).await.map(|reply| reply.into_inner().pauses);
    let pauses = pauses.into_iter().flatten().filter(|pause| subject.is_paused_by(pause));
    let pauses = pauses.take(max_items as usize).collect();
    Ok(Mail { subject, queued, end, states, history, notes, pauses })
}

/// The job with this name if it has queued or recent mail, or else the tenant. This scans no queue.
pub(super) async fn named(connection: &Connection, name: &str) -> Option<Subject> {
    let listed = JobsClient::new(connection.clone()).list(ListJobsRequest::default()).await;
    let jobs = listed.map(|reply| reply.into_inner().jobs).unwrap_or_default();
    let (mut client, job) = (admin_client(connection.clone()), Subject::Job(name.into()));
    let has_mail = |found: HistoryReply| !found.timelines.is_empty();
    if jobs.iter().any(|it| it.id.eq_ignore_ascii_case(name))
        || search(&mut client, &job, 1).await.is_ok_and(has_mail)
    {
        return Some(job);
    }
    let tenant = TenantsClient::new(connection.clone()).get(GetRequest { name: name.into() }).await;
    tenant.is_ok().then(|| Subject::Tenant(name.into()))
}

async fn search(client: &mut Client, subject: &Subject, most: u32) -> Result<HistoryReply, String> {
    let (mut request, mut found) = (subject.search(most), HistoryReply::default());
    for _ in 0..PAGES_MAX {
        let page = client.history(request.clone()).await;
        let mut page = page.map_err(|status| Error::from(status).to_string())?.into_inner();
        let count = u32::try_from(page.timelines.len()).unwrap_or(u32::MAX);
        request.max_items = request.max_items.saturating_sub(count);
        request.page_token.clone_from(&page.next_page_token);
        found.timelines.append(&mut page.timelines);
        found = HistoryReply { timelines: found.timelines, ..page };
        if request.max_items == 0 || request.page_token.is_empty() {
            break;
        }
    }
    Ok(found)
}

/// The first queued recipients that match, as far as they are found in time.
pub(super) async fn sample(
    client: &mut Client,
    filter: Filter,
    time: Duration,
) -> Result<(Vec<ListRow>, ListDone), Error> {
    let max_items = SAMPLE_MAX.into();
    let request = ListRequest { filter: Some(filter), max_items, ..ListRequest::default() };
    let mut items = client.list(request).await?.into_inner();
    let (mut rows, deadline) = (Vec::new(), Instant::now() + time);
    while let Ok(item) = timeout_at(deadline, items.message()).await {
        match item?.ok_or_else(truncated_reply)?.item {
            Some(Item::Row(row)) => rows.push(row),
            Some(Item::Done(end)) => return Ok((rows, end)),
            Some(Item::Examined(_)) | None => {}
        }
    }
    Ok((rows, ListDone { more: true, ..ListDone::default() }))
}

/// The queued recipients of the message with Convoy's id `name`, or of those that the history has
/// for this Message-ID.
async fn of_messages(
    client: &mut Client,
    name: &str,
    history: Option<&HistoryReply>,
) -> Result<(Vec<ListRow>, ListDone), Error> {
    let mut ids = Vec::from_iter(is_id(name).then(|| name.to_ascii_uppercase()));
    ids.extend(history.iter().flat_map(|it| &it.timelines).filter_map(|timeline| {
        let may_be_queued = is_unfinished(timeline) || history.is_some_and(has_more);
        (may_be_queued && !timeline.id.is_empty()).then(|| timeline.id.clone())
    }));
    ids.sort_unstable();
    ids.dedup();
    let more = ids.len() > MESSAGES_MAX || (!is_id(name) && history.is_none_or(has_more));
    let (mut rows, mut end) = (Vec::new(), ListDone { more, ..ListDone::default() });
    for id in ids.into_iter().take(MESSAGES_MAX) {
        match client.message(MessageRequest { id, in_files: false }).await {
            Ok(reply) => {
                rows.extend(open_recipients(reply.get_ref()));
                end.missing = reply.into_inner().missing;
            }
            Err(status) if status.code() == Code::NotFound => {}
            Err(status) => return Err(status.into()),
        }
    }
    Ok((rows, end))
}

/// A list knows only the recipient's row, while a message's leader also knows what its queue does.
async fn add_state_of_queue(client: &mut Client, row: &mut ListRow) {
    let reply = client.message(MessageRequest { id: row.message.clone(), in_files: false }).await;
    let open = reply.map(|reply| open_recipients(reply.get_ref())).unwrap_or_default();
    if let Some(own) = open.into_iter().find(|it| it.rcpt == row.rcpt && it.queue == row.queue) {
        row.next = own.next;
    }
}

const fn has_more(history: &HistoryReply) -> bool {
    !history.next_page_token.is_empty()
}

fn open_recipients(message: &MessageReply) -> Vec<ListRow> {
    let open = message.recipients.iter().filter(|recipient| !recipient.finished);
    open.map(|recipient| ListRow {
        message: message.id.clone(),
        rcpt: recipient.rcpt.clone(),
        queue: recipient.queue.clone(),
        tenant: message.tenant.clone(),
        held: recipient.held,
        attempts: recipient.attempts,
        last_error: recipient.last_reply.clone(),
        next: recipient.waiting_for.clone(),
        ..ListRow::default()
    })
    .collect()
}

pub(super) fn largest_queues(rows: &[ListRow], most: usize) -> Vec<&str> {
    let mut counts = BTreeMap::<&str, usize>::new();
    rows.iter().for_each(|row| *counts.entry(&row.queue).or_default() += 1);
    let mut queues: Vec<_> = counts.into_iter().collect();
    queues.sort_by_key(|(_, count)| Reverse(*count));
    queues.into_iter().take(most).map(|(queue, _)| queue).collect()
}
