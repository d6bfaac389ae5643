//! Protobuf encoding and decoding of log entries and rows.
//!
//! Encoding cannot fail. Decoding rejects any value that this version could not have written.

mod acceptance;
mod delay;
mod dkim;
pub mod entry_size;
mod envelope;
mod ids;
mod origin;
pub(crate) mod postponed;
pub(crate) mod priority;
pub(crate) mod reason;
mod record;
pub(crate) mod sent_copy;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId};
use convoy_message::{Class, Outcome, Status};
use convoy_proto::storage as proto;
use prost::Message as _;

pub(crate) use self::acceptance::annotation;
pub use self::acceptance::{Acceptance, CollectedRow, acceptance, read_row};
pub use self::delay::delay_row;
pub use self::envelope::{envelope, read_envelope};
use self::ids::Result;
pub use self::ids::{
    Unreadable, message_id, position, queue_name, read_message_id, read_position, read_queue_name,
};
pub use self::priority::read_given_priority;
pub(crate) use self::priority::read_priority;
pub use self::reason::without_reason;
pub(crate) use self::record::flag_possible_duplicate;
pub use self::record::{encode_record, read_record, record};
use crate::lane::Lane;
use crate::mail::{
    AttemptReport, FinalDot, OpenRecipient, Operation, RecipientResult, Submission, Target,
    UnknownAttempt,
};
pub use crate::meta::pause::codec::{read_switch_change, read_switches, switch_change, switches};

// ---- Outcome ----

/// Encodes a delivery outcome.
#[must_use]
pub fn outcome(o: &Outcome) -> proto::Outcome {
    let class = match o.class {
        Class::Delivered => proto::Class::Delivered,
        Class::Bounced => proto::Class::Bounced,
        Class::Deferred => proto::Class::Deferred,
    };
    let Status(status_class, subject, detail) = o.status;
    proto::Outcome {
        class: class.into(),
        status_class: status_class.into(),
        status_subject: subject.into(),
        status_detail: detail.into(),
        reply: o.reply.clone(),
        reason: o.reason.clone(),
        mta: o.mta.clone(),
    }
}

/// Decodes a delivery outcome.
pub fn read_outcome(o: proto::Outcome) -> Result<Outcome> {
    let status = |_| Unreadable("status");
    Ok(Outcome {
        class: match o.class() {
            proto::Class::Unspecified => return Err(Unreadable("class of outcome")),
            proto::Class::Delivered => Class::Delivered,
            proto::Class::Bounced => Class::Bounced,
            proto::Class::Deferred => Class::Deferred,
        },
        status: Status(
            u8::try_from(o.status_class).map_err(status)?,
            u16::try_from(o.status_subject).map_err(status)?,
            u16::try_from(o.status_detail).map_err(status)?,
        ),
        reply: o.reply,
        reason: o.reason,
        mta: o.mta,
    })
}

// ---- Commands ----

/// Encodes a submission; `body` refers to the parts that hold its message data.
#[must_use]
pub fn submit(s: &Submission, body: Vec<proto::BodyRef>) -> proto::Submit {
    let envelope = proto::Envelope { size_bytes: s.body.len() as u64, ..envelope(&s.envelope) };
    proto::Submit {
        envelope: envelope.encode_to_vec().into(),
        records: s.records.iter().map(record).collect(),
        body,
        shared: None,
        keyed: false,
        history_message_id: None,
        annotation: Bytes::new(),
        tenant_created_at: 0,
    }
}

/// Encodes delivery results. The caller encodes the DSN (`notice`) separately, because its body is
/// attached to the entry.
#[must_use]
pub fn report(r: &AttemptReport, notice: Option<proto::Submit>) -> proto::Report {
    let result = |r: &RecipientResult| proto::RecipientResult {
        recipient: r.recipient.into(),
        outcome: Some(noted_outcome(r)),
        next_due: r.next_due.0,
        counts_as_attempt: r.counts_as_attempt,
        record: r.record.clone(),
        moved_to: r.moved_to.as_ref().map(queue_name),
        reason: (r.outcome.class == Class::Deferred).then(|| reason::encode(r.reason)),
    };
    proto::Report {
        message: Some(position(r.locator)),
        results: r.results.iter().map(result).collect(),
        notice,
    }
}

fn noted_outcome(r: &RecipientResult) -> proto::Outcome {
    let mut stored = outcome(&r.outcome);
    postponed::add_note(&mut stored.reason, r.postponed_for.as_deref());
    stored
}

fn target(t: &Target) -> proto::Target {
    proto::Target {
        message: Some(position(t.locator)),
        recipient: t.recipient.into(),
        record: t.record.as_ref().map(record),
        attempts: None,
        at: 0,
    }
}

/// Encodes the attempts with unknown results that `node` made in one term.
#[must_use]
pub fn mark_unknown(node: NodeId, term: u64, dots: &[FinalDot]) -> proto::MarkUnknown {
    let targets = dots.iter().flat_map(|dot| {
        dot.recipients.iter().map(|(recipient, attempts)| proto::Target {
            message: Some(position(dot.locator)),
            recipient: (*recipient).into(),
            record: None,
            attempts: Some(*attempts),
            at: dot.at.0,
        })
    });
    proto::MarkUnknown { term, at: 0, node_id: node.0, targets: targets.collect() }
}

/// Decodes the target of an operation in `group`; its accounting record stays encoded.
pub fn read_target(group: GroupId, t: &proto::Target) -> Result<(Locator, u16)> {
    Ok((read_position(group, t.message)?, read_recipient_number(t.recipient)?))
}

/// Decodes a recipient number.
pub fn read_recipient_number(number: u32) -> Result<u16> {
    u16::try_from(number).map_err(|_| Unreadable("recipient number"))
}

/// Encodes an operator command.
#[must_use]
pub fn operation(operation: &Operation) -> proto::Operation {
    use proto::operation::{Delete, Hold, Kind, Schedule, SetPriority};
    let all = |targets: &[Target]| targets.iter().map(target).collect();
    let kind = match operation {
        Operation::Delete { targets } => Kind::Delete(Delete { targets: all(targets) }),
        Operation::Schedule { targets, at } => {
            Kind::Schedule(Schedule { targets: all(targets), at: at.0 })
        }
        Operation::Hold { targets, held } => {
            Kind::Hold(Hold { targets: all(targets), held: *held })
        }
        Operation::SetPriority { targets, priority } => {
            Kind::SetPriority(SetPriority { targets: all(targets), priority: (*priority).into() })
        }
    };
    proto::Operation { kind: Some(kind) }
}

/// Decodes the state of an open recipient.
pub fn read_waiting(recipient: u16, row: proto::RecipientRow) -> Result<OpenRecipient> {
    let mut last = row.last.map(read_outcome).transpose()?;
    let postponed_for = last.as_mut().and_then(|last| postponed::take_note(&mut last.reason));
    let (reason, limited_deferrals) = match &row.reason {
        Some(stored) => (reason::decode(stored), row.limited_deferrals),
        // An older row has no count of its own, so all attempts count.
        None => (last.as_ref().and_then(crate::legacy::reason::of_older_row), row.attempts),
    };
    Ok(OpenRecipient {
        recipient,
        due: Timestamp(row.due),
        attempts: row.attempts,
        first_attempt_at: row.first_attempt_at.map(Timestamp),
        last,
        reason,
        limited_deferrals,
        postponed_for,
        held: row.held,
        priority: Lane::from_stored(row.lane).priority(),
        unknown: row.unknown.map(|unknown| UnknownAttempt {
            node: NodeId(unknown.node_id),
            term: unknown.term,
            at: Timestamp(unknown.at),
            count: row.unknown_attempts,
        }),
    })
}

#[cfg(test)]
mod tests {
    use convoy_message::address::{Address, ReversePath};
    use convoy_message::priority::Given;
    use convoy_message::{
        BodyType, Envelope, Notify, Origin, RequireTls, Ret, Schedule, Span, TlsInfo,
    };

    use super::*;
    use crate::testing;

    #[test]
    fn an_envelope_round_trips() {
        let check = |e: Envelope| assert_eq!(read_envelope(&envelope(&e).encode_to_vec()), Ok(e));
        check(testing::envelope(1, &["a@x.example"]));
        let mut rich = testing::envelope(2, &["a@x.example", "b@y.example", "c@y.example"]);
        rich.sender = ReversePath::Null;
        rich.ret = Some(Ret::Headers);
        rich.body_type = BodyType::EightBitMime;
        rich.envid = Some("QQ314159".to_owned());
        rich.job = Some("j".to_owned());
        rich.suppress_dsn = true;
        rich.names_vmta = true;
        rich.dated_when_sent = true;
        rich.tenant = Some("acme".to_owned());
        rich.transactional = true;
        (rich.from_domain, rich.tenant_created_ms) = ("shop.example".to_owned(), 7);
        (rich.is_imported, rich.is_trusted) = (true, false);
        rich.hold_reason = Some("held by a content filter".to_owned());
        let span = |from, until| Span { from: Timestamp(from), until: Timestamp(until) };
        rich.schedule = Schedule::new(vec![span(1, 2), span(5, 9)]).map(Box::new);
        rich.recipients[1].priority = Some(Given::ByOperator(0));
        rich.recipients[2].priority = Some(Given::ByClient(90));
        let stored = envelope(&rich).recipients.into_iter().map(|one| one.priority);
        assert_eq!(Vec::from_iter(stored), [None, Some(0), Some(218)]);
        rich.recipients[0].notify = Notify::Never;
        rich.recipients[1].notify = Notify::On { success: true, failure: false, delay: true };
        rich.recipients[2].orcpt = Some("rfc822;z@z.example".to_owned());
        rich.recipients[2].address = Address::malformed("c at y.example").unwrap();
        rich.origin = Origin::Smtp {
            helo: "h".to_owned(),
            client: "192.0.2.1".parse().unwrap(),
            local: "2001:db8::1".parse().unwrap(),
            user: Some("u".to_owned()),
            tls: Some(TlsInfo { protocol: "TLSv1.3".to_owned(), cipher: "C".to_owned() }),
        };
        rich.require_tls = RequireTls::Required;
        check(rich.clone());
        rich.require_tls = RequireTls::NotRequired;
        check(rich.clone());
        rich.origin = Origin::Pickup { host: "h".to_owned() };
        check(rich.clone());
        rich.origin = Origin::Api {
            key: Some("shop".to_owned()),
            client: "192.0.2.1".parse().unwrap(),
            local: "192.0.2.2".parse().unwrap(),
            tls: None,
        };
        check(rich);
    }

    #[test]
    fn misplaced_dots_are_preserved_and_older_versions_see_a_quoted_address() {
        let mut given = testing::envelope(1, &["b..c@x.example", "\"b..c\"@x.example"]);
        given.sender = ReversePath::parse("a.@y.example").unwrap();
        let stored = envelope(&given);
        assert_eq!(stored.sender.as_deref(), Some("\"a.\"@y.example"));
        assert!(stored.recipients.iter().all(|one| one.address == "\"b..c\"@x.example"));
        assert_eq!(read_envelope(&stored.encode_to_vec()), Ok(given));
    }

    #[test]
    fn an_outcome_round_trips() {
        for class in [Class::Delivered, Class::Bounced, Class::Deferred] {
            let o = testing::outcome(class);
            assert_eq!(read_outcome(outcome(&o)), Ok(o));
        }
    }
}
