//! The support library for integration tests and the demo: certificates, a scriptable SMTP sink, an
//! SMTP client, and nodes that run in their own directories. `bench` is the benchmark, with a
//! source and a sink optimized for speed.

pub mod bench;
pub mod certificates;
pub mod chaos;
pub mod client;
pub mod cluster;
pub mod disk;
pub mod dkim;
pub mod dns;
pub mod dnssec;
pub mod endpoint;
pub mod fuzz;
pub mod history;
pub mod invariants;
pub mod isolation;
pub mod load;
pub mod machine;
pub mod many_virtual_mtas;
pub mod middlebox;
pub mod milter;
pub mod network;
pub mod newsletter;
pub mod node;
pub mod objects;
pub mod outcomes;
pub mod pebble;
pub mod playground;
pub mod ports;
pub mod programs;
pub mod provider;
pub mod proxy;
pub mod receiver;
pub mod relay;
pub mod replicas;
pub mod rows;
pub mod shim;
pub mod signature;
pub mod simulation;
pub mod sink;
pub mod test_message;
pub mod test_run;
pub mod throttle;
pub mod topology;
pub mod transcript;
pub mod web;

/// The directory `tests` of the repository. Clones share a build directory, so the path that was
/// compiled in may belong to another clone. It is used only when Cargo did not start the program.
#[must_use]
pub fn package_directory() -> std::path::PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR")
        .unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into())
        .into()
}
