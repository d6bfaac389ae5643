//! Sorts the entries of an import by address, with bounded memory.
//!
//! The store writes sorted rows about once. Rows in random order are rewritten by one compaction
//! after another, on every node, which costs several times as much as sorting them here.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use convoy_proto::objects::Suppression;
use prost::Message as _;

use crate::new_file::{in_temporary_file, unnamed_file};

/// The memory that the entries of one run may take.
pub(super) const RUN_BYTES: usize = 48 << 20;
/// The approximate memory that an entry takes besides its text.
const ENTRY_BYTES: usize = 256;

/// An entry with its line number.
type Numbered = (u64, Suppression);
type Run<'a> = Box<dyn Iterator<Item = io::Result<Numbered>> + 'a>;

/// A merge sort whose runs, except for the last, are in a temporary file.
pub(super) struct Sorter {
    run_bytes: usize,
    entries: Vec<Numbered>,
    bytes: usize,
    file: Option<File>,
    /// The position in the file and the number of entries of each run.
    runs: Vec<(Range<u64>, usize)>,
}

impl Sorter {
    pub(super) const fn new(run_bytes: usize) -> Self {
        Self { run_bytes, entries: Vec::new(), bytes: 0, file: None, runs: Vec::new() }
    }

    pub(super) fn push(&mut self, line: u64, mut entry: Suppression) -> io::Result<()> {
        // The node stores addresses in lower case.
        entry.address.make_ascii_lowercase();
        self.bytes += entry.encoded_len() + ENTRY_BYTES;
        self.entries.push((line, entry));
        if self.bytes < self.run_bytes { Ok(()) } else { self.spill().map_err(in_temporary_file) }
    }

    /// Passes all entries to `take`, in order of address and then of line.
    pub(super) fn finish(
        mut self,
        mut take: impl FnMut(u64, Suppression) -> io::Result<()>,
    ) -> io::Result<()> {
        self.sort();
        let mut runs: Vec<Run<'_>> = Vec::new();
        if let Some(file) = &self.file {
            for (range, count) in self.runs {
                let mut input = BufReader::new(Region { file, range });
                let entries = (0..count).map(move |_| read(&mut input).map_err(in_temporary_file));
                runs.push(Box::new(entries));
            }
        }
        runs.push(Box::new(self.entries.into_iter().map(Ok)));
        merge(runs, &mut take)
    }

    fn sort(&mut self) {
        self.entries.sort_unstable_by(|(m, a), (n, b)| a.address.cmp(&b.address).then(m.cmp(n)));
    }

    fn spill(&mut self) -> io::Result<()> {
        self.sort();
        let file = self.file.take().map_or_else(unnamed_file, Ok)?;
        let mut out = BufWriter::new(self.file.insert(file));
        let (start, count) = (out.stream_position()?, self.entries.len());
        for (line, entry) in self.entries.drain(..) {
            let encoded = entry.encode_to_vec();
            out.write_all(&line.to_ne_bytes())?;
            out.write_all(&encoded.len().to_ne_bytes())?;
            out.write_all(&encoded)?;
        }
        out.flush()?;
        self.runs.push((start..out.stream_position()?, count));
        self.bytes = 0;
        Ok(())
    }
}

fn read(input: &mut impl Read) -> io::Result<Numbered> {
    let (mut line, mut length) = ([0; size_of::<u64>()], [0; size_of::<usize>()]);
    input.read_exact(&mut line)?;
    input.read_exact(&mut length)?;
    let mut encoded = vec![0; usize::from_ne_bytes(length)];
    input.read_exact(&mut encoded)?;
    Ok((u64::from_ne_bytes(line), Suppression::decode(&encoded[..]).map_err(io::Error::other)?))
}

fn merge(
    mut runs: Vec<Run<'_>>,
    take: &mut dyn FnMut(u64, Suppression) -> io::Result<()>,
) -> io::Result<()> {
    // The next entry of each run is split: its address is in the heap, and the rest in `heads`.
    let mut heads = vec![Numbered::default(); runs.len()];
    let mut heap = BinaryHeap::new();
    let mut advance = |run: usize, head: &mut Numbered| -> io::Result<_> {
        let Some(next) = runs[run].next().transpose()? else { return Ok(None) };
        *head = next;
        Ok(Some(Reverse((std::mem::take(&mut head.1.address), run))))
    };
    for (run, head) in heads.iter_mut().enumerate() {
        heap.extend(advance(run, head)?);
    }
    while let Some(Reverse((address, run))) = heap.pop() {
        let (line, entry) = std::mem::take(&mut heads[run]);
        take(line, Suppression { address, ..entry })?;
        heap.extend(advance(run, &mut heads[run])?);
    }
    Ok(())
}

/// A reader of a part of a file, with its own position.
struct Region<'a> {
    file: &'a File,
    range: Range<u64>,
}

impl Read for Region<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.range.end - self.range.start).unwrap_or(usize::MAX);
        let wanted = left.min(buffer.len());
        let count = self.file.read_at(&mut buffer[..wanted], self.range.start)?;
        self.range.start += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_come_back_in_order_of_address_and_line_however_many_runs_there_are() {
        let entry = |line: u64, local: &str| Suppression {
            address: format!("{local}{:03}@x.example", line * 37 % 400),
            reason: line.to_string(),
            ..Suppression::default()
        };
        let mut expected: Vec<Numbered> = (0..1000).map(|line| (line, entry(line, "u"))).collect();
        expected.sort_by_key(|(_, entry)| entry.address.clone());
        for (run_bytes, runs) in [(RUN_BYTES, 0), (80_000, 3), (1, 1000)] {
            let (mut sorter, mut sorted) = (Sorter::new(run_bytes), Vec::new());
            (0..1000).for_each(|line| sorter.push(line, entry(line, "U")).unwrap());
            assert_eq!(sorter.runs.len(), runs);
            let collect = |line, entry| {
                sorted.push((line, entry));
                Ok(())
            };
            sorter.finish(collect).unwrap();
            assert_eq!(sorted, expected);
        }
    }
}
