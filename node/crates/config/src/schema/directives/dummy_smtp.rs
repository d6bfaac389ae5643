//! Top level: a second SMTP port that throws all mail away, for rehearsals under load.

use super::shorthand::{ADDRESS, BOOLEAN, FILE, GLOBAL, PORT, WORD};
use crate::schema::directive::{Arg, Directive, Kind};

/// The dummy SMTP service.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("dummy-smtp-ip", GLOBAL, ADDRESS)
        .node_local()
        .since("3.0")
        .example("dummy-smtp-ip 127.0.0.1")
        .doc("Address of the dummy service. Without one it can be reached from this machine alone."),
    Directive::new("dummy-smtp-port", GLOBAL, PORT)
        .node_local()
        .default("0")
        .since("3.0")
        .example("dummy-smtp-port 2525")
        .doc(
            "Port of the dummy service, which takes mail like a receiving server and throws it \
             away; 0 switches it off.",
        ),
    Directive::new("dummy-smtp-await-slot", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-await-slot no")
        .doc(
            "Let clients of the dummy service wait for a free connection instead of answering 421. \
             It has as many as total-max-smtp-in says, and takes none from the real listeners.",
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
        .doc("Offer the mail merge commands in the dummy service. In no guide."),
    Directive::new(
        "dummy-smtp-latency",
        GLOBAL,
        &[Arg::required("MILLISECONDS", Kind::Integer { min: 0, max: 4294967295 })],
    )
    .default("0")
    .example("dummy-smtp-latency 100")
    .doc("How long the dummy service waits before it answers, once for commands sent together."),
    Directive::new("dummy-smtp-update-stats", GLOBAL, BOOLEAN)
        .default("yes")
        .example("dummy-smtp-update-stats yes")
        .doc("Count what the dummy service accepts in the statistics of received mail."),
    Directive::new("dummy-smtp-blacklist", GLOBAL, FILE)
        .overridable()
        .example("dummy-smtp-blacklist /etc/convoy/refused")
        .doc(
            "File of replies with which the dummy service refuses mail, one a line: \
             random_bounce:550 5.1.1 no such user. Without it there are some built in. In no guide.",
        ),
    Directive::new("dummy-smtp-log-blacklist", GLOBAL, BOOLEAN)
        .default("no")
        .example("dummy-smtp-log-blacklist no")
        .doc("Log what the dummy service refuses. In no guide."),
    Directive::new("dummy-smtp-blacklist-bounce-method", GLOBAL, WORD)
        .default("random")
        .example("dummy-smtp-blacklist-bounce-method random")
        .doc("How the dummy service chooses what to refuse: by chance. In no guide."),
    Directive::new(
        "dummy-smtp-blacklist-bounce-percent",
        GLOBAL,
        &[Arg::required("PERCENT", Kind::Integer { min: 0, max: 100 })],
    )
    .default("0")
    .example("dummy-smtp-blacklist-bounce-percent 5")
    .doc("What share of messages the dummy service refuses. In no guide."),
];
