//! Top-level directives for the webhooks that `mtactl webhook` and the REST API manage.

use super::shorthand::{FILE, GLOBAL, TIME_OR_NEVER};
use crate::schema::directive::{Arg, Directive, Kind};

const EVENTS: &[Arg] = &[Arg::required("N", Kind::Integer { min: 1, max: 100_000_000 })];

/// Where webhooks may post to, and the limits of their backlogs.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("webhook-allow-network", GLOBAL, &[Arg::required("CIDR", Kind::Network)])
        .repeated()
        .since("convoy 0.3")
        .example("webhook-allow-network 10.20.0.0/16")
        .doc(
            "A network that the webhooks of all tenants may post to, although its addresses are \
             not public or belong to a node. Tenants can then send POST requests to every port in \
             it. Global webhooks may post to any address.",
        ),
    Directive::new("webhook-ca-file", GLOBAL, FILE)
        .overridable()
        .since("convoy 0.3")
        .example("webhook-ca-file /etc/convoy/webhook-ca.pem")
        .doc(
            "PEM file with the CA certificates that verify the endpoints of mtactl webhook, in \
             place of the system's CAs.",
        ),
    Directive::new("webhook-max-backlog", GLOBAL, EVENTS)
        .default("10000000")
        .since("convoy 0.3")
        .example("webhook-max-backlog 100000")
        .doc(
            "The most records that may wait for one endpoint of mtactl webhook. Beyond it, the \
             oldest are dropped and counted.",
        ),
    Directive::new("webhook-max-backlog-age", GLOBAL, TIME_OR_NEVER)
        .default("never")
        .since("convoy 0.3")
        .example("webhook-max-backlog-age 8h")
        .doc(
            "How long a record may wait for an endpoint of mtactl webhook, at least 1s. A batch is \
             dropped and counted when all of its records are older. Records wait in the message \
             history, so history-max-size and a written history-max-age limit the backlog too.",
        ),
];
