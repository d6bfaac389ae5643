//! What a filter is shown, and what it may answer.

use convoy_message::Envelope;

use super::failure::Failure;
use super::header::HeaderEdit;

/// The maximum size of a hook's answer: all its changes and its verdict.
pub const MAX_ANSWER_BYTES: usize = 64 * 1024;
/// The maximum number of header changes in a hook's answer.
pub(super) const MAX_EDITS: usize = 256;

/// A message as a filter sees it.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The envelope as it would be stored.
    pub envelope: &'a Envelope,
    /// The header fields, without the blank line.
    pub header: &'a [u8],
    /// The text after the blank line.
    pub body: &'a [u8],
    /// The name of the client's `<source>`.
    pub source: &'a str,
    /// The virtual MTA or pool that is selected so far.
    pub vmta: &'a str,
    /// This node's `host-name`.
    pub host_name: &'a str,
}

/// A filter's decision. A reason is a single line, and may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterDecision {
    /// Store the message and send it.
    Accept(Changes),
    /// Store the message on hold.
    Hold(Changes, String),
    /// Reject the message temporarily.
    Defer(String),
    /// Reject the message permanently.
    Reject(String),
}

/// What a filter wants changed in a message that is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Each edit applies to the result of those before it.
    pub headers: Vec<HeaderEdit>,
    /// The name of a virtual MTA or pool, which has not been looked up yet.
    pub vmta: Option<String>,
}

impl Changes {
    pub(super) fn edit(&mut self, edit: HeaderEdit) -> Result<(), Failure> {
        self.edit_within(MAX_EDITS, edit)
    }

    pub(super) fn edit_within(
        &mut self,
        max_edits: usize,
        edit: HeaderEdit,
    ) -> Result<(), Failure> {
        if self.headers.len() == max_edits {
            return Err(Failure::Invalid(format!("more than {max_edits} header changes")));
        }
        self.headers.push(edit);
        Ok(())
    }
}
