//! Compiles the schemas in `convoy/` without `protoc`, and declares a module for each package.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=convoy");
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let mut files = Vec::new();
    for entry in std::fs::read_dir("convoy")? {
        files.push(entry?.path());
    }
    files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
    files.sort();

    let mut compiler = protox::Compiler::new(["."])?;
    compiler.include_source_info(true).include_imports(true).open_files(&files)?;
    std::fs::write(out.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    let schemas = compiler.file_descriptor_set();

    // The generated code refers to other packages by their full names, `convoy.NAME.v1`.
    let packages = schemas.file.iter().filter_map(|file| file.package().split('.').nth(1));
    let (mut nested, mut exports) = (String::new(), String::new());
    for name in packages.collect::<BTreeSet<_>>() {
        let code = format!("tonic::include_proto!(\"convoy.{name}.v1\");");
        writeln!(nested, "pub mod {name} {{ pub mod v1 {{ {code} }} }}")?;
        writeln!(exports, "pub use convoy::{name}::v1 as {name};")?;
    }
    let lints = "clippy::all, clippy::use_self, unreachable_pub, unused_qualifications";
    let allow = format!("#[allow({lints}, reason = \"generated code\")]");
    std::fs::write(
        out.join("packages.rs"),
        format!("{allow} mod convoy {{ {nested} }} {exports}"),
    )?;

    let generator = tonic_prost_build::configure().bytes(".").emit_rerun_if_changed(false);
    Ok(generator.compile_fds(schemas)?)
}
