//! Benchmark messages that are cheap to verify: recipients are numbered, and the last line of each
//! message lists the recipients that it is for.

use std::borrow::Cow;
use std::io::Write as _;
use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::many_virtual_mtas;

/// Characters per body line, as in a base64 attachment.
const WIDTH: usize = 76;
const LINE: usize = WIDTH + 2;
/// The number of lines in the pool at which a body can start. Bodies start at different lines, so
/// that messages stored together are not identical.
const SHIFT: usize = 4096;
/// Bodies longer than this are written straight from the pool, without copying.
const LONG: usize = 48 << 10;

/// Generates the envelopes and contents of benchmark messages.
#[derive(Debug)]
pub struct MessageGenerator {
    /// Lines of random base64, so that compression cannot shrink what is written to disk.
    pool: Vec<u8>,
    sizes: Vec<usize>,
    domains: u32,
    seed: u32,
    /// Whether the recipients of one message are in different domains.
    scatters: bool,
    /// Further header fields, each with its line ending.
    fields: &'static str,
    /// The number of customers whose virtual MTAs and domains the messages use round-robin.
    virtual_mtas: u32,
}

impl MessageGenerator {
    /// Creates a generator for messages of `sizes`, chosen with equal probability, to `domains`
    /// domains. The seed determines the contents and the size of each message.
    #[must_use]
    pub fn new(sizes: &[usize], domains: u32, seed: u32) -> Self {
        let longest = sizes.iter().copied().max().unwrap_or(0);
        let lines = longest / LINE + SHIFT;
        let mut rng = StdRng::seed_from_u64(seed.into());
        let mut pool = Vec::with_capacity(lines * LINE);
        for _ in 0..lines {
            pool.extend((0..WIDTH).map(|_| ALPHABET[rng.random_range(0..ALPHABET.len())]));
            pool.extend_from_slice(b"\r\n");
        }
        Self {
            pool,
            sizes: sizes.to_vec(),
            domains: domains.max(1),
            seed,
            scatters: false,
            fields: "",
            virtual_mtas: 0,
        }
    }

    /// Makes the recipients use the domains round-robin, instead of the messages.
    #[must_use]
    pub fn scattered(self) -> Self {
        Self { scatters: true, ..self }
    }

    /// Adds header fields, each with its line ending, to every message.
    #[must_use]
    pub fn with_fields(self, fields: &'static str) -> Self {
        Self { fields, ..self }
    }

    /// Sends the messages as this many customers of [`many_virtual_mtas`], unless that is 0.
    #[must_use]
    pub fn with_virtual_mtas(self, virtual_mtas: u32) -> Self {
        Self { virtual_mtas, ..self }
    }

    /// The domain of the sender of the message whose first recipient is `first`.
    fn sender_domain(&self, first: u32) -> Cow<'static, str> {
        let customer = first.checked_rem(self.virtual_mtas);
        customer.map_or("client.example".into(), |it| many_virtual_mtas::domain(it).into())
    }

    /// The number of recipient domains.
    #[must_use]
    pub const fn domains(&self) -> u32 {
        self.domains
    }

    /// The size of the message whose first recipient is `first`.
    #[must_use]
    pub fn size(&self, first: u32) -> usize {
        self.sizes[scramble(first ^ self.seed) % self.sizes.len()]
    }

    /// The domain of a message. All its recipients share one domain, and messages use the domains
    /// round-robin.
    fn domain(&self, to: &Range<u32>) -> u32 {
        to.start / (to.end - to.start) % self.domains
    }

    /// Writes the commands up to and including `DATA`. `MAIL` declares `SIZE`, as real mail servers
    /// do.
    pub fn envelope(&self, to: Range<u32>, out: &mut Vec<u8>) {
        let (size, domain) = (self.size(to.start), self.domain(&to));
        let sender = self.sender_domain(to.start);
        let _infallible = write!(out, "MAIL FROM:<bench@{sender}> SIZE={size}\r\n");
        for number in to {
            let domain = if self.scatters { number % self.domains } else { domain };
            let _infallible = write!(out, "RCPT TO:<m{number}@d{domain}.bench.example>\r\n");
        }
        out.extend_from_slice(b"DATA\r\n");
    }

    /// Returns the message data, including its final dot, as three pieces to write in order. `out`
    /// is scratch space. The middle piece is empty unless the message is long.
    pub fn text<'a>(&'a self, to: Range<u32>, out: &'a mut Vec<u8>) -> [&'a [u8]; 3] {
        let domain = self.domain(&to);
        let Range { start, end } = to;
        out.clear();
        out.extend_from_slice(self.fields.as_bytes());
        if let Some(customer) = start.checked_rem(self.virtual_mtas) {
            let _infallible =
                write!(out, "x-virtual-mta: {}\r\n", many_virtual_mtas::name(customer));
        }
        let sender = self.sender_domain(start);
        let _infallible = write!(
            out,
            "From: bench@{sender}\r\nTo: m{start}@d{domain}.bench.example\r\n\
             Date: Thu, 01 Jan 2026 00:00:00 +0000\r\nSubject: message {start}\r\n\
             Message-ID: <{start}@client.example>\r\n\r\n"
        );
        let lines = self.size(start).saturating_sub(out.len()) / LINE;
        let from = scramble(start) % SHIFT * LINE;
        let body = &self.pool[from..from + lines * LINE];
        let long = body.len() > LONG;
        if !long {
            out.extend_from_slice(body);
        }
        let head = out.len();
        let _infallible = write!(out, "{LAST_LINE_PREFIX}{start} {end}\r\n.\r\n");
        if long { [&out[..head], body, &out[head..]] } else { [&out[..], &[], &[]] }
    }
}

const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

const LAST_LINE_PREFIX: &str = "for ";
/// The maximum length of a message's last line, including line endings.
pub const MAX_LAST_LINE: usize = 64;

fn scramble(number: u32) -> usize {
    (number.wrapping_mul(0x9e37_79b9) >> 8) as usize
}

/// Parses the recipient number from a `RCPT` argument.
#[must_use]
pub fn recipient(argument: &[u8]) -> Option<u32> {
    let local = argument.trim_ascii_start().strip_prefix(b"<m")?;
    let end = local.iter().position(|&byte| byte == b'@')?;
    number(&local[..end])
}

/// Parses the recipients that a message is for from its last line. `text` excludes the final dot.
#[must_use]
pub fn addressees(text: &[u8]) -> Option<Range<u32>> {
    let start = text.iter().rposition(|&byte| byte == b'\n')? + 1;
    let numbers = text[start..].strip_prefix(LAST_LINE_PREFIX.as_bytes())?;
    let space = numbers.iter().position(|&byte| byte == b' ')?;
    Some(number(&numbers[..space])?..number(&numbers[space + 1..])?)
}

fn number(digits: &[u8]) -> Option<u32> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_expected_size_and_list_their_recipients() {
        let stationery = MessageGenerator::new(&[4096, 100_000], 3, 1);
        let mut seen = Vec::new();
        for start in 0..20 {
            let to = start * 2..start * 2 + 2;
            let mut out = Vec::new();
            let text = stationery.text(to.clone(), &mut out).concat();
            let size = stationery.size(to.start);
            assert!(text.len().abs_diff(size) < LINE, "{} bytes, not {size}", text.len());
            let end = text.strip_suffix(b"\r\n.\r\n").expect("the message ends with the final dot");
            assert_eq!(addressees(end), Some(to));
            assert!(end[end.len() - MAX_LAST_LINE..].contains(&b'\n'), "the last line is too long");
            seen.push(size);
        }
        assert!(seen.contains(&4096) && seen.contains(&100_000), "{seen:?}");
    }

    #[test]
    fn recipient_numbers_can_be_parsed_from_the_envelope() {
        let mut out = Vec::new();
        MessageGenerator::new(&[100], 2, 1).envelope(7..9, &mut out);
        let text = String::from_utf8(out).expect("ASCII");
        let arguments = text.lines().filter_map(|line| line.strip_prefix("RCPT TO:"));
        let numbers: Vec<_> = arguments.map(|text| recipient(text.as_bytes())).collect();
        assert_eq!(numbers, [Some(7), Some(8)]);
        assert_eq!(recipient(b"<postmaster@d0.bench.example>"), None);
    }
}
