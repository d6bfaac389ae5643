//! A template that has been scanned once, so that building a message only copies text and looks up
//! values.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::batch::{Batch, ExpandOptions, MergeRecipient};
use super::limits::MAX_TEMPLATE_REFERENCES;
use super::template::{Piece, Pieces};
use crate::incoming::Incoming;

/// The parts of a merge, split into literal text and variable references.
#[derive(Debug)]
pub struct ScannedTemplate<'a> {
    batch: &'a Batch,
    text: Bytes,
    parts: BTreeMap<u16, Vec<Step<'a>>>,
}

/// Literal text, and the variable that follows it unless the part ends there.
#[derive(Debug)]
struct Step<'a> {
    literal: Range<usize>,
    variable: Option<&'a str>,
}

/// A piece of [`ScannedTemplate::text`] in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedText {
    /// The range in the template's text.
    pub source: Range<usize>,
    /// The number of bytes that follow the piece in the message. Unlike an offset from the start,
    /// this stays the same when the header is edited, so it is exact for the pieces of the body.
    pub bytes_after: usize,
}

impl<'a> ScannedTemplate<'a> {
    /// The memory that [`Self::new`] allocates for the text, in bytes.
    #[must_use]
    pub fn copied_bytes(batch: &Batch) -> usize {
        if verbatim_part(batch).is_some() { 0 } else { batch.parts.values().map(Bytes::len).sum() }
    }

    /// Scans all parts. Returns `None` if they have too many references, which is possible in an
    /// acceptable merge only if no recipient selects some of the parts.
    #[must_use]
    pub fn new(batch: &'a Batch) -> Option<Self> {
        if let Some((number, part)) = verbatim_part(batch) {
            let steps = vec![Step { literal: 0..part.len(), variable: None }];
            let parts = BTreeMap::from([(*number, steps)]);
            return Some(Self { batch, text: part.clone(), parts });
        }
        let mut text = Vec::with_capacity(Self::copied_bytes(batch));
        let (mut parts, mut references_left) = (BTreeMap::new(), MAX_TEMPLATE_REFERENCES);
        for (number, part) in &batch.parts {
            let (mut steps, mut start) = (Vec::new(), text.len());
            let (verbatim, scanned) = part.split_at(if batch.has_names { 0 } else { part.len() });
            text.extend_from_slice(verbatim);
            for piece in Pieces(scanned) {
                match piece {
                    Piece::Text(literal) => text.extend_from_slice(literal),
                    Piece::Variable(name) => {
                        references_left = references_left.checked_sub(1)?;
                        steps.push(Step { literal: start..text.len(), variable: Some(name) });
                        start = text.len();
                    }
                }
            }
            steps.push(Step { literal: start..text.len(), variable: None });
            parts.insert(*number, steps);
        }
        Some(Self { batch, text: text.into(), parts })
    }

    /// The literal text of all parts in numerical order, without references and with `[[]`
    /// resolved. It depends only on the parts, not on the recipients.
    #[must_use]
    pub const fn text(&self) -> &Bytes {
        &self.text
    }

    /// Builds the same message as [`Batch::message`], and lists in order the pieces that come from
    /// [`Self::text`].
    #[must_use]
    pub fn message(
        &self,
        personal: &MergeRecipient,
        terms: &ExpandOptions,
        text_bytes: u64,
    ) -> (Incoming, Vec<CopiedText>) {
        let mut body = self.batch.headroom(text_bytes);
        let mut ends = Vec::new();
        let numbers = self.batch.numbered_parts_for(personal);
        for step in numbers.filter_map(|(number, _)| self.parts.get(&number)).flatten() {
            body.extend_from_slice(&self.text[step.literal.clone()]);
            ends.push((step.literal.clone(), body.len()));
            if let Some(name) = step.variable {
                let mut put = |value: &[u8]| body.extend_from_slice(value);
                self.batch.substitute(name, personal, terms, &mut put);
            }
        }
        let copied = |(source, end)| CopiedText { source, bytes_after: body.len() - end };
        let copied = ends.into_iter().map(copied).collect();
        (self.batch.incoming(personal, terms, body), copied)
    }
}

/// The only part of a batch, if it is sent unchanged.
fn verbatim_part(batch: &Batch) -> Option<(&u16, &Bytes)> {
    batch.parts.first_key_value().filter(|_| !batch.has_names && batch.parts.len() == 1)
}
