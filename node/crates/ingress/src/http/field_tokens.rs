//! Splits the value of a structured header field into the tokens of RFC 5322 3.2.

use memchr::memchr2;

/// The characters that an atom cannot have. A dot is allowed, as in `obs-phrase`.
pub(super) const SPECIALS: &[u8] = b"()<>[]:;@\\,\"";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Space,
    Atom,
    Quoted,
    Comment,
    /// Text in angle brackets.
    Bracketed,
    /// One of `SPECIALS` by itself.
    Special,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    /// The text with its quotes, parentheses or brackets.
    pub(super) text: &'a str,
    pub(super) start: usize,
}

impl Token<'_> {
    pub(super) const fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// Whether the token is white space or a comment.
    pub(super) const fn is_blank(&self) -> bool {
        matches!(self.kind, Kind::Space | Kind::Comment)
    }

    /// The text inside the quotes, parentheses or brackets, with quoted pairs resolved.
    pub(super) fn content(&self) -> String {
        let (mut content, mut rest) = (String::new(), self.text[1..self.text.len() - 1].chars());
        while let Some(next) = rest.next() {
            content.extend(if next == '\\' { rest.next() } else { Some(next) });
        }
        content
    }
}

/// The tokens of an unfolded value. If a quote or a parenthesis is not closed, all characters of
/// that kind are specials, because any of them may be the stray one.
pub(super) fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut openers = b"\"(".to_vec();
    loop {
        match scan(text, &openers) {
            Ok(tokens) => return tokens,
            Err(unclosed) => openers.retain(|opener| *opener != unclosed),
        }
    }
}

/// The part of `text` that consecutive `tokens` cover, without white space at its ends.
pub(super) fn span<'a>(text: &'a str, tokens: &[Token<'_>]) -> &'a str {
    let ends = tokens.first().zip(tokens.last());
    ends.map_or("", |(first, last)| text[first.start..last.end()].trim())
}

fn scan<'a>(text: &'a str, openers: &[u8]) -> Result<Vec<Token<'a>>, u8> {
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t');
    let ends_atom = |byte: &u8| is_space(byte) || SPECIALS.contains(byte);
    let (mut tokens, mut start) = (Vec::new(), 0);
    while let Some(&first) = text.as_bytes().get(start) {
        let rest = &text.as_bytes()[start..];
        let (kind, length) = match first {
            b' ' | b'\t' => (Kind::Space, rest.iter().take_while(|byte| is_space(byte)).count()),
            b'"' if openers.contains(&first) => (Kind::Quoted, enclosed(rest, b'"').ok_or(first)?),
            b'(' if openers.contains(&first) => (Kind::Comment, enclosed(rest, b')').ok_or(first)?),
            b'<' => match memchr2(b'<', b'>', &rest[1..]) {
                Some(inside) if rest[1 + inside] == b'>' => (Kind::Bracketed, inside + 2),
                _ => (Kind::Special, 1),
            },
            _ if SPECIALS.contains(&first) => (Kind::Special, 1),
            _ => (Kind::Atom, rest.iter().position(ends_atom).unwrap_or(rest.len())),
        };
        tokens.push(Token { kind, text: &text[start..start + length], start });
        start += length;
    }
    Ok(tokens)
}

/// The length of the quoted string or the comment that `text` starts with. Comments nest.
fn enclosed(text: &[u8], closer: u8) -> Option<usize> {
    let (mut depth, mut at) = (1_usize, 1);
    while depth > 0 {
        match *text.get(at)? {
            b'\\' => at += 1,
            byte if byte == closer => depth -= 1,
            byte if byte == text[0] => depth += 1,
            _ => {}
        }
        at += 1;
    }
    Some(at)
}
