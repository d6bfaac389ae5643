//! Decides what the argument of `why` names. Performs no I/O.

use convoy_proto::admin::{Filter, HistoryRequest};
use convoy_proto::objects::{Pause, PauseTarget};
use convoy_proto::wildcard::matches;

/// The length of Convoy's message id, and the letters that it does not use.
const ID_BYTES: usize = 26;
const NOT_IN_IDS: &str = "iIlLoOuU";

/// Mail that `why` explains, other than the mail of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Recipient(String),
    /// Convoy's id of a message, or its Message-ID.
    Message(String),
    Job(String),
    Tenant(String),
}

/// What an argument can mean.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The first of these that has any mail.
    Mail(Vec<Subject>),
    /// A queue pattern.
    Queues(String),
    /// A queue pattern, or else a job or a tenant.
    Name(String),
}

pub(super) fn read(argument: &str) -> Reading {
    let inner = argument.strip_prefix('<').and_then(|rest| rest.strip_suffix('>'));
    let text = inner.unwrap_or(argument);
    let (recipient, message) = (Subject::Recipient(text.into()), Subject::Message(text.into()));
    match text.rsplit_once('@') {
        Some(("" | "*", domain)) => Reading::Queues(domain.to_owned()),
        Some(_) if inner.is_some() => Reading::Mail(vec![message, recipient]),
        Some(_) => Reading::Mail(vec![recipient, message]),
        None if inner.is_some() || is_id(text) => Reading::Mail(vec![message]),
        None if text.contains(['.', '/', '*', '{', '[']) => Reading::Queues(text.to_owned()),
        None => Reading::Name(text.to_owned()),
    }
}

/// Whether `text` has the form of Convoy's message id.
pub(super) fn is_id(text: &str) -> bool {
    text.len() == ID_BYTES
        && text.starts_with(|first: char| ('0'..='7').contains(&first))
        && text.chars().all(|c| c.is_ascii_alphanumeric() && !NOT_IN_IDS.contains(c))
}

impl Subject {
    /// The kind and the name.
    pub(super) fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::Recipient(name) => ("recipient", name),
            Self::Message(name) => ("message", name),
            Self::Job(name) => ("job", name),
            Self::Tenant(name) => ("tenant", name),
        }
    }

    /// Whether the subject has so many recipients that they are counted instead of listed.
    pub(super) const fn is_bulk(&self) -> bool {
        matches!(self, Self::Job(_) | Self::Tenant(_))
    }

    /// Whether `pause` names this job or tenant, or a job of this tenant.
    pub(super) fn is_paused_by(&self, pause: &Pause) -> bool {
        match (self, pause.target()) {
            (Self::Job(id), PauseTarget::Job) => matches(&pause.name, id),
            (Self::Tenant(name), PauseTarget::Job) => pause.tenant.as_ref() == Some(name),
            (Self::Tenant(name), PauseTarget::Tenant | PauseTarget::SuspendedTenant) => {
                pause.name == *name
            }
            _ => false,
        }
    }

    /// The filter for its queued recipients. There is none for a message.
    pub(super) fn filter(&self) -> Option<Filter> {
        let all = Filter::default();
        match self.clone() {
            Self::Recipient(rcpt) => Some(Filter { rcpt, ..all }),
            Self::Message(_) => None,
            Self::Job(job_id) => Some(Filter { job_id, ..all }),
            Self::Tenant(tenant) => Some(Filter { tenant, ..all }),
        }
    }

    pub(super) fn search(&self, max_items: u32) -> HistoryRequest {
        let all = HistoryRequest { max_items, ..HistoryRequest::default() };
        match self.clone() {
            Self::Recipient(rcpt) => HistoryRequest { rcpt, ..all },
            Self::Message(message_id) => HistoryRequest { message_id, ..all },
            Self::Job(job) => HistoryRequest { job, ..all },
            Self::Tenant(tenant) => HistoryRequest { tenant, ..all },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_read_by_its_form() {
        const ID: &str = "01KD2M8Q4T7W0X3Y5Z6A9BCDEF";
        let (to, message) = (Subject::Recipient("b@x".into()), Subject::Message("b@x".into()));
        for (argument, expected) in [
            ("yahoo.com", Reading::Queues("yahoo.com".into())),
            ("*/v1", Reading::Queues("*/v1".into())),
            ("{scheduled}", Reading::Queues("{scheduled}".into())),
            ("@yahoo.com", Reading::Queues("yahoo.com".into())),
            ("*@yahoo.com", Reading::Queues("yahoo.com".into())),
            ("b@x", Reading::Mail(vec![to.clone(), message.clone()])),
            ("<b@x>", Reading::Mail(vec![message, to])),
            (ID, Reading::Mail(vec![Subject::Message(ID.into())])),
            ("spring", Reading::Name("spring".into())),
        ] {
            assert_eq!(read(argument), expected, "{argument}");
        }
    }
}
