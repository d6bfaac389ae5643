//! Turns the configurations of separate servers into those of a cluster, for `mtad init`.
//!
//! Each server's settings are divided as `split` does. Directives without effect become comments,
//! and the files that the settings name are copied, so that the result depends on no old directory.

mod entry;
mod listeners;
mod merge;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use self::entry::Entry;
pub use self::listeners::listeners;
use crate::bundle::{Bundle, BundleFiles};
use crate::copies::NamedFile;
use crate::diagnostic::Diagnostic;
use crate::schema::directive::{ConfigPlacement, Scope};
use crate::settings::Config;
use crate::source::{Files, normalized, quoted, resolve};
use crate::syntax::lexer;

/// The node-local directives that `mtad init` writes itself.
const REPLACED: [&str; 6] =
    ["spool", "log-file", "acct-directory", "admin-socket", "cluster-join", "sealing-key-file"];

/// What the migration has found, and the files that it has to write.
#[derive(Debug, Default)]
pub struct Findings {
    /// The directory of the new configuration.
    directory: PathBuf,
    /// The content of each copy, by its path below that directory.
    pub copies: BTreeMap<String, Vec<u8>>,
    by_content: HashMap<(&'static str, Vec<u8>), String>,
    /// The directives and sections without effect, by the reason.
    pub without_effect: BTreeMap<&'static str, BTreeSet<String>>,
    /// The old and new paths of the accounting files.
    pub moved: BTreeMap<String, String>,
    /// The settings that only some servers had, and that now apply to the mail of all.
    pub widened: BTreeSet<String>,
}

impl Findings {
    /// Starts a migration into `directory`.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), ..Self::default() }
    }

    /// The new path of a file. Equal files share a copy, so that their lines are equal too.
    fn copy(&mut self, folder: &'static str, path: &str, content: Vec<u8>) -> String {
        let base = Path::new(path).file_name().unwrap_or_default().to_string_lossy();
        let name = self.by_content.entry((folder, content.clone())).or_insert_with(|| {
            let mut name = format!("{folder}/{base}");
            if self.copies.contains_key(&name) {
                name = format!("{folder}/{}-{base}", self.copies.len());
            }
            self.copies.insert(name.clone(), content);
            name
        });
        self.directory.join(name).display().to_string()
    }

    /// The path of an accounting file or directory, relative to `acct-directory`.
    fn relative(&mut self, path: &str) -> String {
        let parts: Vec<_> = path.split('/').filter(|it| !it.is_empty()).collect();
        let mut names = (0..parts.len()).rev().map(|from| parts[from..].join("-"));
        let is_free = |name: &String| self.moved.iter().all(|it| it.0 == path || it.1 != name);
        let name = names.find(is_free).unwrap_or_else(|| path.to_owned());
        quoted(self.moved.entry(path.to_owned()).or_insert(name).as_ref())
    }
}

/// The configuration of one server.
pub struct Server<'a> {
    /// Its settings as they were.
    pub config: Config,
    path: &'a Path,
    files: &'a dyn Files,
    own: Vec<Entry>,
    shared: Vec<Entry>,
}

impl<'a> Server<'a> {
    /// Reads the configuration in `path`, which must be absolute.
    ///
    /// # Errors
    /// Returns the configuration's errors.
    pub fn read(
        path: &'a Path,
        files: &'a dyn Files,
        found: &mut Findings,
    ) -> Result<Self, Vec<Diagnostic>> {
        let loaded = crate::load(path, files);
        let errors =
            || loaded.diagnostics.into_iter().filter(Diagnostic::is_error).collect::<Vec<_>>();
        let config = loaded.config.ok_or_else(errors)?;
        let mut all = entry::read(path, files);
        all.retain(|it| it.section != Some(Scope::Spool) && !REPLACED.contains(&&*it.name));
        entry::for_each(&mut all, &mut |it| {
            if let Some(why) = it.no_effect {
                let name =
                    if it.section.is_some() { format!("<{}>", it.name) } else { it.name.clone() };
                found.without_effect.entry(why).or_default().insert(name);
            }
            let is_output = it.section == Some(Scope::AcctFile) || it.name == "move-to";
            if is_output && it.value().starts_with('/') {
                it.arguments = found.relative(&it.value());
            }
        });
        let (own, shared) = entry::divide(all);
        Ok(Self { config, path, files, own, shared })
    }

    /// Whether the node's own settings have this directive.
    #[must_use]
    pub fn sets(&self, name: &str) -> bool {
        self.own.iter().any(|it| it.name == name)
    }

    /// Copies the node's own files that lie beside its configuration, whose directory the service
    /// may not be able to read. Others stay, because programs such as certbot renew them there.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn copy_own_files(&mut self, found: &mut Findings) -> Result<(), Vec<Diagnostic>> {
        let (home, new) = (self.path.parent().unwrap_or(self.path), found.directory.clone());
        let is_moved = |it: &Path| {
            (it.starts_with(home) || it.starts_with("/etc/pmta")) && !it.starts_with(&new)
        };
        copy_files(&mut self.own, (self.path, self.files), ("local", &is_moved), found)
    }

    /// The node's own settings, beside the `shared` ones.
    #[must_use]
    pub fn own_text(&self, shared: &Shared) -> String {
        let known: HashSet<_> = shared.0.iter().map(Entry::words).collect();
        let is_own = |it: &&Entry| is_overridable(it) && !known.contains(&it.words());
        entry::text(self.own.iter().chain(self.shared.iter().filter(is_own)))
    }

    /// Moves the listeners to the addresses that `place` returns.
    pub fn move_listeners(&mut self, place: &dyn Fn(std::net::IpAddr) -> std::net::IpAddr) {
        listeners::relocate(&mut self.own, place);
    }

    /// The shared settings of this server that the cluster lacks or has otherwise. Named files are
    /// not compared.
    #[must_use]
    pub fn lacking_in(&self, cluster: &Shared) -> Vec<String> {
        let [own, cluster] = [&self.shared, &cluster.0].map(|all| {
            let mut all: Vec<_> = all.iter().filter(|it| !is_overridable(it)).cloned().collect();
            entry::for_each(&mut all, &mut |it| {
                let file = it.statement.as_ref().and_then(|line| NamedFile::of(line, it.scope));
                let is_data = it.statement.as_ref().is_some_and(|_| it.names_data_file());
                file.into_iter().for_each(|file| it.arguments = file.with_path("FILE"));
                it.arguments.retain(|_| !is_data);
            });
            all
        });
        merge::lacking(&own, &cluster)
    }
}

/// The shared settings of a cluster.
#[derive(Default)]
pub struct Shared(Vec<Entry>);

impl Shared {
    /// The settings of a running cluster.
    #[must_use]
    pub fn of(bundle: &Bundle) -> Self {
        let files = BundleFiles::new(bundle, Path::new(""));
        Self(entry::read(&files.main(), &files))
    }

    /// Merges the settings of the servers, and copies the files that they name.
    ///
    /// # Errors
    /// Returns each disagreement, and each file that cannot be read.
    pub fn merge(
        servers: &mut [Server<'_>],
        found: &mut Findings,
    ) -> Result<Self, Vec<Diagnostic>> {
        for it in &mut *servers {
            copy_files(&mut it.shared, (it.path, it.files), ("shared", &|_| true), found)?;
        }
        // A node can override these, so only those on which all servers agree are shared.
        let overridable = |server: &Server<'_>| -> HashSet<String> {
            server.shared.iter().filter(|it| is_overridable(it)).map(Entry::words).collect()
        };
        let common = servers.iter().map(overridable).reduce(|a, b| &a & &b).unwrap_or_default();
        let is_shared = |it: &&Entry| !is_overridable(it) || common.contains(&it.words());
        let all = servers.iter().map(|it| it.shared.iter().filter(is_shared).cloned().collect());
        merge::merge(all.collect(), &mut found.widened).map(Self)
    }

    /// Whether there is this top-level directive.
    #[must_use]
    pub fn sets(&self, name: &str) -> bool {
        self.0.iter().any(|it| it.name == name)
    }

    /// The text of the shared file.
    #[must_use]
    pub fn text(&self) -> String {
        entry::text(&self.0)
    }
}

fn is_overridable(entry: &Entry) -> bool {
    entry.row().is_some_and(|row| row.home == ConfigPlacement::Overridable)
}

/// Copies into `folder` the lists, and the named files that `is_moved` selects.
fn copy_files(
    entries: &mut [Entry],
    (main, files): (&Path, &dyn Files),
    (folder, is_moved): (&'static str, &dyn Fn(&Path) -> bool),
    found: &mut Findings,
) -> Result<(), Vec<Diagnostic>> {
    let mut errors = Vec::new();
    entry::for_each(entries, &mut |it| {
        let Some(statement) = it.statement.as_ref().filter(|_| it.no_effect.is_none()) else {
            return;
        };
        if it.names_data_file() {
            let lines = statement.continued.iter().flat_map(|line| [line.as_str(), "\n"]);
            let name = lexer::take_rest(&statement.rest).ok().flatten().map(|it| it.value);
            let path =
                found.copy(folder, &name.unwrap_or_default(), String::from_iter(lines).into());
            it.arguments = quoted(path.as_ref());
        } else if let Some(file) = NamedFile::of(statement, it.scope) {
            let path = normalized(&resolve(main, &file.path));
            match files.check_included(&path).and_then(|()| files.read(&path)) {
                Ok(_) if !is_moved(&path) => it.arguments = file.with_path(&path.to_string_lossy()),
                Ok(bytes) => it.arguments = file.with_path(&found.copy(folder, &file.path, bytes)),
                Err(why) => {
                    errors.push(Diagnostic::error(
                        &it.at,
                        format!("{} cannot be read: {why}", file.path),
                    ));
                }
            }
        }
    });
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

#[cfg(test)]
mod tests;
