//! Tests of compatibility with the releases 0.1.0 (commit ad9c135) and 0.2.0 (commit a9beaba4): the
//! spool of each opens without loss, and a cluster of its binaries survives a rolling upgrade.
//!
//! The tests that run released binaries are ignored by default. `make upgrade-test` and `make
//! released-spool` build the binaries and pass their directory in `CONVOY_RELEASED`.

mod customer;
mod spool;
mod upgrade;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The path of a program of the release under test.
fn released(program: &str) -> Result<PathBuf> {
    let directory = std::env::var_os("CONVOY_RELEASED");
    let directory = directory.context("CONVOY_RELEASED is not set: run `make upgrade-test`")?;
    Ok(Path::new(&directory).join(program).canonicalize()?)
}
