//! The reasons why a pickup file is invalid.

use convoy_config::text::DecodeError;
use convoy_message::address::{Address, AddressError};

/// Why a file does not contain an acceptable message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PickupParseError {
    #[error("the file begins with neither x-sender and x-receiver lines nor SMTP commands")]
    NoEnvelope,
    #[error("there is no x-sender line")]
    NoSender,
    #[error("there are several x-sender lines")]
    ManySenders,
    #[error("there is no x-receiver line")]
    NoReceiver,
    #[error("there are more than {0} receivers")]
    ManyReceivers(usize),
    #[error("an x-sender or x-receiver line has more than {0} bytes")]
    LongEnvelopeLine(usize),
    #[error("bad address in {0}: {1}")]
    Address(&'static str, AddressError),
    #[error(transparent)]
    Encoding(#[from] DecodeError),
    #[error("there is no valid recipient: bad address <{0}>")]
    NoValidRecipient(Address),
    #[error("an address needs SMTPUTF8, which allow-smtputf8 forbids")]
    NeedsUtf8,
    #[error("the message has more than {0} bytes")]
    TooLarge(u64),
    #[error("the SMTP commands submit no message: its end, a line with a single dot, is missing")]
    NoMessage,
    #[error("more data follows the message, but a file may hold only one")]
    SecondMessage,
    /// The line with this number got this negative SMTP reply.
    #[error("line {0}: {1}")]
    Refused(usize, String),
}
