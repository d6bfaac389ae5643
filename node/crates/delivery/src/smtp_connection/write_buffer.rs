//! Gathers the output of the SMTP client, so that a typical message takes one write and no copy,
//! however many slices dot-stuffing has cut it into.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf as _, Bytes, BytesMut};
use convoy_base::clock::Instant;
use convoy_smtp::client::Client;

/// More message data is taken from the SMTP client only while less than this is unwritten. The
/// final dot is therefore approved at most this much and one slice of 64 KiB before it is written.
const GATHER_BYTES: usize = 16 * 1024;
/// How much encrypted output a TLS connection may hold. It exceeds what is gathered, so that TLS
/// does not split a write.
pub(super) const TLS_BUFFER_BYTES: usize = 96 * 1024;
/// The buffer for copies is freed after a write that has copied more than this.
const KEPT_BYTES: usize = 16 * 1024;
/// Slices below this size are copied, which costs less than an entry in a vectored write.
const SMALL_BYTES: usize = 1024;
/// Output up to this total size is copied, so that a small message needs no vectored write.
const COALESCE_BYTES: usize = 8 * 1024;
/// Maximum number of slices in one write.
pub(super) const SLICES_MAX: usize = 64;

/// Output that has yet to be written: the `parts`, followed by the `tail`.
#[derive(Default)]
pub(super) struct WriteBuffer {
    parts: VecDeque<Bytes>,
    /// Copies of the latest small slices.
    tail: BytesMut,
    length: usize,
    /// The bytes copied to `tail` since the buffer was last empty.
    copied: usize,
}

impl WriteBuffer {
    pub(super) const fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Collects the client's output for one write: message data while little is unwritten, and
    /// whatever the client has already queued.
    pub(super) fn gather(&mut self, client: &mut Client, now: Instant) {
        while self.length < GATHER_BYTES {
            let Some(bytes) = client.transmit(now) else { return };
            self.push(bytes);
        }
        while let Some(bytes) = client.transmit_short(usize::MAX) {
            self.push(bytes);
        }
    }

    fn push(&mut self, bytes: Bytes) {
        self.length += bytes.len();
        if bytes.len() < SMALL_BYTES || self.length <= COALESCE_BYTES {
            self.copied += bytes.len();
            return self.tail.extend_from_slice(&bytes);
        }
        if !self.tail.is_empty() {
            self.parts.push_back(self.tail.split().freeze());
        }
        self.parts.push_back(bytes);
    }

    /// The whole output, if it is a single slice.
    pub(super) fn contiguous(&self) -> Option<&[u8]> {
        self.parts.is_empty().then_some(&self.tail)
    }

    /// Fills `slices` with the start of the output, and returns how many are used.
    pub(super) fn fill<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let mut count = 0;
        for (slice, part) in slices.iter_mut().zip(self.parts.iter().map(|p| &p[..]).chain(tail)) {
            *slice = IoSlice::new(part);
            count += 1;
        }
        count
    }

    /// Discards `count` bytes that have been written.
    pub(super) fn advance(&mut self, mut count: usize) {
        self.length -= count;
        while let Some(part) = self.parts.pop_front_if(|part| part.len() <= count) {
            count -= part.len();
        }
        match self.parts.front_mut() {
            Some(part) => part.advance(count),
            None => self.tail.advance(count),
        }
        if self.is_empty() && std::mem::take(&mut self.copied) > KEPT_BYTES {
            self.tail = BytesMut::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use convoy_base::clock::monotonic;
    use convoy_message::address::{Address, ReversePath};
    use convoy_message::esmtp_params::{BodyType, Notify};
    use convoy_smtp::client::{Event, Rcpt, SmtpClientOptions, Transaction};

    use super::*;

    /// Writes `input`, at most `most` bytes at a time. Returns the writes.
    fn writes(input: &[Bytes], most: usize) -> Vec<Vec<u8>> {
        let (mut unsent, mut writes) = (WriteBuffer::default(), vec![]);
        input.iter().for_each(|bytes| unsent.push(bytes.clone()));
        loop {
            if unsent.is_empty() {
                return writes;
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = unsent.fill(&mut slices);
            let mut write = slices[..count].iter().map(|s| &s[..]).collect::<Vec<_>>().concat();
            assert!(unsent.contiguous().is_none_or(|all| all == write));
            write.truncate(most);
            unsent.advance(write.len());
            writes.push(write);
        }
    }

    fn slices(lengths: impl IntoIterator<Item = usize>) -> Vec<Bytes> {
        let slice = |(n, length)| (n..n + length).map(|at: usize| (at % 251) as u8).collect();
        lengths.into_iter().enumerate().map(slice).collect()
    }

    #[test]
    fn partial_writes_keep_the_order() {
        let lengths = [6, 20_000, 3, 0, 4, 65_536, 1023, 1024, 5, 65_536, 65_536, 3, 100];
        let input = slices(lengths.into_iter().chain([1024, 1].repeat(200)));
        for most in [999, 20_006, 20_009, 65_536, usize::MAX] {
            assert!(writes(&input, most).concat() == input.concat(), "{most} bytes at a time");
        }
    }

    /// A client that has received the reply to DATA for `body`.
    fn client_with(body: &str) -> Client {
        let (now, wait) = (monotonic(), Duration::from_secs(60));
        let options = SmtpClientOptions {
            helo: "mta.example".to_owned(),
            credentials: None,
            login_in_clear: false,
            ignore_eight_bit: false,
            ignore_chunking: false,
            ignore_pipelining: false,
            ignore_dsn: false,
            greeting_timeout: wait,
            send_timeout: wait,
            end_timeout: wait,
            rest_timeout: wait,
            spares_pix: false,
            keeps_dialogue: false,
            keeps_replies: false,
        };
        let address = Address::parse("b@x.example").unwrap();
        let transaction = Transaction {
            sender: ReversePath::parse("a@client.example").unwrap(),
            recipients: vec![Rcpt { address, notify: Notify::Unspecified, orcpt: None }],
            head: Bytes::from_static(b"DKIM-Signature: v=1\r\n"),
            body: Bytes::copy_from_slice(body.as_bytes()),
            body_type: BodyType::SevenBit,
            smtputf8: false,
            ret: None,
            envid: None,
            require_tls: false,
        };
        let answer = |client: &mut Client, reply: &str| {
            while client.transmit(now).is_some() || client.poll().is_some() {}
            client.receive(now, reply.as_bytes());
        };
        let mut client = Client::new(options, now);
        ["220 mx\r\n", "250 mx\r\n"].into_iter().for_each(|reply| answer(&mut client, reply));
        client.proceed(now);
        client.send(now, transaction);
        for reply in ["250 ok\r\n", "250 ok\r\n", "354 go\r\n"] {
            answer(&mut client, reply);
        }
        client
    }

    /// Sends `body`. Returns the sizes of the writes before and after the final dot is approved.
    fn writes_around_approval(body: &str) -> (Vec<usize>, usize) {
        let (mut client, mut unsent) = (client_with(body), WriteBuffer::default());
        let mut before = Vec::new();
        loop {
            unsent.gather(&mut client, monotonic());
            if client.poll() == Some(Event::Finishing) {
                break;
            }
            assert!(!unsent.is_empty());
            before.push(unsent.length);
            unsent.advance(unsent.length);
        }
        client.finish(monotonic());
        unsent.gather(&mut client, monotonic());
        assert!(client.transmit(monotonic()).is_none() && unsent.parts.len() < SLICES_MAX);
        (before, unsent.length)
    }

    /// 2 KB of text with one line that begins with a dot.
    fn section() -> String {
        format!("{}\r\n", "x".repeat(78)).repeat(25) + ".a {}\r\n"
    }

    #[test]
    fn a_dot_stuffed_newsletter_takes_one_write() {
        let (before, last) = writes_around_approval(&section().repeat(30));
        assert!(before.is_empty() && last > 60_000, "{before:?} {last}");
    }

    #[test]
    fn little_is_unwritten_when_the_final_dot_is_approved() {
        for body in [section().repeat(60), section().replace('.', "").repeat(60)] {
            let (before, last) = writes_around_approval(&body);
            assert!(last < GATHER_BYTES + 65 * 1024, "{before:?} {last}");
        }
    }

    #[test]
    fn a_large_buffer_for_copies_is_freed_once_written() {
        for (count, is_kept) in [(4, true), (100, false)] {
            let mut unsent = WriteBuffer::default();
            slices(vec![500; count]).into_iter().for_each(|bytes| unsent.push(bytes));
            unsent.advance(500 * count);
            assert_eq!(unsent.tail.try_reclaim(500), is_kept);
        }
    }

    #[test]
    fn message_data_is_not_copied_and_is_released_once_written() {
        let (mut unsent, input) = (WriteBuffer::default(), slices([700, 60_000, 3]));
        input.iter().for_each(|bytes| unsent.push(bytes.clone()));
        assert_eq!(unsent.parts[1].as_ptr(), input[1].as_ptr());
        unsent.advance(60_700);
        assert!(input[1].is_unique());
    }
}
