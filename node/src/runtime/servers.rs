//! The servers of a node other than SMTP: admin socket, cluster RPC, web monitor, ACME challenges
//! and SMTP sink.

pub(crate) mod acme;
mod admin_socket;
pub(crate) mod cluster_rpc;
mod grpc_health;
pub(crate) mod operator_services;
pub(crate) mod rpc;
pub(crate) mod sink;
mod submission;
pub(crate) mod waiting;
pub(crate) mod web;
