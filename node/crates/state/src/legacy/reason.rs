//! Recognises a [`Reason`] by its sentence, which is all that a row has before format 6. The
//! sentences of the reasons in [`STORED`] must therefore not change.

use convoy_message::{Outcome, Reason, Record, RecordType};
use convoy_proto::events::OwnFailure;
use convoy_proto::text_codec;

use super::feature::Feature;
use crate::codec::reason::STORED;

/// The reason of a deferral that was stored without one.
pub(crate) fn of_older_row(Outcome { reason: text, .. }: &Outcome) -> Option<Reason> {
    let disabled = text.split(' ').find_map(|word| word.parse().ok()).map(Reason::HasDisabled);
    let is_damaged = text.starts_with("message body is damaged on this node");
    let plain = STORED.iter().map(|it| it.0).find(|it| it.sentence() == text);
    plain
        .or(disabled.filter(|it| it.to_string() == *text))
        .or(is_damaged.then_some(Reason::BodyDamaged))
}

/// Fills in the reason of a bounce that has none, for an entry of the accounting log in `format`.
/// Below level 6, older replicas go by the diagnostic alone, so this one must too.
pub fn complete_reason(record: &mut Record, format: u32) {
    let is_known = record.reason.is_some() && Feature::Reasons.is_enabled_at(format);
    if record.kind == RecordType::Bounce && !is_known {
        record.reason = match text_codec::own_failure(&record.dsn_diag, &record.dlv_destination_ip)
        {
            OwnFailure::Deleted => Some(Reason::Deleted),
            OwnFailure::Suppressed => Some(Reason::Suppressed),
            _ => None,
        };
    }
}
