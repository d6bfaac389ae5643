//! Directives that let a configuration work unchanged on every node of a cluster.

use super::shorthand::{DIRECTORY, GLOBAL};
use crate::schema::directive::{Arg, Directive, Kind};

const JOIN: &[Arg] =
    &[Arg::required("HOST:PORT", Kind::Reach), Arg::required("TOKEN-FILE", Kind::Path)];

const INLINE_KEY: &[Arg] = &[
    Arg::required("SELECTOR", Kind::Word),
    Arg::required("DOMAIN", Kind::Word),
    Arg::required("KEY", Kind::Word),
];

pub(super) const TABLE: &[Directive] = &[
    Directive::new("acct-directory", GLOBAL, DIRECTORY)
        .node_local()
        .at_restart()
        .since("convoy 0.2")
        .example("acct-directory /var/log/convoy")
        .doc(
            "Directory against which the relative names of accounting files and of their move-to \
             directories are resolved. The default is the working directory of mtad. With this \
             directive, the nodes of a cluster can share an <acct-file> section and keep its \
             files in different places. Existing files are not moved when the directory changes.",
        ),
    Directive::new("cluster-join", GLOBAL, JOIN)
        .node_local()
        .at_restart()
        .since("convoy 0.2")
        .example("cluster-join mx1.example.com:2526 /etc/convoy/join-token")
        .doc(
            "Join a cluster at startup, through the member at this address and with the token in \
             this file. A node that is already a member ignores the directive and does not read \
             the file. The options --join and --token of mtad take precedence.",
        ),
    Directive::new("domain-key-inline", GLOBAL, INLINE_KEY)
        .repeated()
        .since("convoy 0.2")
        .example("domain-key-inline s2026 example.com MIIEvQIBADANBgkqhkiG9w0BAQEFAASC...")
        .doc(
            "Like domain-key, but the third argument is the private key itself: the Base64 text \
             of an unencrypted PEM file on one line, without its BEGIN and END lines, or an \
             Ed25519 key as Rspamd and dkimpy write it. The key is part of the shared \
             configuration, so every node of a cluster receives it. Like a password, it is hidden \
             in all output unless secrets are requested, and is stored unencrypted in the store \
             and in backups. Keys of domain-key take precedence.",
        ),
];
