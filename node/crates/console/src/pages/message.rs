//! The page of one message: its envelope, its queued recipients and their timelines.

use std::time::Duration;

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{
    HistoryReply, HistoryRequest, MessageContentRequest, MessageReply, MessageRequest,
};
use futures_util::StreamExt as _;
use mail_parser::MessageParser;
use tokio::time::timeout;

use super::timeline::{self, Explanations};
use crate::calls::timed_out;
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_RECIPIENTS: usize = 100;
const MAX_TIMELINES: u32 = 25;
const MAX_SUBJECT_CHARS: usize = 1000;
const CONTENT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Template)]
#[template(path = "message.html")]
struct MessagePage {
    frame: Frame,
    id: String,
    message: Loaded<MessageReply>,
    history: Loaded<HistoryReply>,
    explanations: Explanations,
    /// `None` unless the visitor has asked for it.
    subject: Option<Loaded<String>>,
}

pub(crate) async fn page(context: &Context) -> Response {
    render(context, None).await
}

/// Reading content is recorded in the action log, so it takes a form and not a link.
pub(crate) async fn page_with_subject(mut context: Context) -> Response {
    context.here = links::message(context.parameters.get("id"));
    render(&context, Some(subject(&context).await)).await
}

async fn render(context: &Context, subject: Option<Loaded<String>>) -> Response {
    let id = context.text("id");
    let message = context.read(Admin::message, MessageRequest { id: id.clone(), in_files: false });
    let search =
        HistoryRequest { message_id: id.clone(), max_items: MAX_TIMELINES, ..Default::default() };
    let (message, history) = tokio::join!(message, context.read(Admin::history, search));
    let (message, history) = (message.map_err(Notice::from), history.map_err(Notice::from));
    let explanations = timeline::explain(context, history.as_ref().ok()).await;
    let frame = Frame::new(context, "messages");
    response::html(&MessagePage { frame, id, message, history, explanations, subject })
}

/// The decoded subject, if it is in the first piece of the header.
async fn subject(context: &Context) -> Loaded<String> {
    let request = MessageContentRequest { id: context.text("id"), headers: true, body: false };
    let mut pieces = context.read(Admin::message_content, request).await?;
    let first = timeout(CONTENT_TIMEOUT, pieces.next()).await;
    let first = first.map_err(|_| timed_out(CONTENT_TIMEOUT))?.transpose()?.unwrap_or_default();
    let header = MessageParser::default().parse_headers(&first.bytes[..]);
    let subject = header.as_ref().and_then(|header| header.subject());
    let subject = subject.filter(|it| !it.is_empty()).unwrap_or("(no subject)");
    Ok(subject.chars().take(MAX_SUBJECT_CHARS).collect())
}
