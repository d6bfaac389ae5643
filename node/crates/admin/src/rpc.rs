//! The gRPC transport of the admin service: authorization, API versions and fan-out to other nodes.

pub mod access;
pub(crate) mod api_version;
pub(crate) mod caller;
pub(crate) mod fan_out;
pub(crate) mod reply;
pub mod socket;
