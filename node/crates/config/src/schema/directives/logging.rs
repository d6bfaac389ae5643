//! Top-level directives for the log file.

use super::shorthand::{BOOLEAN, COUNT, FILE, GLOBAL};
use crate::schema::directive::{Arg, Directive, Kind};

/// Where the log goes and how long it is kept.
pub(super) const TABLE: &[Directive] = &[
    Directive::new("log-file", GLOBAL, FILE)
        .node_local()
        .since("3.0")
        .example("log-file /var/log/convoy/log")
        .doc(
            "Path of the log file. If this directive is not set, Convoy logs to standard error, \
             whereas PowerMTA would refuse to start.",
        ),
    Directive::new(
        "log-format",
        GLOBAL,
        &[Arg::required("FORMAT", Kind::Choice(&["text", "json"]))],
    )
    .node_local()
    .default("text")
    .since("convoy 0.2")
    .example("log-format json")
    .doc(
        "Format of the log. With text, a line has the local time and the message. With json, \
             it is a JSON object with the keys time, level and message. Convoy's fail2ban filter \
             matches only the text format.",
    ),
    Directive::new("log-rotate", GLOBAL, COUNT)
        .node_local()
        .default("8")
        .example("log-rotate 14")
        .doc(
            "Number of old log files to keep. Old files are named with a numeric suffix, and files \
             beyond this number are deleted. The value 0 disables rotation. Unlike Convoy, \
             PowerMTA includes the current file in this number.",
        ),
    Directive::new("log-auto-rotation", GLOBAL, BOOLEAN)
        .node_local()
        .default("yes")
        .example("log-auto-rotation yes")
        .doc("Rotate the log at midnight, local time."),
    Directive::new("log-file-world-readable", GLOBAL, BOOLEAN)
        .node_local()
        .default("no")
        .example("log-file-world-readable no")
        .doc(
            "Create log files that every user on the host can read. If set to no, only the owner \
             and the group can read them.",
        ),
];
