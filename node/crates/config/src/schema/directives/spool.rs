//! `spool` and pickup directories.

use super::shorthand::{BOOLEAN, DIRECTORY, GLOBAL, IGNORED, SIZE, SPOOL};
use crate::schema::directive::{Arg, Directive, Kind};

const ONE_STORE: &str = "messages are in one store, and have no files of their own";

/// The spool at the top level, and pickup.
pub(super) const GLOBAL_LINES: &[Directive] = &[
    Directive::new("spool", GLOBAL, DIRECTORY)
        .node_local()
        .default("/var/spool/convoy")
        .at_restart()
        .since("3.0")
        .example("spool /var/spool/convoy")
        .doc(
            "Directory of the store in which queued messages and the replicated log are kept. The \
              same directive exists as a section with more settings, which comes first. Convoy has \
              one store: of several lines the last counts, of several sections the first, and the \
              others are warned about.",
        ),
    Directive::new("spool-delete-corrupted", GLOBAL, BOOLEAN)
        .node_local()
        .default("no")
        .moot(ONE_STORE)
        .example("spool-delete-corrupted no")
        .doc("Was the choice to delete damaged spool files instead of keeping them."),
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
        "Old form of min-free-space in a spool section, which comes first where both are \
              given. The number counts megabytes.",
    ),
    Directive::new("spool-max-recipients", GLOBAL, &[Arg::required("N or auto", Kind::Word)])
        .node_local()
        .at_restart()
        .default("auto")
        .example("spool-max-recipients auto")
        .doc(
            "From how many queued recipients on MAIL is answered 452. What counts is what the node \
              has in its store, be it for itself or as a copy of another node's; it is counted \
              once a second. auto and 0 set no limit: memory does not grow with the queue.",
        ),
    Directive::new("sync-msg-create", GLOBAL, BOOLEAN)
        .node_local()
        .default("yes")
        .since("3.0")
        .moot(
            "a message is acknowledged only when it is on stable storage, and that cannot be \
              switched off",
        )
        .example("sync-msg-create no")
        .doc("Was the choice to force a message to disk before its reception is acknowledged."),
    Directive::new("sync-msg-update", GLOBAL, BOOLEAN)
        .node_local()
        .default("yes")
        .since("3.0")
        .moot(
            "every change of a message's state is on stable storage, and that cannot be switched \
              off",
        )
        .example("sync-msg-update no")
        .doc("Was the choice to force each change of a message's state to disk."),
    Directive::new(
        "pickup",
        GLOBAL,
        &[Arg::required("DIRECTORY", Kind::Path), Arg::required("BAD-DIRECTORY", Kind::Path)],
    )
    .node_local()
    .since("3.0")
    .example("pickup /var/spool/convoy/pickup /var/spool/convoy/bad")
    .doc(
        "Directory out of which messages are taken, and the one to which files go that hold none; \
              the log says why. Whoever may write to the first one may send mail to anybody. A \
              file is written elsewhere or under a name that begins with a dot, and then renamed; \
              one that still changes is left alone. It begins with a line x-sender: ADDRESS and a \
              line x-receiver: ADDRESS for each recipient, then comes the message, whose headers \
              x-sender-override, x-envid and x-job count as well. Or it holds the SMTP commands \
              HELO, EHLO, MAIL, RCPT and DATA for one message, or those of a mail merge, XMRG, \
              XACK, XDFN and XPRT. A file is removed when its message is stored, and stays while \
              none can be. Settings are those of <source {pickup}>.",
    ),
    Directive::new("pickup-remove-dot", GLOBAL, BOOLEAN)
        .node_local()
        .default("no")
        .example("pickup-remove-dot no")
        .doc(
            "Remove one dot from lines of pickup files that begin with two, for programs that \
              write files as they would send them. In files with SMTP commands that is always \
              done.",
        ),
    Directive::new("pickup-retry-interval", GLOBAL, IGNORED)
        .node_local()
        .since("3.0")
        .moot("the interval has had no effect in any version that still documents it")
        .example("pickup-retry-interval 10s")
        .doc("Was the interval at which the pickup directory was read."),
];

/// Lines of `<spool DIRECTORY>`.
pub(super) const SECTION: &[Directive] = &[
    Directive::new("min-free-space", SPOOL, SIZE)
        .at_restart()
        .default("0")
        .example("min-free-space 2G")
        .doc(
            "Accept no more mail while the file system of the store has less free space than \
              this; MAIL is answered 452. The store keeps in any case the room that it \
              needs to write what it holds in memory.",
        ),
    Directive::new("delete-file-holders", SPOOL, BOOLEAN)
        .default("no")
        .moot(ONE_STORE)
        .example("delete-file-holders no")
        .doc("Was the choice to delete spool files that are no longer needed."),
    Directive::new("deliver-only", SPOOL, BOOLEAN)
        .default("no")
        .moot("the nodes of a cluster hold what is in each other's spools, and go on by themselves")
        .example("deliver-only yes")
        .doc(
            "Was the way to deliver what is in the spool of a machine that died, without writing \
              anything new into it.",
        ),
    Directive::new(
        "priority",
        SPOOL,
        &[Arg::required("PRIORITY", Kind::Integer { min: 1, max: 100 })],
    )
    .default("1")
    .moot("there is one store")
    .example("priority 1")
    .doc("Was which of several spools to prefer for new messages."),
];
