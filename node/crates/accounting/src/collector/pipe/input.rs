//! The standard input of one run of a pipe's program.
//!
//! The node keeps the reading end open too. It can thus see how far the program has read, and take
//! back what is left in the pipe. Most programs read many rows into a buffer, and read again when
//! they have handled them. A row therefore counts as handled only after a later read.

use std::collections::VecDeque;
use std::io::{self, PipeReader};
use std::os::fd::AsRawFd as _;

use bytes::{Buf as _, Bytes};
use convoy_state::pipes::Place;
use rustix::fs::{Mode, OFlags, open};
use rustix::io::{Errno, ioctl_fionread};
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe::Sender;

pub(super) struct Input {
    writer: Sender,
    reader: PipeReader,
    /// The unwritten end of the header or of the last row.
    rest: Bytes,
    /// The rows that are not known to be handled, each with the offset of its end in the input.
    rows: VecDeque<(u64, Place, Bytes)>,
    written_bytes: u64,
    read_bytes: u64,
    /// The last row that the program has handled.
    pub(super) handled: Place,
}

impl Input {
    /// Also returns the program's end of the pipe.
    pub(super) fn open(header: Bytes, handled: Place) -> io::Result<(Self, PipeReader)> {
        let (reader, writer) = io::pipe()?;
        let (theirs, writer) = (reader.try_clone()?, Sender::from_owned_fd(writer.into())?);
        let (rows, written_bytes, read_bytes) = (VecDeque::new(), 0, 0);
        Ok((
            Self { writer, reader, rest: header, rows, written_bytes, read_bytes, handled },
            theirs,
        ))
    }

    /// Whether everything has been written, so that the next row may be pushed.
    pub(super) fn is_written(&self) -> bool {
        self.rest.is_empty()
    }

    /// Whether a row has been pushed that the program has not read to its end.
    pub(super) fn has_unread_row(&self) -> bool {
        self.rows.back().is_some_and(|(end, ..)| *end > self.read_bytes)
    }

    /// Whether there are unhandled rows, and the program has read all of them.
    pub(super) fn is_all_in_doubt(&self) -> bool {
        !self.rows.is_empty() && !self.has_unread_row()
    }

    pub(super) fn push(&mut self, at: Place, row: Bytes) {
        self.rows.push_back((self.written_bytes + row.len() as u64, at, row.clone()));
        self.rest = row;
    }

    /// Writes as much as fits into the pipe. This method is cancel safe.
    pub(super) async fn write(&mut self) -> io::Result<()> {
        let count = self.writer.write(&self.rest).await?;
        self.rest.advance(count);
        self.written_bytes += count as u64;
        Ok(())
    }

    /// Whether the program has read anything since the last call.
    pub(super) fn check_progress(&mut self) -> io::Result<bool> {
        let unread_bytes = ioctl_fionread(&self.reader)?;
        Ok(self.advance(self.written_bytes.saturating_sub(unread_bytes)))
    }

    fn advance(&mut self, read_bytes: u64) -> bool {
        let has_read = read_bytes > self.read_bytes;
        while has_read && self.handle_first() {}
        self.read_bytes = read_bytes;
        has_read
    }

    /// Counts the first row as handled, if the program has read it.
    pub(super) fn handle_first(&mut self) -> bool {
        let first = self.rows.pop_front_if(|(end, ..)| *end <= self.read_bytes);
        first.inspect(|(_, at, _)| self.handled = *at).is_some()
    }

    /// The rows that the program has read, and may or may not have handled.
    pub(super) fn in_doubt(&self) -> impl Iterator<Item = Place> {
        self.rows.iter().take_while(|(end, ..)| *end <= self.read_bytes).map(|(_, at, _)| *at)
    }

    /// Removes the unread rows, and ends the input. If the program `goes_on`, it gets the rest of
    /// a row that it has begun to read. Returns the last handled row, and those in doubt.
    pub(super) fn close(mut self, goes_on: bool) -> io::Result<(Place, Vec<Place>)> {
        // It takes a single read, because the program may be reading too. The pipe is opened again,
        // so that the program's end does not become non-blocking.
        let path = format!("/proc/self/fd/{}", self.reader.as_raw_fd());
        let own = open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
        let taken =
            match rustix::io::read(own, &mut vec![0; ioctl_fionread(&self.reader)? as usize]) {
                Err(Errno::AGAIN) => 0,
                taken => taken? as u64,
            };
        self.advance(self.written_bytes - taken);
        let mut in_doubt: Vec<_> = self.in_doubt().collect();
        if let Some((end, at, row)) = self.rows.get(in_doubt.len())
            && let Some(begun) = (self.read_bytes + row.len() as u64).checked_sub(*end)
            && goes_on
            && begun > 0
            && rustix::io::write(&self.writer, &row[begun as usize..])? + begun as usize
                == row.len()
        {
            in_doubt.push(*at);
        }
        Ok((self.handled, in_doubt))
    }
}
