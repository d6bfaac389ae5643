//! Checks that the node can write to the configured locations: accounting files, pickup
//! directories, the store and the log.
//!
//! Accepted accounting rows wait for their file indefinitely, and a later configuration cannot
//! redirect them. So an unusable directory is rejected before the first row is written.

use std::path::Path;

use convoy_config::settings::{AcctTarget, Pickup, Server};
use convoy_config::{Config, Diagnostic, Severity};
use rustix::fs::{Access, access};
use rustix::io::Errno;

/// Checks the directories of the accounting files. `unwritable` is the severity to report if this
/// process lacks write permission; `--check-config` may run as a different user from the node.
pub(crate) fn check(config: &Config, unwritable: Severity) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for file in &config.acct_files {
        let AcctTarget::File(path) = &file.target else { continue };
        for directory in path.parent().into_iter().chain(file.move_to.as_deref()) {
            let directory = config.server.acct_directory.join(directory);
            let Some(fault) = directory_problem(&directory, unwritable) else { continue };
            found.push(diagnostic(&format!("acct-file {}", path.display()), fault));
        }
    }
    found
}

/// Checks the store's directory and the log file.
pub(crate) fn check_own(server: &Server, unwritable: Severity) -> Vec<Diagnostic> {
    let store = directory_problem(&server.spool.join("store"), unwritable);
    let log = server.log_file.as_deref().and_then(|file| match access(file, Access::WRITE_OK) {
        Ok(()) => None,
        Err(Errno::NOENT) => directory_problem(file.parent()?, unwritable),
        Err(errno) => Some((unwritable, not_writable(file, errno))),
    });
    let problems = [("spool", store), ("log-file", log)].into_iter();
    problems.filter_map(|(name, fault)| Some(diagnostic(name, fault?))).collect()
}

/// Checks the `pickup` directories, which are also created if they are missing.
pub(crate) fn check_pickup(pickup: &Pickup, unwritable: Severity) -> Vec<Diagnostic> {
    let directories = [&pickup.directory, &pickup.bad_directory];
    let problems =
        directories.into_iter().filter_map(|directory| directory_problem(directory, unwritable));
    problems.map(|fault| diagnostic("pickup", fault)).collect()
}

/// Builds the diagnostic for the directive `name`. If it is only a warning, a note explains that a
/// node started by the current user would reject the configuration.
fn diagnostic(name: &str, (severity, fault): (Severity, String)) -> Diagnostic {
    let help = "a node started by this user would reject the configuration".to_owned();
    let help = (severity == Severity::Warning).then_some(help);
    Diagnostic { severity, message: format!("{name}: {fault}"), position: None, width: 1, help }
}

/// Checks the nearest existing ancestor of `directory`. Missing directories below it are created on
/// demand.
fn directory_problem(directory: &Path, unwritable: Severity) -> Option<(Severity, String)> {
    // Remove a final slash, with which a file would look like a missing directory.
    let directory = directory.components().as_path();
    let here = |path: &Path| path.as_os_str().is_empty();
    let mut ancestors = directory.ancestors().map(|a| if here(a) { Path::new(".") } else { a });
    let (nearest, metadata) =
        ancestors.find_map(|a| std::fs::metadata(a).ok().map(|metadata| (a, metadata)))?;
    if !metadata.is_dir() {
        return Some((Severity::Error, format!("{} is not a directory", nearest.display())));
    }
    let errno = access(nearest, Access::WRITE_OK | Access::EXEC_OK).err()?;
    Some((unwritable, not_writable(nearest, errno)))
}

fn not_writable(path: &Path, errno: Errno) -> String {
    format!("{} cannot be written to: {errno}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<(bool, String)> {
        let config = Config::from_text(text).expect("a configuration");
        let found = check(&config, Severity::Warning);
        found.into_iter().map(|d| (d.is_error(), d.message)).collect()
    }

    #[test]
    fn pickup_paths_must_be_directories() {
        let place = tempfile::tempdir().unwrap();
        let (directory, file) = (place.path().join("in"), place.path().join("file"));
        std::fs::write(&file, "").unwrap();
        let pickup = Pickup { directory, bad_directory: file.clone(), remove_dot: false };
        let found = check_pickup(&pickup, Severity::Warning);
        let messages: Vec<_> = found.into_iter().map(|d| (d.is_error(), d.message)).collect();
        assert_eq!(messages, [(true, format!("pickup: {} is not a directory", file.display()))]);
    }

    #[test]
    fn the_store_and_log_locations_are_checked() {
        let place = tempfile::tempdir().unwrap();
        let file = place.path().join("file");
        std::fs::write(&file, "").unwrap();
        let found = |spool: &Path, log: &Path| -> Vec<_> {
            let text = format!("spool {}\nlog-file {}\n", spool.display(), log.display());
            let config = Config::from_text(&text).expect("a configuration");
            let found = check_own(&config.server, Severity::Warning).into_iter();
            found.map(|d| (d.is_error(), d.message)).collect()
        };
        assert_eq!(found(&place.path().join("new"), &place.path().join("logs/mtad.log")), []);
        assert_eq!(found(place.path(), &file), []);
        let fault = |name: &str| (true, format!("{name}: {} is not a directory", file.display()));
        assert_eq!(found(&file, &file), [fault("spool")]);
    }

    #[test]
    fn a_permission_warning_explains_when_it_is_an_error() {
        let fault = |severity| {
            diagnostic("spool", (severity, not_writable(Path::new("/x"), Errno::ACCESS)))
        };
        let warning = fault(Severity::Warning);
        assert!(warning.message.starts_with("spool: /x cannot be written to: "), "{warning:?}");
        assert!(warning.help.is_some() && fault(Severity::Error).help.is_none());
    }

    #[test]
    fn an_accounting_directory_that_cannot_be_created_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().display();
        std::fs::write(directory.path().join("file"), "").unwrap();
        let good = format!(
            "<acct-file a.csv>\n</acct-file>\n<acct-file {place}/new/sub/b.csv>\n move-to {place}\n\
             </acct-file>\n<acct-file \"|/bin/none x\">\n</acct-file>\n"
        );
        assert_eq!(found(&good), []);
        let fault =
            |file: &str| (true, format!("acct-file {file}: {place}/file is not a directory"));
        let inside = format!("{place}/file/sub/c.csv");
        assert_eq!(found(&format!("<acct-file {inside}>\n</acct-file>\n")), [fault(&inside)]);
        let based = format!("acct-directory {place}/file\n<acct-file e.csv>\n</acct-file>\n");
        assert!(found(&based)[0].0, "a relative name is resolved against acct-directory");
        let moved = "<acct-file d.csv>\n move-to ".to_owned();
        assert_eq!(found(&format!("{moved}{place}/file\n</acct-file>\n")), [fault("d.csv")]);
    }
}
