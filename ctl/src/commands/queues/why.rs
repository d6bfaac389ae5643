//! The `why` command, which gathers every reason why a queue's mail is not being delivered, or
//! says what has become of the mail of a recipient, a message, a job or a tenant.

mod answer;
mod mail;
pub(crate) mod remaining;
pub(crate) mod states;
mod subject;

use std::collections::HashMap;

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use clap::{ArgGroup, Args};
use convoy_proto::admin::{
    Advice, DisabledSource, DisabledSourcesReply, DisabledSourcesRequest, LimitsReply,
    LimitsRequest, ListEnd, QueueMode, QueueRow, QueuesRequest, Sort,
};
use convoy_proto::backlog::{Cause, QueueState, Trouble};
use convoy_proto::controllers::ListedController;
use convoy_proto::format::{breaker_notes, is_by_breaker, resume_command, shell_word};
use convoy_proto::objects::{Diversion, Pause};
use convoy_proto::obstacles::{disabled_sources, exhausted_limits};
use convoy_proto::suggestion::mtactl;
use convoy_proto::text_codec::{FailureEvent, is_unsigned};
use convoy_proto::tree;
use serde_json::{Value, json};
use tonic::Code;

use self::subject::{Reading, Subject};
use super::{diversions, limits, shaping, shared_queue};
use crate::client::{Connection, admin_client};
use crate::commands::{CommandStatus, queues};
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::missing;
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl why yahoo.com
  mtactl why yahoo.com/customer1
  mtactl why '*/customer1' --maxitems 20
  mtactl why bob@example.org
  mtactl why '<20260131.42@example.com>'
  mtactl why --job spring

For each queue, counts the recipients by what they wait for, and estimates the time to drain and how
many will expire first. Shows who paused it and why, the last error, back-off mode, disabled source
addresses, exhausted limits, the limits of adaptive shaping and recent events, each with the command
that changes it. If a provider's reply is the cause, advises what to do, and suggests no command
that would make it worse. Also shows how pools route around blocked members.

For an address, a message, a job or a tenant, shows what its queued recipients wait for, and what
the history knows about the others. A name without a dot is tried as a domain, a job and a tenant.";

/// Options of `why`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("subject").required(true)))]
pub(crate) struct Why {
    /// DOMAIN/VMTA, DOMAIN for all virtual MTAs, an address, a message id, a job or a tenant
    #[arg(value_name = "SUBJECT", group = "subject")]
    pattern: Option<String>,
    /// Mail to this address
    #[arg(long, group = "subject", value_name = "ADDRESS", value_parser = NonEmpty::new())]
    rcpt: Option<String>,
    /// The message with this Message-ID header, or with this id from a 250 reply
    #[arg(long, group = "subject", value_name = "ID", value_parser = NonEmpty::new())]
    message_id: Option<String>,
    /// Mail of this job
    #[arg(long, alias = "jobid", group = "subject")]
    #[arg(value_name = "JOB", value_parser = NonEmpty::new())]
    job: Option<String>,
    /// Mail of this tenant
    #[arg(long, group = "subject", value_name = "NAME", value_parser = NonEmpty::new())]
    tenant: Option<String>,
    /// Maximum number of queues or timelines to show, the largest or latest first; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 5)]
    maxitems: u32,
}

impl Why {
    fn reading(self) -> Reading {
        let named = [
            self.rcpt.map(Subject::Recipient),
            self.message_id.map(Subject::Message),
            self.job.map(Subject::Job),
            self.tenant.map(Subject::Tenant),
        ];
        match self.pattern {
            Some(argument) => subject::read(&argument),
            None => Reading::Mail(named.into_iter().flatten().collect()),
        }
    }
}

/// Number of recent events shown for each queue, the newest last.
const MAX_EVENTS: usize = 3;

/// The matching queues, with their disabled source addresses and limits.
struct QueueDetails {
    rows: Vec<QueueRow>,
    end: ListEnd,
    /// The states by queue.
    states: HashMap<String, QueueState>,
    disabled: Vec<DisabledSource>,
    diversions: Vec<Diversion>,
    limits: LimitsReply,
    /// The controllers of adaptive shaping, by queue.
    shaping: HashMap<String, Vec<ListedController>>,
}

pub(crate) async fn why(connection: &Connection, output: &Output, options: Why) -> CommandStatus {
    let max_items = options.maxitems;
    let (pattern, name) = match options.reading() {
        Reading::Mail(subjects) => return of_mail(connection, output, subjects, max_items).await,
        Reading::Queues(pattern) => (of_all_vmtas(pattern), None),
        Reading::Name(name) => (of_all_vmtas(name.clone()), Some(name)),
    };
    let found = fetch_details(connection, &pattern, max_items).await?;
    if let Some(name) = name.filter(|_| found.rows.is_empty())
        && let Some(subject) = mail::named(connection, &name).await
    {
        match of_mail(connection, output, vec![subject], max_items).await {
            // The role `monitor` may ask about queues, but not about recipients.
            Err(Error::Refused(status)) if status.code() == Code::PermissionDenied => {}
            answered => return answered,
        }
    }
    output.check_names_if(found.rows.is_empty());
    let home = shared_queue::of(&mut admin_client(connection.clone()), &pattern).await;
    Ok(output.answer(&render(&pattern, home.as_deref(), &found))?)
}

/// Explains the first of `subjects` that has any mail, or else the first.
async fn of_mail(
    connection: &Connection,
    output: &Output,
    subjects: Vec<Subject>,
    max_items: u32,
) -> CommandStatus {
    let mut first = None;
    for subject in subjects {
        let found = Box::pin(mail::fetch(connection, subject, max_items)).await?;
        if !found.is_empty() {
            return Ok(output.answer(&answer::render(&found))?);
        }
        first.get_or_insert(found);
    }
    output.check_names_if(true);
    Ok(first.map_or(Ok(()), |empty| output.answer(&answer::render(&empty)))?)
}

async fn fetch_details(
    connection: &Connection,
    pattern: &str,
    max_items: u32,
) -> Result<QueueDetails, Error> {
    let mut client = admin_client(connection.clone());
    let request = QueuesRequest {
        pattern: pattern.to_owned(),
        sort: Sort::Recipients.into(),
        max_items,
        queued_replies: true,
        ..QueuesRequest::default()
    };
    let (rows, end, states) = states::list(connection, request).await?;
    let request = DisabledSourcesRequest { pattern: pattern.to_owned() };
    let DisabledSourcesReply { sources: disabled, diversions } =
        client.disabled_sources(request).await?.into_inner();
    let request = LimitsRequest { pattern: pattern.to_owned(), max_items: 0 };
    let limits = client.limits(request).await?.into_inner();
    let mut shaping = HashMap::new();
    for row in &rows {
        shaping.insert(row.name.clone(), shaping::of_queue(connection, &row.name).await?);
    }
    Ok(QueueDetails { rows, end, states, disabled, diversions, limits, shaping })
}

/// Extends a bare domain to `DOMAIN/*`, so that it matches all virtual MTAs.
pub(crate) fn of_all_vmtas(pattern: String) -> String {
    if pattern.contains('/') { pattern } else { pattern + "/*" }
}

/// Renders the explanation. `home` is the pattern of the shared queues that hold the domain's mail,
/// if any.
fn render(pattern: &str, home: Option<&str>, found: &QueueDetails) -> CommandOutput {
    let QueueDetails { rows, end, .. } = found;
    let domain = pattern.split('/').next().unwrap_or_default();
    let mut text = home.map_or_else(String::new, |home| {
        format!("Mail for {domain} is in {home}, shared with other domains.\n")
    });
    text.extend(rows.iter().map(|row| explain_queue(row, domain, found)));
    if rows.is_empty() {
        text.push_str(&no_mail_text(home.unwrap_or(pattern), domain));
    } else if end.total > end.shown {
        text.push_str(&format!("{} of {} queues shown.\n", end.shown, end.total));
    }
    text.push_str(&missing::text(&end.missing));
    let mut data = tree::queues(rows, end);
    for (row, queue) in rows.iter().zip(data["queue"].as_array_mut().into_iter().flatten()) {
        queue["pause"] = row.pauses.iter().map(tree::pause).collect();
        if let Some(state) = found.states.get(&row.name) {
            queue["queueState"] = state.data();
        }
        if let Some(advice) = &row.advice {
            queue["advice"] = advice.data();
        }
        queue["disabledSource"] =
            disabled_sources(&row.name, &found.disabled).map(source_data).collect();
        let controllers = || found.shaping.get(&row.name).into_iter().flatten();
        queue["shaping"] =
            controllers().filter(|it| it.is_of_address()).map(shaping::data).collect();
        queue["scopedShaping"] =
            controllers().filter(|it| !it.is_of_address()).map(shaping::data).collect();
        queue["limitReached"] = exhausted_limits(&row.name, &found.limits.rows)
            .map(|limit| json!(limit.name))
            .collect();
    }
    let mut answer = CommandOutput::data(text, data);
    diversions::append(&mut answer, &found.diversions);
    answer
}

/// The text for when no queue matches, with a hint to search the accounting files.
fn no_mail_text(pattern: &str, domain: &str) -> String {
    if domain.contains('*') {
        return format!("No mail waits in {pattern}.\n");
    }
    if !domain.contains(['.', '{', '[']) {
        let name = shell_word(domain);
        return format!(
            "No mail waits in {pattern}.\nIf this is an SMTP user: mtactl list --user {name}; \
             mtactl history --user {name}\nIf it is a recipient, give the whole address.\n"
        );
    }
    format!(
        "No mail waits in {pattern}.\nIf it was delivered or bounced: {}, where `mtactl acct \
         status` names the files\n",
        mtactl("acct find --rcpt % FILE", &[&format!("*@{domain}")])
    )
}

/// Explains the state of one queue that holds mail for the domain `asked`.
fn explain_queue(row: &QueueRow, asked: &str, found: &QueueDetails) -> String {
    let queue = plain(&row.name);
    let state = found.states.get(&row.name).filter(|state| !state.waiting.is_empty());
    let first = state.map_or_else(
        || format!("{queue}: {} recipient(s) wait {}", row.recipients, row.waiting_for),
        states::first_line,
    );
    let mut text = plain(first.trim_end()) + "\n";
    let mut line = |entry: String| text.push_str(&format!("    {entry}\n"));
    state.into_iter().flat_map(states::details).for_each(|entry| line(plain(&entry)));
    // A wave names its command itself, and the advice has the last word on a retry.
    let groups = state.into_iter().flat_map(|state| &state.waiting);
    let groups = groups.filter(|group| group.cause() != Cause::Wave && !row.avoids_retry());
    groups.filter_map(states::override_line).for_each(|entry| line(plain(&entry)));
    row.pauses.iter().flat_map(|pause| pause_lines(pause, state)).for_each(&mut line);
    let of_state = state.map(|state| (state.last_error_ms, state.last_error.as_str()));
    if let Some((at_ms, error)) = row.latest_error().or(of_state.filter(|it| !it.1.is_empty())) {
        let label = format!("last error {}", time(at_ms));
        line(format!("{}: {}", label.trim_end(), plain(error)));
        if let Some(domain) = other_domain(row, error, asked) {
            line(format!("    this reply was about {domain}, not {}", plain(asked)));
        }
    }
    if let Some(advice) = &row.advice
        && let Some(domain) = other_domain(row, &advice.reply, asked)
    {
        line(format!("the advice is for a reply about {domain}, not {}", plain(asked)));
    }
    row.advice.iter().flat_map(|advice| advice_lines(row, advice)).for_each(&mut line);
    if row.mode() == QueueMode::Backoff {
        line(match row.avoids_retry() {
            true => queues::backoff(row),
            false => {
                queues::backoff(row) + ": " + &mtactl("set queue --mode=normal %", &[&row.name])
            }
        });
    }
    explain_limits(row, found, &mut line);
    let news = queues::distinct_events(row);
    for event in news.iter().skip(news.len().saturating_sub(MAX_EVENTS)) {
        line(format!("{} {}", time(event.at_ms), plain(&event.text)));
    }
    if row.connections == 0 && !row.paused && !row.on_hold {
        let last = row.events.last().map_or(&row.last_error, |event| &event.text);
        if is_unsigned(last) {
            line("can its mail be signed? mtactl status; mtactl dkim list".to_owned());
        } else if let Some(queue) = resolvable(&queue, asked)
            && row.known_cause().is_none()
            && state.is_none_or(may_be_unreachable)
        {
            line(format!(
                "can its servers be reached? {}",
                mtactl("resolve % --connect", &[&queue])
            ));
        }
    }
    text
}

/// The lines about a pause. Every row has the pauses of all circuit breakers, and only the state
/// shows whether the queue's mail waits for one.
fn pause_lines(pause: &Pause, state: Option<&QueueState>) -> Vec<String> {
    let mut notes = breaker_notes(pause);
    if let Some(state) = state.filter(|_| is_by_breaker(pause)) {
        let waits = state.waiting.iter().any(|group| match group.cause() {
            Cause::JobPaused => group.command == resume_command(pause),
            Cause::TenantPaused => pause.tenant.is_none() && group.subject == pause.name,
            _ => false,
        });
        if !waits {
            return Vec::new();
        }
        // The first note says that the queue may have no such mail.
        notes.remove(0);
    }
    let notes = notes.into_iter().map(|note| format!("    {note}"));
    std::iter::once(convoy_proto::format::pause(pause)).chain(notes).collect()
}

/// Explains what slows a queue down: disabled source addresses, exhausted limits and shaping.
fn explain_limits(row: &QueueRow, found: &QueueDetails, mut line: impl FnMut(String)) {
    for one in disabled_sources(&row.name, &found.disabled) {
        let (source, reason) = (&one.source, plain(&one.reason));
        let when = if row.must_await_unblocking(one) { "; only after delisting" } else { "" };
        let command = mtactl("enable source % '%'", &[source, &one.queues]);
        line(format!("{source} is disabled: {reason}{when}: {command}"));
    }
    for limit in exhausted_limits(&row.name, &found.limits.rows) {
        let amount = limits::amount(limit, limit.limit);
        line(format!("n{} has used up its share of {} {amount}", limit.node, limit.name));
    }
    found.shaping.get(&row.name).into_iter().flatten().flat_map(shaping::explain).for_each(line);
}

/// The domain that got `reply` last, if the queue's events show it only for other domains than the
/// one that was `asked` about.
fn other_domain(row: &QueueRow, reply: &str, asked: &str) -> Option<String> {
    let is_member = !asked.contains('*') && row.name.split('/').next() != Some(asked);
    let domains = Vec::from_iter(row.events.iter().filter_map(|event| {
        let FailureEvent { recipient, what } = FailureEvent::of(event)?;
        what.starts_with(reply).then_some(recipient?.rsplit_once('@')?.1)
    }));
    let is_own = domains.iter().any(|domain| domain.eq_ignore_ascii_case(asked));
    domains.last().filter(|_| is_member && !is_own).map(|domain| plain(domain))
}

/// Whether the servers may be what most of a queue's mail waits for.
fn may_be_unreachable(state: &QueueState) -> bool {
    match state.waiting.first().map(|main| main.cause()) {
        // Stranded mail has this cause without the trouble.
        Some(Cause::Unreachable) => state.trouble.contains(&i32::from(Trouble::Unreachable)),
        main => matches!(main, Some(Cause::Sending | Cause::Retry)),
    }
}

/// The advice, with its steps and the provider's URLs indented below it.
fn advice_lines(row: &QueueRow, advice: &Advice) -> Vec<String> {
    let mut lines = Vec::new();
    if row.known_cause().is_some() {
        lines.push(format!("advice: {}", advice.summary));
        lines.extend(row.other_advised_reply().map(|reply| format!("    because of: {reply}")));
    }
    lines.extend(advice.steps.iter().map(|step| match step.command.is_empty() {
        true => format!("    {}", step.text),
        false => format!("    {}: {}", step.text, step.command),
    }));
    lines.extend(advice.urls.iter().map(|url| format!("    the provider's page: {url}")));
    lines.iter().map(|line| plain(line)).collect()
}

/// The queue name to suggest for `mtactl resolve`. A rollup queue serves many domains, each with
/// its own MX hosts, so the domain `asked` takes the place of the rollup name. Returns `None` if
/// the result is not a single domain.
fn resolvable(queue: &str, asked: &str) -> Option<String> {
    let (domain, vmta) = queue.split_once('/')?;
    let domain = if domain.ends_with(shared_queue::ROLLUP) { asked } else { domain };
    let is_one = !domain.ends_with(shared_queue::ROLLUP) && !domain.contains('*');
    is_one.then(|| format!("{domain}/{vmta}"))
}

fn source_data(one: &DisabledSource) -> Value {
    json!({"source": one.source, "queue": one.queues, "until": time_zoned(one.until_ms),
           "reason": one.reason})
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{EventKind, LimitRow, QueueEvent};
    use convoy_proto::backlog::Waiting;
    use convoy_proto::format::BREAKER_AUTHOR;
    use convoy_proto::objects::PauseTarget;

    use super::*;
    use crate::output::{to_json, to_text};

    fn found() -> QueueDetails {
        let event = |text: &str| QueueEvent { text: text.into(), ..QueueEvent::default() };
        let row = QueueRow {
            name: "yahoo.com/v1".into(),
            recipients: 12,
            waiting_for: "until the queue is tried again at 12:00: mtactl schedule".into(),
            last_error: "421 \u{1b}busy".into(),
            mode: QueueMode::Backoff.into(),
            mode_reason: "421 busy".into(),
            events: ["one", "two", "three", "four"].map(event).to_vec(),
            ..QueueRow::default()
        };
        let source = |queues: &str| DisabledSource {
            source: "192.0.2.7".into(),
            queues: queues.into(),
            reason: "by administrator".into(),
            ..DisabledSource::default()
        };
        let limit = |queue: &str, used| LimitRow {
            name: "max-smtp-out".into(),
            queue: queue.into(),
            limit: 20,
            granted: 7,
            used,
            node: 2,
            ..LimitRow::default()
        };
        QueueDetails {
            rows: vec![row],
            end: ListEnd { shown: 1, total: 3, missing: vec![] },
            states: HashMap::new(),
            shaping: HashMap::new(),
            disabled: vec![source("yahoo.com/*"), source("yahoo.com/v2")],
            diversions: vec![],
            limits: LimitsReply {
                rows: vec![limit("yahoo.com/v1", 7), limit("yahoo.com/v1", 6), limit("*/v1", 7)],
                end: None,
            },
        }
    }

    #[test]
    fn every_obstacle_is_shown_with_its_command() {
        let expected = "\
yahoo.com/v1: 12 recipient(s) wait until the queue is tried again at 12:00: mtactl schedule
    last error: 421 ?busy
    backoff since : 421 busy: mtactl set queue --mode=normal yahoo.com/v1
    192.0.2.7 is disabled: by administrator: mtactl enable source 192.0.2.7 'yahoo.com/*'
    n2 has used up its share of max-smtp-out 20
     two
     three
     four
    can its servers be reached? mtactl resolve yahoo.com/v1 --connect
1 of 3 queues shown.
";
        let answer = render("yahoo.com/*", None, &found());
        assert_eq!(to_text(&answer), expected);
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        let queue = &json["data"]["queue"][0];
        assert_eq!(queue["disabledSource"][0]["source"], "192.0.2.7");
        assert_eq!(queue["limitReached"], json!(["max-smtp-out"]));
    }

    #[test]
    fn a_breakers_pause_is_shown_only_where_mail_waits_for_it() {
        let mut pause = Pause { name: "j".into(), tenant: Some("a".into()), ..Pause::default() };
        pause.set_target(PauseTarget::Job);
        pause.note.get_or_insert_default().author = BREAKER_AUTHOR.into();
        for (cause, command, lines) in [
            (Cause::JobPaused, "mtactl resume job --tenant a j", 2),
            (Cause::JobPaused, "mtactl resume job --tenant b j", 0),
            (Cause::Retry, "", 0),
        ] {
            let group =
                Waiting { cause: cause.into(), command: command.into(), ..Waiting::default() };
            let state = QueueState { waiting: vec![group], ..QueueState::default() };
            assert_eq!(pause_lines(&pause, Some(&state)).len(), lines, "{command}");
        }
        assert_eq!(pause_lines(&pause, None).len(), 3);
    }

    #[test]
    fn resolve_is_not_suggested_for_a_queue_on_hold() {
        let mut held = found();
        for (on_hold, expected) in [(false, true), (true, false)] {
            held.rows[0].on_hold = on_hold;
            let text = to_text(&render("yahoo.com/*", None, &held));
            assert_eq!(text.contains("mtactl resolve"), expected, "{text}");
        }
    }

    #[test]
    fn the_keys_are_suggested_for_mail_that_cannot_be_signed() {
        let mut unsigned = found();
        unsigned.rows[0].events[3].text = "a@yahoo.com: not sent without a DKIM signature: this \
            node cannot open the DKIM key a.example/s: sealing-key-file is not set"
            .into();
        let text = to_text(&render("yahoo.com/*", None, &unsigned));
        assert!(text.contains("mtactl dkim list") && !text.contains("mtactl resolve"), "{text}");
    }

    #[test]
    fn without_queued_mail_the_accounting_files_are_suggested() {
        assert_eq!(of_all_vmtas("yahoo.com".into()), "yahoo.com/*");
        assert_eq!(of_all_vmtas("yahoo.com/v".into()), "yahoo.com/v");
        let none = QueueDetails { rows: vec![], end: ListEnd::default(), ..found() };
        let text = to_text(&render("yahoo.com/*", None, &none));
        assert!(text.contains("No mail waits in yahoo.com/*"), "{text}");
        assert!(text.contains("mtactl acct find --rcpt '*@yahoo.com'"), "{text}");
        let text = to_text(&render("app/*", None, &none));
        assert!(text.contains("mtactl list --user app") && !text.contains("acct find"), "{text}");
    }

    #[test]
    fn an_error_of_another_domain_in_a_rollup_names_that_domain() {
        let (home, mut all) = (Some("m.rollup/*"), found());
        let (kind, text) = (EventKind::RecipientEvent.into(), "u@busy.example: 451 busy".into());
        let row = &mut all.rows[0];
        row.name = "m.rollup/v1".into();
        row.last_error = "451 busy".into();
        row.events = vec![QueueEvent { kind, text, ..QueueEvent::default() }];
        row.advice = Some(Advice { reply: "451 busy".into(), ..Advice::default() });
        let text = to_text(&render("good.example/*", home, &all));
        assert_eq!(text.matches("about busy.example, not good.example").count(), 2, "{text}");
        for pattern in ["busy.example/*", "m.rollup/*"] {
            let text = to_text(&render(pattern, home, &all));
            assert!(!text.contains("about busy.example"), "{text}");
        }
    }

    #[test]
    fn the_shared_queue_of_a_domain_is_included() {
        let home = Some("yahoo.rollup/*");
        let mut all = found();
        all.rows[0].name = "yahoo.rollup/v1".into();
        let text = to_text(&render("aol.com/*", home, &all));
        let first = "Mail for aol.com is in yahoo.rollup/*, shared with other domains.\nyahoo.rollup/v1: \
             12 recipient(s) wait ";
        assert!(text.starts_with(first), "{text}");
        assert!(text.contains("mtactl resolve aol.com/v1 --connect"), "{text}");
        let text = to_text(&render("yahoo.rollup/*", None, &all));
        assert!(!text.contains("mtactl resolve"), "a rollup name has no MX records: {text}");
    }
}
