//! Generates the sealing key of a first node, or takes that of the cluster.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use data_encoding::BASE64;

use super::directory::{Access, NewFile};
use super::layout::{Layout, SEALING_KEY_FILE};
use super::new_node::Role;
use crate::runtime::config::sealing_key::adopted;

/// The node's `sealing-key-file`, and the file to write. `earlier` is the one that it has had.
pub(super) fn sealing_key(
    layout: &Layout,
    role: &Role,
    earlier: Option<PathBuf>,
) -> Result<(Option<PathBuf>, Option<NewFile>)> {
    let path = layout.file(SEALING_KEY_FILE);
    let earlier = earlier.or_else(|| path.exists().then(|| path.clone()));
    let read = |it: &PathBuf| std::fs::read(it).with_context(|| format!("cannot read {it:?}"));
    let own = earlier.as_ref().map(read).transpose()?.unwrap_or_default();
    let text = match role {
        Role::Joining { cluster, .. } => adopted(&cluster.sealing_key, &own),
        _ => own.is_empty().then(|| (BASE64.encode(&rand::random::<[u8; 32]>()) + "\n").into()),
    };
    let Some(text) = text else { return Ok((earlier, None)) };
    let mut file = NewFile::new(SEALING_KEY_FILE, text, Access::Secret);
    file.is_successor = earlier.as_ref() == Some(&path);
    Ok((Some(path), Some(file)))
}
