//! The configuration as a support bundle shows it. Unlike `config show`, it keeps only what is
//! known to be safe: no comments, unknown lines, patterns, commands or free text.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use convoy_config::schema::directive::{Directive, Kind};
use convoy_config::schema::directives::{SECTIONS, TABLES};
use convoy_config::source::MAX_FILE_BYTES;
use convoy_config::{Files, SystemFiles, without_secrets};
use convoy_presentation::redact::{self, CUT};

/// Parts of the names of directives whose text is never shown.
const PRIVATE: [&str; 8] =
    ["passw", "secret", "token", "api-key", "inline", "command", "subject", "username"];

/// The file system, with a record of the files that a configuration includes. Lists and files with
/// a secret are among them, but have no statement, so only their names are shown.
struct Recorder(RefCell<Vec<PathBuf>>);

impl Files for Recorder {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        SystemFiles.read(path)
    }

    fn check_included(&self, path: &Path) -> io::Result<()> {
        SystemFiles.check_included(path)?;
        self.0.borrow_mut().push(path.to_owned());
        Ok(())
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        SystemFiles.glob(pattern)
    }

    fn host_name(&self) -> String {
        SystemFiles.host_name()
    }
}

/// Reads and redacts the file `main` and those that it includes. Blocks.
pub(super) fn read(main: &Path) -> io::Result<String> {
    let recorder = Recorder(RefCell::default());
    recorder.check_included(main)?;
    drop(convoy_config::load_local(main, &recorder));
    let shown = |path: &PathBuf| -> io::Result<String> {
        let decoded = convoy_config::text::read_file(path, MAX_FILE_BYTES as u64)?;
        Ok(file(&path.to_string_lossy(), &decoded))
    };
    let (paths, mut seen) = (recorder.0.into_inner(), HashSet::new());
    paths.iter().filter(|path| seen.insert(*path)).map(shown).collect()
}

/// Redacts a file. The lines keep their numbers, to which warnings refer.
pub(super) fn file(name: &str, text: &str) -> String {
    let mut shown = format!("-- {}\n", redact::values(name));
    for (number, line) in (1_usize..).zip(text.lines()) {
        let code = line.split(['#', '\r']).next().unwrap_or_default().replace('\t', " ");
        if let Some(safe) = statement(code.trim()) {
            let indent = &code[..code.len() - code.trim_start().len()];
            shown.push_str(&format!("{number:>5}  {indent}{safe}\n"));
        }
    }
    shown
}

/// Redacts a known tag or directive. Returns `None` for anything else.
fn statement(line: &str) -> Option<String> {
    if let Some(tag) = line.strip_prefix('<') {
        let (inner, _) = tag.split_once('>')?;
        let name = inner.trim_start_matches('/').split(' ').next()?;
        let is_known = SECTIONS.iter().any(|it| it.scope.tag().eq_ignore_ascii_case(name));
        return is_known.then(|| format!("<{}>", redact::values(inner)));
    }
    let (name, value) = line.split_once(' ').unwrap_or((line, ""));
    // This spares the search for each line of a long list of addresses.
    if name.is_empty() || name.contains(['@', '.']) {
        return None;
    }
    let all = TABLES.iter().flat_map(|table| table.iter());
    let rows: Vec<_> = all.filter(|row| row.name.eq_ignore_ascii_case(name)).collect();
    if rows.is_empty() {
        None
    } else if rows.iter().all(|row| may_show(row, value.trim_start())) {
        Some(redact::values(&without_secrets(line)))
    } else {
        Some(format!("{name} {CUT}"))
    }
}

fn may_show(row: &Directive, value: &str) -> bool {
    let is_private = PRIVATE.iter().any(|part| row.name.contains(part))
        || row.name.ends_with("-url") && !value.contains("://");
    row.args.iter().all(|arg| match arg.kind {
        Kind::Bool | Kind::Time | Kind::Integer { .. } => true,
        Kind::Rest | Kind::Regex | Kind::EmailOrRegex | Kind::Email => false,
        Kind::Special => !is_private && !value.split(' ').any(|word| word.starts_with('/')),
        _ => !is_private,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_kept_with_their_line_numbers() {
        let shown = file("config", "# note\n<domain *>\n\tlog-commands yes # why\n</domain>\n");
        let expected = "    2  <domain *>\n    3   log-commands yes\n    4  </domain>\n";
        assert_eq!(shown, format!("-- config\n{expected}"));
    }

    #[test]
    fn no_secret_or_address_is_kept() {
        for line in [
            "password hunter2",
            "PASSWORD\thunter2",
            "password=hunter2",
            "hunter2",
            "<hunter2>",
            "pasword hunter2",
            "password-hash $6$salt$hunter2",
            "# the old one was hunter2",
            "log-commands yes # hunter2",
            "<smtp-user ann> password hunter2",
            "tls-key /etc/key.pem hunter2",
            "domain-key-inline s example.org hunter2",
            "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----",
            "http-webhook-url https://example.org/hunter2",
            "http-webhook-url example.org/hunter2",
            "hook-url https://ann:hunter2@example.org/",
            "command /bin/deliver -p hunter2",
            "floating-address-command /bin/move hunter2",
            "<acct-file |/bin/load -p hunter2>",
            "rcpt-to /hunter2/ virtual-mta=a",
            "postmaster hunter2@example.org",
        ] {
            let shown = file("config", line);
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn included_files_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let main = directory.path().join("config");
        std::fs::write(&main, "include more\n").unwrap();
        std::fs::write(directory.path().join("more"), "log-rotate 3\n").unwrap();
        assert!(read(&main).unwrap().ends_with("    1  log-rotate 3\n"));
    }
}
