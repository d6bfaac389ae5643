//! A private file system for a node, small enough that a test can fill it.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// A tmpfs, which is unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Mounts a tmpfs of `mib` MiB on a directory.
    ///
    /// # Errors
    ///
    /// Fails if mounting fails; it requires root.
    pub fn mount(path: &Path, mib: u32) -> Result<Self> {
        mount(path, &format!("size={mib}m"))?;
        Ok(Self { path: path.to_owned() })
    }

    /// Changes the size of the file system, also under a running node.
    ///
    /// # Errors
    ///
    /// Fails if the files take more than `mib` MiB.
    pub fn resize(&self, mib: u32) -> Result<()> {
        mount(&self.path, &format!("remount,size={mib}m"))
    }

    /// The space that the files take, including preallocated and deleted but open ones, in MiB.
    ///
    /// # Errors
    ///
    /// Fails if the file system cannot be queried.
    pub fn used_mib(&self) -> Result<u64> {
        let space = rustix::fs::statvfs(&self.path)?;
        Ok(((space.f_blocks - space.f_bfree) * space.f_frsize) >> 20)
    }

    /// Fills all free space with a ballast file, or adds to it.
    ///
    /// # Errors
    ///
    /// Fails on any write error other than a full disk.
    pub fn fill(&self) -> Result<()> {
        let mut ballast = File::options().create(true).append(true).open(self.ballast())?;
        // Finish with small writes, so that no space at all is left.
        for size in [1 << 20, 4096, 1] {
            let piece = vec![0; size];
            loop {
                match ballast.write_all(&piece) {
                    Ok(()) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    /// Frees the space again.
    ///
    /// # Errors
    ///
    /// Fails if the ballast file cannot be removed.
    pub fn free(&self) -> Result<()> {
        Ok(fs::remove_file(self.ballast())?)
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(&self.path);
    }
}

/// Unmounts the file systems that a killed test process left mounted below a directory.
pub fn sweep(directory: &Path) {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(Path::new);
    points.filter(|point| point.starts_with(directory)).for_each(unmount);
}

fn mount(path: &Path, options: &str) -> Result<()> {
    let output = Command::new("mount")
        .args(["-t", "tmpfs", "-o", options, "chaos"])
        .arg(path)
        .output()
        .context("cannot run mount")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn unmount(path: &Path) {
    // Unmount lazily, because a process that was just killed may still have a file open.
    let _ = Command::new("umount").arg("-l").arg(path).output();
}
