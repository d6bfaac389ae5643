//! Keeps a recipient's values from changing the structure of the template's header: from ending it
//! with a line that has become empty, and from adding an address to a field.

use bytes::BytesMut;

use super::batch::{Batch, ExpandOptions, MergeRecipient};
use super::template::{Piece, Pieces};
use crate::incoming::HEADROOM_BYTES;

/// The fields that list addresses, without the prefix `Resent-`.
const ADDRESS_FIELDS: [&[u8]; 6] = [b"from", b"sender", b"reply-to", b"to", b"cc", b"bcc"];

fn lines(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = memchr::memchr(b'\n', text).map_or(text.len(), |at| at + 1);
        text.split_off(..end).filter(|line| !line.is_empty())
    })
}

fn starts_address_field(line: &[u8]) -> bool {
    let name = line.split(|byte| *byte == b':').next().unwrap_or_default().trim_ascii_end();
    let prefixed = name.split_at_checked(7).filter(|it| it.0.eq_ignore_ascii_case(b"resent-"));
    let name = prefixed.map_or(name, |it| it.1);
    ADDRESS_FIELDS.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// A position within an address list (RFC 5322 3.4).
#[derive(Clone, Copy, Default)]
struct Position {
    is_quoted: bool,
    is_escaped: bool,
    is_bracketed: bool,
    comments: usize,
}

impl Position {
    const fn is_in_text(self) -> bool {
        self.is_quoted || self.comments > 0
    }

    /// Moves past `text`, and returns whether it has an `@` outside quotes and comments.
    fn read(&mut self, text: &[u8]) -> bool {
        let mut has_at = false;
        for byte in text {
            match byte {
                _ if std::mem::take(&mut self.is_escaped) => {}
                b'\\' => self.is_escaped = self.is_in_text(),
                b'"' if self.comments == 0 => self.is_quoted = !self.is_quoted,
                _ if self.is_quoted => {}
                b'(' => self.comments += 1,
                b')' => self.comments = self.comments.saturating_sub(1),
                _ if self.comments > 0 => {}
                b'<' | b'>' => self.is_bracketed = *byte == b'<',
                _ => has_at |= *byte == b'@',
            }
        }
        has_at
    }
}

impl Batch {
    /// The lines of a recipient's template before the blank line, if it has variables.
    fn header_lines<'a>(&'a self, personal: &'a MergeRecipient) -> impl Iterator<Item = &'a [u8]> {
        let all = self.parts_for(personal).filter(|_| self.has_names).flat_map(lines);
        all.take_while(|line| *line != b"\r\n")
    }

    /// Removes the header lines of an expanded message that its values have left blank.
    pub(super) fn without_emptied_lines(
        &self,
        personal: &MergeRecipient,
        body: BytesMut,
    ) -> BytesMut {
        let header = || self.header_lines(personal).zip(lines(&body[HEADROOM_BYTES..]));
        let is_emptied =
            |&(template, line): &(&[u8], &[u8])| line.trim_ascii().is_empty() && template != line;
        if !header().any(|it| is_emptied(&it)) {
            return body;
        }
        let mut kept = self.headroom((body.len() - HEADROOM_BYTES) as u64);
        header().filter(|it| !is_emptied(it)).for_each(|(_, line)| kept.extend_from_slice(line));
        let end = HEADROOM_BYTES + header().map(|(_, line)| line.len()).sum::<usize>();
        kept.extend_from_slice(&body[end..]);
        kept
    }

    /// Whether a value that stands for a display name or for one address puts a further address
    /// into its field. A variable that stands alone may hold a whole list.
    pub(super) fn adds_address(&self, personal: &MergeRecipient, terms: &ExpandOptions) -> bool {
        let (mut fields, mut is_open) = (Vec::<Vec<Piece<'_>>>::new(), false);
        for line in self.header_lines(personal) {
            if !matches!(line.first(), Some(b' ' | b'\t')) {
                is_open = starts_address_field(line);
                fields.extend(is_open.then(Vec::new));
            }
            fields
                .last_mut()
                .filter(|_| is_open)
                .into_iter()
                .for_each(|it| it.extend(Pieces(line)));
        }
        fields.iter().any(|field| self.adds_address_to(field, personal, terms))
    }

    fn adds_address_to(
        &self,
        field: &[Piece<'_>],
        personal: &MergeRecipient,
        terms: &ExpandOptions,
    ) -> bool {
        let (mut meant, mut actual) = (Position::default(), Position::default());
        // Whether an unquoted variable of this item has had an address, which a `<` makes a name.
        let mut has_address = false;
        for piece in field {
            match *piece {
                Piece::Text(text) => {
                    let next = text.iter().find(|byte| b"<,".contains(byte));
                    if has_address && next == Some(&b'<') {
                        return true;
                    }
                    has_address &= next.is_none();
                    meant.read(text);
                    actual.read(text);
                }
                Piece::Variable(name) => {
                    let mut value = Vec::new();
                    self.substitute(name, personal, terms, &mut |it| value.extend_from_slice(it));
                    let has = |bytes: &[u8]| value.iter().any(|byte| bytes.contains(byte));
                    let is_own =
                        || value.eq_ignore_ascii_case(personal.rcpt.address.to_string().as_bytes());
                    // A name such as `Deals @ Home` is no address.
                    if !actual.read(&value) || name.starts_with('*') || !has(b".,<\"") || is_own() {
                        continue;
                    }
                    if meant.is_in_text() || (meant.is_bracketed && has(b">,")) {
                        return true;
                    }
                    has_address |= !meant.is_bracketed;
                }
            }
        }
        false
    }
}
