//! The cluster: who belongs to it, how its nodes reach each other, and what each has to do.
//!
//! - `egress`: connections from source addresses that exist on other nodes.
//! - `limits`: leases of limits that hold for all nodes together.
//! - `transport`: one connection to each other node for control and log entries, one for what is
//!   long (snapshots, tunnels).
//! - `placement`: where groups should be.
//! - `policies`: MTA-STS policies, kept by all nodes together.
//! - `steward`: what each node does to bring and keep them there; `standstill`: leaders whose disks hang;
//!   `majority`: what the log says of groups for which none answers.
//! - `authority`: the certificates of nodes and operators; `subject`: whom a certificate is for.
//! - `credentials`: the node's own certificate in use; `files`: on disk; `renewal`: kept good.
//! - `dial`, `accept`: TLS connections to others and from others; `gate`: who may call what;
//!   `refusals`: what the log says of those who may not.
//! - `doubt`: attempts whose result is not known, since their node ended in between.
//! - `tlsrpt`: TLS reports, counted by all nodes and sent by one.
//! - `token`, `join`, `joining`: how a new node gets in, seen from the cluster and from the node.

pub mod egress;
pub mod in_doubt;
pub mod limits;
pub mod membership;
pub mod pki;
pub mod rpc;
pub mod tls;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
