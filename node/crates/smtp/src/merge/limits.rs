//! Limits on what a merge expands to. Each part is scanned once, so that a message's size is known
//! without expanding it and an oversized merge is refused quickly.

use std::collections::BTreeMap;

use super::batch::{Batch, ExpandOptions, MergeRecipient};
use super::template::{Piece, Pieces};
use crate::reply::Reply;

/// Maximum variable references in one message. A part counts each time that it is selected.
const MAX_REFERENCES: u64 = 10_000;
/// Maximum variable references in all parts of a template.
pub(super) const MAX_TEMPLATE_REFERENCES: u64 = 100_000;
/// Maximum total size of the messages that are expanded from one template, in GiB.
const MAX_TOTAL_GIB: u64 = 32;

/// What a part consists of.
#[derive(Default)]
struct Profile {
    literal_bytes: u64,
    /// The number of variable references. Counting stops above the limit.
    references: u64,
    /// The number of references to each variable, keyed by its name in lower case.
    names: BTreeMap<String, u64>,
}

impl Profile {
    fn of(part: &[u8], has_names: bool) -> Self {
        if !has_names {
            return Self { literal_bytes: part.len() as u64, ..Self::default() };
        }
        let mut profile = Self::default();
        for piece in Pieces(part) {
            match piece {
                Piece::Text(text) => profile.literal_bytes += text.len() as u64,
                Piece::Variable(_) if profile.references > MAX_REFERENCES => break,
                Piece::Variable(name) => {
                    profile.references += 1;
                    *profile.names.entry(name.to_ascii_lowercase()).or_default() += 1;
                }
            }
        }
        profile
    }
}

/// Computes the sizes of the messages of a merge and checks them against the limits.
pub struct SizeCheck<'a> {
    batch: &'a Batch,
    terms: &'a ExpandOptions,
    max_message_bytes: u64,
    /// The parts that have been selected so far, by number.
    profiles: BTreeMap<u16, Profile>,
    template_references: u64,
    total_bytes: u64,
}

impl<'a> SizeCheck<'a> {
    /// Creates the check for a merge whose messages may have up to `max_message_bytes` each.
    #[must_use]
    pub const fn new(batch: &'a Batch, terms: &'a ExpandOptions, max_message_bytes: u64) -> Self {
        Self {
            batch,
            terms,
            max_message_bytes,
            profiles: BTreeMap::new(),
            template_references: 0,
            total_bytes: 0,
        }
    }

    /// Returns the size of a recipient's message, and adds it to the total of the merge.
    ///
    /// # Errors
    ///
    /// Returns the rejection reply, which names the limit, if the merge exceeds one.
    pub fn add(&mut self, personal: &MergeRecipient) -> Result<u64, Reply> {
        let (batch, terms) = (self.batch, self.terms);
        let too_big = |text: String| Err(Reply::new(552, 3, 4, text));
        let (mut bytes, mut references) = (0, 0);
        for (number, part) in batch.numbered_parts_for(personal) {
            let profile = self.profiles.entry(number).or_insert_with(|| {
                let profile = Profile::of(part, batch.has_names);
                self.template_references += profile.references;
                profile
            });
            if self.template_references > MAX_TEMPLATE_REFERENCES {
                let max = MAX_TEMPLATE_REFERENCES;
                return too_big(format!("the template uses variables over {max} times"));
            }
            references += profile.references;
            if references > MAX_REFERENCES {
                return too_big(format!("a message uses variables over {MAX_REFERENCES} times"));
            }
            bytes += profile.literal_bytes;
            for (name, count) in &profile.names {
                batch.substitute(name, personal, terms, &mut |text| {
                    bytes += count * text.len() as u64;
                });
            }
        }
        if bytes > self.max_message_bytes {
            let max = self.max_message_bytes;
            return too_big(format!("message too big: {bytes} bytes, and the limit is {max}"));
        }
        self.total_bytes += bytes;
        if batch.has_names && self.total_bytes > MAX_TOTAL_GIB << 30 {
            return too_big(format!("the merge expands to over {MAX_TOTAL_GIB} GiB"));
        }
        Ok(bytes)
    }
}
