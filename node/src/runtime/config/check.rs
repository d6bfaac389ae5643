//! Reading a configuration with everything that it names, for the start, a reload, and
//! `mtad --check-config`.

use std::io;
use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;
use convoy_config as config;
use convoy_config::{Bundle, Config, Diagnostic, Files, Loaded, Severity, SystemFiles};
use convoy_http::config_check;
use convoy_tls as tls;

use super::{dsn_template, writable};
use crate::runtime::say;
use crate::runtime::servers::sink;

/// A configuration that was read, and what is to be said about it.
pub struct Checked {
    /// None if it is refused.
    pub config: Option<Config>,
    /// Errors and warnings.
    pub diagnostics: Vec<Diagnostic>,
}

/// The configuration that nodes share, which is read together with a node's own file.
#[derive(Clone, Debug)]
pub struct Shared {
    /// Its files.
    pub bundle: Bundle,
    /// Its version, if it has one already.
    pub version: Option<u64>,
}

/// Reads `path`, then the certificates, keys and cipher strings that it names, and looks at the
/// directories that a node writes to. Keys that sign mail come with the configuration. Without a shared
/// one, `path` may be a node's part of one that is still to come.
#[must_use]
pub fn read(path: &Path, shared: Option<&Shared>) -> Checked {
    read_with(path, &SystemFiles, shared)
}

/// Reads a configuration given as a text; files that it includes are read from this machine.
#[must_use]
pub fn read_text(text: &str, shared: Option<&Shared>) -> Checked {
    read_with(Path::new(TEXT), &TextAndSystem(text), shared)
}

/// The node-local settings in `path`, without a look at the files that they name. None if they
/// have errors.
#[must_use]
pub fn read_local(path: &Path) -> Option<Config> {
    config::load_local(path, &SystemFiles).config
}

/// How findings name a text that is no file.
const TEXT: &str = "(text)";

/// One text in place of the main file.
struct TextAndSystem<'a>(&'a str);

impl Files for TextAndSystem<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path == Path::new(TEXT) {
            return Ok(self.0.as_bytes().to_vec());
        }
        SystemFiles.read(path)
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        SystemFiles.glob(pattern)
    }

    fn host_name(&self) -> String {
        SystemFiles.host_name()
    }
}

fn read_with(path: &Path, files: &dyn Files, shared: Option<&Shared>) -> Checked {
    let loaded = match shared {
        Some(Shared { bundle, version }) => config::load_with(path, files, bundle, *version),
        None => config::load_own(path, files),
    };
    look_around(loaded, Severity::Error)
}

/// Looks at the files that a configuration names.
fn look_around(loaded: Loaded, unwritable: Severity) -> Checked {
    let mut diagnostics = loaded.diagnostics;
    let Some(mut config) = loaded.config else {
        return Checked { config: None, diagnostics };
    };
    diagnostics.extend(config_check::check(&config, Timestamp::now()));
    let (keys, found) = tls::cert::dkim_keys::load(&config);
    config.signing_keys = keys;
    diagnostics.extend(found);
    diagnostics.extend(dsn_template::load(&mut config));
    diagnostics.extend(sink::check(&config));
    diagnostics.extend(writable::check_own(&config.server, unwritable));
    diagnostics.extend(writable::check(&config.acct_files, unwritable));
    let pickup = config.server.pickup.iter();
    diagnostics.extend(pickup.flat_map(|pickup| writable::check_pickup(pickup, unwritable)));
    let refused = diagnostics.iter().any(Diagnostic::is_error);
    Checked { config: (!refused).then_some(config), diagnostics }
}

/// Refuses a configuration whose `directive` names a file that cannot be read.
pub(crate) fn unreadable(
    config: &Config,
    directive: &str,
    path: &Path,
    failed: &io::Error,
) -> Diagnostic {
    let place = config.file_positions.iter().rfind(|file| file.directive == directive);
    let position = place.map(|file| file.position.clone());
    let shown = path.display().to_string();
    let (message, width) = (format!("{shown}: {failed}"), shown.chars().count().max(1));
    Diagnostic { severity: Severity::Error, message, position, width, help: None }
}

/// `mtad --check-config FILE [--shared FILE]`: prints every error and warning; true when it may be
/// used.
#[must_use]
pub fn print(path: &Path, shared: Option<&Path>) -> bool {
    let loaded = match shared {
        Some(shared) => config::load_both(path, shared, &SystemFiles),
        None => config::load_own(path, &SystemFiles),
    };
    // Whoever checks a file need not be the user that the node runs as.
    let checked = look_around(loaded, Severity::Warning);
    for diagnostic in &checked.diagnostics {
        say(format_args!("{diagnostic}\n"));
    }
    let errors = checked.diagnostics.iter().filter(|d| d.is_error()).count();
    let warnings = checked.diagnostics.len() - errors;
    let verdict = match &checked.config {
        Some(config) if config.is_part => "may be used as one node's part (--shared adds the rest)",
        Some(_) => "may be used",
        None => "is refused",
    };
    let with = shared.map(|shared| format!(" with {}", shared.display())).unwrap_or_default();
    say(format_args!(
        "{}{with} {verdict}: {}, {}",
        path.display(),
        counted(errors, "error"),
        counted(warnings, "warning")
    ));
    checked.config.is_some()
}

fn counted(n: usize, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

/// `mtad --list-ciphers STRING`: prints what the string selects; true when it selects anything.
#[must_use]
pub fn print_ciphers(string: &str) -> bool {
    match tls::suite::cipher::select(string) {
        Ok(selection) => {
            say(format_args!("{}", selection.list().replace(':', "\n")));
            for note in &selection.notes {
                eprintln!("warning: {note}");
            }
            true
        }
        Err(error) => {
            eprintln!("error: {error}");
            false
        }
    }
}
