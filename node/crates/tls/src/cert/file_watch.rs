//! Have files changed? By what the system tells of them, without reading.
//!
//! Files are replaced in several steps: the chain, then the key. So what has changed is to be read
//! only when it has stayed the same for one look.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use convoy_config::Config;
use convoy_config::settings::UserMethod;

/// What the system tells of a file; none when it is not there.
type Stamp = Option<(u64, u64, i64, i64)>;

/// Files as they are at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stamps(Vec<(PathBuf, Stamp)>);

impl Stamps {
    /// The files that a configuration names for TLS. Looks at every queue that has settings of its own,
    /// so this is to be asked once for a configuration.
    #[must_use]
    pub fn named_by(config: &Config) -> Self {
        Self::of(files(config).into_iter())
    }

    /// The same files as they are now.
    #[must_use]
    pub fn again(&self) -> Self {
        Self::of(self.0.iter().map(|(path, _)| path.clone()))
    }

    /// Follows links, so that a link that points elsewhere is a change.
    fn of(files: impl Iterator<Item = PathBuf>) -> Self {
        let stamped = |path: PathBuf| {
            let stamp = stamp(&path);
            (path, stamp)
        };
        Self(files.map(stamped).collect())
    }
}

fn stamp(path: &Path) -> Stamp {
    let known = std::fs::metadata(path).ok()?;
    let modified = known.mtime().saturating_mul(1_000_000_000).saturating_add(known.mtime_nsec());
    Some((known.ino(), known.size(), modified, known.ctime()))
}

fn files(config: &Config) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    for tls in config.listener_tls() {
        files.insert(tls.certificate.path.clone());
        let more = tls.further_certificates.iter().chain(&tls.key_files);
        files.extend(more.map(|file| file.path.clone()));
        files.extend(tls.ca_file.iter().chain(&tls.crl_file).cloned());
    }
    // Its certificates are those of listeners.
    files.extend(config.server.web.tls.iter().filter_map(|tls| tls.ca_file.clone()));
    for (domain, vmta) in config.representative_queues() {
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

/// When files that change are to be read.
#[derive(Debug, Default)]
pub struct Settling<T> {
    /// As they were when they were read.
    read: T,
    /// As they were at the last look.
    seen: T,
}

impl<T: PartialEq + Clone> Settling<T> {
    /// Files that have just been read.
    pub fn new(read: T) -> Self {
        Self { seen: read.clone(), read }
    }

    /// The files as they were when they were read.
    pub const fn last_read(&self) -> &T {
        &self.read
    }

    /// Takes a look. True when something has changed since it was read, and not since the last
    /// look; then it counts as read, whatever comes of it.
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
    fn a_change_is_read_once_and_only_when_it_is_over() {
        let mut files = Settling::new(1);
        let looks: Vec<bool> =
            [1, 2, 3, 3, 3, 3, 4, 4, 3, 1, 1].into_iter().map(|now| files.look(now)).collect();
        let read: Vec<usize> = (0..looks.len()).filter(|n| looks[*n]).collect();
        // What was refused once is not tried again until it changes; going back is a change.
        assert_eq!(read, [3, 7, 10]);
    }

    #[test]
    fn every_way_to_replace_a_file_is_a_change() {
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
        let mut known = Stamps::named_by(&config);
        assert_eq!(known, known.again());
        let mut changed = || {
            let now = known.again();
            std::mem::replace(&mut known, now.clone()) != now
        };
        std::fs::write(path("new"), "uno").unwrap();
        std::fs::rename(path("new"), path("a")).unwrap();
        assert!(changed(), "another file of the same size took its place");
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
