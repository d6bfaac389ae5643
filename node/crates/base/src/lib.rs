//! Base types that every other crate uses: time, identifiers, the version and the descriptor budget.

pub mod clock;
pub mod descriptors;
pub mod id;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

/// The Convoy version.
pub const VERSION: &str = if cfg!(feature = "next-format") {
    concat!(env!("CARGO_PKG_VERSION"), "+next")
} else {
    env!("CARGO_PKG_VERSION")
};

/// Days that a schedule may have. Nodes refuse to count by a longer one when they apply an entry: all
/// versions must agree on it.
pub const DAYS_MAX: usize = 1000;
