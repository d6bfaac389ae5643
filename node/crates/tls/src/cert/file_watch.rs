//! Change detection with debouncing for certificate files, based on file metadata alone.
//!
//! Files are often replaced in several steps, such as the chain and then the key. So a change is
//! loaded only after the files have stayed the same for one polling interval.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use convoy_config::Config;
use convoy_config::settings::UserMethod;

/// A file's inode, size, mtime and ctime, or `None` if it does not exist.
type FileMetadata = Option<(u64, u64, i64, i64)>;

/// A snapshot of the metadata of a set of files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSnapshot(Vec<(PathBuf, FileMetadata)>);

impl FileSnapshot {
    /// Takes a snapshot of the TLS files that a configuration names. This visits every queue with
    /// its own settings, so call it only once per configuration.
    #[must_use]
    pub fn named_by(config: &Config) -> Self {
        Self::of(files(config).into_iter())
    }

    /// Takes a new snapshot of the same files.
    #[must_use]
    pub fn again(&self) -> Self {
        Self::of(self.0.iter().map(|(path, _)| path.clone()))
    }

    /// Takes a snapshot of `files`. Symbolic links are followed, so that retargeting one counts as
    /// a change.
    fn of(files: impl Iterator<Item = PathBuf>) -> Self {
        let stamped = |path: PathBuf| {
            let stamp = stamp(&path);
            (path, stamp)
        };
        Self(files.map(stamped).collect())
    }
}

fn stamp(path: &Path) -> FileMetadata {
    let known = std::fs::metadata(path).ok()?;
    let modified = known.mtime().saturating_mul(1_000_000_000).saturating_add(known.mtime_nsec());
    Some((known.ino(), known.size(), modified, known.ctime()))
}

fn files(config: &Config) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    for tls in config.listener_tls() {
        let named = tls.certificate_files().chain(&tls.key_files);
        files.extend(named.map(|file| file.path.clone()));
        files.extend(tls.ca_file.iter().chain(&tls.crl_file).cloned());
    }
    // Only the web monitor's CA file is needed, since it uses the listeners' certificates.
    files.extend(config.server.web.tls.iter().filter_map(|tls| tls.ca_file.clone()));
    for (domain, vmta) in config.representative_tls_queues() {
        let tls = &config.queue(&domain, &vmta).tls;
        files.extend(tls.certificate.iter().map(|file| file.path.clone()));
        files.extend(tls.ca_file.clone());
    }
    for user in config.users.values() {
        if let UserMethod::Certificate(path) = &user.method {
            files.insert(path.clone());
        }
    }
    files
}

/// A debouncer that decides when changed files should be reloaded.
#[derive(Debug, Default)]
pub struct Debouncer<T> {
    /// The snapshot from the last reload.
    read: T,
    /// The snapshot from the last poll.
    seen: T,
}

impl<T: PartialEq + Clone> Debouncer<T> {
    /// Creates a debouncer for files that have just been loaded.
    pub fn new(read: T) -> Self {
        Self { seen: read.clone(), read }
    }

    /// The snapshot from the last reload.
    pub const fn last_read(&self) -> &T {
        &self.read
    }

    /// Records a new snapshot. Returns true if it differs from that of the last reload and equals
    /// that of the previous poll. It then counts as loaded, even if the reload fails.
    pub fn look(&mut self, now: T) -> bool {
        let settled = now == self.seen && now != self.read;
        if settled {
            self.read = now.clone();
        }
        self.seen = now;
        settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_triggers_one_reload_after_it_has_settled() {
        let mut files = Debouncer::new(1);
        let polls: Vec<bool> =
            [1, 2, 3, 3, 3, 3, 4, 4, 3, 1, 1].into_iter().map(|now| files.look(now)).collect();
        let read: Vec<usize> = (0..polls.len()).filter(|n| polls[*n]).collect();
        // Each settled state triggers one reload, even if that reload fails. Reverting to an
        // earlier state counts as a change.
        assert_eq!(read, [3, 7, 10]);
    }

    #[test]
    fn every_way_of_replacing_a_file_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("a"), "one").unwrap();
        std::fs::write(path("b"), "two").unwrap();
        std::os::unix::fs::symlink(path("a"), path("link")).unwrap();
        let text = format!(
            "smtp-listener 127.0.0.1:0\nsmtp-server-tls-certificate {0}/link\n\
             smtp-server-tls-key {0}/key\n",
            directory.path().display()
        );
        let config = Config::from_text(&text).unwrap();
        let mut known = FileSnapshot::named_by(&config);
        assert_eq!(known, known.again());
        let mut changed = || {
            let now = known.again();
            std::mem::replace(&mut known, now.clone()) != now
        };
        std::fs::write(path("new"), "uno").unwrap();
        std::fs::rename(path("new"), path("a")).unwrap();
        assert!(changed(), "the file was replaced by one of the same size");
        std::fs::remove_file(path("link")).unwrap();
        std::os::unix::fs::symlink(path("b"), path("link")).unwrap();
        assert!(changed(), "the link points elsewhere");
        std::fs::write(path("key"), "").unwrap();
        assert!(changed(), "a file appeared");
        std::fs::remove_file(path("key")).unwrap();
        assert!(changed(), "a file is gone");
        assert!(!changed());
    }
}
