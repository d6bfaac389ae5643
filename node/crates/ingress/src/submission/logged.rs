//! Size limits on the header fields that accounting copies into the row of every recipient.

use convoy_config::settings::Config;
use convoy_message::RecordType;
use convoy_message::headers::{Headers, limit_logged};
use convoy_smtp::reply::Reply;
use convoy_state::codec::entry_size::MAX_ENTRY_BYTES;
use convoy_state::model::SubmitError;

use crate::replies::refusal;

/// Maximum total bytes of logged header fields in the delivery (`d`), bounce (`b`) or transient
/// failure (`t`) rows of one message. These rows can be split across Raft log entries, so the entry
/// size does not limit them. But large rows fill the disk, and if the leader changes before the
/// last entry is committed, the message is sent again.
const MAX_RESULT_BYTES: usize = 64 << 20;

/// The header fields for the receipt (`r`) rows.
pub(super) fn of_receipt(config: &Config, headers: &Headers<'_>) -> Vec<(String, String)> {
    let wanted = config.accounting_headers(RecordType::Receipt).iter();
    let mut shown: Vec<_> =
        wanted.map(|name| (name.clone(), headers.get(name).unwrap_or_default())).collect();
    limit_logged(&mut shown);
    shown
}

/// Rejects a message whose accounting rows would be too large, before any row is built. `receipt`
/// holds the header fields for the receipt (`r`) rows, which must fit in the same Raft log entry as
/// the message. `section` is the header section with which the message is queued.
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
