//! The syntax of the names of tenants and API keys.

use tonic::Status;

/// The maximum length of a name.
pub const MAX_NAME_BYTES: usize = 64;

/// Checks the name of a new object. The rule keeps names safe in URLs, headers, CSV and commands.
pub(crate) fn check(noun: &str, name: &str) -> Result<(), Status> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = name.len() <= MAX_NAME_BYTES
        && name.starts_with(is_plain)
        && name.chars().all(|c| is_plain(c) || matches!(c, '.' | '_' | '-'));
    if is_valid {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the name of the {noun} must have 1 to {MAX_NAME_BYTES} characters: lower-case letters, \
         digits, and after the first character also '.', '_' and '-'"
    )))
}
