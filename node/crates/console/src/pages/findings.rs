//! All findings, with the silences and the targets of notifications.

use askama::Template;
use convoy_admin::calls::{Admin, Notifications};
use convoy_proto::admin::{OverviewReply, OverviewRequest};
use convoy_proto::notifications::{ShowReply, ShowRequest};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

/// The lengths of a silence that are offered, in minutes and in words.
const SILENCES: [(u64, &str); 3] = [(60, "1 hour"), (1440, "1 day"), (10_080, "7 days")];

#[derive(Template)]
#[template(path = "findings.html")]
struct FindingsPage {
    frame: Frame,
    overview: Loaded<OverviewReply>,
    notifications: Loaded<ShowReply>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let (overview, notifications) = tokio::join!(
        context.read(Admin::overview, OverviewRequest {}),
        context.read(Notifications::show, ShowRequest {}),
    );
    response::html(&FindingsPage {
        frame: Frame::new(context, "findings"),
        overview: overview.map_err(Notice::from),
        notifications: notifications.map_err(Notice::from),
    })
}
