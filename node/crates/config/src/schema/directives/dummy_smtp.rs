//! Top-level directives of the dummy SMTP service, a sink that discards all mail and is used for
//! load tests.

use super::shorthand::{ADDRESS, BOOLEAN, FILE, GLOBAL, PORT, WORD};
use crate::schema::directive::{Arg, Directive, Kind};

/// The dummy SMTP service.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("dummy-smtp-ip", GLOBAL, ADDRESS)
        .node_local()
        .since("3.0")
        .example("dummy-smtp-ip 127.0.0.1")
        .doc(
            "Address on which the dummy service listens. By default it is reachable only from \
             this host.",
        ),
    Directive::new("dummy-smtp-port", GLOBAL, PORT)
        .node_local()
        .default("0")
        .since("3.0")
        .example("dummy-smtp-port 2525")
        .doc(
            "Port of the dummy service, an SMTP sink that accepts mail like a receiving server \
             and discards it. 0 disables the service.",
        ),
    Directive::new("dummy-smtp-await-slot", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-await-slot no")
        .doc(
            "Make clients of the dummy service wait for a free connection slot instead of \
             replying 421. The service allows total-max-smtp-in connections, counted separately \
             from those of the real listeners.",
        ),
    Directive::new("dummy-smtp-has-chunking", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-has-chunking no")
        .doc("Offer CHUNKING in the dummy service."),
    Directive::new("dummy-smtp-has-pipelining", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-has-pipelining yes")
        .doc("Offer PIPELINING in the dummy service."),
    Directive::new("dummy-smtp-has-verp", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-has-verp no")
        .doc("Offer VERP in the dummy service."),
    Directive::new("dummy-smtp-has-mailmerge", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-has-mailmerge no")
        .doc(
            "Offer the mail merge commands in the dummy service. Not documented in any PowerMTA \
             guide.",
        ),
    Directive::new(
        "dummy-smtp-latency",
        GLOBAL,
        &[Arg::required("MILLISECONDS", Kind::Integer { min: 0, max: 4294967295 })],
    )
    .default("0")
    .example("dummy-smtp-latency 100")
    .doc(
        "How long the dummy service waits before it replies. Pipelined commands share a single \
         delay.",
    ),
    Directive::new("dummy-smtp-update-stats", GLOBAL, BOOLEAN)
        .default("yes")
        .example("dummy-smtp-update-stats yes")
        .doc("Include the mail that the dummy service accepts in the counts of received mail."),
    Directive::new("dummy-smtp-blacklist", GLOBAL, FILE)
        .overridable()
        .example("dummy-smtp-blacklist /etc/convoy/refused")
        .doc(
            "File of replies with which the dummy service rejects mail, one per line, for example \
             \"random_bounce:550 5.1.1 no such user\". If this directive is not set, built-in \
             replies are used. The directive is not documented in any PowerMTA guide.",
        ),
    Directive::new("dummy-smtp-log-blacklist", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-log-blacklist no")
        .doc("Log the mail that the dummy service rejects. Not documented in any PowerMTA guide."),
    Directive::new("dummy-smtp-blacklist-bounce-method", GLOBAL, WORD)
        .default("random")
        .example("dummy-smtp-blacklist-bounce-method random")
        .doc(
            "How the dummy service chooses the mail to reject. The only method is \"random\". Not \
             documented in any PowerMTA guide.",
        ),
    Directive::new(
        "dummy-smtp-blacklist-bounce-percent",
        GLOBAL,
        &[Arg::required("PERCENT", Kind::Integer { min: 0, max: 100 })],
    )
    .default("0")
    .example("dummy-smtp-blacklist-bounce-percent 5")
    .doc(
        "Percentage of messages that the dummy service rejects. Not documented in any PowerMTA \
         guide.",
    ),
];
