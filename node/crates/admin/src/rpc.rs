//! The gRPC transport of the admin services: the table of calls, authorization, the in-process
//! client, API versions and fan-out to other nodes.

pub mod access;
pub(crate) mod api_version;
pub(crate) mod caller;
pub mod calls;
pub mod client;
pub(crate) mod fan_out;
pub(crate) mod reply;
pub mod socket;
