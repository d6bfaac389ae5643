//! The short form of `why` that is printed after a command such as `resume`. It says which mail
//! still waits, and names the command that would release it.

use std::collections::BTreeSet;
use std::time::Duration;

use convoy_proto::admin::{Filter, QueuesRequest, Sort};
use convoy_proto::backlog::{Cause, QueueState, Waiting};
use convoy_proto::format::shell_word;
use tokio::time::sleep;

use super::{answer, mail, states};
use crate::client::{Connection, admin_client};
use crate::commands::queues::fetch_queues;
use crate::error::Error;
use crate::missing;

/// The most queues that are described. Up to this number, nodes use no sample from before a change.
const QUEUES_MAX: u32 = 10;
/// How long the queue is searched for the recipients of a filter.
const SEARCH_TIME: Duration = Duration::from_secs(1);
/// The time that delivery gets to notice a change.
const REACTION_TIME: Duration = Duration::from_millis(250);

/// Describes the queued mail that `filter` selects. Empty if there is none.
pub(crate) async fn lines(connection: &Connection, filter: Filter) -> Result<Vec<String>, Error> {
    let whole_queues = Filter { queue: filter.queue.clone(), ..Filter::default() };
    match filter == whole_queues {
        true => of_queues(connection, &filter.queue).await,
        false => of_recipients(connection, filter).await,
    }
}

/// The domains of the largest queues of a pattern.
pub(crate) struct Domains {
    names: BTreeSet<String>,
    more_queues: u64,
}

/// The domains with mail, if `filter` selects whole queues of all domains and the node answers.
pub(crate) async fn domains(connection: &Connection, filter: &Filter) -> Option<Domains> {
    let whole_queues = Filter { queue: filter.queue.clone(), ..Filter::default() };
    if *filter != whole_queues || !filter.queue.starts_with("*/") {
        return None;
    }
    let mut client = admin_client(connection.clone());
    let (rows, end) = fetch_queues(&mut client, largest(&filter.queue)).await.ok()?;
    let names = rows.iter().filter_map(|row| row.name.split('/').next()).map(str::to_owned);
    Some(Domains { names: names.collect(), more_queues: end.total.saturating_sub(end.shown) })
}

/// Describes the queued mail of these domains at all virtual MTAs.
pub(crate) async fn of_domains(
    connection: &Connection,
    domains: &Domains,
) -> Result<Vec<String>, Error> {
    let mut lines = Vec::new();
    for name in &domains.names {
        lines.extend(of_queues(connection, &format!("{name}/*")).await?);
    }
    if domains.more_queues > 0 {
        let more = domains.more_queues;
        lines.push(format!("{more} more queue(s) were not examined: mtactl why '*/*'"));
    }
    Ok(lines)
}

fn largest(pattern: &str) -> QueuesRequest {
    QueuesRequest {
        pattern: pattern.to_owned(),
        sort: Sort::Recipients.into(),
        max_items: QUEUES_MAX,
        ..QueuesRequest::default()
    }
}

async fn of_queues(connection: &Connection, pattern: &str) -> Result<Vec<String>, Error> {
    let pattern = if pattern.is_empty() { "*/*" } else { pattern };
    let (rows, end, states) = read(connection, pattern).await?;
    let mut lines = Vec::new();
    for row in &rows {
        lines.extend(match states.get(&row.name) {
            Some(state) => state.waiting.iter().flat_map(|it| describe(state, it)).collect(),
            None => vec![format!("{}: {} wait {}", row.name, row.recipients, row.waiting_for)],
        });
    }
    if end.total > end.shown {
        let (more, pattern) = (end.total - end.shown, shell_word(pattern));
        lines.push(format!("{more} more queue(s): mtactl why {pattern} --maxitems 0"));
    }
    lines.extend(missing::text(&end.missing).lines().map(str::to_owned));
    Ok(lines)
}

/// A recipient's row shows its hold or pause. For any other wait, its queue has the command.
async fn of_recipients(connection: &Connection, filter: Filter) -> Result<Vec<String>, Error> {
    let mut client = admin_client(connection.clone());
    let (rows, end) = mail::sample(&mut client, filter.clone(), SEARCH_TIME).await?;
    let (stopped, others): (Vec<_>, Vec<_>) = rows
        .into_iter()
        .partition(|row| row.held || crate::commands::queues::recipients::is_stopped(row));
    let (groups, most) = (answer::groups(&stopped, Some(&filter)), QUEUES_MAX as usize);
    let mut lines: Vec<_> = groups.iter().take(most).map(answer::Group::text).collect();
    let queues = mail::largest_queues(&others, usize::MAX);
    for queue in queues.iter().take(most) {
        let (_, _, states) = read(connection, queue).await?;
        let Some(state) = states.get(*queue) else { continue };
        let own = others.iter().filter(|row| row.queue == *queue).count() as u64;
        let groups = || state.waiting.iter().filter(|group| !group.cause().is_stopped());
        if groups().map(|group| group.recipients).sum::<u64>() > own {
            lines.push(format!("{queue}: {own} recipient(s), counted below with other mail"));
        }
        lines.extend(groups().flat_map(|group| describe(state, group)));
    }
    if end.more || groups.len().max(queues.len()) > most {
        lines.push(format!("not all mail was examined: {}", answer::list_command(&filter, "")));
    }
    lines.extend(missing::text(&end.missing).lines().map(str::to_owned));
    Ok(lines)
}

/// Reads the largest queues, and again if one that has failed may be about to be tried.
async fn read(connection: &Connection, pattern: &str) -> Result<states::Listed, Error> {
    let request = QueuesRequest { queued_replies: true, ..largest(pattern) };
    let (rows, end, found) = states::list(connection, request.clone()).await?;
    let may_change = |state: &QueueState| {
        let is_due = |it: &Waiting| {
            matches!(it.cause(), Cause::Sending | Cause::Unreachable | Cause::Throttled)
        };
        !state.last_error.is_empty() && state.waiting.iter().any(is_due)
    };
    if !found.values().any(may_change) {
        return Ok((rows, end, found));
    }
    sleep(REACTION_TIME).await;
    states::list(connection, request).await
}

fn describe(state: &QueueState, group: &Waiting) -> Vec<String> {
    let start = format!("{}: {} recipient(s)", state.queue, state.count(group.recipients));
    match states::override_line(group) {
        Some(line) => vec![format!("{start} wait {}", group.text), format!("    {line}")],
        None if group.cause() == Cause::Sending => {
            vec![format!("{start} are due or in transfer: mtactl why {}", shell_word(&state.queue))]
        }
        None => vec![format!("{start} wait {}", group.with_command())],
    }
}
