//! The messages of the campaign scenarios: one [`Newsletter`] for recipients whose domains follow
//! Zipf's law, and the checks that the target applies to them.
//!
//! A body depends only on the seed and the number of its recipient. The target generates it again
//! and compares the bytes, which costs less than a checksum on both sides.

use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use encodify::qp;
use memchr::memmem;

use crate::newsletter::{Encoder, Newsletter};
use crate::signature;

/// The domain of the sender, for which the servers sign.
pub const SENDER_DOMAIN: &str = "client.example";
/// The target verifies the signature of one message in this many.
const VERIFY_ONE_IN: u32 = 64;
/// The margin by which `SIZE` exceeds the mean size, so that it covers the longest tokens.
const SIZE_MARGIN: usize = 1024;
const END_OF_DATA: &str = ".\r\n";

/// How the newsletter is submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// As finished messages without a transfer encoding.
    Plain,
    /// As finished messages in quoted-printable.
    QuotedPrintable,
    /// As a template with each recipient's variables, by `XMRG`.
    Merge,
}

/// Generates and checks the messages of a campaign.
#[derive(Debug)]
pub struct Campaign {
    form: Form,
    newsletter: Newsletter,
    /// For each domain, the share of the mail that goes to it or to a more popular domain.
    shares: Vec<f64>,
    mean_size: usize,
    is_signed: bool,
}

impl Campaign {
    /// Creates a campaign with a body of about `size` bytes before encoding. With `is_signed`, the
    /// target requires a DKIM signature.
    #[must_use]
    pub fn new(form: Form, size: usize, domains: u32, seed: u32, is_signed: bool) -> Self {
        let encoder: Encoder = match form {
            Form::Plain | Form::Merge => dot_stuffed,
            Form::QuotedPrintable => |text, out| dot_stuffed(&qp::BODY.encode(text), out),
        };
        let mut total = 0.0;
        let add = |rank| {
            total += 1.0 / f64::from(rank);
            total
        };
        let sums: Vec<f64> = (1..=domains.max(1)).map(add).collect();
        let shares = sums.iter().map(|sum| sum / total).collect();
        let newsletter = Newsletter::new(size, seed, encoder);
        let campaign = Self { form, newsletter, shares, mean_size: size, is_signed };
        let sizes = (0..64).map(|number| campaign.text(number..number + 1).len());
        Self { mean_size: sizes.sum::<usize>() / 64, ..campaign }
    }

    /// Whether each recipient of a transaction gets a message of its own.
    #[must_use]
    pub fn is_merge(&self) -> bool {
        self.form == Form::Merge
    }

    /// The mean size of a message with its header.
    #[must_use]
    pub const fn mean_size(&self) -> usize {
        self.mean_size
    }

    fn domain(&self, number: u32) -> usize {
        // The finaliser of MurmurHash3, so that consecutive recipients are independent.
        let mut hash = (number ^ number >> 16).wrapping_mul(0x85eb_ca6b);
        hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
        let draw = f64::from(hash ^ hash >> 16) / f64::from(u32::MAX);
        self.shares.partition_point(|share| *share < draw)
    }

    fn address(&self, number: u32, first: u32) -> String {
        format!("m{number}@d{}.bench.example", self.domain(first))
    }

    /// Writes the commands of a transaction up to the one that is answered with `354`, and returns
    /// the number of commands before that one.
    pub fn envelope(&self, to: Range<u32>, out: &mut Vec<u8>) -> usize {
        if !self.is_merge() {
            let size = self.mean_size + SIZE_MARGIN;
            let _infallible = write!(out, "MAIL FROM:<news@{SENDER_DOMAIN}> SIZE={size}\r\n");
            for number in to.clone() {
                let _infallible = write!(out, "RCPT TO:<{}>\r\n", self.address(number, to.start));
            }
            out.extend_from_slice(b"DATA\r\n");
            return 1 + to.len();
        }
        let _infallible = write!(out, "XMRG FROM:<news@{SENDER_DOMAIN}>\r\n");
        for number in to.clone() {
            let (links, address) =
                (self.newsletter.variables(number), self.address(number, number));
            let id = message_id(&(number..number + 1));
            let _infallible = write!(out, "XDFN id=\"{id}\"{links}\r\nRCPT TO:<{address}>\r\n");
        }
        out.extend_from_slice(b"XPRT 1 LAST\r\n");
        1 + 2 * to.len()
    }

    /// The data that follows [`Self::envelope`], including the final dot.
    #[must_use]
    pub fn data(&self, to: Range<u32>) -> String {
        if !self.is_merge() {
            return self.text(to);
        }
        let mut out = self.header("[*to]", "[id]");
        self.newsletter.write_template(&mut out);
        out + END_OF_DATA
    }

    fn text(&self, to: Range<u32>) -> String {
        let mut out = self.header(&self.address(to.start, to.start), &message_id(&to));
        self.newsletter.write_body(to.start, &mut out);
        out + END_OF_DATA
    }

    fn buffer(&self) -> String {
        String::with_capacity(self.mean_size + SIZE_MARGIN)
    }

    fn header(&self, to: &str, id: &str) -> String {
        let encoding = if self.form == Form::QuotedPrintable { "quoted-printable" } else { "7bit" };
        let mut out = self.buffer();
        let _infallible = write!(
            out,
            "From: Weekly News <news@{SENDER_DOMAIN}>\r\nTo: {to}\r\n\
             Date: Thu, 01 Jan 2026 00:00:00 +0000\r\nSubject: The news of the week\r\n\
             Message-ID: <{id}@{SENDER_DOMAIN}>\r\n\
             List-Unsubscribe: <https://click.{SENDER_DOMAIN}/u/{id}>\r\n\
             List-Unsubscribe-Post: List-Unsubscribe=One-Click\r\nMIME-Version: 1.0\r\n\
             Content-Type: text/html; charset=utf-8\r\n\
             Content-Transfer-Encoding: {encoding}\r\n\r\n"
        );
        out
    }

    /// Checks the header of a delivered message. Returns the recipients that it is for, and the
    /// data that must follow the empty line, including the final dot.
    ///
    /// # Errors
    ///
    /// Fails if the header is not that of a campaign message, or the signature is missing or wrong.
    pub fn expect(&self, header: &[u8]) -> Result<(Range<u32>, String)> {
        let header = str::from_utf8(header)?;
        let to = addressees(header).context("the message has lost its Message-ID")?;
        let mut body = self.buffer();
        self.newsletter.write_body(to.start, &mut body);
        if self.is_signed {
            let has_signature = memmem::find(header.as_bytes(), b"DKIM-Signature:").is_some();
            ensure!(has_signature, "message {} has no DKIM signature", to.start);
            if to.start.is_multiple_of(VERIFY_ONE_IN) {
                signature::verify(header, &body.replace("\r\n..", "\r\n."))?;
            }
        }
        Ok((to, body + END_OF_DATA))
    }
}

fn message_id(to: &Range<u32>) -> String {
    format!("{}-{}", to.start, to.end)
}

fn addressees(header: &str) -> Option<Range<u32>> {
    let (_, rest) = header.split_once("\r\nMessage-ID: <")?;
    let (start, end) = rest.split_once('@')?.0.split_once('-')?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

fn dot_stuffed(text: &str, out: &mut String) {
    for line in text.split_inclusive('\n') {
        if line.starts_with('.') {
            out.push('.');
        }
        out.push_str(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(form: Form) -> String {
        let text = Campaign::new(form, 60_000, 10, 1, false).text(5..6);
        text.split_once("\r\n\r\n").unwrap().1.replace("\r\n..", "\r\n.")
    }

    #[test]
    fn domains_follow_zipfs_law() {
        let campaign = Campaign::new(Form::Plain, 0, 2000, 1, false);
        let mut counts = [0_u32; 2000];
        (0..100_000).for_each(|number| counts[campaign.domain(number)] += 1);
        for rank in [1, 2, 10] {
            let expected = 12_228 / rank;
            assert!(counts[rank as usize - 1].abs_diff(expected) < expected / 10, "{rank}");
        }
        assert!(counts.iter().filter(|count| **count > 0).count() > 1990);
    }

    #[test]
    fn quoted_printable_bodies_decode_to_the_plain_ones() {
        let encoded = body(Form::QuotedPrintable);
        assert!(encoded.lines().all(|line| line.len() <= 76));
        assert!(*qp::BODY.decode(&encoded).unwrap() == *body(Form::Plain).as_bytes());
    }

    #[test]
    fn every_message_needs_a_signature_and_some_a_valid_one() {
        let campaign = Campaign::new(Form::Plain, 0, 1, 1, true);
        let check = |number: u32, signature: &str| {
            let text = campaign.text(number..number + 1);
            let (header, data) = text.split_once("\r\n\r\n").unwrap();
            let expected = campaign.expect(format!("{signature}{header}\r\n").as_bytes());
            expected.is_ok_and(|(to, expected)| to == (number..number + 1) && expected == data)
        };
        assert!(!check(1, ""));
        assert!(check(1, "DKIM-Signature: v=1\r\n"));
        assert!(!check(VERIFY_ONE_IN, "DKIM-Signature: v=1\r\n"));
    }
}
