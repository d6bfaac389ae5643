//! Directives for the spool and the pickup directory.

use super::shorthand::{BOOLEAN, DIRECTORY, GLOBAL, IGNORED, SIZE, SPOOL};
use crate::schema::directive::{Arg, Directive, Kind};

const ONE_STORE: &str = "messages are kept in a single store, not in individual files";

/// Top-level spool and pickup directives.
pub(super) const GLOBAL_LINES: &[Directive] = &[
    Directive::new("spool", GLOBAL, DIRECTORY)
        .node_local()
        .default("/var/spool/convoy")
        .at_restart()
        .since("3.0")
        .example("spool /var/spool/convoy")
        .doc(
            "Directory of the store that holds queued messages and the replicated log. The \
             directive also exists as a section with more settings, which takes precedence. Convoy \
             has a single store. If there are several spool directives, the last directive \
             applies; if there are several <spool> sections, the first section applies. Convoy \
             warns about those that it ignores.",
        ),
    Directive::new("spool-delete-corrupted", GLOBAL, BOOLEAN)
        .node_local()
        .default("no")
        .moot(ONE_STORE)
        .example("spool-delete-corrupted no")
        .doc("In PowerMTA, this directive deleted corrupted spool files instead of keeping them."),
    Directive::new(
        "spool-min-free-space",
        GLOBAL,
        &[Arg::required("MEGABYTES", Kind::Integer { min: 0, max: 4294967295 })],
    )
    .node_local()
    .at_restart()
    .default("0")
    .since("3.0")
    .example("spool-min-free-space 500")
    .doc(
        "Legacy form of the min-free-space directive of the <spool> section. The value is in \
         megabytes. If both directives are set, min-free-space takes precedence.",
    ),
    Directive::new("spool-max-recipients", GLOBAL, &[Arg::required("N or auto", Kind::Word)])
        .node_local()
        .at_restart()
        .default("auto")
        .example("spool-max-recipients auto")
        .doc(
            "Reply 452 to MAIL once this many recipients are queued. The count covers everything \
             in the node's store, including replicas held for other nodes, and is updated once a \
             second. The values \"auto\" and 0 mean no limit, since memory use does not grow with \
             the queue.",
        ),
    Directive::new("sync-msg-create", GLOBAL, BOOLEAN)
        .node_local()
        .default("yes")
        .since("3.0")
        .moot(
            "a message is always on stable storage before it is acknowledged, and this cannot be \
             disabled",
        )
        .example("sync-msg-create no")
        .doc("In PowerMTA, this directive flushed a message to disk before acknowledging it."),
    Directive::new("sync-msg-update", GLOBAL, BOOLEAN)
        .node_local()
        .default("yes")
        .since("3.0")
        .moot(
            "every change of a message's state is written to stable storage, and this cannot be \
             disabled",
        )
        .example("sync-msg-update no")
        .doc("In PowerMTA, this directive flushed each change of a message's state to disk."),
    Directive::new(
        "pickup",
        GLOBAL,
        &[Arg::required("DIRECTORY", Kind::Path), Arg::required("BAD-DIRECTORY", Kind::Path)],
    )
    .node_local()
    .since("3.0")
    .example("pickup /var/spool/convoy/pickup /var/spool/convoy/bad")
    .doc(
        "The first argument is the pickup directory, from which message files are imported. The \
         second argument is the directory to which invalid files are moved; the log says why each \
         file is invalid. Any user who can write to the pickup directory can send mail to any \
         address. Write each file elsewhere, or under a name that begins with a dot, and then \
         rename it; a file that is still changing is skipped. A file begins with a line \
         \"x-sender: ADDRESS\" and one line \"x-receiver: ADDRESS\" for each recipient, followed \
         by the message. The message's x-sender-override, x-envid and x-job headers are also \
         processed. Alternatively, a file contains the SMTP commands HELO, EHLO, MAIL, RCPT and \
         DATA for one message, or the mail merge commands XMRG, XACK, XDFN and XPRT. A file is \
         deleted once its message is stored, and stays in the pickup directory while Convoy is \
         unable to store messages. The settings of <source {pickup}> apply.",
    ),
    Directive::new("pickup-remove-dot", GLOBAL, BOOLEAN)
        .node_local()
        .default("no")
        .example("pickup-remove-dot no")
        .doc(
            "Undo dot-stuffing in pickup files: remove one dot from lines that begin with two \
             dots. Use this directive for programs that write files as they would send them over \
             SMTP. In files that contain SMTP commands, dot-stuffing is always undone, regardless \
             of this setting.",
        ),
    Directive::new("pickup-retry-interval", GLOBAL, IGNORED)
        .node_local()
        .since("3.0")
        .moot("the interval has no effect in any PowerMTA version that still documents it")
        .example("pickup-retry-interval 10s")
        .doc(
            "In PowerMTA, this directive gave the interval at which the pickup directory was \
             scanned.",
        ),
];

/// Directives of `<spool DIRECTORY>`.
pub(super) const SECTION: &[Directive] = &[
    Directive::new("min-free-space", SPOOL, SIZE)
        .at_restart()
        .default("0")
        .example("min-free-space 2G")
        .doc(
            "Stop accepting mail while the store's file system has less free space than this; \
             MAIL gets a 452 reply. Regardless of this setting, the store keeps a reserve for \
             its own work and for the results of queued mail.",
        ),
    Directive::new("delete-file-holders", SPOOL, BOOLEAN)
        .default("no")
        .moot(ONE_STORE)
        .example("delete-file-holders no")
        .doc("In PowerMTA, this directive deleted spool files that were no longer needed."),
    Directive::new("deliver-only", SPOOL, BOOLEAN)
        .default("no")
        .moot("the nodes of a cluster replicate each other's spools and fail over automatically")
        .example("deliver-only yes")
        .doc(
            "In PowerMTA, this directive marked a spool, such as that of a failed machine, whose \
             mail was delivered but to which no new mail was written.",
        ),
    Directive::new(
        "priority",
        SPOOL,
        &[Arg::required("PRIORITY", Kind::Integer { min: 1, max: 100 })],
    )
    .default("1")
    .moot("there is only one store")
    .example("priority 1")
    .doc("In PowerMTA, this directive set which of several spools was preferred for new messages."),
];
