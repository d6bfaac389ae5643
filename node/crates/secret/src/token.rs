//! Generates the tokens of API keys, and passwords.

use aws_lc_rs::rand;
use data_encoding::BASE32_NOPAD;

/// The start of every token, by which secret scanners can recognise one.
const MARKER: &str = "cvy_";
/// The length of the part of a token that may be shown: the marker and 40 of the 200 random bits.
const PREFIX_BYTES: usize = MARKER.len() + 8;

/// A new token for an API key.
#[must_use]
pub fn generate() -> String {
    format!("{MARKER}{}", text(&random::<25>()))
}

/// The part of a token that is stored in plaintext, so that its holder can identify the key.
#[must_use]
pub fn prefix(token: &str) -> &str {
    token.get(..PREFIX_BYTES).unwrap_or_default()
}

/// A new password with 120 random bits.
#[must_use]
pub fn generate_password() -> String {
    text(&random::<15>())
}

/// Encodes bytes with letters and digits only, which need no quoting in shells, URLs or
/// configuration files.
fn text(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes).to_ascii_lowercase()
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).expect("AWS-LC aborts the process if it cannot get random bytes");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_passwords_are_distinct_plain_words() {
        let (token, password) = (generate(), generate_password());
        assert_eq!((token.len(), prefix(&token).len(), password.len()), (44, 12, 24));
        let random = token.strip_prefix(MARKER).unwrap();
        assert!(random.chars().chain(password.chars()).all(|c| c.is_ascii_alphanumeric()));
        assert!(token != generate() && password != generate_password());
    }
}
