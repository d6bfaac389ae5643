//! Adds the journal's counts to the stored blocks of the table of outcomes (see the parent module).
//!
//! The calling thread only reads and writes the database, in the order of the keys. Other threads
//! do the summing in parallel.

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::outcomes::{Block, KeyedBlock, Projection};
use prost::Message as _;
use rayon::prelude::*;

use super::block::Sums;
use super::layout::{Key, PROJECTIONS, is_per_tenant, period_of, steps};
use super::trim;
use crate::machine::{Changes, MachineError, Table};
use crate::undecodable::decode_or_log;

/// The stored blocks that are read and summed together.
const CHUNK_ROWS: usize = 256;

/// A block that is added to another, and its own projection.
type Part<'a> = (&'a Block, Projection);
type Parts<'a> = BTreeMap<Key<'a>, Vec<Part<'a>>>;

/// Adds the blocks of the journal to every step of every projection that still keeps their period.
///
/// # Errors
///
/// Fails if the store cannot be read.
pub fn fold(
    journal: &[KeyedBlock],
    kept_days: u32,
    (now, format): (Timestamp, u32),
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    // Most cells recur in many entries, and are projected only once after this.
    let merged = by_key(journal).into_par_iter().map(|(key, parts)| {
        let (sums, oldest_ms) = sum(parts, key.projection);
        (key, sums.encode(key.projection, oldest_ms))
    });
    let merged: Vec<(Key<'_>, Block)> = merged.collect();
    let project = |projection: Projection| {
        let mut parts = Parts::new();
        for (source, block) in &merged {
            for key in targets(*source, projection).filter(|key| key.is_kept(kept_days, now)) {
                parts.entry(key).or_default().push((block, source.projection));
            }
        }
        parts
    };
    let rows: Vec<_> = PROJECTIONS.into_par_iter().flat_map_iter(project).collect();
    store(&rows, format, changes)
}

/// Adds each block to the row of its own key.
pub(crate) fn add(
    blocks: &[KeyedBlock],
    format: u32,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let rows: Vec<_> = by_key(blocks).into_iter().collect();
    store(&rows, format, changes)
}

fn by_key(blocks: &[KeyedBlock]) -> Parts<'_> {
    let mut parts = Parts::new();
    for keyed in blocks {
        if let (Some(key), Some(block)) = (Key::parse(&keyed.key), &keyed.block) {
            parts.entry(key).or_default().push((block, key.projection));
        }
    }
    parts
}

/// The blocks of `projection` that count the events of `source`.
fn targets(source: Key<'_>, projection: Projection) -> impl Iterator<Item = Key<'_>> {
    let owner = if is_per_tenant(projection) {
        source
    } else {
        Key { tenant: "", generation: 0, ..source }
    };
    steps(projection).iter().map(move |&step| {
        let period = period_of(step, source.start_ms());
        Key { projection, step, period, ..owner }
    })
}

/// The cells of all parts, and their oldest time.
fn sum<'a>(parts: impl IntoIterator<Item = Part<'a>>, onto: Projection) -> (Sums<'a>, u64) {
    let (mut sums, mut oldest_ms) = (Sums::default(), u64::MAX);
    for (block, from) in parts {
        sums.add_block(block, from, onto);
        oldest_ms = oldest_ms.min(block.oldest_ms);
    }
    (sums, oldest_ms)
}

fn store(
    rows: &[(Key<'_>, Vec<Part<'_>>)],
    format: u32,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    for chunk in rows.chunks(CHUNK_ROWS) {
        let keys: Vec<Vec<u8>> = chunk.iter().map(|(key, _)| key.encode()).collect();
        let old = keys.iter().map(|key| changes.get(Table::State, key));
        let old = old.collect::<Result<Vec<_>, _>>()?;
        // Each block is a job of its own, because the largest ones are neighbours.
        let jobs = chunk.par_iter().zip(old).with_max_len(1);
        let new: Vec<Vec<u8>> =
            jobs.map(|((key, parts), old)| updated(key, old.as_deref(), parts, format)).collect();
        for (key, value) in keys.iter().zip(&new) {
            changes.put(Table::State, key, value);
        }
    }
    Ok(())
}

fn updated(key: &Key<'_>, row: Option<&[u8]>, parts: &[Part<'_>], format: u32) -> Vec<u8> {
    let old: Option<Block> = row.and_then(decode_or_log);
    let stored = old.iter().map(|block| (block, key.projection));
    let (sums, oldest_ms) = sum(stored.chain(parts.iter().copied()), key.projection);
    trim::encode(sums, key, oldest_ms, format).encode_to_vec()
}
