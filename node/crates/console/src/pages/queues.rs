//! The list of queues, those with the most recipients first.

use askama::Template;
use convoy_schema::admin::{ListEnd, QueueMode, QueueRow, QueuesRequest, Sort};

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
    queues: Loaded<(Vec<QueueRow>, ListEnd)>,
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
    let queues = context.queues(request).await.map_err(Notice::from);
    response::html(&QueuesPage { frame: Frame::new(context, "queues"), pattern, queues })
}

/// The CSS class and the text of a queue's badge.
pub(super) fn state(row: &QueueRow) -> (&'static str, &'static str) {
    if row.paused {
        ("warning", "Paused")
    } else if row.mode() == QueueMode::Backoff {
        ("critical", "Back-off")
    } else if row.connections > 0 {
        ("ok", "Sending")
    } else if row.recipients == 0 {
        ("neutral", "Empty")
    } else if row.on_hold {
        ("warning", "On hold")
    } else {
        ("neutral", "Waiting")
    }
}
