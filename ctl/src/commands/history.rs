//! The `history` command, which shows what happened to the mail that matches a search.

use std::fmt::Write as _;

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use clap::{ArgGroup, Args};
use convoy_presentation::readings::{Readings, replies_in};
use convoy_presentation::timeline_delays::{Delays, Step};
use convoy_proto::admin::{
    HistoryEvent, HistoryEventKind as Kind, HistoryReply, HistoryRequest, Timeline,
};
use convoy_proto::deferrals::deferrals_client::DeferralsClient;
use convoy_proto::deferrals::{ReadRepliesRequest, Reading};
use convoy_proto::delays::{Delay, DelaysRequest};
use convoy_proto::format::{history_event, plain};
use convoy_proto::lookups::lookups_client::LookupsClient;
use convoy_proto::lookups::{EventFilter, SearchRequest};
use serde_json::{Value, json};

use crate::client::{Connection, admin_client};
use crate::commands::CommandStatus;
use crate::format::{time, time_zoned};
use crate::moment::Since;
use crate::output::Output;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl history --rcpt bob@example.org --since 2d
  mtactl history --message-id '<20260131.42@example.com>'
  mtactl --json history --tenant acme --job spring --maxitems 0

Shows the acceptance of each matching recipient, its delivery attempts, what delayed it, and any
later bounce or complaint, starting with the most recently active. All given options must match.
They ignore case and take no wildcards.";

/// The most recipients that a node returns at a time.
const PAGE_ITEMS: usize = 1000;

/// Options of `history`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("search").required(true).multiple(true)))]
pub(crate) struct History {
    /// Mail to this address
    #[arg(long, group = "search", value_name = "ADDRESS", value_parser = NonEmpty::new())]
    rcpt: Option<String>,
    /// Mail from this envelope sender; '<>' selects DSNs
    #[arg(long, alias = "orig", group = "search")]
    #[arg(value_name = "ADDRESS", value_parser = NonEmpty::new())]
    sender: Option<String>,
    /// The message with this Message-ID header, or with this id from a 250 reply
    #[arg(long, group = "search", value_name = "ID", value_parser = NonEmpty::new())]
    message_id: Option<String>,
    /// Mail of this job
    #[arg(long, alias = "jobid", group = "search")]
    #[arg(value_name = "JOB", value_parser = NonEmpty::new())]
    job: Option<String>,
    /// Mail of this tenant
    #[arg(long, group = "search", value_name = "NAME", value_parser = NonEmpty::new())]
    tenant: Option<String>,
    /// Mail that this SMTP user has submitted
    #[arg(long, group = "search", value_name = "NAME", value_parser = NonEmpty::new())]
    user: Option<String>,
    /// Only recipients with a record since this time: 1h, 2026-01-31, '2026-01-31 14:30'
    #[arg(long, value_name = "TIME", value_parser = Since::parse)]
    since: Option<Since>,
    /// Maximum number of recipients to show; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    maxitems: usize,
}

pub(crate) async fn history(
    connection: Connection,
    output: &Output,
    options: &History,
) -> CommandStatus {
    output.notes(options.since.and_then(Since::note));
    let mut request = HistoryRequest {
        rcpt: options.rcpt.clone().unwrap_or_default(),
        sender: options.sender.clone().unwrap_or_default(),
        message_id: options.message_id.clone().unwrap_or_default(),
        job: options.job.clone().unwrap_or_default(),
        tenant: options.tenant.clone().unwrap_or_default(),
        since_ms: options.since.map_or(0, Since::millis),
        ..HistoryRequest::default()
    };
    let mut left = if options.maxitems == 0 { usize::MAX } else { options.maxitems };
    let (mut items, mut is_empty) = (output.items("recipient"), true);
    let mut warning = String::new();
    let last = loop {
        request.max_items = PAGE_ITEMS.min(left).try_into().unwrap_or(0);
        let page = match search(&connection, request.clone(), options.user.as_deref()).await {
            Ok(page) => page.into_inner(),
            Err(status) => return Err(output.fail_list(items, status.into())),
        };
        // A warning about any page applies to the whole result.
        if warning.is_empty() {
            warning.clone_from(&page.warning);
        }
        let notes = Notes::fetch(&connection, &page.timelines).await;
        let render = |timeline| match output.is_machine_readable() {
            true => items.next(&data(timeline, &notes)),
            false => text(timeline, &notes),
        };
        output.raw(&page.timelines.iter().map(render).collect::<String>())?;
        is_empty &= page.timelines.is_empty();
        left = left.saturating_sub(page.timelines.len());
        if left == 0 || page.next_page_token.is_empty() {
            break HistoryReply { warning, ..page };
        }
        request.page_token = page.next_page_token;
    };
    output.check_names_if(is_empty);
    let end = summary(&request, &last, is_empty);
    Ok(output.raw(&if output.is_machine_readable() { items.end(&end.1, None) } else { end.0 })?)
}

/// Reads one page. Only a search by user needs a call that nodes of release 0.2.0 lack.
async fn search(
    connection: &Connection,
    query: HistoryRequest,
    user: Option<&str>,
) -> Result<tonic::Response<HistoryReply>, tonic::Status> {
    let Some(user) = user else { return admin_client(connection.clone()).history(query).await };
    let filter = Some(EventFilter { user: user.to_owned(), ..EventFilter::default() });
    let request = SearchRequest { query: Some(query), filter, not_before_ms: 0 };
    LookupsClient::new(connection.clone()).search(request).await
}

/// What is shown with timelines, beyond their events.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The causes and scopes of their replies.
    readings: Readings,
    delays: Delays,
}

impl Notes {
    pub(crate) async fn fetch(connection: &Connection, timelines: &[Timeline]) -> Self {
        let read = |request: ReadRepliesRequest| async move {
            let reply = DeferralsClient::new(connection.clone()).read_replies(request).await;
            reply.ok().map(tonic::Response::into_inner)
        };
        let delays = |request: DelaysRequest| async move {
            let reply = LookupsClient::new(connection.clone()).delays(request).await;
            reply.ok().map(tonic::Response::into_inner)
        };
        let readings = Readings::fetch(replies_in(timelines), read).await;
        Self { readings, delays: Delays::fetch(timelines, delays).await }
    }
}

/// What follows the timelines, as text and as data.
fn summary(request: &HistoryRequest, last: &HistoryReply, is_empty: bool) -> (String, Value) {
    let (mut text, more) = (String::new(), !last.next_page_token.is_empty());
    if is_empty {
        let so_far = if last.warning.is_empty() { "" } else { " so far" };
        let begins = time(last.kept_since_ms);
        let _ = writeln!(text, "No mail matches{so_far}. The history begins at {begins}.");
        text.extend(hints(request).map(|hint| hint + "\n"));
    }
    if more {
        text.push_str("Older mail may match too: use --maxitems.\n");
    }
    if !last.warning.is_empty() {
        let _ = writeln!(text, "Warning: {}.", plain(&last.warning));
    }
    let begins = time_zoned(last.kept_since_ms);
    (text, json!({"more": more, "keptSince": begins, "warning": last.warning}))
}

/// The possible reasons why a search has no result.
fn hints(request: &HistoryRequest) -> impl Iterator<Item = String> {
    let HistoryRequest { rcpt, sender, message_id, job, tenant, since_ms, .. } = request;
    let is_odd = |address: &String| {
        let is_one = address.matches('@').count() == 1 && !address.trim().contains([' ', ',']);
        !address.is_empty() && address != "<>" && (!is_one || address.starts_with('@'))
    };
    let has_star = [rcpt, sender, message_id, job, tenant].iter().any(|value| value.contains('*'));
    let hints = [
        (*since_ms > 0, format!("Only events since {} were searched.", time(*since_ms))),
        (has_star, "The history is searched for exact values: * is not a wildcard.".to_owned()),
        (is_odd(rcpt) || is_odd(sender), "Give one whole address, such as bob@example.org.".into()),
    ];
    hints.into_iter().filter_map(|(applies, hint)| applies.then_some(hint))
}

/// Whether an accepted or deferred recipient has no result. Redaction can give several recipients
/// one timeline, so the results are counted.
pub(crate) fn is_unfinished(timeline: &Timeline) -> bool {
    let count =
        |kinds: &[Kind]| timeline.events.iter().filter(|it| kinds.contains(&it.kind())).count();
    let is_deferred = timeline.events.last().is_some_and(|last| last.kind() == Kind::Deferred);
    let results = count(&[Kind::Delivered, Kind::Bounced, Kind::Deleted]);
    is_deferred || timeline.omitted_events == 0 && results < count(&[Kind::Accepted])
}

pub(crate) fn text(timeline: &Timeline, notes: &Notes) -> String {
    let Timeline { id, message_id, sender, rcpt, job, tenant, omitted_events, .. } = timeline;
    let rcpt = if rcpt.is_empty() { "an unknown recipient" } else { rcpt };
    let header = if message_id.is_empty() { String::new() } else { format!("<{message_id}>") };
    let names = [("id ", id), ("Message-ID ", &header), ("job ", job), ("tenant ", tenant)];
    let mut lines = vec![format!("{rcpt} from <{sender}>"), format!("  {}", labelled(&names))];
    lines.retain(|line| !line.trim().is_empty());
    lines.extend(notes.delays.steps(timeline).into_iter().flat_map(|step| match step {
        Step::Event(event) => event_lines(event, notes.readings.of_event(timeline, event)),
        Step::Delay(delay) => delay_lines(delay),
    }));
    if *omitted_events > 0 {
        lines.push(format!("  {omitted_events} events in the middle are not shown."));
    }
    if is_unfinished(timeline) {
        lines.push(format!("  No result yet. To see what it waits for: mtactl show message {id}"));
    }
    lines.iter().map(|line| plain(line) + "\n").collect::<String>() + "\n"
}

fn event_lines(event: &HistoryEvent, reading: Option<&Reading>) -> Vec<String> {
    let HistoryEvent { remote, source_ip, user, queue, reply, .. } = event;
    let is_attempt = matches!(event.kind(), Kind::Deferred | Kind::Delivered | Kind::Bounced);
    // A recipient that expires names its last MX host, but no source address.
    let has_connection = !remote.is_empty()
        && (event.kind() == Kind::Accepted || is_attempt && !source_ip.is_empty());
    let tls = match (event.tls.as_str(), event.tls_verdict.as_str()) {
        ("", _) if !has_connection => String::new(),
        ("", "") => "plaintext".to_owned(),
        ("", verdict) => verdict.replacen("Clear", "plaintext", 1),
        (tls, "") => tls.to_owned(),
        (tls, verdict) => format!("{tls} ({verdict})"),
    };
    let remote = (if is_attempt { "MX " } else { "from " }, remote);
    let facts = [remote, ("source ", source_ip), ("", &tls), ("user ", user), ("queue ", queue)];
    let (at, word) = (time(event.at_ms), history_event(event.kind()));
    let mut lines = vec![format!("  {at}  {word:<13} {}", labelled(&facts)).trim_end().to_owned()];
    let duplicate = event.possible_duplicate.then_some("may be a duplicate of an earlier attempt");
    let reading = reading.map(|it| labelled(&[("cause ", &it.cause), ("scope ", &it.scope)]));
    let reply = Some(reply.as_str()).filter(|reply| !reply.is_empty());
    let notes = [reply, reading.as_deref(), duplicate].into_iter().flatten();
    lines.extend(notes.map(|note| format!("      {note}")));
    lines
}

fn delay_lines(delay: &Delay) -> Vec<String> {
    let facts = labelled(&[("", &delay.extent()), ("queue ", &delay.queue)]);
    let first = format!("  {}  {:<13} {facts}", time(delay.since_ms), delay.name());
    let details = (!delay.text.is_empty()).then(|| format!("      {}", delay.text));
    [first].into_iter().chain(details).collect()
}

fn delay_data(delay: &Delay) -> Value {
    json!({
        "cause": delay.name(),
        "since": time_zoned(delay.since_ms),
        "until": time_zoned(delay.until_ms),
        "queue": delay.queue,
        "status": delay.status,
        "details": delay.text,
    })
}

/// Joins the values that are not empty, each after its label.
fn labelled(values: &[(&str, &String)]) -> String {
    let given = values.iter().filter(|(_, value)| !value.is_empty());
    given.map(|(label, value)| format!("{label}{value}")).collect::<Vec<_>>().join(", ")
}

pub(crate) fn data(timeline: &Timeline, notes: &Notes) -> Value {
    let event = |event: &HistoryEvent| {
        let reading = notes.readings.of_event(timeline, event).cloned().unwrap_or_default();
        json!({
            "type": history_event(event.kind()),
            "time": time_zoned(event.at_ms),
            "queue": event.queue,
            "remote": event.remote,
            "sourceIp": event.source_ip,
            "tls": event.tls,
            "tlsVerdict": event.tls_verdict,
            "status": event.status,
            "reply": event.reply,
            "cause": reading.cause,
            "scope": reading.scope,
            "user": event.user,
            "possibleDuplicate": event.possible_duplicate,
        })
    };
    json!({
        "id": timeline.id,
        "messageId": timeline.message_id,
        "sender": timeline.sender,
        "rcpt": timeline.rcpt,
        "job": timeline.job,
        "tenant": timeline.tenant,
        "event": timeline.events.iter().map(event).collect::<Vec<_>>(),
        "delay": notes.delays.of(timeline).iter().map(delay_data).collect::<Vec<_>>(),
        "omittedEvents": timeline.omitted_events,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_result_names_what_may_have_excluded_the_mail() {
        for (rcpt, since_ms, expected) in [
            ("<bob@example.org>", 0, ""),
            ("bob@example.org", 1, "Only events since"),
            ("*@example.org", 0, "not a wildcard"),
            ("Bob <bob@example.org>", 0, "one whole address"),
            ("a@example.org,b@example.org", 0, "one whole address"),
            ("example.org", 0, "one whole address"),
        ] {
            let request = HistoryRequest { rcpt: rcpt.into(), since_ms, ..Default::default() };
            let hint: String = hints(&request).collect();
            assert!(hint.contains(expected) && hint.is_empty() == expected.is_empty(), "{hint}");
        }
    }

    #[test]
    fn a_timeline_is_unfinished_while_a_recipient_has_no_result() {
        use Kind::{Accepted, Complaint, Deferred, Delivered};
        for (kinds, expected) in [
            (&[Accepted][..], true),
            (&[Deferred], true),
            (&[Accepted, Deferred, Delivered], false),
            (&[Accepted, Accepted, Deferred, Delivered], true),
            (&[Complaint], false),
        ] {
            let event = |kind: &Kind| HistoryEvent { kind: (*kind).into(), ..Default::default() };
            let timeline =
                Timeline { events: kinds.iter().map(event).collect(), ..Default::default() };
            assert_eq!(is_unfinished(&timeline), expected, "{kinds:?}");
        }
    }
}
