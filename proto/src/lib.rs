//! Convoy's protocol buffers, and the machine-readable formats of admin responses: JSON trees, XML
//! and `key="value"` lines.
//!
//! Each protobuf package is one module. `bytes` fields are [`bytes::Bytes`], so that a message body
//! received in a frame is not copied.

pub mod advice;
pub mod backup_file;
pub mod csv_cell;
pub mod diversion;
pub mod dom;
pub mod format;
pub mod idn;
pub mod obstacles;
pub mod powermta;
pub mod shaping_text;
pub mod status_text;
#[doc(hidden)]
pub mod suggestion;
pub mod tree;
pub mod wildcard;
pub mod xml;

mod escape;

/// The profile that this build used for profile-guided optimisation (`deploy/profile`). Development
/// builds have none.
pub const PROFILE: Option<&str> = option_env!("CONVOY_PROFILE");

/// The encoded `FileDescriptorSet` of these packages, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("../released.bin");

/// Maximum size of a backup file, without its suppression lists.
pub const MAX_BACKUP_BYTES: usize = 256 << 20;

/// Maximum size of the message in a preflight check. The request then fits gRPC's limit of 4 MiB.
pub const MAX_PREFLIGHT_BYTES: usize = 4_000_000;

/// The packages under their full names, by which the generated code refers to them.
#[allow(unreachable_pub, reason = "the public modules are re-exported below")]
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
        objects: "convoy.objects.v1",
        peer: "convoy.peer.v1",
        repeats: "convoy.repeats.v1",
        shaping: "convoy.shaping.v1",
        storage: "convoy.storage.v1",
        submission: "convoy.submission.v1",
    }
}

/// `convoy.accounting.v1`: accounting rows sent to the collector, and the state of the accounting
/// group.
pub use convoy::accounting::v1 as accounting;
/// `convoy.admin.v1`: the admin API that `mtactl` calls.
pub use convoy::admin::v1 as admin;
/// `convoy.backup.v1`: backups of the replicated state.
pub use convoy::backup::v1 as backup;
/// `convoy.egress.v1`: tunnels for connections whose source address is on another node.
pub use convoy::egress::v1 as egress;
/// `convoy.indoubt.v1`: in-doubt deliveries, whose result is not known yet.
pub use convoy::indoubt::v1 as indoubt;
/// `convoy.join.v1`: the protocol by which a new node joins a cluster.
pub use convoy::join::v1 as join;
/// `convoy.limits.v1`: leases with which nodes share cluster-wide limits.
pub use convoy::limits::v1 as limits;
/// `convoy.objects.v1`: tenants, credentials, DKIM keys and suppression lists, and their API.
pub use convoy::objects::v1 as objects;
/// `convoy.peer.v1`: Raft and commands between nodes.
pub use convoy::peer::v1 as peer;
/// `convoy.repeats.v1`: deduplication of submissions that clients retry at another node.
pub use convoy::repeats::v1 as repeats;
/// `convoy.shaping.v1`: the controllers of adaptive shaping.
pub use convoy::shaping::v1 as shaping;
/// `convoy.storage.v1`: the formats of stored data and Raft log entries.
pub use convoy::storage::v1 as storage;
/// `convoy.submission.v1`: submission of mail over gRPC.
pub use convoy::submission::v1 as submission;
