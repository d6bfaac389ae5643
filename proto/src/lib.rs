//! Protocol buffers of Convoy, and how answers of its administration are written for programs: as
//! trees of keys, as XML, and as lines.
//!
//! The protocol buffers are one module per package. `bytes` fields are [`bytes::Bytes`], so that a body that came in a frame
//! is not copied.

pub mod dom;
pub mod format;
pub mod tree;
pub mod wildcard;
pub mod xml;

/// Which profile of a node at work the compiler had (`deploy/profile`). Development builds have none.
pub const PROFILE: Option<&str> = option_env!("CONVOY_PROFILE");

/// The largest backup file.
pub const MAX_BACKUP_BYTES: usize = 256 << 20;

/// The packages by their names, as generated code refers to them.
#[allow(unreachable_pub, reason = "what is meant for others is named below")]
mod convoy {
    macro_rules! packages {
        ($($name:ident: $package:literal,)*) => {
            $(pub mod $name {
                #[allow(
                    clippy::all,
                    clippy::use_self,
                    unreachable_pub,
                    unused_qualifications,
                    reason = "generated code"
                )]
                pub mod v1 {
                    tonic::include_proto!($package);
                }
            })*
        };
    }

    packages! {
        accounting: "convoy.accounting.v1",
        admin: "convoy.admin.v1",
        backup: "convoy.backup.v1",
        egress: "convoy.egress.v1",
        indoubt: "convoy.indoubt.v1",
        join: "convoy.join.v1",
        limits: "convoy.limits.v1",
        peer: "convoy.peer.v1",
        repeats: "convoy.repeats.v1",
        storage: "convoy.storage.v1",
    }
}

/// `convoy.accounting.v1`: rows on their way to the collector, and what its group keeps.
pub use convoy::accounting::v1 as accounting;
/// `convoy.admin.v1`: what `mtactl` asks of a node.
pub use convoy::admin::v1 as admin;
/// `convoy.backup.v1`: backups of the replicated state.
pub use convoy::backup::v1 as backup;
/// `convoy.egress.v1`: connections from source addresses that exist on another node.
pub use convoy::egress::v1 as egress;
/// `convoy.indoubt.v1`: attempts whose result is not known yet.
pub use convoy::indoubt::v1 as indoubt;
/// `convoy.join.v1`: how a new node becomes a member.
pub use convoy::join::v1 as join;
/// `convoy.limits.v1`: leases of limits between nodes.
pub use convoy::limits::v1 as limits;
/// `convoy.peer.v1`: Raft and commands between nodes.
pub use convoy::peer::v1 as peer;
/// `convoy.repeats.v1`: submissions that clients may repeat at another node.
pub use convoy::repeats::v1 as repeats;
/// `convoy.storage.v1`: what a node keeps on disk and carries in log entries.
pub use convoy::storage::v1 as storage;
