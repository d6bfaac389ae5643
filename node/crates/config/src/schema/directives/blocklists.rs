//! Top-level directives for the scheduled blocklist checks of the source addresses.

use super::shorthand::{GLOBAL, LIST, TIME};
use crate::schema::directive::Directive;

pub(super) const TABLE: &[Directive] = &[
    Directive::new("source-blocklists", GLOBAL, LIST)
        .since("convoy 0.3")
        .example("source-blocklists zen.spamhaus.org, bl.spamcop.net")
        .doc(
            "Up to 20 DNS blocklists in which each node looks up its source addresses on a \
             schedule. A listing is logged and exported as a metric, and changes no delivery. \
             Without this directive, no blocklist is queried.",
        ),
    Directive::new("source-blocklist-interval", GLOBAL, TIME)
        .default("1h")
        .since("convoy 0.3")
        .example("source-blocklist-interval 30m")
        .doc(
            "The time between two checks of source-blocklists. A node also checks when it starts \
             and when the lists or its source addresses change.",
        ),
];
