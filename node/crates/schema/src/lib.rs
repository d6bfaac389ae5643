//! The types of the current schemas in `proto/convoy/`, with one module per package.
//!
//! A type that has not changed since release 0.2.0 is that of `convoy-proto`, whose other items
//! this crate re-exports too. A new or changed type is generated here, and hides the released one.

pub mod absence;
pub mod backup_file;
pub mod event_formats;
pub mod feature;
pub mod finding;
pub mod labels;
pub mod moment;
pub mod normalize_reply;
pub mod outcome_report;
pub mod pauses;
pub mod readings;
pub mod redact;
pub mod released;
pub mod report;
pub mod sections;
pub mod tenant_lists;
pub mod text_codec;
pub mod timeline_delays;

mod filter_codec;
mod formatting;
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

pub use self::formatting::{powermta, status_text, tree};

/// The encoded `FileDescriptorSet` of all packages, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

include!(concat!(env!("OUT_DIR"), "/packages.rs"));
include!(concat!(env!("OUT_DIR"), "/forwarding.rs"));

// prost does not derive this for a message that has a list of messages.
impl Eq for waves::Wave {}
