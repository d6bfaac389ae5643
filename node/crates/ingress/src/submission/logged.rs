//! Size limits on the header fields that accounting copies into the row of every recipient.

use convoy_config::settings::Config;
use convoy_message::RecordType;
use convoy_message::headers::Headers;
use convoy_smtp::reply::Reply;
use convoy_state::codec::entry_size::MAX_ENTRY_BYTES;
use convoy_state::model::SubmitError;

use crate::context::refusal;

/// Maximum total bytes of logged headers in the `d`, `b` or `t` rows of one message. These rows can
/// be split across log entries, but they fill the disk, and a leader change before the last entry
/// is committed causes the message to be sent again.
const MAX_RESULT_BYTES: usize = 64 << 20;

/// Rejects a message whose accounting rows would be too large, before any row is built. `receipt`
/// holds the headers for its `r` rows, which are stored in the same log entry as the message.
/// `section` is the header section with which it is queued.
pub(super) fn check(
    config: &Config,
    receipt: &[(String, String)],
    section: &[u8],
    recipients: usize,
) -> Result<(), Reply> {
    let in_all = |headers: &[(String, String)]| {
        headers.iter().map(|(_, value)| value.len()).sum::<usize>().saturating_mul(recipients)
    };
    let is_too_large = |kind| {
        let names = config.accounting_headers(kind);
        recipients > 1
            && !names.is_empty()
            && in_all(&Headers::parse(section).values(names)) > MAX_RESULT_BYTES
    };
    let results = [RecordType::Delivery, RecordType::Bounce, RecordType::Transient];
    if in_all(receipt) > MAX_ENTRY_BYTES || results.into_iter().any(is_too_large) {
        return Err(refusal(&SubmitError::TooLarge));
    }
    Ok(())
}
