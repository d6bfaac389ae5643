//! Writes a set of new files into a directory, completely or not at all. Nothing is overwritten.
//! A crash leaves the first files of the set, each of them whole.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown, fchown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use convoy_state::durable;

use super::layout::CONFIG_FILE;

/// The configuration that the package installs.
pub(super) const PACKAGED: &str = include_str!("../../../deploy/systemd/config");
/// The group of `mtad.service`.
const SERVICE_GROUP: &str = "convoy";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Public,
    /// Readable by the owner, and by the service's group if there is one.
    Secret,
}

pub(super) struct NewFile {
    /// The path below the directory.
    pub(super) name: String,
    pub(super) text: Vec<u8>,
    access: Access,
    /// Whether it is made from the file that has its place, which is then renamed.
    pub(super) is_successor: bool,
}

impl NewFile {
    pub(super) fn new(name: &str, text: impl Into<Vec<u8>>, access: Access) -> Self {
        Self { name: name.to_owned(), text: text.into(), access, is_successor: false }
    }
}

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Create,
    /// The file exists with the same content.
    Keep,
    /// The existing file gets this suffix to make room.
    Replace(&'static str),
}

/// The id of the service's group. `getent` also finds groups that are not in `/etc/group`.
pub(super) fn service_group() -> Result<u32> {
    let output = Command::new("getent").args(["group", SERVICE_GROUP]).output();
    let entry = output.context("cannot run getent to find the service's group")?.stdout;
    let id = String::from_utf8_lossy(&entry).split(':').nth(2).and_then(|id| id.parse().ok());
    id.with_context(|| {
        format!(
            "the service's group {SERVICE_GROUP} does not exist: install the package, run `useradd \
             --system --user-group {SERVICE_GROUP}`, or choose another directory"
        )
    })
}

/// Carries out the result of [`plan`] in order, and gives the files to `group` if there is one.
pub(super) fn write(
    directory: &Path,
    files: &[NewFile],
    changes: &[(String, Change)],
    group: Option<u32>,
) -> Result<()> {
    let mut transaction = Transaction { group, undo: Vec::new() };
    let cannot_write = |path: &Path| format!("cannot write {}", path.display());
    transaction.create_directory(directory, true).with_context(|| cannot_write(directory))?;
    for (file, (name, change)) in files.iter().zip(changes) {
        let path = directory.join(name);
        let folder = path.parent().unwrap_or(directory);
        transaction.create_directory(folder, true).with_context(|| cannot_write(folder))?;
        transaction.apply(&path, file, *change).with_context(|| cannot_write(&path))?;
    }
    durable::sync_ancestors(directory).with_context(|| cannot_write(directory))?;
    transaction.undo.clear();
    Ok(())
}

/// Decides what happens to each file, and refuses if any is in the way.
pub(super) fn plan(
    directory: &Path,
    files: &[NewFile],
    group: Option<u32>,
) -> Result<Vec<(String, Change)>> {
    // A symbolic link is in the way even if its target is missing.
    let exists = |name: &str| directory.join(name).symlink_metadata().is_ok();
    let (mut changes, mut existing) = (Vec::new(), Vec::new());
    check_readable(directory, group)?;
    for file in files {
        let (name, path) = (file.name.clone(), directory.join(&file.name));
        let suffix = if file.is_successor { "old" } else { "packaged" };
        if !exists(&name) {
            changes.push((name, Change::Create));
        } else if has_content(&path, &file.text) && file.access == Access::Public {
            check_readable(&path, group)?;
            changes.push((name, Change::Keep));
        } else if !(file.is_successor || name == CONFIG_FILE && has_content(&path, PACKAGED)) {
            existing.push(name);
        } else if exists(&format!("{name}.{suffix}")) {
            existing.push(format!("{name}.{suffix}"));
        } else {
            changes.push((name, Change::Replace(suffix)));
        }
    }
    if !existing.is_empty() {
        bail!(
            "{} already has {}: move the existing files away, or choose another directory",
            directory.display(),
            existing.join(", ")
        );
    }
    Ok(changes)
}

fn has_content(path: &Path, text: impl AsRef<[u8]>) -> bool {
    let text = text.as_ref();
    let has_size = path.metadata().is_ok_and(|it| it.is_file() && it.len() == text.len() as u64);
    has_size && fs::read(path).is_ok_and(|content| content == text)
}

/// Checks that the service can read an existing file, or enter an existing directory.
fn check_readable(path: &Path, group: Option<u32>) -> Result<()> {
    let (Some(group), Ok(metadata)) = (group, path.metadata()) else { return Ok(()) };
    let needed = if metadata.is_dir() { 0o1 } else { 0o4 };
    let granted = if metadata.gid() == group { metadata.mode() >> 3 } else { metadata.mode() };
    let path = path.display();
    ensure!(
        granted & needed != 0,
        "the service could not read {path}: run `chgrp {SERVICE_GROUP} {path}` and `chmod g+rX \
         {path}`"
    );
    Ok(())
}

/// Changes to the file system, which are undone when it is dropped.
struct Transaction {
    group: Option<u32>,
    undo: Vec<Undo>,
}

enum Undo {
    RemoveDirectory(PathBuf),
    RemoveFile(PathBuf),
    Rename { from: PathBuf, to: PathBuf },
}

impl Transaction {
    /// Creates a directory and its missing parents. The parents get the usual permissions.
    fn create_directory(&mut self, path: &Path, is_private: bool) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        if let Some(parent) = path.parent() {
            self.create_directory(parent, false)?;
        }
        DirBuilder::new().mode(if is_private { 0o700 } else { 0o777 }).create(path).map_err(
            |error| match error.kind() {
                io::ErrorKind::AlreadyExists => io::ErrorKind::NotADirectory.into(),
                _ => error,
            },
        )?;
        self.undo.push(Undo::RemoveDirectory(path.to_owned()));
        if is_private && self.group.is_some() {
            chown(path, None, self.group)?;
            fs::set_permissions(path, Permissions::from_mode(0o750))?;
        }
        Ok(())
    }

    fn apply(&mut self, path: &Path, file: &NewFile, change: Change) -> io::Result<()> {
        match change {
            Change::Keep => Ok(()),
            Change::Create => self.create_file(path, file),
            Change::Replace(suffix) => {
                let copy = path.with_added_extension(suffix);
                fs::rename(path, &copy)?;
                self.undo.push(Undo::Rename { from: copy, to: path.to_owned() });
                durable::sync_parent(path)?;
                self.create_file(path, file)
            }
        }
    }

    fn create_file(&mut self, path: &Path, file: &NewFile) -> io::Result<()> {
        let mode = match (file.access, self.group) {
            (Access::Public, _) => 0o644,
            (Access::Secret, Some(_)) => 0o640,
            (Access::Secret, None) => 0o600,
        };
        durable::create_new(path, |mut opened| {
            if self.group.is_some() {
                fchown(opened, None, self.group)?;
            }
            opened.set_permissions(Permissions::from_mode(mode))?;
            opened.write_all(&file.text)
        })?;
        self.undo.push(Undo::RemoveFile(path.to_owned()));
        Ok(())
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        for step in self.undo.iter().rev() {
            let (path, result) = match step {
                Undo::RemoveDirectory(path) => (path, fs::remove_dir(path)),
                Undo::RemoveFile(path) => (path, fs::remove_file(path)),
                Undo::Rename { from, to } => (from, fs::rename(from, to)),
            };
            if let Err(error) = result {
                eprintln!("mtad: {} is left behind: {error}", path.display());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(name: &'static str) -> NewFile {
        NewFile::new(name, "new".to_owned(), Access::Secret)
    }

    fn plan_and_write(
        directory: &Path,
        files: &[NewFile],
        group: Option<u32>,
    ) -> Result<Vec<(String, Change)>> {
        let changes = plan(directory, files, group)?;
        write(directory, files, &changes, group).map(|()| changes)
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_failure_undoes_all_earlier_steps() {
        let place = tempfile::tempdir().unwrap();
        let files = [secret("first"), secret(CONFIG_FILE), secret("first/last")];
        assert!(plan_and_write(&place.path().join("a/b"), &files, None).is_err());
        assert!(names(place.path()).is_empty());
        fs::write(place.path().join(CONFIG_FILE), PACKAGED).unwrap();
        assert!(plan_and_write(place.path(), &files, None).is_err());
        assert_eq!(names(place.path()), [CONFIG_FILE]);
        assert!(has_content(&place.path().join(CONFIG_FILE), PACKAGED));
    }

    #[test]
    fn only_the_unedited_packaged_configuration_is_renamed() {
        let place = tempfile::tempdir().unwrap();
        let (config, files) = (place.path().join(CONFIG_FILE), [secret(CONFIG_FILE)]);
        fs::write(&config, format!("{PACKAGED}\n")).unwrap();
        assert!(plan_and_write(place.path(), &files, None).is_err());
        fs::write(&config, PACKAGED).unwrap();
        let changes = plan_and_write(place.path(), &files, None).unwrap();
        assert_eq!(changes, [(CONFIG_FILE.to_owned(), Change::Replace("packaged"))]);
        assert!(has_content(&place.path().join("config.packaged"), PACKAGED));
        fs::write(&config, PACKAGED).unwrap();
        let refusal = plan_and_write(place.path(), &files, None).unwrap_err().to_string();
        assert!(refusal.contains("already has config.packaged"), "{refusal}");
    }

    #[test]
    fn a_dangling_symbolic_link_is_not_followed() {
        let place = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("elsewhere", place.path().join("key")).unwrap();
        assert!(plan_and_write(place.path(), &[secret("key")], None).is_err());
        assert_eq!(names(place.path()), ["key"]);
    }

    #[test]
    fn secrets_are_readable_only_by_the_owner_and_the_group() {
        let place = tempfile::tempdir().unwrap();
        let own_group = rustix::process::getegid().as_raw();
        let mode = |path: &Path| path.metadata().unwrap().mode() & 0o777;
        for (name, group, expected) in
            [("own", None, (0o700, 0o600)), ("service", Some(own_group), (0o750, 0o640))]
        {
            let directory = place.path().join(name);
            plan_and_write(&directory, &[secret("key")], group).unwrap();
            assert_eq!((mode(&directory), mode(&directory.join("key"))), expected);
        }
        let closed = plan_and_write(&place.path().join("own"), &[secret("other")], Some(own_group));
        assert!(closed.unwrap_err().to_string().contains("chmod g+rX"));
    }
}
