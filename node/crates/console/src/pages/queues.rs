//! The list of queues, those with the most recipients first.

use std::collections::HashMap;

use askama::Template;
use convoy_proto::admin::{ListEnd, QueueRow, QueuesRequest, Sort};
use convoy_proto::backlog::{Cause, QueueState, Trouble};

use super::replies::constant_words;
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_QUEUES: u32 = 200;

#[derive(Template)]
#[template(path = "queues.html")]
struct QueuesPage {
    frame: Frame,
    pattern: String,
    queues: Loaded<(Vec<(QueueRow, QueueState)>, ListEnd)>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let pattern = context.text("pattern");
    let is_domain = !pattern.is_empty() && !pattern.contains('/');
    let request = QueuesRequest {
        pattern: if is_domain { format!("{pattern}/*") } else { pattern.clone() },
        sort: Sort::Recipients.into(),
        max_items: MAX_QUEUES,
        no_recipient_events: true,
        ..QueuesRequest::default()
    };
    let mut queues = context.queue_states(request).await.map_err(Notice::from);
    if let Ok((rows, _)) = &mut queues {
        show_errors_once(rows);
    }
    response::html(&QueuesPage { frame: Frame::new(context, "queues"), pattern, queues })
}

/// Leaves an error only in the first of a domain's queues that has it, with their number.
fn show_errors_once(rows: &mut [(QueueRow, QueueState)]) {
    let mut groups: HashMap<String, Vec<usize>> = HashMap::new();
    for (at, (row, state)) in rows.iter().enumerate().filter(|(_, it)| !it.1.last_error.is_empty())
    {
        let domain = row.name.split('/').next().unwrap_or_default();
        let key = format!("{domain} {}", constant_words(&state.last_error).join(" "));
        groups.entry(key).or_default().push(at);
    }
    for group in groups.into_values().filter(|group| group.len() > 1) {
        let (row, state) = &mut rows[group[0]];
        state.last_error += &format!(" (in {} queues)", group.len());
        let reference = format!("Like the error of {}", row.name);
        group[1..].iter().for_each(|at| rows[*at].1.last_error.clone_from(&reference));
    }
}

/// The CSS class and the text of a queue's badges: its trouble, or else what most of its mail waits
/// for.
pub(super) fn badges(state: &QueueState) -> Vec<(&'static str, String)> {
    let of_trouble = |trouble: Trouble| {
        let (first, rest) = trouble.text().split_at(1);
        let tone = if trouble == Trouble::Paused { "warning" } else { "critical" };
        (tone, first.to_uppercase() + rest)
    };
    if !state.trouble.is_empty() {
        return state.trouble().map(of_trouble).collect();
    }
    let (tone, text) = state.waiting.first().map_or(("neutral", "Empty"), |it| badge(it.cause()));
    vec![(tone, text.to_owned())]
}

pub(super) const fn badge(cause: Cause) -> (&'static str, &'static str) {
    match cause {
        Cause::Unspecified => ("neutral", "Waiting"),
        Cause::Sending => ("ok", "Sending"),
        Cause::Limit => ("info", "Limited"),
        Cause::NoSource => ("warning", "No source"),
        Cause::Unreachable => ("warning", "No host"),
        Cause::Retry => ("warning", "Deferred"),
        Cause::Throttled => ("warning", "Throttled"),
        Cause::Wave => ("warning", "Wave"),
        Cause::Scheduled => ("neutral", "Scheduled"),
        Cause::UserPaused | Cause::TenantPaused | Cause::JobPaused | Cause::QueuePaused => {
            ("warning", "Paused")
        }
        Cause::Held => ("warning", "Held"),
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::backlog::Waiting;

    use super::*;

    #[test]
    fn an_error_of_several_queues_is_shown_once() {
        let errors = [("a/v", "450 busy x1"), ("b/v", "450 busy z3"), ("a/w", "450 busy y2")];
        let mut rows = errors.map(|(name, error)| {
            let row = QueueRow { name: name.into(), ..QueueRow::default() };
            (row, QueueState { last_error: error.into(), ..QueueState::default() })
        });
        show_errors_once(&mut rows);
        let expected = ["450 busy x1 (in 2 queues)", "450 busy z3", "Like the error of a/v"];
        assert_eq!(rows.map(|(_, state)| state.last_error), expected);
    }

    #[test]
    fn a_queue_in_trouble_is_never_green() {
        let waiting = vec![Waiting { cause: Cause::Sending.into(), ..Waiting::default() }];
        let mut state = QueueState { waiting, ..QueueState::default() };
        assert_eq!(badges(&state), [("ok", "Sending".to_owned())]);
        state.trouble = vec![Trouble::Throttled.into(), Trouble::Paused.into()];
        let expected = [("critical", "Throttled".to_owned()), ("warning", "Paused".to_owned())];
        assert_eq!(badges(&state), expected);
    }
}
