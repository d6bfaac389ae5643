//! Processors of bounces and complaints, and the sections inside them.

use super::shorthand::{BOOLEAN, EMAIL, EMAIL_PATTERNS, FILE, IGNORED, PROCESSORS};
use crate::schema::directive::Directive;

/// Lines of both processors.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("deliver-unmatched-email", PROCESSORS, BOOLEAN)
        .default("yes")
        .example("deliver-unmatched-email yes")
        .doc(
            "Deliver mail to the processor's addresses that is no report; otherwise nobody gets it. \
              The default is no when forward-unmatched-to is given.",
        ),
    Directive::new("deliver-matched-email", PROCESSORS, BOOLEAN)
        .default("no")
        .example("deliver-matched-email no")
        .doc(
            "Deliver reports, too, after they were read. Without it a bounce of this server makes \
              no delivery notice to the processor's addresses: it has its row already.",
        ),
    Directive::new("deliver-email", PROCESSORS, IGNORED)
        .moot("deliver-matched-email and deliver-unmatched-email have taken its place")
        .since("3.0")
        .example("deliver-email no")
        .doc("Was what the directives for matched and unmatched mail say now."),
    Directive::new("forward-unmatched-to", PROCESSORS, EMAIL)
        .repeated()
        .example("forward-unmatched-to postmaster@example.com")
        .doc("Who receives mail that is no report, in the place of its recipient."),
    Directive::new("forward-errors-to", PROCESSORS, EMAIL)
        .repeated()
        .example("forward-errors-to postmaster@example.com")
        .doc(
            "Who receives reports that cannot be read. Without it they are delivered, whatever \
              else is said.",
        ),
];

/// Lines of `<email-patterns>`.
pub(super) const PATTERNS: &[Directive] = &[
    Directive::new("body-pattern-file", EMAIL_PATTERNS, FILE)
        .repeated()
        .since("5.0")
        .example("body-pattern-file /etc/convoy/report")
        .doc(
            "File with one expression that is looked for in the text of mail that is no report of \
              a known form. Its named groups find the facts: r (recipient), or (sender), orig \
              (original recipient), diag, action, repMta and remMta in bounces; rcpt, orig \
              (sender), dlvSourceIp, reportedDomainTo and reportedDomainFrom in complaints. The \
              first file that matches counts, and the accounting field format names it. The file \
              is a part of the configuration, like one that is included.",
        ),
    Directive::new("log-match-info", EMAIL_PATTERNS, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("log-match-info no")
        .doc("Log the file whose expression matched, and what it found."),
];
