//! Generates the types of release 0.2.0 from `released.bin`, the descriptors of its schemas. That
//! file never changes. `convoy-schema` generates what the files in `convoy/` have gained since.

use std::io;
use std::path::{Path, PathBuf};

use protox::prost_reflect::prost::Message as _;
use protox::prost_reflect::prost_types::FileDescriptorSet;

/// The calls of `Peer` that release 0.1.0 lacks. They get default bodies, so that an implementation
/// of that release's server trait still compiles.
const OPTIONAL_PEER_CALLS: [&str; 4] =
    ["position", "fetch_body", "tenant_counters", "tenant_ledger"];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=released.bin");
    let descriptors = FileDescriptorSet::decode(&*std::fs::read("released.bin")?)?;
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let generator = tonic_prost_build::configure().bytes(".").emit_rerun_if_changed(false);
    generator.compile_fds(descriptors)?;
    add_default_bodies(&out.join("convoy.peer.v1.rs"), &OPTIONAL_PEER_CALLS)
}

/// Makes `methods` of the server trait in `file` return `UNIMPLEMENTED` by default. tonic's
/// `generate_default_stubs` would also remove the associated types of the streaming calls.
fn add_default_bodies(file: &Path, methods: &[&str]) -> io::Result<()> {
    let mut code = std::fs::read_to_string(file)?;
    for method in methods {
        // The client's method of the same name begins with `pub`.
        let start = code.find(&format!("  async fn {method}("));
        let end = start.and_then(|start| Some(start + code[start..].find(';')?));
        let end = end.ok_or_else(|| io::Error::other(format!("no server method `{method}`")))?;
        let body = format!(r#" {{ Err(tonic::Status::unimplemented("{method}")) }}"#);
        code.replace_range(end..=end, &body);
    }
    std::fs::write(file, code)
}
