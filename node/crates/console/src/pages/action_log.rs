//! The replicated logs of administrative and automatic actions, newest first.

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{ActionsReply, ActionsRequest};
use convoy_proto::objects::{Action, ActionLog};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const PAGE_SIZE: u32 = 100;
/// Each log with its value of the parameter `log` and its title. The first is the default.
const LOGS: [(ActionLog, &str, &str); 4] = [
    (ActionLog::General, "", "General"),
    (ActionLog::Automatic, "automatic", "Automatic"),
    (ActionLog::Suppressions, "suppressions", "Suppression lists"),
    (ActionLog::Access, "access", "Access"),
];

#[derive(Template)]
#[template(path = "action_log.html")]
struct ActionLogPage {
    frame: Frame,
    /// The parameter `log`.
    chosen: &'static str,
    log: Loaded<ActionsReply>,
}

impl ActionLogPage {
    fn next_page(&self, last: &Action) -> String {
        links::page("actions", &[("log", self.chosen), ("before", &last.number.to_string())])
    }

    /// The link to each log, its title, and whether it is shown.
    fn choices(&self) -> [(String, &'static str, bool); 4] {
        LOGS.map(|(_, name, title)| {
            (links::page("actions", &[("log", name)]), title, name == self.chosen)
        })
    }

    /// The headings of an action's command, result and author.
    fn headings(&self) -> (&'static str, &'static str, &'static str) {
        match self.chosen {
            "automatic" => ("Action", "Evidence", "Mechanism"),
            _ => ("Command", "Result", "Author"),
        }
    }
}

pub(crate) async fn page(context: &Context) -> Response {
    let asked = LOGS.into_iter().find(|(_, name, _)| *name == context.parameters.get("log"));
    let (log, chosen, _) = asked.unwrap_or(LOGS[0]);
    let request = ActionsRequest {
        log: log.into(),
        max_items: PAGE_SIZE,
        before: context.parameters.number("before").unwrap_or_default(),
        ..ActionsRequest::default()
    };
    let log = context.read(Admin::actions, request).await.map_err(Notice::from);
    response::html(&ActionLogPage { frame: Frame::new(context, "actions"), chosen, log })
}
