//! Base types that every other crate uses: time, identifiers, the version and resource budgets.

pub mod clock;
pub mod counters;
pub mod descriptors;
pub mod expiry;
pub mod fair_share;
pub mod id;
pub mod next_release;
pub mod resources;
pub mod retry;
pub mod serial;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

// Makes Cargo rebuild this crate and its dependents when the profile changes (`deploy/profile`).
const _: Option<&str> = option_env!("CONVOY_PROFILE");

/// The Convoy version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The version that the running program reports. Product code uses this function instead of
/// [`VERSION`], so that `mtad-next` can report another one.
#[must_use]
pub fn version() -> &'static str {
    if next_release::is_simulated() { concat!(env!("CARGO_PKG_VERSION"), "+next") } else { VERSION }
}

/// The maximum number of days in a schedule. Nodes reject a longer schedule when they apply a Raft
/// log entry, so all versions must agree on this value.
pub const DAYS_MAX: usize = 1000;
