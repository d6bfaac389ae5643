//! The types of the current schemas in `proto/convoy/`, with one module per package.
//!
//! A type that has not changed since release 0.2.0 is that of `convoy-proto`, whose other items
//! this crate re-exports too. A new or changed type is generated here, and hides the released one.

pub use convoy_proto::*;

/// The encoded `FileDescriptorSet` of all packages, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

include!(concat!(env!("OUT_DIR"), "/packages.rs"));
