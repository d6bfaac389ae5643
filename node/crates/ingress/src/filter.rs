//! Content filters: milters and HTTP hooks that scan a message before it is stored.
//!
//! The filters see a draft: the message composed as it would be stored without them. If all of them
//! let it pass, the message is composed again with their [`Amendments`]. Nothing is asked after the
//! commit, so a new leader needs no filter.

mod admit;
mod chain;
pub mod header;
pub mod hook;
pub mod milter;
mod servers;

use convoy_message::Envelope;

pub(crate) use self::admit::NotAdmitted;
pub(crate) use self::chain::{Amendments, Chain, Scanned};
use self::header::HeaderEdit;
pub(crate) use self::milter::client::{SmtpDetails, TlsNames};
pub(crate) use self::servers::FilterServers;

/// The maximum size of a hook's answer: all its changes and its verdict.
pub const MAX_ANSWER_BYTES: usize = 64 * 1024;
/// The maximum number of header changes in a hook's answer.
const MAX_EDITS: usize = 256;
/// A filter's explanation is truncated to this many characters.
const MAX_REASON_CHARS: usize = 200;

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
pub enum Verdict {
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
    fn edit(&mut self, edit: HeaderEdit) -> Result<(), Failure> {
        self.edit_within(MAX_EDITS, edit)
    }

    fn edit_within(&mut self, max_edits: usize, edit: HeaderEdit) -> Result<(), Failure> {
        if self.headers.len() == max_edits {
            return Err(Failure::Invalid(format!("more than {max_edits} header changes")));
        }
        self.headers.push(edit);
        Ok(())
    }
}

/// Why a filter gave no verdict.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The filter cannot be reached, broke off, or reported an error of its own.
    #[error("{0}")]
    Unavailable(String),
    /// The filter's `timeout` has passed.
    #[error("no verdict within the timeout")]
    TimedOut,
    /// The filter answered, but the answer cannot be followed.
    #[error("invalid answer: {0}")]
    Invalid(String),
    /// All connections to the filter stayed in use.
    #[error("all connections are in use: see max-connections")]
    Busy,
}

impl Failure {
    fn oversized(max_bytes: usize) -> Self {
        Self::Invalid(format!("more than {max_bytes} bytes"))
    }
}

/// Makes a filter's text fit for replies, the log and terminals.
fn printable(text: &str) -> String {
    let visible = |c: char| match c {
        ' '..='~' => c,
        _ if c.is_whitespace() => ' ',
        _ => '?',
    };
    text.trim().chars().take(MAX_REASON_CHARS).map(visible).collect()
}
