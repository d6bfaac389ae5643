//! The messages and services of `proto/convoy/`, with the methods and the formats of output that the
//! node and `mtactl` share.
//!
//! Each protobuf package is one module. `bytes` fields are [`bytes::Bytes`], so that a message body
//! received in a frame is not copied.

pub mod advice;
pub mod backup_file;
pub mod csv_cell;
pub mod diversion;
pub mod dom;
pub mod finding;
pub mod format;
pub mod idn;
pub mod labels;
pub mod normalize_reply;
pub mod obstacles;
pub mod pauses;
pub mod powermta;
pub mod sections;
pub mod shaping_text;
pub mod status_text;
pub mod suggestion;
pub mod tenant_lists;
pub mod text_codec;
pub mod tree;
pub mod wildcard;
pub mod xml;

mod delay_text;
mod escape;
mod event_type;
mod filter_codec;
mod key_scope;
mod listed_controller;
mod listed_sender;
mod queue_state;
mod refusal_reason;
mod scoped_controller;
mod stored_options;
mod wave_rules;
mod wave_text;

/// The profile that this build used for profile-guided optimisation (`deploy/profile`). Development
/// builds have none.
pub const PROFILE: Option<&str> = option_env!("CONVOY_PROFILE");

/// The encoded `FileDescriptorSet` of all packages, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Maximum size of a backup file, without its suppression lists.
pub const MAX_BACKUP_BYTES: usize = 256 << 20;

/// Maximum size of the message in a preflight check. The request then fits gRPC's limit of 4 MiB.
pub const MAX_PREFLIGHT_BYTES: usize = 4_000_000;

/// The maximum size of a message with the shared configuration. Some have two copies of it.
pub const MAX_CONFIG_MESSAGE_BYTES: usize = 128 << 20;

include!(concat!(env!("OUT_DIR"), "/packages.rs"));

// prost does not derive this for a message that has a list of messages.
impl Eq for waves::Wave {}
