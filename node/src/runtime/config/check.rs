//! Loading and validation of a configuration together with the files that it names, for startup,
//! reload and `mtad --check-config`.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};

use convoy_admin::config::shared_files;
use convoy_admin::ports::Refusal;
use convoy_base::clock::Timestamp;
use convoy_config as config;
use convoy_config::diagnostic::condensed;
use convoy_config::{Bundle, Config, Diagnostic, Files, Loaded, Severity, SystemFiles};
use convoy_http::config_check;
use convoy_tls as tls;

use super::{dsn_template, readable, sealing_key, sink_file, writable};
use crate::runtime::output::print_line;

/// A loaded configuration with its diagnostics.
pub struct Checked {
    /// The configuration, or `None` if it has errors.
    pub config: Option<Config>,
    /// Errors and warnings.
    pub diagnostics: Vec<Diagnostic>,
}

/// The cluster-wide shared configuration, which is loaded together with a node's own file.
#[derive(Clone, Debug)]
pub struct Shared {
    /// The files of the shared configuration.
    pub bundle: Bundle,
    /// The version number, if one has been assigned.
    pub version: Option<u64>,
}

/// Loads `path` and the certificates, keys and cipher strings that it names, and checks the
/// directories that the node writes to. DKIM keys are loaded into the configuration. If `shared` is
/// `None`, `path` may hold only the node's part, with the shared part to follow later.
#[must_use]
pub fn read(path: &Path, shared: Option<&Shared>) -> Checked {
    read_with(path, &NodeFiles::default(), shared, Severity::Error)
}

/// Like [`read`], for a node that another process will run. Directories that cannot be written are
/// only warnings, because the service manager may create them.
pub(crate) fn read_for_service(path: &Path, shared: Option<&Shared>) -> Checked {
    read_with(path, &NodeFiles::default(), shared, Severity::Warning)
}

/// The errors in the keys, certificates and other files that a configuration names. [`read`] does
/// not get that far if the configuration has errors itself, such as a missing password file.
pub(crate) fn file_errors(path: &Path, shared: &Shared) -> Vec<Diagnostic> {
    let draft = config::load_draft(path, &SystemFiles, &shared.bundle, shared.version);
    let loaded = Loaded { config: Some(draft), diagnostics: Vec::new() };
    let mut found = check_referenced_files(loaded, Severity::Warning).diagnostics;
    found.retain(Diagnostic::is_error);
    found
}

/// Loads a configuration from a string. Included files are read from this machine.
#[must_use]
pub fn read_text(text: &str, shared: Option<&Shared>) -> Checked {
    read_with(
        Path::new(TEXT),
        &NodeFiles { text: Some(text), ..NodeFiles::default() },
        shared,
        Severity::Error,
    )
}

/// Loads the node-local settings in `path` without checking the files that they name. Returns
/// `None` if they have errors.
#[must_use]
pub fn read_local(path: &Path) -> Option<Config> {
    config::load_local(path, &SystemFiles).config
}

/// The file name that diagnostics show for a configuration given as a string.
const TEXT: &str = "(text)";

/// This machine's files, with advice in the errors about permissions.
#[derive(Default)]
struct NodeFiles<'a> {
    /// The content of [`TEXT`].
    text: Option<&'a str>,
    /// The files that have been read.
    loaded: RefCell<Vec<PathBuf>>,
}

fn with_advice(error: io::Error, path: &Path) -> io::Error {
    let Some(advice) = readable::own_advice(path) else { return error };
    io::Error::new(error.kind(), format!("{error}: {advice}"))
}

impl Files for NodeFiles<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if let Some(text) = self.text.filter(|_| path == Path::new(TEXT)) {
            return Ok(text.as_bytes().to_vec());
        }
        self.loaded.borrow_mut().push(path.to_owned());
        SystemFiles.read(path).map_err(|error| with_advice(error, path))
    }

    fn check_included(&self, path: &Path) -> io::Result<()> {
        SystemFiles.check_included(path).map_err(|error| with_advice(error, path))
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        SystemFiles.glob(pattern)
    }

    fn host_name(&self) -> String {
        SystemFiles.host_name()
    }

    fn variable(&self, name: &str) -> Option<Vec<u8>> {
        SystemFiles.variable(name)
    }
}

fn read_with(
    path: &Path,
    files: &dyn Files,
    shared: Option<&Shared>,
    unwritable: Severity,
) -> Checked {
    let loaded = match shared {
        Some(Shared { bundle, version }) => config::load_with(path, files, bundle, *version),
        None => config::load_own(path, files),
    };
    check_referenced_files(loaded, unwritable)
}

/// Loads and checks the files and directories that a configuration names.
fn check_referenced_files(loaded: Loaded, unwritable: Severity) -> Checked {
    let mut diagnostics = loaded.diagnostics;
    let Some(mut config) = loaded.config else {
        return Checked { config: None, diagnostics };
    };
    let of_text = diagnostics.len();
    diagnostics.extend(config_check::check(&config, Timestamp::now()));
    let (keys, found) = tls::cert::dkim_keys::load(&config);
    config.signing_keys = keys;
    diagnostics.extend(found);
    diagnostics.extend(sealing_key::load(&mut config));
    diagnostics.extend(dsn_template::load(&mut config));
    diagnostics.extend(sink_file::check(&config));
    diagnostics.extend(check_fixed_listeners(&config));
    diagnostics.extend(writable::check_own(&config.server, unwritable));
    diagnostics.extend(writable::check(&config, unwritable));
    let pickup = config.server.pickup.iter();
    diagnostics.extend(pickup.flat_map(|pickup| writable::check_pickup(pickup, unwritable)));
    readable::explain(&config, &mut diagnostics);
    config.file_warnings = diagnostics.iter().skip(of_text).cloned().collect();
    let refused = diagnostics.iter().any(Diagnostic::is_error);
    Checked { config: (!refused).then_some(config), diagnostics }
}

/// An error for each listener that names a floating address but can only bind one of this machine.
fn check_fixed_listeners(config: &Config) -> Vec<Diagnostic> {
    let listeners = [
        ("health-listener", config.server.health_listener),
        ("dummy-smtp-ip", config.server.dummy_smtp.as_ref().map(|sink| sink.address)),
    ];
    let errors = listeners.into_iter().filter_map(|(directive, socket)| {
        let address = socket?.ip();
        config.floating.group_of(address).map(|_| Diagnostic {
            severity: Severity::Error,
            message: format!("{directive} cannot use {address}, which is a floating address"),
            position: None,
            width: 0,
            help: Some("use an address of this node, or a wildcard address".to_owned()),
        })
    });
    errors.collect()
}

/// Implements `mtad --check-config FILE [--shared FILE]`: prints every error and warning. Returns
/// true if the configuration is usable.
#[must_use]
pub fn print(path: &Path, shared: Option<&Path>) -> bool {
    let files = NodeFiles::default();
    let mut loaded = match shared {
        // A node gets the shared files from the cluster, so it need not be able to read them.
        Some(shared) => config::load_both(path, shared, &SystemFiles),
        None => config::load_own(path, &files),
    };
    if let Some(config) = &loaded.config {
        loaded.diagnostics.extend(readable::check_as_root(config, path, &files.loaded.take()));
    }
    loaded.diagnostics.extend(shared.and_then(push_refusal));
    // Unwritable directories are only warnings here, because the check may run as a different user
    // from the node.
    let checked = check_referenced_files(loaded, Severity::Warning);
    for diagnostic in condensed(&checked.diagnostics) {
        print_line(format_args!("{diagnostic}\n"));
    }
    let errors = checked.diagnostics.iter().filter(|d| d.is_error()).count();
    let warnings = checked.diagnostics.len() - errors;
    let verdict = match &checked.config {
        Some(config) if config.is_part => "may be used as one node's part (--shared adds the rest)",
        Some(_) => "may be used",
        None => "is refused",
    };
    let with = shared.map(|shared| format!(" with {}", shared.display())).unwrap_or_default();
    print_line(format_args!(
        "{}{with} {verdict}: {}, {}",
        path.display(),
        counted(errors, "error"),
        counted(warnings, "warning")
    ));
    checked.config.is_some()
}

/// The error with which `mtactl config push` would refuse a shared configuration as a whole.
fn push_refusal(shared: &Path) -> Option<Diagnostic> {
    let reason = shared_files::check_push(shared, &SystemFiles).err()?;
    let message = format!("`mtactl config push` would refuse {}: {reason}", shared.display());
    Some(Diagnostic { severity: Severity::Error, message, position: None, width: 0, help: None })
}

fn counted(n: usize, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

/// Implements `mtad --list-ciphers STRING`: prints the cipher suites that the string selects.
/// Returns true if it selects any.
#[must_use]
pub fn print_ciphers(string: &str) -> bool {
    match tls::suite::cipher::select(string) {
        Ok(selection) => {
            print_line(format_args!("{}", selection.list().replace(':', "\n")));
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

/// Runs a closure that reads files on a blocking thread.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Refusal::Failed(format!("cannot read the configuration: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_missing_file_hides_another() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.conf");
        std::fs::write(&path, "smtp-listener 127.0.0.1:2525\n").unwrap();
        let text = "<smtp-user anna>\n password-file /absent/password\n</smtp-user>\n\
                    domain-key s1, example.com, /absent/dkim\n\
                    smtp-server-tls-certificate /absent/chain\n\
                    smtp-server-tls-key /absent/key\n";
        let bundle = Bundle::new(vec![("cluster.conf".to_owned(), text.to_owned())]).unwrap();
        let shared = Shared { bundle, version: Some(1) };
        let mut found = read(&path, Some(&shared)).diagnostics;
        found.extend(file_errors(&path, &shared));
        for name in ["password", "dkim", "chain", "key"] {
            let file = format!("/absent/{name}");
            assert!(found.iter().any(|one| one.message.contains(&file)), "{name}: {found:?}");
        }
    }

    #[test]
    fn only_listeners_that_cannot_follow_a_floating_address_are_refused() {
        for (lines, errors) in [
            ("health-listener 192.0.2.100:8081", 1),
            ("dummy-smtp-port 2526\ndummy-smtp-ip 192.0.2.100", 1),
            ("health-listener 0.0.0.0:8081", 0),
            ("health-listener 192.0.2.11:8081", 0),
            ("smtp-listener 192.0.2.100:587", 0),
        ] {
            let text = format!("floating-address 192.0.2.100\n{lines}\n");
            let found = check_fixed_listeners(&Config::from_text(&text).unwrap());
            assert_eq!(found.len(), errors, "{lines}");
        }
    }
}
