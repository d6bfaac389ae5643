//! Reads the file with the SMTP sink's rejections.

use std::io::{self, Read as _};
use std::path::Path;

use convoy_config::{Config, Diagnostic};

use super::diagnostic::unreadable;

/// The directive that names the file of rejection replies.
pub(crate) const DIRECTIVE: &str = "dummy-smtp-blacklist";
/// Maximum size of the reply file. Anything beyond it is ignored.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// Returns an error if the sink is configured and its reply file cannot be read.
pub(crate) fn check(config: &Config) -> Option<Diagnostic> {
    let path = config.server.dummy_smtp.as_ref()?.replies_file.as_deref()?;
    let failed = read(path).err()?;
    Some(unreadable(config, DIRECTIVE, path, &failed))
}

pub(crate) fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    convoy_config::source::open(path)?.0.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(convoy_config::text::decode(&bytes)?.into_owned())
}
