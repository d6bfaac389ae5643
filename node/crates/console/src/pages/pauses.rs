//! The paused queues, jobs, tenants and users, with their notes.

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{PausesReply, PausesRequest};
use convoy_proto::format;

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_PAUSES: usize = 500;

#[derive(Template)]
#[template(path = "pauses.html")]
struct PausesPage {
    frame: Frame,
    pauses: Loaded<PausesReply>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let mut pauses = context.read(Admin::pauses, PausesRequest {}).await.map_err(Notice::from);
    if let Ok(reply) = &mut pauses {
        reply.pauses.truncate(MAX_PAUSES);
    }
    response::html(&PausesPage { frame: Frame::new(context, "pauses"), pauses })
}
