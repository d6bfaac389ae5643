//! Recognises the SMTP replies with which a receiver asks a source address to slow down.
//!
//! No status code means that, so the text decides. Many deferrals would be the same at any rate,
//! such as greylisting or a full mailbox, and slowing down for them would only delay other mail.

/// What a reply says about the sender's pace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Throttling {
    /// Too much mail.
    Rate,
    /// Too many concurrent connections.
    Connections,
    /// The reply has another cause, even if it uses the words of throttling.
    Unrelated,
    /// The reply does not say.
    Unknown,
}

/// Phrases for causes that do not depend on how fast the address sends.
#[rustfmt::skip]
const UNRELATED: &[&str] = &[
    // Greylisting.
    "greylist", "graylist", "grey-list", "gray-list", "grey list", "gray list", "postgrey",
    // One mailbox.
    "mailbox full", "mailbox is full", "over quota", "overquota", "out of storage",
    "user you are trying to contact", "receiving mail at a rate", "receiving mail too quickly",
    // Limits of one transaction or connection, which `max-rcpt-per-transaction` and
    // `max-msg-per-connection` are for.
    "too many recipients", "in this session", "in this connection", "on this connection",
    "in one session", "in one connection", "per connection", "per session", "for this session",
    // Authentication, and limits on one sender's domain.
    "unauthenticated", "dkim domain", "spf domain", "dkim auth", "spf auth", "dmarc",
    "ptr record", "reverse dns", "url domain",
    "tls connection",
];

/// Enhanced status codes for such causes: a full mailbox, and too many recipients.
const UNRELATED_STATUS: &[&str] = &[" 4.2.2 ", " 4.5.3 "];

#[rustfmt::skip]
const CONNECTIONS: &[&str] = &[
    "too many connections", "too many sessions", "too many concurrent", "too many simultaneous",
    "too many smtp", "too many open", "concurrent connection", "simultaneous connection",
    "parallel connection", "maximum number of connections", "connection limit",
    "trop de connexions",
];

#[rustfmt::skip]
const RATE: &[&str] = &[
    "rate limit", "ratelimit", "rate-limit", "rate exceeded", "unusual rate", "throttl",
    "too many messages", "too many emails", "too many mails", "too much mail", "too fast",
    "too quickly", "slow down", "frequency limit", "unexpected volume", "sending limit",
    "message limit", "hourly limit", "hourly quota", "daily limit", "per hour", "server busy",
    "low reputation",
    // Yahoo, Comcast and Apple.
    "[tss0", "[ts0", "[ipts0", "rl0000", "due to volume",
];

/// Enhanced status codes with which Gmail and Microsoft throttle.
const RATE_STATUS: &[&str] = &[" 4.7.28 ", " 4.7.500 ", " 4.7.650 ", " 4.7.651 "];

/// Classifies a negative reply, given as its code, a space and its text. Only a 4xx reply can be
/// throttling.
#[must_use]
pub fn classify(reply: &str) -> Throttling {
    let text = reply.to_ascii_lowercase() + " ";
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if !text.starts_with('4') || has(UNRELATED) || has(UNRELATED_STATUS) {
        Throttling::Unrelated
    } else if has(CONNECTIONS) {
        Throttling::Connections
    } else if has(RATE) || has(RATE_STATUS) {
        Throttling::Rate
    } else {
        Throttling::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::Throttling::{Connections, Rate, Unknown, Unrelated};
    use super::*;

    #[test]
    fn only_replies_about_the_pace_of_an_address_are_throttling() {
        for (reply, expected) in [
            ("421 4.7.28 Gmail has detected an unusual rate of mail from your IP address", Rate),
            (
                "421 4.7.28 Gmail has detected an unusual rate of mail from your DKIM domain",
                Unrelated,
            ),
            ("421 4.7.26 This mail has been rate limited because it is unauthenticated", Unrelated),
            ("451 4.7.650 The mail server [192.0.2.1] has been temporarily rate limited", Rate),
            ("451 4.7.500 Server busy. Please try again later from [192.0.2.1]", Rate),
            ("421 4.7.0 [TSS04] Messages from 192.0.2.1 temporarily deferred", Rate),
            ("450 4.7.1 Error: too much mail from 192.0.2.1", Rate),
            ("451 RATE LIMIT EXCEEDED", Rate),
            ("421 4.7.0 mx.example Error: too many connections from 192.0.2.1", Connections),
            ("421 Too many concurrent SMTP connections; please try again later", Connections),
            (
                "451 4.7.652 The mail server has exceeded the maximum number of connections",
                Connections,
            ),
            ("450 4.2.0 <a@example.com>: Greylisted, slow down and come back", Unrelated),
            ("452 4.2.2 The recipient's inbox is out of storage space", Unrelated),
            ("452 4.2.2", Unrelated),
            (
                "450 4.2.1 The user you are trying to contact is receiving mail too quickly",
                Unrelated,
            ),
            ("452 4.5.3 Too many recipients", Unrelated),
            ("421 too many messages in this connection", Unrelated),
            ("550 5.7.1 rate limit exceeded", Unrelated),
            ("451 4.3.0 Temporary local problem, try again later", Unknown),
            ("421 4.4.2 mx.example Error: timeout exceeded", Unknown),
        ] {
            assert_eq!(classify(reply), expected, "{reply}");
        }
    }
}
