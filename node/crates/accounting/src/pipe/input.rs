//! The standard input of one run of a pipe's program.
//!
//! The node keeps the reading end open too. It can thus see whether the program reads, and take
//! back what a failed program has left in the pipe. No process has seen those bytes, so passing
//! them to the next run repeats nothing.

use std::collections::VecDeque;
use std::io::{self, PipeReader, Read as _};

use bytes::{Buf as _, Bytes};
use rustix::io::{ioctl_fionbio, ioctl_fionread};
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe::Sender;

pub(super) struct Input {
    /// `None` once the input has been closed.
    writer: Option<Sender>,
    reader: PipeReader,
    /// The unwritten end of the header or of the last row.
    rest: Bytes,
    /// The rows that the program is not known to have read, each with its offset in the input.
    rows: VecDeque<(u64, Bytes)>,
    written_bytes: u64,
    read_bytes: u64,
}

impl Input {
    /// Also returns the program's end of the pipe.
    pub(super) fn open(header: Bytes) -> io::Result<(Self, PipeReader)> {
        let (reader, writer) = io::pipe()?;
        let (theirs, writer) = (reader.try_clone()?, Some(Sender::from_owned_fd(writer.into())?));
        let rows = VecDeque::new();
        Ok((Self { writer, reader, rest: header, rows, written_bytes: 0, read_bytes: 0 }, theirs))
    }

    /// Whether everything has been written, so that the next row may be pushed.
    pub(super) fn wants_row(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn push(&mut self, row: Bytes) {
        self.rows.push_back((self.written_bytes, row.clone()));
        self.rest = row;
    }

    /// Writes as much as fits into the pipe. This method is cancel safe.
    pub(super) async fn write(&mut self) -> io::Result<()> {
        let writer = self.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let count = writer.write(&self.rest).await?;
        self.rest.advance(count);
        self.written_bytes += count as u64;
        Ok(())
    }

    /// Returns false if rows wait, and the program has read nothing since the last call.
    pub(super) fn check_progress(&mut self) -> bool {
        let before = self.read_bytes;
        self.read_bytes = self.written_bytes.saturating_sub(self.unread_bytes());
        self.read_bytes > before || self.rows.is_empty()
    }

    /// Removes the first row if the program is known to have read all of it.
    pub(super) fn pop_read(&mut self) -> Option<Bytes> {
        let (offset, row) = self.rows.front()?;
        if offset + row.len() as u64 > self.read_bytes {
            return None;
        }
        self.rows.pop_front().map(|(_, row)| row)
    }

    pub(super) fn close(&mut self) {
        self.writer = None;
    }

    /// Closes and empties the pipe. It takes a single read, because a child of the program may be
    /// reading too. After an error, all that was written counts as read.
    pub(super) fn drain(&mut self) {
        self.close();
        let mut buffer = vec![0; self.unread_bytes() as usize];
        let taken = match ioctl_fionbio(&self.reader, true) {
            Ok(()) => self.reader.read(&mut buffer).unwrap_or(0),
            Err(_) => 0,
        };
        self.read_bytes = self.written_bytes.saturating_sub(taken as u64);
    }

    /// The remaining rows, each with whether the program has read any of it.
    pub(super) fn into_rows(self) -> impl DoubleEndedIterator<Item = (Bytes, bool)> {
        let read_bytes = self.read_bytes;
        self.rows.into_iter().map(move |(offset, row)| (row, offset < read_bytes))
    }

    fn unread_bytes(&self) -> u64 {
        ioctl_fionread(&self.reader).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn exactly_the_rows_that_no_process_has_seen_are_requeued() {
        const ROWS: [&str; 3] = ["a\r\n", "\"b\r\nb\"\r\n", "cc\r\n"];
        for length in 0..=2 + ROWS.concat().len() {
            let (mut input, mut program) = Input::open("h\n".into()).unwrap();
            input.write().await.unwrap();
            for row in ROWS {
                input.push(row.into());
                input.write().await.unwrap();
            }
            program.read_exact(&mut vec![0; length]).unwrap();
            input.drain();
            assert_eq!(ioctl_fionread(&program).unwrap(), 0);
            let start = |n: usize| 2 + ROWS[..n].concat().len();
            let read = std::iter::from_fn(|| input.pop_read()).count();
            assert_eq!(read, (1..=3).filter(|n| start(*n) <= length).count(), "{length}");
            let left = (read..3).map(|n| (Bytes::from(ROWS[n]), start(n) < length));
            assert!(input.into_rows().eq(left), "{length}");
        }
    }
}
