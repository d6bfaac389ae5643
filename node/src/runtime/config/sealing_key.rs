//! Loads the keys in `sealing-key-file`. They are read with the configuration and stay in use as
//! long as it does, even if the file changes.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use convoy_config::{Config, Diagnostic, Severity};
use convoy_secret::seal::SealingKeys;
use zeroize::Zeroizing;

use super::diagnostic::unreadable;

/// The directive that names the file.
const DIRECTIVE: &str = "sealing-key-file";
/// Maximum size of the file.
const MAX_BYTES: usize = 16 * 1024;
/// How to obtain the file.
const HELP: &str = "copy the file from another node, or generate the cluster's first sealing key \
                    with: openssl rand -base64 32";

/// Reads the keys. An unusable file is a configuration error, because mail could not be signed.
pub(crate) fn load(config: &mut Config) -> Vec<Diagnostic> {
    let Some(path) = config.sealing.file.clone() else { return Vec::new() };
    match read(&path) {
        Ok(keys) => config.sealing.keys = keys,
        Err(failed) => {
            let help = Some(HELP.to_owned());
            return vec![Diagnostic { help, ..unreadable(config, DIRECTIVE, &path, &failed) }];
        }
    }
    let warning = |text: String| Diagnostic {
        severity: Severity::Warning,
        ..unreadable(config, DIRECTIVE, &path, &io::Error::other(text))
    };
    exposures(&path, &config.server.spool).into_iter().map(warning).collect()
}

fn read(path: &Path) -> io::Result<SealingKeys> {
    // The buffer never grows, which would leave a copy of the keys behind.
    let mut content = Zeroizing::new(Vec::with_capacity(MAX_BYTES * 2));
    File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_end(&mut content)?;
    if content.len() > MAX_BYTES {
        return Err(io::Error::other(format!("the file is larger than {} KiB", MAX_BYTES >> 10)));
    }
    SealingKeys::parse(&content).map_err(io::Error::other)
}

/// The text of a key file with the keys of `cluster` first, and those of `own` after them. `None` if
/// `own` already seals with the cluster's key.
pub(crate) fn adopted(cluster: &[u8], own: &[u8]) -> Option<Vec<u8>> {
    let first = |file| Some(SealingKeys::parse(file).ok()?.ids().next()?.to_owned());
    // A file can also be one key in binary.
    let text = |file: &[u8]| {
        let text = str::from_utf8(file).map(|it| it.trim_start_matches('\u{feff}').to_owned());
        text.unwrap_or_else(|_| data_encoding::BASE64.encode(file))
    };
    let joined = || format!("{}\n{}", text(cluster).trim_end(), text(own)).into_bytes();
    (first(cluster).is_some() && first(cluster) != first(own)).then(joined)
}

/// The ways in which the file's mode or place defeats its purpose.
fn exposures(path: &Path, spool: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mode = path.metadata().map_or(0, |file| file.permissions().mode() & 0o777);
    if mode & 0o007 != 0 {
        found.push(format!(
            "the sealing key can be read by others: its mode is {mode:04o}, should be 0640 or less"
        ));
    }
    if path.starts_with(spool) {
        found.push("the sealing key is in the spool, beside the keys that it protects".to_owned());
    }
    found
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;

    use super::*;

    #[test]
    fn a_missing_file_with_a_relative_name_is_shown_with_its_whole_path() {
        let found = load(&mut Config::from_text(&format!("{DIRECTIVE} missing.key")).unwrap());
        let resolved = std::path::absolute("missing.key").unwrap().display().to_string();
        assert!(found[0].message.ends_with(&resolved), "{found:?}");
    }

    #[test]
    fn an_unusable_file_is_an_error_and_an_exposed_one_a_warning() {
        let directory = tempfile::tempdir().unwrap();
        let key = "ab".repeat(32);
        for (name, content, mode, keys, expected) in [
            ("good", Some(key.as_str()), 0o640, 1, ""),
            ("open", Some(key.as_str()), 0o644, 1, "can be read by others"),
            ("short", Some("abcd"), 0o600, 0, "line 1 is not a key"),
            ("missing", None, 0, 0, "No such file"),
        ] {
            let path = directory.path().join(name);
            if let Some(content) = content {
                std::fs::write(&path, content).unwrap();
                std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            }
            let mut config = Config::from_text(&format!("{DIRECTIVE} {}", path.display())).unwrap();
            let found = load(&mut config);
            assert_eq!(config.sealing.keys.ids().count(), keys, "{name}");
            assert_eq!(found.iter().any(Diagnostic::is_error), keys == 0, "{name}");
            assert_eq!(found.is_empty(), expected.is_empty(), "{name}: {found:?}");
            assert!(found.iter().all(|said| said.message.contains(expected)), "{found:?}");
        }
    }
}
