//! A disk whose syncs take longer, as those in clouds and those without a protected cache do: the bench
//! is run once more, with a library that holds up each sync of it and of all servers that it starts.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::process::Command;

use crate::shim::{ALWAYS_SLOW, Shim};

/// Is this the bench that was run once more?
#[must_use]
pub fn is_slowed() -> bool {
    std::env::var_os(ALWAYS_SLOW).is_some()
}

/// Runs this program as it was called, and lets each sync take so much longer.
///
/// # Errors
///
/// When the library cannot be built, or the program does not start.
pub async fn run_slowed(delay: Duration) -> Result<ExitStatus> {
    // Servers load the library as users of their own.
    let directory =
        tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir()?;
    let shim = Shim::build(directory.path())?;
    let mut bench = Command::new(std::env::current_exe()?);
    bench.args(std::env::args_os().skip(1)).envs(shim.always_slow(delay));
    bench.status().await.context("cannot run the bench on a slow disk")
}
