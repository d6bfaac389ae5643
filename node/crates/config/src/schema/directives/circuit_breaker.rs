//! Directives of `<circuit-breaker>`.

use super::shorthand::{LIST, TIME};
use crate::schema::directive::{Arg, Directive, Kind, Scope};

const BREAKER: &[Scope] = &[Scope::CircuitBreaker];
const PERCENT: &[Arg] = &[Arg::required("PERCENT", Kind::Special)];

/// What a rule counts, when it trips and what it does then.
pub(super) const TABLE: &[Directive] = &[
    Directive::new(
        "applies-to",
        BREAKER,
        &[Arg::required("SUBJECT", Kind::Choice(&["job", "tenant"]))],
    )
    .default("job")
    .since("convoy 0.2")
    .example("applies-to tenant")
    .doc(
        "Whether the rule judges and pauses each job or each tenant. Jobs of different \
             tenants are separate even if they have the same name. A rule for jobs ignores mail \
             without a job, and a rule for tenants ignores mail without a tenant.",
    ),
    Directive::new("max-hard-bounce-rate", BREAKER, PERCENT)
        .since("convoy 0.2")
        .example("max-hard-bounce-rate 5%")
        .doc(
            "Trip if more than this share of the recipients bounce because their mailbox or \
             domain does not exist or is closed. Verified asynchronous bounces count too.",
        ),
    Directive::new("max-block-rate", BREAKER, PERCENT)
        .since("convoy 0.2")
        .example("max-block-rate 10%")
        .doc(
            "Trip if servers permanently reject more than this share of the recipients for spam, \
             a virus or their policy. Verified asynchronous bounces count too; deferrals do not.",
        ),
    Directive::new("max-complaint-rate", BREAKER, PERCENT)
        .since("convoy 0.2")
        .example("max-complaint-rate 0.3%")
        .doc(
            "Trip if a <feedback-loop-processor> receives verified complaints from more than this \
             share of the recipients.",
        ),
    Directive::new("max-deferral-rate", BREAKER, PERCENT)
        .since("convoy 0.3")
        .example("max-deferral-rate 30%")
        .doc(
            "Trip if servers defer more than this share of the recipients at their first attempt \
             because of the sender, its message or its list. Greylisting, full mailboxes and \
             limits of a connection or a source address do not count.",
        ),
    Directive::new("window", BREAKER, TIME)
        .default("1h")
        .since("convoy 0.2")
        .example("window 1d")
        .doc(
            "The rule judges the mail that was sent within this time, from 10s to 7d. Mail may \
             count for a twentieth of this time longer. A bounce or complaint about older mail is \
             ignored.",
        ),
    Directive::new(
        "min-recipients",
        BREAKER,
        &[Arg::required("N", Kind::Integer { min: 1, max: 1_000_000_000 })],
    )
    .default("1000")
    .since("convoy 0.2")
    .example("min-recipients 500")
    .doc(
        "The rule does not trip before this many recipients of the job or tenant were delivered \
         or rejected within the window, in the whole cluster. For max-deferral-rate, this many \
         must have had their first attempt.",
    ),
    Directive::new(
        "trip-action",
        BREAKER,
        &[Arg::required("ACTION", Kind::Choice(&["pause", "notify"]))],
    )
    .default("pause")
    .since("convoy 0.2")
    .example("trip-action notify")
    .doc(
        "With pause, the job or tenant is paused until an operator resumes it. With notify, \
             its mail is still sent, and the trip is only reported, once per window.",
    ),
    Directive::new("trip-notify", BREAKER, LIST)
        .since("convoy 0.2")
        .example("trip-notify ops@example.com")
        .doc(
            "The addresses that get an email when the rule trips. An address without a domain is \
             at this host.",
        ),
    Directive::new(
        "exempt-job",
        BREAKER,
        &[Arg::required("JOB", Kind::Word), Arg::optional("TENANT", Kind::Word)],
    )
    .repeated()
    .since("convoy 0.2")
    .example("exempt-job reactivation-* acme")
    .doc(
        "A rule for jobs does not count the jobs that match this pattern, where * matches \
         any characters and case is ignored. TENANT confines the exemption to the matching \
         tenants; without it, any sender can get the exemption by naming its job accordingly.",
    ),
    Directive::new("exempt-tenant", BREAKER, &[Arg::required("TENANT", Kind::Word)])
        .repeated()
        .since("convoy 0.2")
        .example("exempt-tenant billing")
        .doc(
            "The rule does not count the mail of the tenants that match this pattern, where * \
             matches any characters.",
        ),
];
