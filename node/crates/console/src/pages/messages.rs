//! The search of the message history, with a timeline for each recipient.

use askama::Template;
use convoy_admin::calls::Lookups;
use convoy_proto::admin::{HistoryReply, HistoryRequest};
use convoy_proto::lookups::{Dimension, EventFilter, SearchRequest};

use super::{reports, timeline};
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const PAGE_SIZE: u32 = 25;

/// The parameter and the label of each search field.
const FIELDS: [(&str, &str); 6] = [
    ("rcpt", "Recipient"),
    ("sender", "Sender"),
    ("id", "Message-ID or id"),
    ("job", "Job"),
    ("tenant", "Tenant"),
    ("user", "SMTP user"),
];

/// The same for the conditions that the links of a report add.
const CONDITIONS: [(&str, &str); 9] = [
    ("outcome", "Outcome"),
    ("provider", "Provider"),
    ("source", "Source address"),
    ("category", "Category"),
    ("status", "Status"),
    ("none", "Without"),
    ("slower", "Delivered after more than"),
    ("from", "From"),
    ("until", "Until"),
];

/// A condition that the request has.
struct Condition {
    name: &'static str,
    label: &'static str,
    value: String,
}

impl Condition {
    fn text(&self) -> String {
        match (self.name, self.value.parse::<u64>()) {
            ("from" | "until", Ok(ms)) => ms.time(),
            ("slower", Ok(ms)) => ms.period(),
            _ => self.value.clone(),
        }
    }
}

#[derive(Template)]
#[template(path = "messages.html")]
struct MessagesPage {
    frame: Frame,
    /// The parameter, label and value of each field.
    fields: [(&'static str, &'static str, String); 6],
    conditions: Vec<Condition>,
    /// The start of the period that is searched; 0 if there is none.
    from_ms: u64,
    /// `None` before a search.
    found: Option<Loaded<HistoryReply>>,
    explanations: timeline::Explanations,
}

impl MessagesPage {
    fn next_page(&self, token: &str) -> String {
        let given = self.fields.iter().map(|(name, _, value)| (*name, value.as_str()));
        let given = given.chain(self.conditions.iter().map(|it| (it.name, it.value.as_str())));
        links::page("messages", &given.chain([("page", token)]).collect::<Vec<_>>())
    }
}

pub(crate) async fn page(context: &Context) -> Response {
    let fields = FIELDS.map(|(name, label)| (name, label, context.text(name)));
    let conditions =
        CONDITIONS.map(|(name, label)| Condition { name, label, value: context.text(name) });
    let conditions: Vec<_> = conditions.into_iter().filter(|it| !it.value.is_empty()).collect();
    let from_ms = context.parameters.number("from").unwrap_or_default();
    let query = HistoryRequest {
        rcpt: context.address("rcpt"),
        sender: context.address("sender"),
        message_id: context.text("id"),
        job: context.text("job"),
        tenant: context.text("tenant"),
        since_ms: from_ms,
        max_items: PAGE_SIZE,
        page_token: context.text("page"),
    };
    let request =
        SearchRequest { query: Some(query), not_before_ms: 0, filter: Some(filter(context)) };
    let is_asked = !conditions.is_empty() || fields.iter().any(|(_, _, value)| !value.is_empty());
    let found = match is_asked {
        true => Some(context.read(Lookups::search, request).await.map_err(Notice::from)),
        false => None,
    };
    let history = found.as_ref().and_then(|found| found.as_ref().ok());
    let explanations = timeline::explain(context, history).await;
    let frame = Frame::new(context, "messages");
    response::html(&MessagesPage { frame, fields, conditions, from_ms, found, explanations })
}

fn dimension_named(name: &str) -> Option<Dimension> {
    match name {
        "provider" => Some(Dimension::Provider),
        "source" => Some(Dimension::Source),
        "tenant" => Some(Dimension::Tenant),
        "job" => Some(Dimension::Job),
        _ => None,
    }
}

fn filter(context: &Context) -> EventFilter {
    let parameters = &context.parameters;
    let lacks = parameters.get("none").split(',').filter_map(dimension_named);
    EventFilter {
        user: context.text("user"),
        outcome: reports::outcome_named(parameters.get("outcome")).unwrap_or_default().into(),
        provider: context.text("provider"),
        source_ip: context.text("source"),
        category: context.text("category"),
        status: context.text("status"),
        lacks: lacks.map(Into::into).collect(),
        until_ms: parameters.number("until").unwrap_or_default(),
        slower_than_ms: parameters.number("slower").unwrap_or_default(),
    }
}
