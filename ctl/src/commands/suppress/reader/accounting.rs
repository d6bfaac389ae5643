//! Chooses the rows of an accounting file on which delivery would have suppressed the recipient:
//! complaints, and the bounces that the node takes for hard ones.

use std::borrow::Cow;
use std::io;

use convoy_proto::deferrals::{ExplainReplyRequest, ReplyExplanation};
use convoy_proto::objects::Suppression;
use convoy_text::INVALID;

use super::cause::Cause;
use super::cells;
use super::layout::title;
use crate::commands::acct::replay::{HARD_CATEGORIES, Logged};

/// Has the node judge a reply as delivery would.
pub(crate) type Judge<'a> =
    Box<dyn FnMut(ExplainReplyRequest) -> io::Result<ReplyExplanation> + 'a>;

/// A file with one of these columns is an accounting file.
const SIGNS: [&str; 5] = ["timelogged", "dsnaction", "dsnstatus", "dsndiag", "bouncecat"];
/// The types of feedback that are no complaint.
const NO_COMPLAINTS: [&str; 2] = ["not-spam", "auth-failure"];
const MAX_REPLY_BYTES: usize = 4096;

pub(super) struct AccountingColumns {
    titles: Vec<String>,
    address: usize,
}

impl AccountingColumns {
    /// `None` unless `names` is the header of an accounting file. `address` is the column of the
    /// recipients if none is called `rcpt`.
    pub(super) fn new(names: &[impl AsRef<str>], address: Option<usize>) -> Option<Self> {
        let titles = Vec::from_iter(names.iter().map(|name| title(name.as_ref())));
        let address = titles.iter().position(|it| it == "rcpt").or(address)?;
        let has = |name: &str| titles.iter().any(|it| it == name);
        (SIGNS.into_iter().any(has) || has("type") && has("rcpt"))
            .then_some(Self { titles, address })
    }

    /// The entry for a row, or what is wrong with the row. Counts the rows that give none.
    pub(super) fn entry(
        &mut self,
        cells: &[Cow<'_, str>],
        template: &Suppression,
        judge: &mut Judge<'_>,
        left_out: &mut u64,
    ) -> io::Result<Result<Option<Suppression>, &'static str>> {
        if cells.iter().all(|cell| !cell.contains('@')) {
            // Concatenated files have several headers.
            if let Some(next) = Self::new(cells, None) {
                *self = next;
                return Ok(Ok(None));
            } else if cells.iter().all(|cell| cell.is_empty()) {
                return Ok(Ok(None));
            }
        }
        if cells.len() < self.titles.len() {
            return Ok(Err("cells are missing"));
        } else if cells[self.titles.len()..].iter().any(|cell| !cell.is_empty()) {
            return Ok(Err("there are more cells than columns"));
        } else if cells.iter().any(|it| it.starts_with('"') && it.matches('"').count() == 1) {
            return Ok(Err("a quote is not closed"));
        }
        let Some((cause, reason, lifetime_ms)) = self.cause(cells, judge)? else {
            *left_out += 1;
            return Ok(Ok(None));
        };
        let Some(address) = cells::address(&cells[self.address]) else {
            return Ok(Err("no recipient"));
        };
        let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
        Ok(Ok(Some(Suppression {
            address: address.to_owned(),
            reason,
            source: cause.source(&template.source).to_owned(),
            expires_at: template.expires_at.or((lifetime_ms > 0).then_some(now_ms + lifetime_ms)),
            ..template.clone()
        })))
    }

    /// Why a row suppresses its recipient, the file's words for that, and for how long (0 for ever).
    fn cause(
        &self,
        cells: &[Cow<'_, str>],
        judge: &mut Judge<'_>,
    ) -> io::Result<Option<(Cause, String, u64)>> {
        let cell =
            |name: &str| self.titles.iter().position(|it| it == name).map_or("", |at| &cells[at]);
        let (kind, action) = (cell("type").to_lowercase(), cell("dsnaction").to_lowercase());
        if kind == "f" {
            let feedback = cell("feedbacktype").to_lowercase();
            return Ok((!NO_COMPLAINTS.contains(&&*feedback)).then_some((
                Cause::Complaint,
                feedback,
                0,
            )));
        }
        let (status, diagnostic) = (cell("dsnstatus"), cell("dsndiag").replace(INVALID, "?"));
        let diagnostic = &diagnostic[..diagnostic.floor_char_boundary(MAX_REPLY_BYTES)];
        let typed = diagnostic.split_once(';').filter(|it| !it.0.contains(' '));
        let text = typed.map_or(diagnostic, |it| it.1).trim_start();
        let has_failed = matches!(&*kind, "" | "b" | "rb") && matches!(&*action, "" | "failed");
        if !has_failed || Logged::of(&kind, status, text) != Logged::Bounced {
            return Ok(None);
        }
        let code = status.split(' ').next().unwrap_or_default();
        let reply = match text.as_bytes() {
            [b'4' | b'5', b'0'..=b'9', b'0'..=b'9', ..] => text.to_owned(),
            [] if code.is_empty() => {
                let category = cell("bouncecat").to_lowercase();
                return Ok(HARD_CATEGORIES.contains(&&*category).then_some((
                    Cause::Bounce,
                    category,
                    0,
                )));
            }
            // No server has replied, as for a domain that does not exist.
            _ => format!("550 {code} {text}"),
        };
        let rcpt = cells[self.address].to_string();
        let domain = rcpt.rsplit('@').next().unwrap_or_default().to_lowercase();
        let found = judge(ExplainReplyRequest {
            domain,
            reply,
            rcpt,
            sender: cell("orig").into(),
            ..Default::default()
        })?;
        let reason = if diagnostic.is_empty() { status } else { diagnostic };
        Ok(found
            .hard_bounce
            .then(|| (Cause::Bounce, reason.to_owned(), found.suppression_lifetime_ms)))
    }
}
