//! Validates the TLS files and HTTP header files that a configuration names.

use convoy_base::clock::Timestamp;
use convoy_config::{Config, Diagnostic};
use convoy_tls::config_check::check_with;

use crate::post::load_headers;

/// Loads every certificate, key, CA, cipher list and file of HTTP headers that `config` names, and
/// returns the errors and warnings.
#[must_use]
pub fn check(config: &Config, now: Timestamp) -> Vec<Diagnostic> {
    check_with(config, now, |path| load_headers(path).map(drop).map_err(|error| error.to_string()))
}
