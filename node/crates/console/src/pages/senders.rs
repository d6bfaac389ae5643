//! The users, API keys, tenants and clients that submit most, against their usual rates.

use askama::Template;
use convoy_admin::calls::Senders;
use convoy_proto::senders::{ListSendersReply, ListSendersRequest, Sender, SenderKind};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::Loaded;
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_SENDERS: u32 = 200;

#[derive(Template)]
#[template(path = "senders.html")]
struct SendersPage {
    frame: Frame,
    top: Loaded<ListSendersReply>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let top = load(context, MAX_SENDERS).await;
    response::html(&SendersPage { frame: Frame::new(context, "senders"), top })
}

pub(super) async fn load(context: &Context, max_items: u32) -> Loaded<ListSendersReply> {
    let request = ListSendersRequest { max_items, ..ListSendersRequest::default() };
    Ok(context.read(Senders::list, request).await?)
}

/// Whether a sender submits far more than usual, and has not been stopped.
pub(super) const fn needs_attention(sender: &Sender) -> bool {
    sender.is_unusual() && !sender.stopped
}

/// The search for a sender's messages, if the history can select them.
pub(super) fn messages(sender: &Sender) -> Option<String> {
    matches!(sender.kind(), SenderKind::User | SenderKind::Tenant)
        .then(|| links::to("messages", sender.kind().name(), &sender.name))
}
