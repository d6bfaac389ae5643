//! The replicated log of administrative actions, newest first.

use askama::Template;
use convoy_proto::admin::{ActionsReply, ActionsRequest};
use convoy_proto::objects::{Action, ActionLog};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const PAGE_SIZE: u32 = 100;

#[derive(Template)]
#[template(path = "action_log.html")]
struct ActionLogPage {
    frame: Frame,
    is_suppressions: bool,
    log: Loaded<ActionsReply>,
}

impl ActionLogPage {
    fn next_page(&self, last: &Action) -> String {
        let log = if self.is_suppressions { "suppressions" } else { "" };
        links::page("actions", &[("log", log), ("before", &last.number.to_string())])
    }
}

pub(crate) async fn page(context: &Context) -> Response {
    let is_suppressions = context.parameters.get("log") == "suppressions";
    let request = ActionsRequest {
        log: if is_suppressions { ActionLog::Suppressions } else { ActionLog::General }.into(),
        max_items: PAGE_SIZE,
        before: context.parameters.number("before").unwrap_or_default(),
        ..ActionsRequest::default()
    };
    let log = context.actions(request).await.map_err(Notice::from);
    response::html(&ActionLogPage { frame: Frame::new(context, "actions"), is_suppressions, log })
}
