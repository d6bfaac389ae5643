//! Recent outbound TLS sessions by domain, and the hosts whose TLS is recorded as broken.

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{
    BrokenTlsReply, BrokenTlsRequest, TlsCount, TlsReply, TlsRequest, TlsTally,
};
use convoy_proto::format::percent;

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_DOMAINS: u32 = 100;
const MAX_HOSTS: usize = 200;

#[derive(Template)]
#[template(path = "tls.html")]
struct TlsPage {
    frame: Frame,
    sessions: Loaded<TlsReply>,
    broken: Loaded<BrokenTlsReply>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let sessions =
        context.read(Admin::tls, TlsRequest { domain: String::new(), max_items: MAX_DOMAINS });
    let (sessions, broken) =
        tokio::join!(sessions, context.read(Admin::broken_tls, BrokenTlsRequest {}));
    let (sessions, broken) = (sessions.map_err(Notice::from), broken.map_err(Notice::from));
    response::html(&TlsPage { frame: Frame::new(context, "tls"), sessions, broken })
}

/// The share of sessions that were encrypted.
fn encrypted_share(tally: &TlsTally) -> String {
    match tally.encrypted + tally.clear {
        0 => "–".to_owned(),
        sessions => percent(tally.encrypted, sessions) + "%",
    }
}

/// Names with their numbers of sessions.
fn counts(all: &[TlsCount]) -> String {
    let phrases = all.iter().map(|it| format!("{} ({})", it.name, it.count.grouped()));
    phrases.collect::<Vec<_>>().join(", ")
}
