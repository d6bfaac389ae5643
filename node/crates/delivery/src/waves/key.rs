//! The keys under which the holds count recipients, messages and groups.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

/// A hash that is the same on all nodes of one release.
pub(crate) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
