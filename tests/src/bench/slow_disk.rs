//! Slow disk emulation, for cloud volumes and disks without a power-protected cache. The benchmark
//! re-executes itself with a preloaded library that delays every fsync, in its own process and in
//! all servers that it starts.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::process::Command;

use crate::shim::{ALWAYS_SLOW, Shim};

/// Whether this process is the re-executed benchmark.
#[must_use]
pub fn is_slowed() -> bool {
    std::env::var_os(ALWAYS_SLOW).is_some()
}

/// Re-executes this program with the same arguments, adding `delay` to each fsync.
///
/// # Errors
///
/// Fails if the library cannot be built or the program does not start.
pub async fn run_slowed(delay: Duration) -> Result<ExitStatus> {
    // The directory must be world-readable, because servers load the library under their own users.
    let directory =
        tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir()?;
    let shim = Shim::build(directory.path())?;
    let mut bench = Command::new(std::env::current_exe()?);
    bench.args(std::env::args_os().skip(1)).envs(shim.always_slow(delay));
    bench.status().await.context("cannot run the bench on a slow disk")
}
