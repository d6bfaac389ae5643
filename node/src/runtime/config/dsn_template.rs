//! Loads the DSN body template (`dsn-failed-body-template-from`). It is read with the configuration
//! and stays in effect as long as that does, even if the file changes.

use std::io;
use std::path::Path;

use convoy_config::validate::dsn_template_vars::unknown_in_file;
use convoy_config::{Config, Diagnostic};

use super::diagnostic::unreadable;

/// The directive that names the file.
const DIRECTIVE: &str = "dsn-failed-body-template-from";
/// Maximum size of the template, which goes into every failure DSN.
const MAX_BYTES: u64 = 64 * 1024;

/// Reads the template and warns about unknown variables. An unreadable file is a configuration
/// error.
pub(crate) fn load(config: &mut Config) -> Vec<Diagnostic> {
    let Some(path) = config.server.failure_notice.body_file.clone() else { return Vec::new() };
    match read(&path) {
        Ok(text) => {
            let unknown = unknown_in_file(&path, &text);
            config.server.failure_notice.body = Some(text.into());
            unknown
        }
        Err(failed) => vec![unreadable(config, DIRECTIVE, &path, &failed)],
    }
}

fn read(path: &Path) -> io::Result<String> {
    let text = convoy_config::source::read_text(path, MAX_BYTES)?;
    convoy_config::text::check_valid(&text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_template_is_a_configuration_error() {
        let directory = tempfile::tempdir().unwrap();
        for (name, content, expected) in [
            ("good", Some(vec![b'x'; 64 * 1024]), ""),
            ("large", Some(vec![b'x'; 64 * 1024 + 1]), "larger than 64 KiB"),
            ("binary", Some(vec![0xff]), "UTF-8"),
            ("utf-16", Some(b"\xff\xfeh\0i\0".to_vec()), ""),
            ("missing", None, "No such file"),
        ] {
            let path = directory.path().join(name);
            if let Some(content) = content {
                std::fs::write(&path, content).unwrap();
            }
            let mut config = Config::from_text(&format!("{DIRECTIVE} {}", path.display())).unwrap();
            let found = load(&mut config);
            assert_eq!(found.is_empty(), expected.is_empty(), "{name}: {found:?}");
            assert_eq!(config.server.failure_notice.body.is_some(), expected.is_empty(), "{name}");
            let message = found.into_iter().next().map(|error| error.message).unwrap_or_default();
            assert!(message.contains(expected), "{name}: {message}");
        }
    }

    #[test]
    fn unknown_variables_are_reported_with_their_position() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("words");
        let text = "Dear ${originator},\n\nfür ${recpient}: ${Response}, ${${date}}, ${open\n";
        std::fs::write(&path, text).unwrap();
        let mut config = Config::from_text(&format!("{DIRECTIVE} {}", path.display())).unwrap();
        let warnings = load(&mut config);
        let [warnings] = warnings.as_slice() else { panic!("{warnings:?}") };
        let expected = format!("{}:3:5: warning: `${{recpient}}` is not a", path.display());
        assert!(warnings.to_string().starts_with(&expected), "{warnings}");
        assert_eq!(warnings.help.as_deref(), Some("did you mean `recipient`?"));
        assert!(config.server.failure_notice.body.is_some());
    }
}
