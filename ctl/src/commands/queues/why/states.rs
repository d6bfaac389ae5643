//! Fetches the states of queues, and describes them.

use std::collections::HashMap;

use convoy_proto::admin::{ListEnd, QueueRow, QueuesRequest};
use convoy_proto::backlog::queue_states_client::QueueStatesClient;
use convoy_proto::backlog::{Cause, QueueState, QueueStatesReply, Waiting};
use convoy_proto::waves::Wave;
use tonic::Status;

use crate::client::{Connection, admin_client};
use crate::commands::queues::fetch_queues;
use crate::error::Error;
use crate::format::age;

/// The most queues whose states a node returns, and the largest reply for them.
const STATES_MAX: u32 = 1000;
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Queues, and the states of those that have one, by name.
pub(super) type Listed = (Vec<QueueRow>, ListEnd, HashMap<String, QueueState>);

async fn call(connection: &Connection, request: QueuesRequest) -> Result<QueueStatesReply, Status> {
    let client = QueueStatesClient::new(connection.clone());
    Ok(client.max_decoding_message_size(REPLY_BYTES_MAX).list(request).await?.into_inner())
}

/// The queues that `request` selects. Only the first [`STATES_MAX`] have a state.
pub(super) async fn list(connection: &Connection, request: QueuesRequest) -> Result<Listed, Error> {
    let first = QueuesRequest { max_items: request.max_items.min(STATES_MAX), ..request.clone() };
    let (mut rows, mut states) = (Vec::new(), HashMap::new());
    let reply = call(connection, first).await?;
    for queue in reply.queues {
        rows.extend(queue.row);
        states.extend(queue.state.map(|state| (state.queue.clone(), state)));
    }
    let wants_more = request.max_items == 0 || request.max_items > STATES_MAX;
    if let Some(end) = reply.end.filter(|end| !wants_more || end.shown >= end.total) {
        return Ok((rows, end, states));
    }
    let (rows, end) = fetch_queues(&mut admin_client(connection.clone()), request).await?;
    Ok((rows, end, states))
}

/// The state of the queue with this name, if it has mail.
pub(crate) async fn of_queue(
    connection: &Connection,
    queue: &str,
) -> Result<Option<QueueState>, Status> {
    let request = QueuesRequest { pattern: queue.to_owned(), ..QueuesRequest::default() };
    let queues = call(connection, request).await?.queues;
    let mut states = queues.into_iter().filter_map(|listed| listed.state);
    Ok(states.find(|state| state.queue == queue && !state.waiting.is_empty()))
}

/// The queue's main cause and its estimates.
pub(crate) fn summary(state: &QueueState) -> String {
    let outlook = state.outlook();
    let separator = if outlook.is_empty() { "" } else { "; " };
    format!("{}: {}{separator}{outlook}", state.queue, state.headline())
}

/// The summary with the next step.
pub(super) fn first_line(state: &QueueState) -> String {
    match state.waiting.first().filter(|main| !main.command.is_empty()) {
        Some(main) => format!("{}: {}", summary(state), main.command),
        None => summary(state),
    }
}

/// What the first line leaves out.
pub(super) fn details(state: &QueueState) -> Vec<String> {
    let others = state.waiting.iter().skip(1);
    let mut lines: Vec<_> = others
        .map(|it| format!("{} wait {}", state.count(it.recipients), it.with_command()))
        .collect();
    let untried = state.untried.filter(|untried| *untried > 0);
    let facts = [
        untried.map(|untried| format!("never tried: {}", state.count(untried))),
        state.oldest_s.map(|seconds| format!("oldest: {}", age(seconds))),
        state.limit.as_ref().map(|limit| format!("limit: {}", limit.text())),
        (!state.trouble.is_empty()).then(|| format!("trouble: {}", state.trouble_text())),
    ];
    let facts: Vec<_> = facts.into_iter().flatten().collect();
    lines.extend((!facts.is_empty()).then(|| facts.join("; ")));
    if state.past_expiry > 0 {
        lines.push(format!(
            "{} are past bounce-after: a failure that only one node has seen gets an extra hour",
            state.count(state.past_expiry)
        ));
    }
    lines.extend(state.waves.iter().flat_map(Wave::lines));
    lines
}

/// The command that releases a group against a provider's reply, with its condition.
pub(super) fn override_line(group: &Waiting) -> Option<String> {
    let condition = match group.cause() {
        Cause::Wave => "to send now, if the provider has recovered",
        _ => "to send now, only if the provider has lifted its limit or block",
    };
    (!group.override_command.is_empty()).then(|| format!("{condition}: {}", group.override_command))
}

#[cfg(test)]
mod tests {
    use convoy_proto::backlog::Trouble;

    use super::*;

    #[test]
    fn a_state_is_shown_with_every_cause_and_its_next_step() {
        let waiting = |recipients, text: &str, command: &str| Waiting {
            recipients,
            text: text.into(),
            command: command.into(),
            ..Waiting::default()
        };
        let state = QueueState {
            queue: "x/v".into(),
            recipients: 150,
            waiting: vec![waiting(137, "for a limit", "look"), waiting(13, "for a retry", "")],
            untried: Some(137),
            drain_s: Some(26_000),
            expiring: 12,
            trouble: vec![Trouble::Blocked.into()],
            ..QueueState::default()
        };
        let expected = "x/v: 137 of 150 recipient(s) wait for a limit; about 7 h to drain; about \
                        12 will expire first: look";
        assert_eq!(first_line(&state), expected);
        assert_eq!(details(&state), ["13 wait for a retry", "never tried: 137; trouble: blocked"]);
    }
}
