//! Checks that `protoc` accepts every `.proto` file. The build compiles them with protox, which
//! resolves some names that `protoc` rejects, while clients in other languages need `protoc`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// The `.proto` files below `directory`, outside of hidden directories and Cargo's output.
fn schemas(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (name, path) = (entry.file_name(), entry.path());
        if name == "target" || name.to_string_lossy().starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            found.extend(schemas(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            found.push(path);
        }
    }
    Ok(found)
}

#[test]
fn protoc_compiles_every_schema_without_warnings() -> Result<()> {
    let root = convoy_tests::package_directory().join("..").canonicalize()?;
    let schemas = schemas(&root)?;
    ensure!(schemas.len() > 20, "only {} .proto files were found", schemas.len());

    let output = Command::new("protoc")
        .args(["--fatal_warnings", "--descriptor_set_out=/dev/null"])
        .args([Path::new("--proto_path"), &root.join("proto")])
        .args([Path::new("--proto_path"), &root])
        .args(&schemas)
        .output()
        .context("cannot run protoc, which is in Debian's package protobuf-compiler")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
