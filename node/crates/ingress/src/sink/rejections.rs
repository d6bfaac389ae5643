//! Simulated rejections: which messages the SMTP sink rejects, and with which replies. The random
//! number is an argument, so the code is deterministic.

use std::net::IpAddr;

use convoy_smtp::reply::Reply;

/// An optional line prefix in the reply file, which marks a reply that is chosen at random.
const RANDOM_PREFIX: &str = "random_bounce:";
/// Maximum number of replies read from the file. Further ones are ignored.
const MAX_REPLIES: usize = 10_000;

/// The default replies if no file is configured: two permanent and two transient.
const BUILT_IN: &str = "550 5.1.1 <RCPT_USER>@<RCPT_DOMAIN>: no such user\n\
                        554 5.7.1 message looks like spam\n\
                        452 4.2.2 <RCPT_USER>@<RCPT_DOMAIN>: mailbox full\n\
                        451 4.7.1 try again later\n";

/// The replies with which the SMTP sink rejects mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkRejections(Vec<Rejection>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rejection {
    code: u16,
    /// The reply text, including the enhanced status code if there is one.
    text: String,
}

/// The details of a message that are substituted for placeholders in a reply.
pub(super) struct Placeholders {
    pub(super) client: IpAddr,
    pub(super) server: String,
    pub(super) sender: String,
    pub(super) local: String,
    pub(super) domain: String,
}

impl Default for SinkRejections {
    fn default() -> Self {
        Self::read(BUILT_IN).0
    }
}

impl SinkRejections {
    /// Parses the content of a `dummy-smtp-blacklist` file, which has one reply per line. Also
    /// returns the number of invalid lines, not counting blank lines and comments.
    #[must_use]
    pub fn read(text: &str) -> (Self, usize) {
        let lines = text.lines().map(str::trim);
        let lines: Vec<_> = lines.filter(|l| !l.is_empty() && !l.starts_with('#')).collect();
        let replies: Vec<_> = lines.iter().filter_map(|line| parse_rejection(line)).collect();
        let odd = lines.len() - replies.len();
        (Self(replies.into_iter().take(MAX_REPLIES).collect()), odd)
    }

    /// Whether there are no replies.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a rejection reply for `percent` percent of messages. `chance` must be a uniformly
    /// distributed random number.
    pub(super) fn pick(&self, percent: u32, chance: u32, letter: &Placeholders) -> Option<Reply> {
        if chance % 100 >= percent || self.0.is_empty() {
            return None;
        }
        let at = usize::try_from(chance / 100).unwrap_or_default() % self.0.len();
        let Rejection { code, text } = &self.0[at];
        Some(Reply::plain(*code, letter.fill(text)))
    }
}

impl Placeholders {
    /// Replaces the supported placeholders of PowerMTA's file format. Other placeholders are left
    /// as they are.
    fn fill(&self, text: &str) -> String {
        text.replace("<SENDER_IPADDRESS>", &self.client.to_string())
            .replace("<RCPT_SERVER>", &self.server)
            .replace("<RCPT_USER>", &self.local)
            .replace("<RCPT_DOMAIN>", &self.domain)
            .replace("<ORIG>", &self.sender)
    }
}

/// Parses `random_bounce:CODE TEXT` or `CODE TEXT`. Only 4xx and 5xx codes are valid.
fn parse_rejection(line: &str) -> Option<Rejection> {
    let line = line.strip_prefix(RANDOM_PREFIX).unwrap_or(line);
    let (code, text) = line.split_once(' ').unwrap_or((line, "refused"));
    let code = code.parse::<u16>().ok().filter(|code| (400..600).contains(code))?;
    Some(Rejection { code, text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    fn letter() -> Placeholders {
        Placeholders {
            client: [192, 0, 2, 1].into(),
            server: "mx.example".to_owned(),
            sender: "news@a.example".to_owned(),
            local: "ann".to_owned(),
            domain: "b.example".to_owned(),
        }
    }

    fn reply_text(reply: Option<Reply>) -> Option<String> {
        let mut line = BytesMut::new();
        reply?.write(&mut line);
        Some(String::from_utf8_lossy(&line).trim_end().to_owned())
    }

    #[test]
    fn replies_are_parsed_and_placeholders_replaced() {
        for (line, expected) in [
            ("random_bounce:550 5.1.1 no such user", Some("550 5.1.1 no such user")),
            (
                "452 4.2.2 <<RCPT_USER>@<RCPT_DOMAIN>>: full",
                Some("452 4.2.2 <ann@b.example>: full"),
            ),
            (
                "554 <RCPT_SERVER>: <ORIG> from [<SENDER_IPADDRESS>], <HEXDUMP>",
                Some("554 mx.example: news@a.example from [192.0.2.1], <HEXDUMP>"),
            ),
            ("421", Some("421 refused")),
            ("250 ok", None),
            ("other_bounce:550 no", None),
            ("600 no", None),
        ] {
            let (refusals, odd) = SinkRejections::read(&format!("# a comment\n\n{line}\n"));
            assert_eq!(odd, usize::from(expected.is_none()), "{line}");
            assert_eq!(reply_text(refusals.pick(100, 7, &letter())).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn the_configured_percentage_is_rejected_using_all_replies() {
        let refusals = SinkRejections::default();
        for (percent, expected) in [(0, 0), (4, 40), (100, 1000)] {
            let refused = (0..1000).filter_map(|n| refusals.pick(percent, n, &letter())).count();
            assert_eq!(refused, expected, "{percent}");
        }
        let mut codes: Vec<_> = (0..400)
            .step_by(100)
            .filter_map(|n| refusals.pick(1, n, &letter()))
            .map(|reply| reply.code())
            .collect();
        codes.sort_unstable();
        assert_eq!(codes, [451, 452, 550, 554]);
    }
}
