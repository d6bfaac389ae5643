//! Verifiable test messages: each has a number in every recipient address and in the Message-ID,
//! and either a checksum of its body or a body that the receiver can generate again.

use std::fmt::Write as _;
use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA512, digest};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use memchr::memmem;

use crate::history::Recipient;
use crate::newsletter::{Newsletter, unencoded};
use crate::signature;

/// How the receivers should treat a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Accept the recipient.
    Mail,
    /// Reject the recipient permanently.
    Bounce,
    /// Accept the recipient, although it is suppressed and should get no mail.
    Suppressed,
}

impl Kind {
    const fn letter(self) -> char {
        match self {
            Self::Mail => 'm',
            Self::Bounce => 'b',
            Self::Suppressed => 's',
        }
    }
}

/// The address of a recipient.
#[must_use]
pub fn address(recipient: Recipient, kind: Kind, domain: &str) -> String {
    format!("{}{recipient}@{domain}", kind.letter())
}

/// Parses an address built by [`address`], with or without angle brackets and parameters.
#[must_use]
pub fn recognise(address: &str) -> Option<(Kind, Recipient)> {
    let text = address.trim_start_matches('<');
    let (local, _) = text.split_once('@')?;
    let (kind, numbers) = match local.split_at_checked(1)? {
        ("m", numbers) => (Kind::Mail, numbers),
        ("b", numbers) => (Kind::Bounce, numbers),
        ("s", numbers) => (Kind::Suppressed, numbers),
        _ => return None,
    };
    let (id, n) = numbers.split_once('.')?;
    Some((kind, Recipient { id: id.parse().ok()?, n: n.parse().ok()? }))
}

const LINE: &str = "The quick brown fox jumps over the lazy dog, and the dog does not mind it.";

/// The content of message `id`, with a body of about `size` bytes and CRLF line endings, not
/// dot-stuffed.
#[must_use]
pub fn text(id: u32, size: usize) -> String {
    let mut body = String::with_capacity(size + LINE.len() + 16);
    let mut number = 0;
    while body.len() < size {
        // Some lines start with a dot, so that every run exercises dot-stuffing.
        let dot = if number % 7 == 3 { "." } else { "" };
        let _infallible = write!(body, "{dot}{id} {number} {LINE}\r\n");
        number += 1;
    }
    with_header(id, &body)
}

/// Like [`text`], but with a random body. A node can neither compress it much nor store it as a
/// difference from another body, so it takes its full size on disk and in a snapshot.
#[must_use]
pub fn random_text(id: u32, size: usize) -> String {
    let mut body = String::with_capacity(size + 80);
    while body.len() < size {
        // Unlike the generic generators of `rand`, a hash is fast in an unoptimised build too.
        let position = (u64::from(id) << 32) | body.len() as u64;
        let noise = digest(&SHA512, &position.to_le_bytes());
        BASE64_STANDARD.encode_string(&noise.as_ref()[..57], &mut body);
        body += "\r\n";
    }
    with_header(id, &body)
}

fn with_header(id: u32, body: &str) -> String {
    let sum = crc32fast::hash(body.as_bytes());
    format!(
        "From: load@load.example\r\nSubject: message {id}\r\n\
         Message-ID: <{id}@load.example>\r\nX-Checksum: {sum:08x}\r\n\r\n{body}"
    )
}

/// What a message is in a load with campaign mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A newsletter, submitted as a finished message.
    Newsletter,
    /// A newsletter, submitted by `XMRG`, with different links for each recipient.
    Merge,
    /// A message that is no part of a campaign.
    Other,
}

impl Form {
    /// The form of message `id`. The period is prime, so that every form goes to every domain.
    #[must_use]
    pub const fn of(id: u32) -> Self {
        match id % 7 {
            0 => Self::Merge,
            1..=4 => Self::Newsletter,
            _ => Self::Other,
        }
    }
}

const NEWSLETTER_BYTES: usize = 40_000;
/// After this many messages the next issue begins, so that nodes keep storing new shared text and
/// removing old text.
const MESSAGES_PER_ISSUE: u32 = 100;
const CAMPAIGN_FIELD: &str = "List-Id: <news.load.example>\r\n";

fn newsletter(id: u32) -> &'static Newsletter {
    static ISSUES: LazyLock<[Newsletter; 4]> = LazyLock::new(|| {
        [0, 1, 2, 3].map(|seed| Newsletter::new(NEWSLETTER_BYTES, seed, unencoded))
    });
    &ISSUES[(id / MESSAGES_PER_ISSUE) as usize % ISSUES.len()]
}

/// The number that determines the links in a recipient's newsletter.
fn reader(Recipient { id, n }: Recipient) -> u32 {
    id << 8 | if Form::of(id) == Form::Merge { u32::from(n) } else { 0 }
}

/// The content of campaign message `id`, not dot-stuffed. For [`Form::Merge`] it is the template.
#[must_use]
pub fn campaign_text(id: u32) -> String {
    let mut text = format!(
        "From: load@load.example\r\nSubject: message {id}\r\nMessage-ID: <{id}@load.example>\r\n\
         {CAMPAIGN_FIELD}MIME-Version: 1.0\r\nContent-Type: text/html\r\n\r\n"
    );
    match Form::of(id) {
        Form::Merge => newsletter(id).write_template(&mut text),
        _ => newsletter(id).write_body(reader(Recipient { id, n: 0 }), &mut text),
    }
    text
}

/// The `XDFN` command for a recipient of a [`Form::Merge`] message.
#[must_use]
pub fn merge_variables(to: Recipient) -> String {
    format!("XDFN{}", newsletter(to.id).variables(reader(to)))
}

/// Whether a received message is the one that was submitted for `to`, with the same body. A
/// campaign message also needs a valid DKIM signature.
#[must_use]
pub fn is_intact(data: &[u8], to: Recipient) -> bool {
    matches(data, to, |header, body| signature::verify(header, body).is_ok())
}

/// Like [`is_intact`], for a message that has not been signed yet.
#[must_use]
pub fn has_body(data: &[u8], to: Recipient) -> bool {
    matches(data, to, |_, _| true)
}

fn matches(data: &[u8], to: Recipient, is_signed: fn(&str, &str) -> bool) -> bool {
    let end = memmem::find(data, b"\r\n\r\n");
    let Some((header, body)) = end.map(|at| (&data[..at + 2], &data[at + 4..])) else {
        return false;
    };
    let header = String::from_utf8_lossy(header);
    if !header.contains(&format!("Message-ID: <{}@load.example>\r\n", to.id)) {
        return false;
    }
    if header.contains(CAMPAIGN_FIELD) {
        let mut expected = String::new();
        newsletter(to.id).write_body(reader(to), &mut expected);
        return body == expected.as_bytes() && is_signed(&header, &expected);
    }
    let checksum = header.lines().find_map(|line| line.strip_prefix("X-Checksum: "));
    checksum.is_some_and(|checksum| checksum.trim() == format!("{:08x}", crc32fast::hash(body)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_round_trip() {
        let recipient = Recipient { id: 12, n: 3 };
        for kind in [Kind::Mail, Kind::Bounce, Kind::Suppressed] {
            let text = address(recipient, kind, "one.example");
            assert_eq!(recognise(&text), Some((kind, recipient)));
            assert_eq!(recognise(&format!("<{text}> NOTIFY=NEVER")), Some((kind, recipient)));
        }
        for other in ["<>", "", "postmaster@one.example", "m1@one.example", "mx.1@one.example"] {
            assert_eq!(recognise(other), None, "{other}");
        }
    }

    #[test]
    fn a_modified_message_is_detected() {
        let (text, to) = (text(7, 2000), Recipient { id: 7, n: 0 });
        assert!(is_intact(random_text(7, 2000).as_bytes(), to));
        assert!(!is_intact(random_text(8, 2000).as_bytes(), to));
        let is_intact = |data: &[u8]| is_intact(data, to);
        assert!(is_intact(format!("Received: by x\r\n{text}").as_bytes()));
        assert!(text.contains("\r\n."), "no line begins with a dot");
        assert!(!is_intact(text.replace("\r\n.", "\r\n..").as_bytes()));
        assert!(!is_intact(&text.as_bytes()[..text.len() - 2]));
        assert!(!is_intact(b"Subject: none\r\n\r\nbody"));
    }

    #[test]
    fn a_campaign_message_needs_its_own_body_and_a_signature() {
        let (text, to) = (campaign_text(1), Recipient { id: 1, n: 2 });
        let signed = |text: &str| {
            let (_, body) = text.split_once("\r\n\r\n").unwrap();
            signature::tests::field("load@load.example", body) + text
        };
        assert!(is_intact(signed(&text).as_bytes(), to));
        assert!(!is_intact(text.as_bytes(), to));
        let other = campaign_text(2).replace("<2@", "<1@");
        assert!(!is_intact(signed(&other).as_bytes(), to));
    }
}
