//! `mtad --split-config FILE --out DIR`: splits a configuration into a node file and a shared
//! cluster file.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use convoy_config::SystemFiles;
use convoy_config::source::normalized;
use convoy_config::split::{CLUSTER_FILE, NODE_FILE, split};
use convoy_state::durable;

use super::check;
use crate::runtime::output::print_line;

/// Writes the node file and the cluster file into `out` and prints which settings went where.
/// Returns true if the two files are valid together. Existing files are never overwritten.
///
/// # Errors
///
/// Fails if an output file already exists, or if a file cannot be read or written.
pub fn print(path: &Path, out: &Path) -> Result<bool> {
    let absolute = normalized(&std::path::absolute(path)?);
    let parts = match split(&absolute, &SystemFiles) {
        Ok(parts) => parts,
        Err(diagnostics) => {
            for diagnostic in &diagnostics {
                print_line(format_args!("{diagnostic}\n"));
            }
            eprintln!("mtad: {} cannot be split until its errors are fixed", path.display());
            return Ok(false);
        }
    };
    // The output may contain passwords, so it gets the same permissions as the original file.
    let permissions = fs::metadata(&absolute)
        .with_context(|| format!("cannot read {}", path.display()))?
        .permissions();
    // If the output directory is that of the original file, the included files are already in
    // place.
    let root = absolute.parent().unwrap_or(Path::new("/"));
    let is_new = |(name, _): &&(String, String)| {
        let is_made = [NODE_FILE, CLUSTER_FILE].contains(&name.as_str());
        is_made || !is_same(&root.join(name), &out.join(name))
    };
    let existing = |(name, _): &(String, String)| {
        let file = out.join(name);
        file.exists().then_some(file)
    };
    let files: Vec<_> = parts.files.iter().filter(is_new).collect();
    if let Some(file) = files.iter().copied().find_map(existing) {
        anyhow::bail!("{} already exists: choose another directory", file.display());
    }
    for (name, text) in files {
        let file = out.join(name);
        write(&file, text, &permissions)
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    for line in &parts.told {
        print_line(line);
    }
    let [node, cluster]: [PathBuf; 2] = [NODE_FILE, CLUSTER_FILE].map(|name| out.join(name));
    Ok(check::print(&node, Some(&cluster)))
}

/// Whether both paths refer to the same file.
fn is_same(one: &Path, other: &Path) -> bool {
    let [one, other] = [one, other].map(fs::canonicalize);
    one.ok().zip(other.ok()).is_some_and(|(one, other)| one == other)
}

fn write(file: &Path, text: &str, permissions: &Permissions) -> io::Result<()> {
    if let Some(directory) = file.parent() {
        durable::create_directory(directory, 0o777)?;
    }
    durable::create_new(file, |mut opened| {
        opened.write_all(text.as_bytes())?;
        opened.set_permissions(permissions.clone())
    })
}
