//! The keys with which replicated private keys are sealed (`sealing-key-file`).

use std::path::PathBuf;

use convoy_secret::seal::SealingKeys;

/// The sealing keys of this node.
#[derive(Clone, Debug, Default)]
pub struct Sealing {
    /// `sealing-key-file`.
    pub file: Option<PathBuf>,
    /// The keys in the file. Parsing leaves this empty; the code that loads the referenced files
    /// fills it in.
    pub keys: SealingKeys,
}
