//! Protobuf encoding of envelopes and their recipients.

use std::borrow::Cow;

use convoy_base::clock::Timestamp;
use convoy_message::address::{Address, ReversePath};
use convoy_message::{
    BodyType, Envelope, Notify, Origin, Recipient, RequireTls, Ret, Schedule, Span,
};
use convoy_proto::storage as proto;
use prost::Message as _;

use super::ids::{
    Result, Unreadable, message_id, present, queue_name, read_message_id, read_queue_name,
};
use super::priority::{self, read_given_priority};
use super::{dkim, origin};

/// Returns an address in strict RFC 5321 syntax, which every version can read, plus its original
/// form if that differs.
fn address(address: &Address) -> (String, Option<String>) {
    match address.standard() {
        Cow::Borrowed(text) => (text.to_owned(), None),
        Cow::Owned(quoted) => (quoted, Some(address.to_string())),
    }
}

fn read_address(text: &str, given: Option<&str>) -> Result<Address> {
    Address::parse(given.unwrap_or(text)).map_err(|_| Unreadable("address"))
}

/// Encodes an envelope.
#[must_use]
pub fn envelope(e: &Envelope) -> proto::Envelope {
    let (sender, sender_given) = e.sender.address().map(address).unzip();
    proto::Envelope {
        id: message_id(e.id),
        received_at: e.received_at.0,
        sender,
        sender_given: sender_given.flatten(),
        recipients: e.recipients.iter().map(recipient).collect(),
        size_bytes: e.size_bytes,
        body_type: match e.body_type {
            BodyType::SevenBit => proto::BodyType::SevenBit,
            BodyType::EightBitMime => proto::BodyType::EightBitMime,
        }
        .into(),
        smtputf8: e.smtputf8,
        ret: match e.ret {
            None => proto::Ret::Unspecified,
            Some(Ret::Full) => proto::Ret::Full,
            Some(Ret::Headers) => proto::Ret::Headers,
        }
        .into(),
        envid: e.envid.clone(),
        job: e.job.clone(),
        vmta_pool: e.vmta_pool.clone(),
        smtp: origin::origin(&e.origin),
        suppress_dsn: e.suppress_dsn,
        require_tls: match e.require_tls {
            RequireTls::Unasked => proto::RequireTls::Unasked,
            RequireTls::Required => proto::RequireTls::Required,
            RequireTls::NotRequired => proto::RequireTls::NotRequired,
        }
        .into(),
        dkim: e.dkim.as_deref().map(dkim::options),
        names_vmta: e.names_vmta,
        dated_when_sent: e.dated_when_sent,
        tenant: e.tenant.clone(),
        hold_reason: e.hold_reason.clone(),
        from_domain: e.from_domain.clone(),
        tenant_created_ms: e.tenant_created_ms,
        is_imported: e.is_imported,
        is_untrusted: !e.is_trusted,
        transactional: e.transactional,
        schedule: e.schedule.iter().flat_map(|schedule| schedule.spans()).map(span).collect(),
    }
}

fn span(span: &Span) -> proto::Span {
    proto::Span { from: span.from.0, until: span.until.0 }
}

fn read_span(span: proto::Span) -> Span {
    Span { from: Timestamp(span.from), until: Timestamp(span.until) }
}

/// Decodes an envelope.
pub fn read_envelope(bytes: &[u8]) -> Result<Envelope> {
    let e = proto::Envelope::decode(bytes).map_err(|_| Unreadable("envelope"))?;
    let (body_type, ret, require_tls) = (e.body_type(), e.ret(), e.require_tls());
    Ok(Envelope {
        id: read_message_id(&e.id)?,
        received_at: Timestamp(e.received_at),
        sender: match e.sender {
            None => ReversePath::Null,
            Some(sender) => ReversePath::Address(read_address(&sender, e.sender_given.as_deref())?),
        },
        recipients: e.recipients.into_iter().map(read_recipient).collect::<Result<_>>()?,
        size_bytes: e.size_bytes,
        body_type: match body_type {
            proto::BodyType::SevenBit => BodyType::SevenBit,
            proto::BodyType::EightBitMime => BodyType::EightBitMime,
        },
        smtputf8: e.smtputf8,
        ret: match ret {
            proto::Ret::Unspecified => None,
            proto::Ret::Full => Some(Ret::Full),
            proto::Ret::Headers => Some(Ret::Headers),
        },
        envid: e.envid,
        job: e.job,
        vmta_pool: e.vmta_pool,
        origin: e.smtp.map_or(Ok(Origin::Internal), origin::read_origin)?,
        suppress_dsn: e.suppress_dsn,
        require_tls: match require_tls {
            proto::RequireTls::Unasked => RequireTls::Unasked,
            proto::RequireTls::Required => RequireTls::Required,
            proto::RequireTls::NotRequired => RequireTls::NotRequired,
        },
        dkim: e.dkim.map(|wishes| Box::new(dkim::read_options(wishes))),
        names_vmta: e.names_vmta,
        dated_when_sent: e.dated_when_sent,
        tenant: e.tenant,
        hold_reason: e.hold_reason,
        from_domain: e.from_domain,
        tenant_created_ms: e.tenant_created_ms,
        is_imported: e.is_imported,
        is_trusted: !e.is_untrusted,
        transactional: e.transactional,
        schedule: Schedule::new(e.schedule.into_iter().map(read_span).collect()).map(Box::new),
    })
}

/// The placeholder stored for a malformed recipient address. Nodes that do not know the `malformed`
/// field use it as the address, and it can never be delivered to (RFC 2606 2).
const MALFORMED_PLACEHOLDER: &str = "malformed@recipient.invalid";

fn recipient(r: &Recipient) -> proto::Recipient {
    let malformed = r.address.is_malformed().then(|| r.address.to_string());
    let (address, given) = if malformed.is_some() {
        (MALFORMED_PLACEHOLDER.to_owned(), None)
    } else {
        address(&r.address)
    };
    proto::Recipient {
        address,
        malformed,
        given,
        notify: match r.notify {
            Notify::Unspecified => None,
            Notify::Never => Some(proto::Notify::default()),
            Notify::On { success, failure, delay } => {
                Some(proto::Notify { success, failure, delay })
            }
        },
        orcpt: r.orcpt.clone(),
        queue: Some(queue_name(&r.queue)),
        priority: r.priority.map(|given| priority::to_byte(given).into()),
        is_archive: r.is_archive,
    }
}

fn read_recipient(r: proto::Recipient) -> Result<Recipient> {
    Ok(Recipient {
        address: match &r.malformed {
            None => read_address(&r.address, r.given.as_deref())?,
            Some(given) => present(Address::malformed(given), "address")?,
        },
        notify: match r.notify {
            None => Notify::Unspecified,
            Some(proto::Notify { success: false, failure: false, delay: false }) => Notify::Never,
            Some(proto::Notify { success, failure, delay }) => {
                Notify::On { success, failure, delay }
            }
        },
        orcpt: r.orcpt,
        queue: read_queue_name(r.queue)?,
        priority: read_given_priority(r.priority)?,
        is_archive: r.is_archive,
    })
}
