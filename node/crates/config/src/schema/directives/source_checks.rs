//! `<source>`: checks of SPF, DKIM and reverse DNS of inbound mail.

use super::shorthand::{BOOLEAN, COUNT, IGNORED, SOURCE};
use crate::schema::directive::Directive;

/// Sender checks and what follows from them.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("check-dkim-inbound", SOURCE, BOOLEAN)
        .default("no")
        .example("check-dkim-inbound no")
        .doc(
            "Verify the DKIM signatures of inbound mail and write the results to an \
              Authentication-Results header. Nothing is refused for them. Mail merges are not \
              looked at.",
        ),
    Directive::new("trace-dkim-check", SOURCE, BOOLEAN)
        .default("no")
        .example("trace-dkim-check no")
        .doc(
            "Tell what the DKIM check asked the DNS: in the log, and in an X-DNS-Trace \
              header.",
        ),
    Directive::new("check-spf-inbound", SOURCE, BOOLEAN)
        .default("no")
        .example("check-spf-inbound no")
        .doc(
            "Check the client's address by SPF against the policy of the sender's domain, \
              before MAIL is answered, and write the result to an Authentication-Results \
              header. The reject-spf-check lines say who is refused.",
        ),
    Directive::new("trace-spf-check", SOURCE, BOOLEAN)
        .default("no")
        .example("trace-spf-check no")
        .doc("Tell what the SPF check asked the DNS: in the log, and in an X-DNS-Trace header."),
    Directive::new("check-spf-inbound-best-guess", SOURCE, IGNORED)
        .since("3.0")
        .moot(
            "a guess at a policy that a domain did not publish is not SPF; the guide itself \
              advises against it",
        )
        .example("check-spf-inbound-best-guess no")
        .doc("Was an SPF check with a guessed policy for domains without one."),
    Directive::new("check-spf-inbound-max-void-lookups", SOURCE, COUNT)
        .default("2")
        .since("5.0")
        .example("check-spf-inbound-max-void-lookups 2")
        .doc(
            "How many DNS queries without a result an SPF check may make; one more, and it \
              ends in a permanent error.",
        ),
    Directive::new("reject-spf-check-temperror", SOURCE, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("reject-spf-check-temperror yes")
        .doc("Answer MAIL with 451 4.4.3 when the SPF check ended in a temporary error."),
    Directive::new("reject-spf-check-permerror", SOURCE, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("reject-spf-check-permerror yes")
        .doc(
            "Answer MAIL with 550 5.7.24 when the SPF policy of the sender's domain cannot be \
              used.",
        ),
    Directive::new("reject-spf-check-fail", SOURCE, BOOLEAN)
        .default("yes")
        .since("5.0")
        .example("reject-spf-check-fail yes")
        .doc(
            "Answer MAIL with 550 5.7.23 when the SPF policy says that the client may not \
              send for the domain.",
        ),
    Directive::new("check-iprev-inbound", SOURCE, BOOLEAN)
        .default("no")
        .example("check-iprev-inbound no")
        .doc(
            "Check that the client's address has a name in reverse DNS which leads back to \
              the address, before MAIL is answered, and write the result to an \
              Authentication-Results header.",
        ),
    Directive::new("trace-iprev-check", SOURCE, BOOLEAN)
        .default("no")
        .example("trace-iprev-check no")
        .doc(
            "Tell what the reverse DNS check asked the DNS: in the log, and in an X-DNS-Trace \
              header.",
        ),
    Directive::new("reject-iprev-check-temperror", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("reject-iprev-check-temperror no")
        .doc(
            "Answer MAIL with 451 4.4.3 when the reverse DNS check ended in a temporary \
              error.",
        ),
    Directive::new("reject-iprev-check-permerror", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("reject-iprev-check-permerror no")
        .doc(
            "Answer MAIL with 550 5.7.25 when the client's address has no name in reverse \
              DNS.",
        ),
    Directive::new("reject-iprev-check-fail", SOURCE, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("reject-iprev-check-fail no")
        .doc(
            "Answer MAIL with 550 5.7.25 when no name of the client in reverse DNS leads back \
              to its address.",
        ),
    Directive::new("check-mfrom-inbound", SOURCE, BOOLEAN)
        .default("no")
        .since("3.0")
        .example("check-mfrom-inbound no")
        .doc(
            "Check the envelope sender as check-spf-inbound does, and refuse nobody for it. \
              Was a check by Sender ID, which asked for the same policies.",
        ),
    Directive::new("broken-auth-clients", SOURCE, BOOLEAN)
        .default("no")
        .since("3.0")
        .moot(
            "authentication is always announced in the standard form, which all clients know \
              today",
        )
        .example("broken-auth-clients no")
        .doc(
            "Was a second form of announcing authentication, for clients that did not know the \
              standard one.",
        ),
];
