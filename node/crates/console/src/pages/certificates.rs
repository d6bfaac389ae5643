//! The certificates that each node uses, with their expiry.

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_base::clock::Timestamp;
use convoy_base::expiry::warning_start;
use convoy_proto::admin::{CertNode, CertShowReply, CertShowRequest, CertificateLink};

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const DAY_MS: u64 = 86_400_000;

#[derive(Template)]
#[template(path = "certificates.html")]
struct CertificatesPage {
    frame: Frame,
    certificates: Loaded<CertShowReply>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let certificates =
        context.read(Admin::cert_show, CertShowRequest {}).await.map_err(Notice::from);
    response::html(&CertificatesPage { frame: Frame::new(context, "certificates"), certificates })
}

/// The CSS class and the text of a certificate's badge, by the clock of its node.
fn validity(node: &CertNode, leaf: &CertificateLink) -> (&'static str, String) {
    match leaf.until_ms.checked_sub(node.now_ms).map(|left| left / DAY_MS) {
        None => ("critical", "Expired".to_owned()),
        Some(_) if node.now_ms < leaf.from_ms => ("critical", "Not valid yet".to_owned()),
        Some(days) => {
            let start = warning_start(Timestamp(leaf.from_ms), Timestamp(leaf.until_ms));
            let tone = if Timestamp(node.now_ms) > start { "warning" } else { "ok" };
            (tone, format!("{} left", days.of("day")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_badge_warns_before_a_certificate_expires() {
        let leaf = CertificateLink { from_ms: DAY_MS, until_ms: 30 * DAY_MS, ..Default::default() };
        for (day, tone, text) in [
            (0, "critical", "Not valid yet"),
            (16, "ok", "14 days left"),
            (22, "ok", "8 days left"),
            (23, "warning", "7 days left"),
            (29, "warning", "1 day left"),
            (31, "critical", "Expired"),
        ] {
            let node = CertNode { now_ms: day * DAY_MS, ..CertNode::default() };
            assert_eq!(validity(&node, &leaf), (tone, text.to_owned()));
        }
    }
}
