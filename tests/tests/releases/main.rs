//! Tests against earlier releases: the stored data of each opens without loss, the schemas keep the
//! wire format of the last one, and a cluster of the last one survives a rolling upgrade.
//!
//! The tests that run released binaries are ignored by default. `make upgrade-test` and `make
//! released-spool` build the binaries and pass their directory in `CONVOY_RELEASED`. They select
//! the modules that are named after the release's commit, with `_` before a leading digit.

mod customer;
mod schemas;
mod shaping;
mod spool;
mod upgrade;
mod user;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

/// The path of a program of the release under test.
fn release_program(program: &str) -> Result<PathBuf> {
    let directory = std::env::var_os("CONVOY_RELEASED");
    let directory = directory.context("CONVOY_RELEASED is not set: run `make upgrade-test`")?;
    Ok(Path::new(&directory).join(program).canonicalize()?)
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The string at `key` of an object.
fn string<'a>(object: &'a Value, key: &str) -> Result<&'a str> {
    object[key].as_str().with_context(|| format!("no {key} in {object}"))
}
