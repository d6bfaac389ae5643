//! Diagnostics that the checks of several directives share.

use std::io;
use std::path::Path;

use convoy_config::{Config, Diagnostic, Severity};

/// Builds the error for a `directive` that names an unreadable file.
pub(crate) fn unreadable(
    config: &Config,
    directive: &str,
    path: &Path,
    failed: &io::Error,
) -> Diagnostic {
    let named = config.file_positions.iter().rfind(|file| file.directive == directive);
    let position = named.map(|file| file.position.clone());
    let shown = path.display().to_string();
    let message = match std::path::absolute(path) {
        Ok(resolved) if path.is_relative() => {
            format!("{shown}: {failed}; from the working directory, this is {}", resolved.display())
        }
        _ => format!("{shown}: {failed}"),
    };
    let width = shown.chars().count().max(1);
    Diagnostic { severity: Severity::Error, message, position, width, help: None }
}
