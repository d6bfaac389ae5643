//! What the routes of the queue share: paging, switches, and nodes that did not respond.
//!
//! The admin service has no cursors, so a page token is the number of rows to skip.

use std::num::NonZeroU32;

use axum::Json;
use convoy_admin::calls::Stream;
use convoy_proto::admin as proto;
use serde::Serialize;
use tokio_stream::StreamExt as _;
use utoipa::ToSchema;

use super::objects::Paging;
use crate::error::{Error, ErrorCode, Result};
use crate::values::each;

const DEFAULT_PAGE_SIZE: u32 = 100;
const MAX_PAGE_SIZE: u32 = 1000;
/// The maximum number of rows before a page. Each page reads them again.
const MAX_SKIPPED_ROWS: u32 = 100_000;

/// A node that did not respond. The response lacks the mail that this node delivers.
#[derive(Serialize, ToSchema)]
pub(super) struct MissingNode {
    node: u64,
    reason: String,
}

impl From<proto::Missing> for MissingNode {
    fn from(missing: proto::Missing) -> Self {
        Self { node: missing.node, reason: missing.reason }
    }
}

/// An item of a streamed table.
pub(super) enum Part<R, E> {
    Row(R),
    End(E),
}

/// The rows of a table that form one page.
#[derive(Clone, Copy)]
pub(super) struct Window {
    skipped: u32,
    /// The number of rows to ask the service for.
    pub(super) end: u32,
}

impl Window {
    pub(super) fn of(paging: Paging) -> Result<Self> {
        let size = paging.page_size.map_or(DEFAULT_PAGE_SIZE, NonZeroU32::get);
        if size > MAX_PAGE_SIZE {
            return Err(Error::invalid(format!("a page has at most {MAX_PAGE_SIZE} items")));
        }
        let token = paging.page_token.filter(|token| !token.is_empty());
        let skipped = token.map_or(Ok(0), |token| token.parse());
        let skipped =
            skipped.map_err(|_| Error::invalid("the page token is not from this list"))?;
        if skipped > MAX_SKIPPED_ROWS {
            let text = format!("paging ends after {MAX_SKIPPED_ROWS} items: narrow the request");
            return Err(Error::invalid(text));
        }
        Ok(Self { skipped, end: skipped + size })
    }

    /// The token of the next page, if the table has more rows.
    pub(super) fn next_token(self, has_more: bool) -> Option<String> {
        has_more.then(|| self.end.to_string())
    }

    /// The rows of the page, from a list that begins with the table's first row.
    pub(super) fn of_list<R, T: From<R>>(self, rows: Vec<R>) -> Vec<T> {
        rows.into_iter().take(self.end as usize).skip(self.skipped as usize).map(T::from).collect()
    }

    /// Reads a table of at most [`Self::end`] rows. Returns the rows of the page and the last item.
    pub(super) async fn read<I, R, T: From<R>, E>(
        self,
        mut items: Stream<I>,
        part: impl Fn(I) -> Option<Part<R, E>>,
    ) -> Result<(Vec<T>, E)> {
        let (mut rows, mut to_skip) = (Vec::new(), self.skipped);
        while let Some(item) = items.next().await {
            match part(item?) {
                Some(Part::Row(_)) if to_skip > 0 => to_skip -= 1,
                Some(Part::Row(row)) => rows.push(row.into()),
                Some(Part::End(end)) => return Ok((rows, end)),
                None => {}
            }
        }
        Err(cut_short())
    }
}

/// The error for a stream that lacks its last item.
pub(super) fn cut_short() -> Error {
    ErrorCode::Unavailable.because("the command ended without a result")
}

#[derive(Serialize, ToSchema)]
pub(super) struct Switched {
    /// False if the requested state was already in effect.
    changed: bool,
    /// After resuming: the other patterns that still restrict some of the queues.
    still_held_by: Vec<String>,
    /// Empty: a pause that a node has not confirmed gets status 503.
    unconfirmed: Vec<MissingNode>,
    /// After changing a mode or a source address: the shared queues that were changed too, because
    /// they hold the domain's mail.
    shared_queues: Vec<String>,
}

pub(super) fn switched(reply: proto::SwitchReply) -> crate::error::Result<Json<Switched>> {
    convoy_admin::incomplete::check_switch(&reply)?;
    let proto::SwitchReply { changed, still_held_by, unconfirmed, shared_queues, .. } = reply;
    Ok(Json(Switched { changed, still_held_by, unconfirmed: each(unconfirmed), shared_queues }))
}
