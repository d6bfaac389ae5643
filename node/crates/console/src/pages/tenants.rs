//! The tenants, with their state, queued mail and limits.

use askama::Template;
use convoy_admin::calls::Tenants;
use convoy_proto::objects::{GetRequest, ListRequest, Rate, Tenant, TenantOptions, TenantUsage};
use futures_util::future::join_all;

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::Loaded;
use crate::response::{self, Response};
use crate::{assets, links};

/// The usage of each tenant takes a call to all nodes.
const PAGE_SIZE: u32 = 25;

#[derive(Template)]
#[template(path = "tenants.html")]
struct TenantsPage {
    frame: Frame,
    /// The rows, and the token of the next page.
    tenants: Loaded<(Vec<Row>, String)>,
}

struct Row {
    tenant: Tenant,
    options: TenantOptions,
    /// `None` if not every partition could be counted.
    usage: Option<TenantUsage>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let tenants = load(context).await;
    response::html(&TenantsPage { frame: Frame::new(context, "tenants"), tenants })
}

async fn load(context: &Context) -> Loaded<(Vec<Row>, String)> {
    let page_token = context.text("page");
    let request = ListRequest { page_token, page_size: PAGE_SIZE, ..ListRequest::default() };
    let page = context.read(Tenants::list, request).await?;
    let mut options = page.options;
    let rows = page.tenants.into_iter().map(|tenant| {
        let options = options.remove(&tenant.name).unwrap_or_default();
        with_usage(context, tenant, options)
    });
    let rows: Vec<_> = rows.collect();
    Ok((join_all(rows).await, page.next_page_token))
}

async fn with_usage(context: &Context, tenant: Tenant, options: TenantOptions) -> Row {
    let reply = context.read(Tenants::get, GetRequest { name: tenant.name.clone() }).await;
    Row { tenant, options, usage: reply.ok().and_then(|reply| reply.usage) }
}

/// One phrase for each limit of a tenant.
fn limits(Row { tenant, options, .. }: &Row) -> Vec<String> {
    let rate = |rate: &Rate, noun| {
        let period = match rate.period_seconds {
            1 => "second",
            60 => "minute",
            3600 => "hour",
            _ => "day",
        };
        format!("{} per {period}", rate.count.of(noun))
    };
    let messages = tenant.max_message_rates.iter().map(|it| rate(it, "message"));
    let recipients = tenant.max_recipient_rates.iter().map(|it| rate(it, "recipient"));
    let queued = tenant.max_queued_recipients.map(|max| max.of("queued recipient"));
    let bytes = tenant.max_queued_bytes.map(|max| format!("{} queued", max.size()));
    let list = options.max_suppressions.map(|max| format!("{} suppressed", max.of("recipient")));
    let learned = options.protect_learned_entries.then(|| "Learned entries protected".to_owned());
    messages.chain(recipients).chain(queued).chain(bytes).chain(list).chain(learned).collect()
}
