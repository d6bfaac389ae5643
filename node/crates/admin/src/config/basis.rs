//! Finds the changes that a push would undo.
//!
//! A file from `config show` names the version on which it is based. Any other is based on the last
//! version that was pushed from the same place.

use convoy_config::Bundle;
use convoy_state::meta::model::{ConfigVersionInfo, Configuration};
use tonic::Status;

use super::diff::{self, Side};
use crate::ports::Ports;
use crate::rpc::reply::off_thread;

/// What a client says about the files that it pushes.
pub(super) struct Basis<'a> {
    pub(super) version: u64,
    pub(super) origin: &'a str,
    pub(super) author: &'a str,
    pub(super) main: &'a str,
}

/// The changes that a push would undo, and the version since which they were made. If that is
/// unknown, it is 0, and the changes are those of the push.
pub(super) struct Undone {
    pub(super) since: u64,
    pub(super) diff: String,
}

impl Basis<'_> {
    /// The version on which the files are based, if that is known.
    fn version(&self, history: &[ConfigVersionInfo], active: &Configuration) -> Option<u64> {
        // Versions from before format 7 have no origin.
        let is_alike = active.origin.is_empty()
            && active.author == self.author
            && active.files.first().is_some_and(|(name, _)| name == self.main);
        match self.version {
            0 if self.origin.is_empty() || is_alike || active.version == 1 => Some(active.version),
            0 => history.iter().rfind(|it| it.origin == self.origin).map(|it| it.version),
            version => Some(version),
        }
    }

    pub(super) async fn undone(
        &self,
        ports: &Ports,
        active: &Configuration,
        pushed: &Bundle,
    ) -> Result<Option<Undone>, Status> {
        let base = self.version(&ports.meta.cluster().borrow().history, active);
        let old = match base.filter(|_| active.version > 0) {
            Some(version) if version == active.version => return Ok(None),
            Some(version) => ports.meta.configuration(version).await,
            None if active.version == 0 => return Ok(None),
            None => None,
        };
        let (since, old, new) = match old {
            Some(old) => (old.version, Side::of(&old), Side::of(active)),
            None => (0, Side::of(active), Side::new(pushed.clone())),
        };
        let diff = off_thread(move || diff::unified(&old, &new, diff::Shown::Masked)).await?;
        Ok((!diff.is_empty()).then_some(Undone { since, diff }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_based_on_its_stated_version_or_on_its_last_push() {
        let pushed = |(version, origin): (u64, &str)| Configuration {
            version,
            origin: origin.into(),
            author: "ann".into(),
            files: vec![("c".into(), String::new())],
            ..Configuration::default()
        };
        for (origins, version, origin, author, expected) in [
            (&["a", "b"][..], 1, "b", "ann", Some(1)),
            (&["a", "b"], 0, "b", "bob", Some(2)),
            (&["a", "b"], 0, "a", "ann", Some(1)),
            (&["a", "b"], 0, "c", "ann", None),
            (&["a", "b"], 0, "", "ann", Some(2)),
            (&["a"], 0, "c", "bob", Some(1)),
            (&["", ""], 0, "a", "ann", Some(2)),
            (&["", ""], 0, "a", "bob", None),
        ] {
            let all: Vec<_> = (1..).zip(origins.iter().copied()).map(pushed).collect();
            let history: Vec<_> = all.iter().map(Configuration::note).collect();
            let found =
                Basis { version, origin, author, main: "c" }.version(&history, &all[all.len() - 1]);
            assert_eq!(found, expected, "{origins:?} {version} {origin} {author}");
        }
    }
}
