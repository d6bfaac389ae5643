//! Explains why the node's user cannot read a key or another file of the configuration. Root can
//! read every file, so its check compares owners and modes instead.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use convoy_config::{Config, Diagnostic, Position, Severity};
use convoy_proto::format::shell_word;
use rustix::fs::{Access, access, getxattr};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// The user and the directories of `mtad.service`.
const SERVICE_USER: &str = "convoy";
const SERVICE_DIRECTORIES: [&str; 2] = ["/etc/convoy", "/var/lib/convoy"];
/// The maximum number of files that are explained.
const MAX_LISTED: usize = 20;

struct User {
    id: u32,
    name: String,
    /// The name of the primary group.
    group: String,
    groups: Vec<u32>,
}

impl User {
    /// `group` applies if the system has no entry for the user.
    fn new(id: u32, group: u32) -> Self {
        let ask = |option, or: u32| run_id(option, &id.to_string()).unwrap_or(or.to_string());
        let groups = ask("-G", group).split(' ').filter_map(|it| it.parse().ok()).collect();
        Self { id, name: ask("-un", id), group: ask("-gn", group), groups }
    }

    /// The owner of the spool or, for the service's directories, its user. `None` means root.
    fn of_node(file: &Path, spool: &Path) -> Option<Self> {
        if let Some(owned) = spool.metadata().ok().filter(|it| it.uid() != 0) {
            return Some(Self::new(owned.uid(), owned.gid()));
        }
        let file = std::path::absolute(file).ok()?;
        if !SERVICE_DIRECTORIES.iter().any(|it| file.starts_with(it) || spool.starts_with(it)) {
            return None;
        }
        let number = |option| run_id(option, SERVICE_USER)?.parse::<u32>().ok();
        Some(Self::new(number("-u")?, number("-g")?))
    }

    /// Whether the mode lets the user read a file, or enter a directory.
    fn is_granted(&self, file: &Metadata) -> bool {
        let granted = match (file.uid() == self.id, self.groups.contains(&file.gid())) {
            (true, _) => file.mode() >> 6,
            (false, true) => file.mode() >> 3,
            (false, false) => file.mode(),
        };
        let needed = if file.is_dir() { 0o1 } else { 0o4 };
        granted & needed != 0
    }

    /// What keeps the user from reading a file, and how to change that.
    fn advice(&self, path: &Path) -> Option<String> {
        let path = std::path::absolute(path).ok()?;
        let target = path.canonicalize().or_else(|_| path.read_link()).unwrap_or_default();
        let target = path.parent()?.join(target);
        let closed = target.ancestors().chain(path.ancestors()).filter_map(|part| {
            let metadata = part.metadata().ok()?;
            (!self.is_granted(&metadata) && !has_acl(part)).then_some((part, metadata))
        });
        let closed: BTreeMap<&Path, Metadata> = closed.collect();
        if closed.is_empty() {
            return None;
        }
        let other = match closed.values().any(Metadata::is_dir) {
            true => "move the file out of that directory, or ",
            false => "",
        };
        let (facts, commands): (Vec<_>, Vec<_>) =
            closed.iter().map(|(part, metadata)| self.obstacle(part, metadata)).unzip();
        let (facts, name, command) = (facts.join("; "), &self.name, commands.join(" && "));
        Some(format!("{facts}; if the node runs as user {name}, {other}run `{command}`"))
    }

    /// The owner and mode of a file or directory, and the command that grants access to it.
    fn obstacle(&self, path: &Path, metadata: &Metadata) -> (String, String) {
        let (group, word) = (&self.group, shell_word(&path.to_string_lossy()));
        let right = if metadata.is_dir() { 'x' } else { 'r' };
        let command = match metadata.uid() == self.id {
            true => format!("chmod u+{right} {word}"),
            false => format!("chgrp {group} {word} && chmod g+{right} {word}"),
        };
        let owner = metadata.uid().to_string();
        let (owner, mode) = (run_id("-un", &owner).unwrap_or(owner), metadata.mode() & 0o777);
        (format!("{word} has the owner {owner} and the mode {mode:04o}"), command)
    }
}

/// An access control list may grant more than the mode shows.
fn has_acl(path: &Path) -> bool {
    getxattr(path, "system.posix_acl_access", &mut [0_u8; 0]).is_ok()
}

/// id(1) also finds users that are not in `/etc/passwd`.
fn run_id(option: &str, user: &str) -> Option<String> {
    let output = Command::new("id").args([option, user]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The paths that directives name, except for those that a running node need not read.
fn named_files(config: &Config) -> impl Iterator<Item = (&Path, &Position)> {
    let keys = config.domain_keys.all().map(|key| (key.file.path.as_path(), &key.position));
    let others = config.file_positions.iter();
    let others = others.filter(|file| !matches!(file.directive, "log-file" | "cluster-join"));
    keys.chain(others.map(|file| (file.path.as_path(), &file.position)))
}

/// The advice for a file that this process is not permitted to read.
pub(super) fn own_advice(path: &Path) -> Option<String> {
    if access(path, Access::READ_OK) != Err(Errno::ACCESS) {
        return None;
    }
    User::new(geteuid().as_raw(), getegid().as_raw()).advice(path)
}

/// Adds [`own_advice`] to the errors about such files.
pub(super) fn explain(config: &Config, diagnostics: &mut [Diagnostic]) {
    for error in diagnostics.iter_mut().filter(|it| it.is_error()).take(MAX_LISTED) {
        let file = named_files(config).find(|(_, at)| error.position.as_ref() == Some(*at));
        if let Some(advice) = file.and_then(|(path, _)| own_advice(path)) {
            error.help = Some(advice);
        }
    }
}

/// Warns root about the files that the node's user cannot read. `loaded` are the files that were
/// read together with the configuration in `file`.
pub(super) fn check_as_root(config: &Config, file: &Path, loaded: &[PathBuf]) -> Vec<Diagnostic> {
    let user = geteuid().is_root().then(|| User::of_node(file, &config.server.spool));
    let Some(user) = user.flatten() else { return Vec::new() };
    // The main file may be a draft that is installed later.
    let loaded = loaded.iter().map(PathBuf::as_path).filter(|path| *path != file);
    let mut files: BTreeMap<&Path, Option<&Position>> = loaded.map(|path| (path, None)).collect();
    files.extend(named_files(config).map(|(path, at)| (path, Some(at))));
    let warnings = files.into_iter().filter(|(path, _)| path.is_file()).filter_map(|(path, at)| {
        Some(Diagnostic {
            help: Some(user.advice(path)?),
            severity: Severity::Warning,
            message: format!("the node's user {} cannot read {}", user.name, path.display()),
            position: at.cloned(),
            width: path.to_string_lossy().chars().count(),
        })
    });
    warnings.take(MAX_LISTED).collect()
}
