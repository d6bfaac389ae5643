//! OpenSSL cipher strings, evaluated with OpenSSL's exact semantics over the suites that rustls
//! supports.
//!
//! A string selects and orders the six TLS 1.2 suites of rustls. Evaluating it over only these six
//! gives the same result as evaluating it over OpenSSL's 160 suites and then discarding the others,
//! because every operation of the language acts on each suite independently and preserves relative
//! order. As in OpenSSL, the string does not affect TLS 1.3 suites, which have their own list.

mod atom;
mod list;

use self::list::List;
pub use self::list::{CipherWarning, Suite};
use super::openssl_names::{self, SuiteName};

/// The suites that a string selects, with warnings for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The selected suites in order of preference; never empty.
    pub suites: Vec<Suite>,
    /// Warnings, in the order of the string.
    pub notes: Vec<CipherWarning>,
}

impl Selection {
    /// The suites' OpenSSL names, separated by colons.
    #[must_use]
    pub fn list(&self) -> String {
        joined(&self.suites)
    }
}

/// An error in a cipher string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    /// A syntax error, which OpenSSL also rejects.
    #[error("cipher list \"{text}\": \"{at}\" is not a cipher, + - ! or @ command")]
    Command {
        /// The whole string.
        text: String,
        /// The rest of the string from the point where parsing failed.
        at: String,
    },
    /// The string selects no supported suite.
    #[error("cipher list \"{text}\" selects no supported cipher; the supported ciphers are {has}")]
    Empty {
        /// The whole string.
        text: String,
        /// The names of the supported suites.
        has: String,
    },
}

impl CipherError {
    /// The whole string.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            Self::Command { text, .. } | Self::Empty { text, .. } => text,
        }
    }
}

/// Evaluates a cipher string for TLS 1.2.
///
/// # Errors
///
/// Fails if OpenSSL would reject the string, or if it selects none of the six suites. Falling back
/// to all suites would enable ciphers that the operator excluded.
pub fn select(text: &str) -> Result<Selection, CipherError> {
    let mut list = List::default();
    let mut rest = atom::suite_b(text).unwrap_or(text);
    if let Some(tail) = rest.strip_prefix("DEFAULT") {
        list.add_all();
        rest = tail.strip_prefix(':').unwrap_or(tail);
    }
    while !rest.is_empty() {
        rest = list
            .rule(rest)
            .ok_or_else(|| CipherError::Command { text: text.to_owned(), at: rest.to_owned() })?;
    }
    let suites = list.active();
    if suites.is_empty() {
        return Err(empty(text, &openssl_names::TLS12));
    }
    Ok(Selection { suites, notes: list.into_notes() })
}

/// Parses a list of TLS 1.3 suites. `None` selects all three.
///
/// # Errors
///
/// Fails if the list names none of the three.
pub fn select_tls13(text: Option<&str>) -> Result<Selection, CipherError> {
    let Some(text) = text else {
        return Ok(Selection { suites: openssl_names::TLS13.iter().collect(), notes: Vec::new() });
    };
    let (mut suites, mut notes) = (Vec::new(), Vec::new());
    for word in text.split([':', ' ', ',', ';']).filter(|word| !word.is_empty()) {
        if let Some(row) = openssl_names::TLS13.iter().find(|row| row.name == word) {
            if !suites.contains(&row) {
                suites.push(row);
            }
        } else if atom::TLS13_UNAVAILABLE.contains(&word) {
            notes.push(CipherWarning::Unavailable { word: word.to_owned() });
        } else {
            let known = openssl_names::TLS13.iter().map(|row| row.name);
            notes.push(CipherWarning::Unknown {
                word: word.to_owned(),
                nearest: atom::nearest(word, known, notes.len()),
            });
        }
    }
    if suites.is_empty() {
        Err(empty(text, &openssl_names::TLS13))
    } else {
        Ok(Selection { suites, notes })
    }
}

fn empty(text: &str, rows: &'static [SuiteName]) -> CipherError {
    let has = joined(&rows.iter().collect::<Vec<_>>());
    CipherError::Empty { text: text.to_owned(), has }
}

fn joined(suites: &[Suite]) -> String {
    suites.iter().map(|row| row.name).collect::<Vec<_>>().join(":")
}

#[cfg(test)]
mod tests;
