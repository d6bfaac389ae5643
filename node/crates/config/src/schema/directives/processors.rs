//! Directives of the bounce and FBL processors, and of the sections nested in them.

use super::shorthand::{BOOLEAN, EMAIL, EMAIL_PATTERNS, FILE, IGNORED, PROCESSORS};
use crate::schema::directive::Directive;

/// Directives common to both processors.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("deliver-unmatched-email", PROCESSORS, BOOLEAN)
        .default("yes")
        .example("deliver-unmatched-email yes")
        .doc(
            "Deliver mail to the processor's addresses that is not recognised as a bounce or \
             complaint; with no, it is not delivered to its recipient. The default is no if \
             forward-unmatched-to is set.",
        ),
    Directive::new("deliver-matched-email", PROCESSORS, BOOLEAN)
        .default("no")
        .example("deliver-matched-email no")
        .doc(
            "Also deliver recognised bounces and complaints after processing them. With no, this \
             server sends no DSN to the processor's addresses for its own bounces, because they \
             already have an accounting record.",
        ),
    Directive::new("deliver-email", PROCESSORS, IGNORED)
        .moot("it has been replaced by deliver-matched-email and deliver-unmatched-email")
        .since("3.0")
        .example("deliver-email no")
        .doc("In PowerMTA, this directive gave the predecessor of deliver-matched-email and deliver-unmatched-email."),
    Directive::new("forward-unmatched-to", PROCESSORS, EMAIL)
        .repeated()
        .example("forward-unmatched-to postmaster@example.com")
        .doc(
            "Address that receives mail which is not recognised as a bounce or complaint, \
             instead of the original recipient.",
        ),
    Directive::new("forward-errors-to", PROCESSORS, EMAIL)
        .repeated()
        .example("forward-errors-to postmaster@example.com")
        .doc(
            "Address that receives bounces and complaints which cannot be parsed. Without this \
             directive they are delivered to their recipient, regardless of other settings.",
        ),
];

/// Directives of `<email-patterns>`.
pub(super) const PATTERNS: &[Directive] = &[
    Directive::new("body-pattern-file", EMAIL_PATTERNS, FILE)
        .repeated()
        .since("5.0")
        .example("body-pattern-file /etc/convoy/report")
        .doc(
            "File with one regular expression that is matched against mail which is not a bounce \
             or complaint in a known format. Its named groups capture the fields: r (recipient), \
             or (sender), orig (original recipient), diag, action, repMta and remMta for \
             bounces; rcpt, orig (sender), dlvSourceIp, reportedDomainTo and reportedDomainFrom \
             for complaints. The first file that matches applies, and its name is written to the \
             accounting field format. Like an included file, the file is part of the \
             configuration.",
        ),
    Directive::new("log-match-info", EMAIL_PATTERNS, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("log-match-info no")
        .doc("Log which pattern file matched and what it captured."),
];
