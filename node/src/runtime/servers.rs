//! The servers of a node other than SMTP: admin socket, cluster RPC, web monitor and SMTP sink.

mod admin_socket;
pub(crate) mod cluster_rpc;
mod grpc_health;
pub(crate) mod operator_services;
pub(crate) mod rpc;
pub(crate) mod sink;
mod submission;
pub(crate) mod web;
