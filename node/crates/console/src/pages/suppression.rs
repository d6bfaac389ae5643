//! One suppression list, or the entries that apply to one address.

use askama::Template;
use convoy_admin::calls::Suppressions;
use convoy_admin::objects::suppressions::ALL_LISTS;
use convoy_proto::objects::{
    CheckSuppressionRequest, ListSuppressionsRequest, Suppression, SuppressionPage,
};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::Loaded;
use crate::response::{self, Response};
use crate::{assets, links};

const PAGE_SIZE: u32 = 100;

#[derive(Template)]
#[template(path = "suppression.html")]
struct ListPage {
    frame: Frame,
    /// Empty for the global list. An address is then searched on every list.
    tenant: String,
    address: String,
    list: Loaded<SuppressionPage>,
}

impl ListPage {
    fn next_page(&self, token: &str) -> String {
        links::page("suppression", &[("tenant", &self.tenant), ("page", token)])
    }
}

pub(crate) async fn page(context: &Context) -> Response {
    let (tenant, address) = (context.text("tenant"), context.text("address"));
    let list = load(context, tenant.clone(), address.clone()).await;
    response::html(&ListPage { frame: Frame::new(context, "suppression"), tenant, address, list })
}

async fn load(context: &Context, tenant: String, address: String) -> Loaded<SuppressionPage> {
    if address.is_empty() {
        let (page_token, page_size) = (context.text("page"), PAGE_SIZE);
        let request =
            ListSuppressionsRequest { tenant, page_token, page_size, ..Default::default() };
        return Ok(context.read(Suppressions::list, request).await?);
    }
    let tenant = if tenant.is_empty() { ALL_LISTS.to_owned() } else { tenant };
    let reply =
        context.read(Suppressions::check, CheckSuppressionRequest { tenant, address }).await?;
    Ok(SuppressionPage { entries: reply.entries, next_page_token: String::new() })
}

fn removal(entry: &Suppression) -> String {
    links::page("unsuppress", &[("tenant", &entry.tenant), ("address", &entry.address)])
}
