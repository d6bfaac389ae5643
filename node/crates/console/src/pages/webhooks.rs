//! The webhooks for message events, with their backlogs and recent attempts.

use askama::Template;
use convoy_admin::calls::{Admin, Webhooks};
use convoy_proto::admin::{HealthFinding, OverviewRequest};
use convoy_proto::finding::Kind;
use convoy_proto::objects::ListRequest;
use convoy_proto::webhooks::{Webhook, WebhookAttempt, WebhookStatus};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::Loaded;
use crate::response::{self, Response};
use crate::{assets, links};

const PAGE_SIZE: u32 = 25;

#[derive(Template)]
#[template(path = "webhooks.html")]
struct WebhooksPage {
    frame: Frame,
    /// These include the webhooks of accounting, which have no row.
    failures: Vec<HealthFinding>,
    /// The rows, and the link to the next page.
    webhooks: Loaded<(Vec<Row>, Option<String>)>,
}

struct Row {
    webhook: Webhook,
    status: WebhookStatus,
}

pub(crate) async fn page(context: &Context) -> Response {
    let (webhooks, overview) =
        tokio::join!(load(context), context.read(Admin::overview, OverviewRequest {}));
    let mut failures = overview.unwrap_or_default().all_findings;
    failures.retain(|finding| finding.is(Kind::WebhookFailing));
    response::html(&WebhooksPage { frame: Frame::new(context, "webhooks"), failures, webhooks })
}

async fn load(context: &Context) -> Loaded<(Vec<Row>, Option<String>)> {
    let tenant = context.text("tenant");
    let request = ListRequest {
        tenant: (!tenant.is_empty()).then(|| tenant.clone()),
        page_token: context.text("page"),
        page_size: PAGE_SIZE,
        ..ListRequest::default()
    };
    let page = context.read(Webhooks::list, request).await?;
    let token = page.next_page_token.as_str();
    let next = links::page("webhooks", &[("tenant", tenant.as_str()), ("page", token)]);
    let next = (!token.is_empty()).then_some(next);
    let row = |mut webhook: Webhook| {
        let status = webhook.status.take().unwrap_or_default();
        Row { webhook, status }
    };
    Ok((page.webhooks.into_iter().map(row).collect(), next))
}

/// The CSS class and the text of a webhook's badge.
fn state(row: &Row) -> (&'static str, &'static str) {
    match (row.webhook.disabled, row.status.failing_since) {
        (true, _) => ("neutral", "Disabled"),
        (false, 0) => ("ok", "OK"),
        (false, _) => ("critical", "Failing"),
    }
}

/// The same for an attempt.
fn result(attempt: &WebhookAttempt) -> (&'static str, &'static str) {
    match (attempt.skipped, attempt.error.is_empty()) {
        (true, _) => ("critical", "Skipped"),
        (false, true) => ("ok", "Accepted"),
        (false, false) => ("warning", "Failed"),
    }
}
