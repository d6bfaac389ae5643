//! The directive for the key that protects replicated private keys.

use super::shorthand::{FILE, GLOBAL};
use crate::schema::directive::Directive;

/// The sealing key.
pub(super) const TABLE: &[Directive] = &[Directive::new("sealing-key-file", GLOBAL, FILE)
    .node_local()
    .since("convoy 0.2")
    .example("sealing-key-file /etc/convoy/sealing.key")
    .doc(
        "File with the key that encrypts the private keys of mtactl dkim create and mtactl dkim \
         import, and those of ACME. Generate it with openssl rand -base64 32, and copy it to \
         every node. The key is neither in the store nor in a backup, so keep a copy of it. The \
         file may hold up to 16 keys, one per line: the first one encrypts, and all of them \
         decrypt. The file is read at startup and at each reload.",
    )];
