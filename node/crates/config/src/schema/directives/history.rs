//! Top-level directives of the message history and of the reports.

use super::shorthand::{BOOLEAN, GLOBAL, SIZE, TIME};
use crate::schema::directive::Directive;

/// Whether the history is kept, and its limits.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("history", GLOBAL, BOOLEAN)
        .default("yes")
        .since("convoy 0.2")
        .example("history yes")
        .doc(
            "Keep the replicated message history, which mtactl history searches and from which \
             the traffic charts are drawn. Turning it off deletes it.",
        ),
    Directive::new("history-max-age", GLOBAL, TIME)
        .default("7d")
        .since("convoy 0.2")
        .example("history-max-age 30d")
        .doc(
            "How long the history keeps a record, at least 1s. A record may stay a sixteenth of \
             this time longer, plus the length of any outage of the cluster. Unless this directive \
             is written, the history also keeps everything from the oldest record that waits for \
             an enabled webhook.",
        ),
    Directive::new("history-max-size", GLOBAL, SIZE)
        .since("convoy 0.2")
        .example("history-max-size 20G")
        .doc(
            "The size of the history before compression, at least 1M. Beyond it, the oldest \
             records are removed. Each replica of the accounting group has a copy in its spool. \
             The default is 4G, or a tenth of the size of the spool's file system if that is less.",
        ),
    Directive::new("report-retention", GLOBAL, TIME)
        .default("397d")
        .since("convoy 0.5")
        .example("report-retention 90d")
        .doc(
            "How long the figures of mtactl report are kept, from 1d to 397d, rounded up to whole \
             days. A shorter time deletes the older figures. They are kept with history no as \
             well.",
        ),
];
