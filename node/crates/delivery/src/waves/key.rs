//! The hash by which holds identify recipients, messages and groups of mail. The leader combines
//! the counts of all nodes, so every node must compute the same value.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

/// A hash that is the same on all nodes of one release.
pub(crate) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
