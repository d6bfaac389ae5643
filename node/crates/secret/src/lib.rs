//! Password hashes, API keys and sealed secrets. This crate does no I/O.
