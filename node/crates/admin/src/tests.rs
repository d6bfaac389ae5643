//! Tests of the whole admin service against fake ports.

mod probes;
mod push;
mod service;
