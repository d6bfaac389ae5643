//! What every gRPC call needs: the Unix socket, the caller's identity, the gate for tenants,
//! replies, and fan-out to other nodes.

pub(crate) mod applied;
pub(crate) mod caller;
pub(crate) mod fan_out;
pub(crate) mod gate;
pub(crate) mod redaction;
pub(crate) mod reply;
pub mod socket;
