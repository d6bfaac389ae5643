//! One suppression list, or the entries that apply to one address or are in one domain.

use askama::Template;
use convoy_admin::calls::{SuppressionEntries, Suppressions};
use convoy_admin::objects::suppressions::ALL_LISTS;
use convoy_proto::objects::{
    CheckSuppressionRequest, EntryFilter, ListSuppressionsRequest, SelectEntriesRequest,
    Suppression,
};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::Loaded;
use crate::response::{self, Response};
use crate::{assets, links};

const PAGE_SIZE: u32 = 100;
/// The search for a domain ends with the page that reaches this many entries.
const MAX_OF_DOMAIN: usize = 1000;

#[derive(Template)]
#[template(path = "suppression.html")]
struct ListPage {
    frame: Frame,
    /// Empty for the global list. An address is then searched on every list.
    tenant: String,
    address: String,
    list: Loaded<Found>,
}

impl ListPage {
    fn next_page(&self, token: &str) -> String {
        links::page("suppression", &[("tenant", &self.tenant), ("page", token)])
    }
}

pub(crate) async fn page(context: &Context) -> Response {
    let (tenant, address) = (context.text("tenant"), context.address("address"));
    let list = load(context, tenant.clone(), address.clone()).await;
    response::html(&ListPage { frame: Frame::new(context, "suppression"), tenant, address, list })
}

/// Entries with whether another covers them, and the token of the next page.
type Found = (Vec<(Suppression, bool)>, String);

async fn load(context: &Context, tenant: String, address: String) -> Loaded<Found> {
    if address.is_empty() {
        let (page_token, page_size) = (context.text("page"), PAGE_SIZE);
        let list = ListSuppressionsRequest { tenant, page_token, page_size, ..Default::default() };
        return select(context, list, "").await;
    }
    let Some(domain) = address.trim_start_matches('*').strip_prefix('@') else {
        let tenant = if tenant.is_empty() { ALL_LISTS.to_owned() } else { tenant };
        return Ok((of_address(context, tenant, address).await?, String::new()));
    };
    let (mut lists, mut found) = (context.shared.access.directory.suppression_lists(), Vec::new());
    lists.retain(|list| tenant.is_empty() || list.is_empty() || *list == tenant);
    for tenant in lists {
        let mut next = Some(String::new());
        while let Some(page_token) = next.filter(|_| found.len() < MAX_OF_DOMAIN) {
            let list = ListSuppressionsRequest {
                tenant: tenant.clone(),
                page_token,
                ..Default::default()
            };
            let (entries, token) = select(context, list, domain).await?;
            found.extend(entries);
            next = Some(token).filter(|it| !it.is_empty());
        }
    }
    Ok((found, String::new()))
}

async fn select(context: &Context, list: ListSuppressionsRequest, domain: &str) -> Loaded<Found> {
    // With any condition, the covered entries are selected too.
    let filter = EntryFilter { domain: domain.to_owned(), since_ms: Some(0), ..Default::default() };
    let request = SelectEntriesRequest { list: Some(list), filter: Some(filter) };
    let page = context.read(SuppressionEntries::select, request).await?;
    let entries = page.entries.into_iter().filter_map(|it| Some((it.entry?, it.covered)));
    Ok((entries.collect(), page.next_page_token))
}

/// The entries that apply to an address, each followed by those that it covers.
pub(super) async fn of_address(
    context: &Context,
    tenant: String,
    address: String,
) -> Loaded<Vec<(Suppression, bool)>> {
    let active = context.read(Suppressions::check, CheckSuppressionRequest { tenant, address });
    let mut all = Vec::new();
    for rows in
        active.await?.entries.chunk_by(|a, b| (&a.tenant, &a.address) == (&b.tenant, &b.address))
    {
        let (tenant, mut start_after) = (rows[0].tenant.clone(), rows[0].address.clone());
        start_after.pop();
        let list = ListSuppressionsRequest { tenant, start_after, ..Default::default() };
        let (near, _) = select(context, list, "").await?;
        all.extend(rows.iter().map(|entry| (entry.clone(), false)));
        all.extend(near.into_iter().filter(|it| it.1 && it.0.address == rows[0].address));
    }
    Ok(all)
}
