//! A node of a Convoy cluster: the wiring of the crates under `node/crates` into the program
//! `mtad`.
//!
//! [`runtime`] starts, supervises, reloads and stops a node, and [`init`] writes its first
//! configuration.

pub mod address_service;
pub mod init;
pub mod runtime;
