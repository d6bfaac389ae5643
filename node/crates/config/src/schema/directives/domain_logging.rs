//! `<domain>`: what of a delivery goes to the log, to memory and to the accounting files.

use super::shorthand::{BOOLEAN, COUNT, DOMAIN};
use crate::schema::directive::{Arg, Directive, Kind};

/// Logging and recorded events.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("log-connections", DOMAIN, BOOLEAN)
        .default("no")
        .since("3.0")
        .example("log-connections yes")
        .doc("Log when a connection to the domain's servers begins and ends."),
    Directive::new("log-commands", DOMAIN, BOOLEAN)
        .default("no")
        .since("3.0")
        .example("log-commands no")
        .doc("Log the SMTP dialogue with the domain's servers. Passwords are left out."),
    Directive::new("log-data", DOMAIN, BOOLEAN)
        .default("no")
        .since("3.0")
        .example("log-data no")
        .doc(
            "Log the bytes of messages as they are sent, readable and in hexadecimal. It makes \
              very large logs that hold private mail.",
        ),
    Directive::new("log-resolution", DOMAIN, BOOLEAN)
        .default("no")
        .example("log-resolution no")
        .doc("Log the DNS queries for the domain and their answers."),
    Directive::new("log-transfer-failures", DOMAIN, BOOLEAN)
        .default("no")
        .example("log-transfer-failures yes")
        .doc("Log a warning when a connection breaks while a message is being sent."),
    Directive::new("log-disabled-ips", DOMAIN, BOOLEAN)
        .default("no")
        .since("5.0")
        .example("log-disabled-ips no")
        .doc("Log when a source address of the queue is disabled or enabled again."),
    Directive::new("log-messages", DOMAIN, BOOLEAN)
        .default("no")
        .since("3.0")
        .example("log-messages no")
        .doc(
            "Log a line each time a message was tried: its id, size, sender, first recipient, and \
              how many recipients were delivered, bounced, or will be tried again. In the sections \
              {bounceprocessor} and {feedbackloop} it is about mail that processors have read.",
        ),
    Directive::new("max-events-recorded", DOMAIN, COUNT)
        .default("10")
        .example("max-events-recorded 10")
        .doc(
            "How many recent events of the queue each node keeps in memory for monitoring, 1000 at \
              most. 0 keeps none. While there are 200,000 over all queues, one with a new event \
              keeps 10.",
        ),
    Directive::new("track-recipient-events", DOMAIN, BOOLEAN)
        .default("no")
        .example("track-recipient-events no")
        .doc(
            "Keep the last 50 recipients of the queue that were not delivered, beside its other \
              events. With no, one of each message is among those that max-events-recorded counts.",
        ),
    Directive::new("disable-acct-records", DOMAIN, &[Arg::required("TYPES", Kind::RecordTypes)])
        .since("5.0")
        .example("disable-acct-records t,tq")
        .doc(
            "Write no accounting records of these types for the queue, to any accounting file: d, \
              b, t and tq, or their long names. Other records belong to no queue.",
        ),
];
