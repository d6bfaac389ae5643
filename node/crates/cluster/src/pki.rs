//! The cluster's PKI: its CA, and the certificates of nodes and operators.

pub mod ca;
pub mod credentials;
pub mod identity_files;
pub mod renewal;
pub mod subject;
mod verifier;
