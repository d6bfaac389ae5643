//! Descriptions of enhanced status codes (RFC 3463 and the IANA registry), which accounting files
//! print in parentheses.

use crate::outcome::Status;

/// Descriptions by subject and detail number. The class does not affect them.
const DETAILS: &[(u16, u16, &str)] = &[
    (0, 0, "undefined status"),
    (1, 0, "unknown address-related status"),
    (1, 1, "bad destination mailbox address"),
    (1, 2, "bad destination system address"),
    (1, 3, "bad destination mailbox address syntax"),
    (1, 4, "destination mailbox address ambiguous"),
    (1, 5, "destination address valid"),
    (1, 6, "mailbox has moved, no forwarding address"),
    (1, 7, "bad sender's mailbox address syntax"),
    (1, 8, "bad sender's system address"),
    (1, 9, "message relayed to non-compliant mailer"),
    (1, 10, "recipient address has null MX"),
    (2, 0, "unknown mailbox-related status"),
    (2, 1, "mailbox disabled, not accepting messages"),
    (2, 2, "mailbox full"),
    (2, 3, "message length exceeds administrative limit"),
    (2, 4, "mailing list expansion problem"),
    (3, 0, "unknown mail system-related status"),
    (3, 1, "mail system full"),
    (3, 2, "system not accepting network messages"),
    (3, 3, "system not capable of selected features"),
    (3, 4, "message too big for system"),
    (3, 5, "system incorrectly configured"),
    (4, 0, "unknown network or routing status"),
    (4, 1, "no answer from host"),
    (4, 2, "bad connection"),
    (4, 3, "directory server failure"),
    (4, 4, "unable to route"),
    (4, 5, "mail system congestion"),
    (4, 6, "routing loop detected"),
    (4, 7, "delivery time expired"),
    (5, 0, "protocol-related failure"),
    (5, 1, "invalid command"),
    (5, 2, "syntax error"),
    (5, 3, "too many recipients"),
    (5, 4, "invalid command arguments"),
    (5, 5, "wrong protocol version"),
    (5, 6, "authentication exchange line is too long"),
    (6, 0, "unknown media-related error"),
    (6, 1, "media not supported"),
    (6, 2, "conversion required and prohibited"),
    (6, 3, "conversion required but not supported"),
    (6, 4, "conversion with loss performed"),
    (6, 5, "conversion failed"),
    (6, 6, "message content not available"),
    (6, 7, "non-ASCII addresses not permitted"),
    (6, 8, "UTF-8 string reply is required but not permitted"),
    (6, 9, "UTF-8 header message cannot be transferred"),
    (7, 0, "other or undefined security status"),
    (7, 1, "delivery not authorized"),
    (7, 2, "mailing list expansion prohibited"),
    (7, 3, "security conversion required but not possible"),
    (7, 4, "security features not supported"),
    (7, 5, "cryptographic failure"),
    (7, 6, "cryptographic algorithm not supported"),
    (7, 7, "message integrity failure"),
    (7, 8, "authentication credentials invalid"),
    (7, 9, "authentication mechanism too weak"),
    (7, 10, "encryption needed"),
    (7, 11, "encryption required for requested authentication mechanism"),
    (7, 12, "password transition needed"),
    (7, 13, "user account disabled"),
    (7, 14, "trust relationship required"),
    (7, 15, "priority level is too low"),
    (7, 16, "message is too big for the priority"),
    (7, 17, "mailbox owner has changed"),
    (7, 18, "domain owner has changed"),
    (7, 19, "recipient validity check cannot be completed"),
    (7, 20, "no passing DKIM signature"),
    (7, 21, "no acceptable DKIM signature"),
    (7, 22, "no valid author-matched DKIM signature"),
    (7, 23, "SPF validation failed"),
    (7, 24, "SPF validation error"),
    (7, 25, "reverse DNS validation failed"),
    (7, 26, "multiple authentication checks failed"),
    (7, 27, "sender address has null MX"),
    (7, 28, "mail flood detected"),
    (7, 29, "ARC validation failure"),
    (7, 30, "REQUIRETLS support required"),
];

/// The description of a status code, or `undefined status` if it has none.
#[must_use]
pub fn text(status: Status) -> &'static str {
    match status {
        Status(2, 1, 5) => "destination address valid",
        // The table's descriptions are worded for failures. Servers also accept mail with codes
        // such as 2.6.0, so every 2.x.x code is described as `success` instead.
        Status(2, _, _) => "success",
        Status(4, 0, 0) => "transient failure",
        Status(_, subject, detail) => DETAILS
            .iter()
            .find(|(s, d, _)| (*s, *d) == (subject, detail))
            .map_or("undefined status", |(_, _, text)| *text),
    }
}

/// Formats a code with its description, as in accounting files: `5.1.1 (bad destination mailbox
/// address)`.
#[must_use]
pub fn labelled(status: Status) -> String {
    format!("{status} ({})", text(status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_the_descriptions_that_consumers_expect() {
        for (status, expected) in [
            (Status(2, 0, 0), "2.0.0 (success)"),
            (Status(2, 1, 5), "2.1.5 (destination address valid)"),
            (Status(2, 6, 0), "2.6.0 (success)"),
            (Status(5, 1, 1), "5.1.1 (bad destination mailbox address)"),
            (Status(4, 4, 1), "4.4.1 (no answer from host)"),
            (Status(5, 0, 0), "5.0.0 (undefined status)"),
            (Status(4, 0, 0), "4.0.0 (transient failure)"),
            (Status(5, 7, 30), "5.7.30 (REQUIRETLS support required)"),
            // Codes that Gmail uses.
            (Status(4, 7, 28), "4.7.28 (mail flood detected)"),
            (Status(5, 7, 26), "5.7.26 (multiple authentication checks failed)"),
            (Status(5, 7, 999), "5.7.999 (undefined status)"),
        ] {
            assert_eq!(labelled(status), expected);
        }
    }

    #[test]
    fn the_table_has_no_duplicates() {
        for (i, (subject, detail, _)) in DETAILS.iter().enumerate() {
            let again = DETAILS[i + 1..].iter().any(|(s, d, _)| (s, d) == (subject, detail));
            assert!(!again, "{subject}.{detail} is listed twice");
        }
    }
}
