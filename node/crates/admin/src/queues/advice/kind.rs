//! Chooses the kind of advice for the cause and scope of a reply.

use convoy_config::model::reply_table::{Cause, Reading, Scope};
use convoy_proto::admin::AdviceKind;

pub(super) const fn of(reading: Reading) -> AdviceKind {
    match (reading.cause, reading.scope) {
        (Cause::Greylisting, _) => AdviceKind::Greylisting,
        (Cause::MailboxFull, _) | (Cause::Rate, Some(Scope::Mailbox)) => AdviceKind::Mailbox,
        (Cause::Content, _) | (Cause::Reputation, Some(Scope::Message)) => AdviceKind::Content,
        (Cause::Connections | Cause::MessagesPerConnection, _) => AdviceKind::Connections,
        (Cause::Rate | Cause::Reputation, Some(Scope::SenderDomain)) => {
            AdviceKind::DomainReputation
        }
        (Cause::Rate | Cause::Reputation, _) => AdviceKind::Rate,
        (Cause::Tls, _) => AdviceKind::Tls,
        (Cause::Authentication | Cause::InvalidSender, _) => AdviceKind::Authentication,
        (Cause::ReverseDns, _) => AdviceKind::ReverseDns,
        (Cause::Listed | Cause::Blocked, Some(Scope::SenderDomain | Scope::Message)) => {
            AdviceKind::DomainListed
        }
        (Cause::Listed | Cause::Blocked, _) => AdviceKind::AddressBlocked,
        (
            Cause::Unknown
            | Cause::BadMailbox
            | Cause::Policy
            | Cause::TooManyRecipients
            | Cause::DomainsPerTransaction,
            _,
        ) => AdviceKind::Unknown,
    }
}
