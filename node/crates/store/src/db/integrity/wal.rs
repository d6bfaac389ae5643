//! A reader of RocksDB's log format, which its WAL files and its manifest share.
//!
//! A file is a sequence of 32 KiB blocks. A record is split into fragments that do not cross blocks,
//! and each fragment has a header: a masked CRC-32C, a length and a type (`db/log_format.h`).

use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;

pub(crate) const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// An item found by the reader, in file order.
pub(crate) enum Item<'a> {
    /// A record with correct checksums, which ends at byte `end`.
    Record { bytes: &'a [u8], end: u64 },
    /// Bytes that are not a complete record begin at byte `at`.
    Flaw { at: u64 },
}

/// RocksDB's masked form of a CRC-32C.
pub(super) fn masked(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// The sequence numbers of the write batch in a record of the WAL.
pub(crate) fn sequences(batch: &[u8]) -> Option<RangeInclusive<u64>> {
    let first = u64::from_le_bytes(*batch.first_chunk()?);
    let count = u32::from_le_bytes(*batch.get(8..)?.first_chunk()?);
    Some(first..=first.saturating_add(count.into()).saturating_sub(1))
}

/// Reads all records, continuing after corrupt ones.
pub(crate) fn read(file: File, mut visit: impl FnMut(Item<'_>)) -> io::Result<()> {
    let length = file.metadata()?.len();
    let mut buffer = vec![0; BLOCK_BYTES];
    let mut record = Assembly::default();
    for start in (0..length).step_by(BLOCK_BYTES) {
        let size = usize::try_from(length - start).map_or(BLOCK_BYTES, |n| n.min(BLOCK_BYTES));
        match file.read_exact_at(&mut buffer[..size], start) {
            Ok(()) => read_block(&buffer[..size], start, &mut record, &mut visit),
            Err(error) if super::is_damage(&error) => record.fail(start, &mut visit),
            Err(error) => return Err(error),
        }
    }
    if let Some(at) = record.start {
        visit(Item::Flaw { at });
    }
    Ok(())
}

/// Reads the fragments of one block. After a corrupt fragment it skips the length that the header
/// states, or else the rest of the block. It never searches for a header, because a message body
/// could contain a forged one.
fn read_block(block: &[u8], start: u64, record: &mut Assembly, visit: &mut impl FnMut(Item<'_>)) {
    let mut offset = 0;
    while offset < block.len() && BLOCK_BYTES - offset >= HEADER_BYTES {
        let at = start + offset as u64;
        let Some((kind, data, is_intact)) = fragment(&block[offset..]) else {
            return record.fail(at, visit);
        };
        offset += HEADER_BYTES + data.len();
        if is_intact {
            record.add(kind, data, at..start + offset as u64, visit);
        } else {
            record.fail(at, visit);
        }
    }
}

/// The type and data of the fragment at the start of `bytes`, and whether its checksum is correct.
fn fragment(bytes: &[u8]) -> Option<(u8, &[u8], bool)> {
    let &[a, b, c, d, low, high, kind] = bytes.first_chunk()?;
    let checked =
        bytes.get(HEADER_BYTES - 1..HEADER_BYTES + usize::from(u16::from_le_bytes([low, high])))?;
    let is_intact = masked(crc32c::crc32c(checked)) == u32::from_le_bytes([a, b, c, d]);
    (kind != 0).then_some((kind, &checked[1..], is_intact))
}

/// The fragments of a record that is not complete yet.
#[derive(Default)]
struct Assembly {
    start: Option<u64>,
    bytes: Vec<u8>,
}

impl Assembly {
    fn add(
        &mut self,
        kind: u8,
        data: &[u8],
        place: std::ops::Range<u64>,
        visit: &mut impl FnMut(Item<'_>),
    ) {
        if matches!(kind, FULL | FIRST) && self.start.is_some() {
            self.fail(place.start, visit);
        }
        match (kind, self.start) {
            (FULL, _) => visit(Item::Record { bytes: data, end: place.end }),
            (FIRST, _) => {
                self.start = Some(place.start);
                data.clone_into(&mut self.bytes);
            }
            (MIDDLE, Some(_)) => self.bytes.extend_from_slice(data),
            (LAST, Some(_)) => {
                self.bytes.extend_from_slice(data);
                self.start = None;
                visit(Item::Record { bytes: &self.bytes, end: place.end });
            }
            _ => self.fail(place.start, visit),
        }
    }

    fn fail(&mut self, at: u64, visit: &mut impl FnMut(Item<'_>)) {
        visit(Item::Flaw { at: self.start.take().unwrap_or(at) });
    }
}
