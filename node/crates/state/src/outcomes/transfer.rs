//! Exports and imports the table of outcomes page by page, for backup and restore.

use convoy_base::clock::Timestamp;
use convoy_proto::backup::ExportOutcomesReply;
use convoy_proto::outcomes::{Block, Blocks, KeyedBlock, Projection, Step};
use prost::Message as _;

use super::block;
use super::layout::{self, BLOCKS, Key, MAX_DAYS, period_of};
use crate::format::formats;
use crate::machine::{MachineError, Table, View};
use crate::undecodable::{decode_or_log, get_or_log};

/// A page ends with the block with which it reaches one of these.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_ROWS: usize = 4096;
/// More than a page that ends with the largest block.
const MAX_PAGE_BYTES: usize = 3 << 20;

/// Reads the page that begins at `page_token`. The journal is not part of it.
///
/// # Errors
///
/// Fails if the store cannot be read.
pub fn export(view: &dyn View, page_token: &[u8]) -> Result<ExportOutcomesReply, MachineError> {
    let state = layout::state(view)?.unwrap_or_default();
    let (mut reply, mut blocks, mut bytes) = (ExportOutcomesReply::default(), Vec::new(), 0);
    let mut next = page_token.clamp(BLOCKS[0], BLOCKS[1]).to_vec();
    for row in view.page(Table::State, &next, BLOCKS[1], PAGE_ROWS, PAGE_BYTES)? {
        bytes += row.key.len() + row.value.len();
        next = [row.key.as_slice(), &[0]].concat();
        let keyed = KeyedBlock { key: row.key.into(), block: decode_or_log(row.value.as_slice()) };
        // One damaged block must not make a restore refuse the others.
        if checked(&keyed, formats().newest).is_some() {
            blocks.push(keyed);
        } else {
            "some stored outcomes are damaged, and were left out".clone_into(&mut reply.warning);
        }
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    if !view.scan(Table::State, &next, BLOCKS[1], 1)?.is_empty() {
        reply.next_page_token = next.into();
    }
    let counted_until_ms =
        if blocks.is_empty() { 0 } else { state.journal_since_ms.max(state.restored_until_ms) };
    reply.page =
        Some(Blocks { blocks, carried_until_ms: state.carried_until_ms, counted_until_ms });
    Ok(reply)
}

fn checked(keyed: &KeyedBlock, format: u32) -> Option<(Key<'_>, &Block)> {
    let (key, content) = (Key::parse(&keyed.key)?, keyed.block.as_ref()?);
    block::is_valid(&key, content, format).then_some((key, content))
}

/// Whether a page is within its size limit and has only blocks that are valid in `format`.
#[must_use]
pub fn is_valid(page: &Blocks, format: u32) -> bool {
    page.encoded_len() <= MAX_PAGE_BYTES
        && page.blocks.iter().all(|it| checked(it, format).is_some())
}

fn events_in(content: &Block, projection: Projection) -> u64 {
    block::cells(content, projection).map(|cell| cell.count).fold(0, u64::saturating_add)
}

/// The valid blocks of a page that the table would keep, and lacks or has with fewer events. A
/// block only grows, so the one with more events includes the other.
///
/// # Errors
///
/// Fails if the store cannot be read.
pub fn missing<'a>(
    view: &dyn View,
    page: &'a Blocks,
    now: Timestamp,
    format: u32,
) -> Result<Vec<&'a KeyedBlock>, MachineError> {
    let kept_days = layout::state(view)?.map_or(MAX_DAYS, |state| state.kept_days);
    let tomorrow = period_of(Step::Day, now.0).saturating_add(1);
    let mut missing = Vec::new();
    for keyed in &page.blocks {
        let Some((key, saved)) = checked(keyed, format) else { continue };
        if key.is_kept(kept_days, now) && period_of(Step::Day, key.start_ms()) <= tomorrow {
            let stored = get_or_log::<Block>(view, Table::State, &keyed.key)?.unwrap_or_default();
            if events_in(&stored, key.projection) < events_in(saved, key.projection) {
                missing.push(keyed);
            }
        }
    }
    Ok(missing)
}
