//! Encodes and decodes a [`Reason`], which says why Convoy has deferred or bounced a recipient.
//! Only the reasons that later code acts on are stored.

use convoy_message::Reason;
use convoy_proto::storage::{self as proto, reason::Kind};

pub(crate) const STORED: [(Reason, Kind); 15] = [
    (Reason::Suppressed, Kind::Suppressed),
    (Reason::SuppressedAfterBounce, Kind::SuppressedAfterBounce),
    (Reason::Deleted, Kind::Deleted),
    (Reason::Unsigned, Kind::Unsigned),
    (Reason::BodyDamaged, Kind::BodyDamaged),
    (Reason::NoSuchDomain, Kind::NoSuchDomain),
    (Reason::QueueBounced, Kind::QueueBounced),
    (Reason::UnknownSenderRefusal, Kind::UnknownSenderRefusal),
    (Reason::DeniedInPlaintext, Kind::DeniedInPlaintext),
    (Reason::BdatRefused, Kind::BdatRefused),
    (Reason::WaveHeld, Kind::WaveHeld),
    (Reason::WaveUntried, Kind::WaveUntried),
    (Reason::WaveRecheck, Kind::WaveRecheck),
    (Reason::WaveUnjudged, Kind::WaveUnjudged),
    (Reason::WaveExpired, Kind::WaveExpired),
];

pub(crate) fn encode(reason: Option<Reason>) -> proto::Reason {
    if let Some(Reason::HasDisabled(source)) = reason {
        return proto::Reason { kind: Kind::HasDisabled.into(), source: source.to_string() };
    }
    let found = STORED.iter().find(|(stored, _)| Some(*stored) == reason);
    proto::Reason { kind: found.map_or(Kind::Other, |it| it.1).into(), source: String::new() }
}

pub(crate) fn decode(stored: &proto::Reason) -> Option<Reason> {
    match stored.kind() {
        Kind::HasDisabled => stored.source.parse().ok().map(Reason::HasDisabled),
        kind => STORED.iter().find(|it| it.1 == kind).map(|it| it.0),
    }
}

/// The reply in an accounting row's `dsnDiag`, without the reason that Convoy has appended.
#[must_use]
pub fn without_reason(reply: &str) -> &str {
    use Reason::*;
    let Some((before, note)) = reply.rsplit_once(" (") else { return reply };
    let disabled = HasDisabled(std::net::Ipv4Addr::UNSPECIFIED.into());
    let general = [Pattern, Temporary, MayPass, OneNodeRefused, SecondAddressRefused, disabled];
    let of_route = [TlsNotOffered, TlsSwitchedOff, NoCredentials, RelayDenied, AccountRefused];
    // Servers write `no such domain` too.
    let stored = STORED.iter().map(|it| it.0).filter(|it| *it != NoSuchDomain);
    let mut all = stored.chain(general).chain(of_route).chain([LoginRetired]);
    if all.any(|it| note.contains(it.sentence())) { before } else { reply }
}

#[cfg(test)]
mod tests {
    use convoy_message::Class;

    use convoy_message::{Outcome, Record, RecordType};

    use super::*;
    use crate::legacy::reason::{complete_reason, of_older_row};
    use crate::testing::outcome;

    #[test]
    fn only_an_appended_reason_is_removed_from_a_reply() {
        let reply = "550 gone (no such domain)";
        assert_eq!(without_reason(reply), reply);
        for reason in [Reason::Temporary, Reason::WaveHeld, Reason::HasDisabled([1; 4].into())] {
            assert_eq!(without_reason(&format!("{reply} ({reason})")), reply);
        }
    }

    #[test]
    fn stored_reasons_are_read_back_and_others_are_left_out() {
        let disabled = Reason::HasDisabled("2001:db8::1".parse().unwrap());
        for reason in STORED.iter().map(|it| it.0).chain([disabled]) {
            assert_eq!(decode(&encode(Some(reason))), Some(reason));
        }
        assert_eq!(decode(&encode(Some(Reason::Temporary))), None);
        assert_eq!(decode(&encode(None)), None);
    }

    #[test]
    fn the_diagnostic_decides_below_level_6_and_for_a_record_without_a_reason() {
        let (stored, decoded) = (Some(Reason::QueueBounced), Some(Reason::Deleted));
        for (reason, format, expected) in
            [(stored, 5, decoded), (stored, 6, stored), (None, 6, decoded)]
        {
            let dsn_diag = "x-pmta;deleted by administrator".to_owned();
            let mut record =
                Record { reason, dsn_diag, ..crate::testing::record(RecordType::Bounce) };
            complete_reason(&mut record, format);
            assert_eq!(record.reason, expected, "{reason:?} at {format}");
        }
    }

    #[test]
    fn the_sentences_of_format_5_are_decoded_and_a_server_cannot_imitate_them() {
        let disabled = Reason::HasDisabled("::1".parse().unwrap());
        for (text, expected) in [
            ("no such domain", Reason::NoSuchDomain),
            (
                "message body is damaged on this node; waiting for another replica",
                Reason::BodyDamaged,
            ),
            ("this message has already taken ::1 out of use", disabled),
            (
                "an unknown reply to MAIL does not concern the recipient",
                Reason::UnknownSenderRefusal,
            ),
            ("refused in plaintext after TLS with the server failed", Reason::DeniedInPlaintext),
            ("the server offers CHUNKING but refuses BDAT", Reason::BdatRefused),
            ("held during a wave of refusals", Reason::WaveHeld),
            ("not tried during a wave of refusals", Reason::WaveUntried),
            ("retried once in case of a wave of refusals", Reason::WaveRecheck),
            ("the check for a wave of refusals is unavailable", Reason::WaveUnjudged),
        ] {
            let own = Outcome { reason: text.to_owned(), ..outcome(Class::Deferred) };
            assert_eq!(of_older_row(&own), Some(expected));
            let imitated = Outcome { reply: text.to_owned(), reason: String::new(), ..own };
            assert_eq!(of_older_row(&imitated), None);
        }
    }
}
