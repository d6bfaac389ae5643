//! Evaluator for cipher strings, which applies OpenSSL's rules one by one to a working list of
//! suites.

use super::atom::{self, Atom, STRENGTH_MASK};
use crate::suite::openssl_names;
use crate::suite::openssl_names::SuiteName;

/// A cipher suite, as a reference to its row in [`name::TLS12`] or [`name::TLS13`].
pub type Suite = &'static SuiteName;

/// A warning about a part of the string that has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherWarning {
    /// OpenSSL knows the keyword, but it matches no suite that this server supports.
    #[error("{word} is ignored: this server does not support that cipher")]
    Unavailable {
        /// The part as written.
        word: String,
    },
    /// An unknown keyword, which OpenSSL also ignores.
    #[error("unknown cipher {word}{}; ignored", hint(*nearest))]
    Unknown {
        /// The part as written.
        word: String,
        /// The most similar known name.
        nearest: Option<&'static str>,
    },
}

impl CipherWarning {
    /// The part of the string, as written.
    #[must_use]
    pub fn word(&self) -> &str {
        match self {
            Self::Unavailable { word } | Self::Unknown { word, .. } => word,
        }
    }
}

fn hint(nearest: Option<&str>) -> String {
    nearest.map(|name| format!(", did you mean {name}?")).unwrap_or_default()
}

/// The suites that a token selects: a bit set, restricted by strength classes.
#[derive(Clone, Copy)]
struct Selector {
    suites: u8,
    strength: u8,
}

impl Selector {
    const fn all() -> Self {
        Self { suites: u8::MAX, strength: 0 }
    }

    /// Intersects with a keyword. Returns `None` if the strength classes conflict, in which case
    /// OpenSSL ignores the whole token.
    fn and(self, atom: &Atom) -> Option<Self> {
        let strength = match (self.strength, atom.strength & STRENGTH_MASK) {
            (0, other) | (other, 0) => other,
            (one, other) if one & other == 0 => return None,
            (one, other) => one & other,
        };
        Some(Self { suites: self.suites & atom.suites, strength })
    }

    fn has(self, index: usize) -> bool {
        let strength_fits = self.strength == 0 || self.strength & atom::strength_of(index) != 0;
        self.suites & (1 << index) != 0 && strength_fits
    }
}

#[derive(Clone, Copy)]
struct Entry {
    index: usize,
    active: bool,
}

/// The working list to which the rules of a cipher string are applied, as in OpenSSL. It holds
/// every suite that `!` has not permanently removed, each marked as active (selected) or inactive.
pub(super) struct List {
    entries: Vec<Entry>,
    notes: Vec<CipherWarning>,
}

impl Default for List {
    fn default() -> Self {
        let entries = (0..openssl_names::TLS12.len()).map(|index| Entry { index, active: false });
        Self { entries: entries.collect(), notes: Vec::new() }
    }
}

impl List {
    /// Activates all suites, as `DEFAULT` at the start of a string does.
    pub(super) fn add_all(&mut self) {
        self.add(Selector::all());
    }

    /// Applies the rule at the start of `text` and returns the remaining text, or `None` if the
    /// rule is malformed.
    pub(super) fn rule<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let first = text.chars().next()?;
        if is_separator(first) {
            return Some(&text[1..]);
        }
        let body = text.strip_prefix(['-', '+', '!', '@']).unwrap_or(text);
        if first == '@' {
            return self.command(body);
        }
        let (wanted, rest) = self.token(body, first)?;
        if let Some(wanted) = wanted {
            match first {
                '+' => self.order(wanted),
                '-' => self.remove(wanted),
                '!' => self.entries.retain(|e| !wanted.has(e.index)),
                _ => self.add(wanted),
            }
            return Some(rest);
        }
        Some(skip_to_separator(rest))
    }

    /// Handles `@STRENGTH` and `@SECLEVEL=n`. The rest of the token is ignored.
    fn command<'a>(&mut self, body: &'a str) -> Option<&'a str> {
        let (word, rest) = word(body);
        match word.as_bytes() {
            b"STRENGTH" => {
                self.order_by_strength();
            }
            [b'S', b'E', b'C', b'L', b'E', b'V', b'E', b'L', b'=', b'0'..=b'5'] => {}
            _ => return None,
        }
        Some(skip_to_separator(rest))
    }

    /// Parses a token such as `A+B+C`. Returns its selection (`None` if the token is to be ignored)
    /// and the remaining text.
    fn token<'a>(&mut self, body: &'a str, sign: char) -> Option<(Option<Selector>, &'a str)> {
        let mut wanted = Selector::all();
        let mut rest = body;
        loop {
            let (word, tail) = word(rest);
            if word.is_empty() {
                return None;
            }
            rest = tail;
            let Some(atom) = atom::find(word) else {
                let nearest = atom::nearest(word, atom::names(), self.notes.len());
                self.notes.push(CipherWarning::Unknown { word: word.to_owned(), nearest });
                return Some((None, rest));
            };
            let narrowed = wanted.and(&atom);
            let more = rest.strip_prefix('+');
            if narrowed.is_none() || more.is_none() {
                let text = &body[..body.len() - rest.len()];
                self.note_unavailable(text, sign, narrowed);
                return Some((narrowed, more.unwrap_or(rest)));
            }
            wanted = narrowed?;
            rest = more?;
        }
    }

    /// Warns if a token that adds suites matches none. Removing or reordering unsupported suites is
    /// harmless.
    fn note_unavailable(&mut self, text: &str, sign: char, wanted: Option<Selector>) {
        let selects =
            |wanted: Selector| (0..openssl_names::TLS12.len()).any(|index| wanted.has(index));
        if !matches!(sign, '+' | '-' | '!') && !wanted.is_some_and(selects) {
            self.notes.push(CipherWarning::Unavailable { word: text.to_owned() });
        }
    }

    /// Activates the matching inactive suites and moves them to the end, keeping their order.
    fn add(&mut self, wanted: Selector) {
        let (moved, kept) = self.split(|e| !e.active && wanted.has(e.index));
        self.entries = kept;
        self.entries.extend(moved.into_iter().map(|e| Entry { active: true, ..e }));
    }

    /// Moves the matching active suites to the end, keeping their order.
    fn order(&mut self, wanted: Selector) {
        let (moved, kept) = self.split(|e| e.active && wanted.has(e.index));
        self.entries = kept;
        self.entries.extend(moved);
    }

    /// Deactivates the matching active suites and moves them to the front, so that adding them
    /// again restores their order.
    fn remove(&mut self, wanted: Selector) {
        let (moved, kept) = self.split(|e| e.active && wanted.has(e.index));
        self.entries = moved.into_iter().map(|e| Entry { active: false, ..e }).collect();
        self.entries.extend(kept);
    }

    fn order_by_strength(&mut self) {
        let (mut active, inactive) = self.split(|e| e.active);
        active.sort_by_key(|e| std::cmp::Reverse(openssl_names::TLS12[e.index].bits));
        self.entries = inactive;
        self.entries.extend(active);
    }

    pub(super) fn into_notes(self) -> Vec<CipherWarning> {
        self.notes
    }

    fn split(&self, pick: impl Fn(&Entry) -> bool) -> (Vec<Entry>, Vec<Entry>) {
        self.entries.iter().partition(|e| pick(e))
    }

    pub(super) fn active(&self) -> Vec<Suite> {
        self.entries.iter().filter(|e| e.active).map(|e| &openssl_names::TLS12[e.index]).collect()
    }
}

const fn is_separator(c: char) -> bool {
    matches!(c, ':' | ' ' | ';' | ',')
}

/// Splits off the longest prefix that consists of keyword characters.
fn word(text: &str) -> (&str, &str) {
    let end = text
        .find(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.' | '='))
        .unwrap_or(text.len());
    text.split_at(end)
}

fn skip_to_separator(text: &str) -> &str {
    text.find(is_separator).map_or("", |at| &text[at..])
}
