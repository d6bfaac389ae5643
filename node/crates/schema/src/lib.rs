//! The types of the current schemas in `proto/convoy/`, with one module per package.
//!
//! A type that has not changed since release 0.2.0 is that of `convoy-proto`, whose other items
//! this crate re-exports too. A new or changed type is generated here, and hides the released one.

pub mod backup_file;
pub mod feature;
pub mod finding;
pub mod labels;
pub mod normalize_reply;
pub mod pauses;
pub mod released;
pub mod sections;
pub mod tenant_lists;
pub mod text_codec;

mod delay_text;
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

pub use convoy_proto::*;

/// The maximum size of a message with the shared configuration. Some have two copies of it.
pub const MAX_CONFIG_MESSAGE_BYTES: usize = 128 << 20;

/// The encoded `FileDescriptorSet` of all packages, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

include!(concat!(env!("OUT_DIR"), "/packages.rs"));
include!(concat!(env!("OUT_DIR"), "/forwarding.rs"));

// prost does not derive this for a message that has a list of messages.
impl Eq for waves::Wave {}
