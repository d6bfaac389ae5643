//! Checks that the node's user cannot change a file that the address service relies on.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The kernel's limit on the symbolic links in a path.
const LINKS_MAX: usize = 40;
const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// Checks the file, and every directory and symbolic link that leads to it.
///
/// # Errors
///
/// Names the first of them that another user could change or replace.
pub fn check_only_root_can_change(path: &Path) -> io::Result<()> {
    check(path, 0, &mut 0)
}

pub(super) fn check(path: &Path, owner: u32, links: &mut usize) -> io::Result<()> {
    let mut reached = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        let next = reached.join(component);
        let metadata = fs::symlink_metadata(&next)?;
        // In a sticky directory, only an entry's owner can replace it. The group's bits also show
        // what an access control list grants.
        let is_protected = metadata.is_symlink()
            || (metadata.is_dir() && metadata.mode() & STICKY != 0)
            || metadata.mode() & WRITABLE_BY_OTHERS == 0;
        if !is_protected || ![0, owner].contains(&metadata.uid()) {
            let text = format!("{} can be changed by a user other than root", next.display());
            return Err(io::Error::other(text));
        }
        if metadata.is_symlink() {
            *links += 1;
            if *links > LINKS_MAX {
                return Err(io::Error::from_raw_os_error(libc::ELOOP));
            }
            check(&reached.join(fs::read_link(&next)?), owner, links)?;
        }
        reached = next;
    }
    Ok(())
}
