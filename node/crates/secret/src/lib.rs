//! Password hashes, API keys and sealed secrets. This crate does no I/O.

pub mod recipient_token;
