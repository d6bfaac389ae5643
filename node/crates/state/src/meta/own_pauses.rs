//! The pauses that tenants set on their own jobs and transmissions.
//!
//! Their types differ from those of operators and circuit breakers. A tenant thus cannot end such
//! a pause, use up the room for it, or reset a breaker's evidence by resuming.

use std::ops::Range;

use convoy_base::id::MessageId;
use convoy_message::{Envelope, Origin};
use convoy_proto::objects::{Pause, PauseNote};
use convoy_proto::pauses::PauseType;

/// The most pauses of one tenant.
pub const MAX_OF_TENANT: usize = 50;
/// The most pauses of all tenants together, which are stored in one row.
pub const MAX_OF_ALL: usize = 5000;
/// The most messages of a request: one for each of 10,000 recipients, and a `bcc` copy of each.
const MAX_MESSAGES: u128 = 20_000;

/// A part of a tenant's mail. Senders choose the names of jobs, so they are never patterns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnMail {
    /// The job with this id.
    Job(String),
    /// The messages of the request that was answered with this id.
    Transmission(MessageId),
}

/// The ids that the messages of a transmission can have. They are consecutive, and the first has 80
/// random bits, so other mail has none of them.
#[must_use]
pub fn transmission_ids(first: MessageId) -> Range<MessageId> {
    first..MessageId(first.0.saturating_add(MAX_MESSAGES))
}

impl OwnMail {
    /// Reads two ids, of which at most one may be given.
    ///
    /// # Errors
    ///
    /// Fails if both are given, or if the transmission id is malformed.
    pub fn parse(job: &str, transmission: &str) -> Result<Option<Self>, &'static str> {
        match (job, transmission) {
            ("", "") => Ok(None),
            (job, "") => Ok(Some(Self::Job(job.to_owned()))),
            ("", id) => match id.parse() {
                Ok(id) => Ok(Some(Self::Transmission(id))),
                Err(_) => Err("a transmission id has 26 letters and digits"),
            },
            _ => Err("give a job id or a transmission id, not both"),
        }
    }

    /// What a pause of this type and name applies to; `None` if it is not a tenant's own pause.
    #[must_use]
    pub fn of(kind: PauseType, name: &str) -> Option<Self> {
        match kind {
            PauseType::OwnJob => Some(Self::Job(name.to_owned())),
            PauseType::OwnTransmission => name.parse().ok().map(Self::Transmission),
            _ => None,
        }
    }

    /// The pause of this mail of `tenant`.
    #[must_use]
    pub fn pause(&self, tenant: &str, note: Option<PauseNote>) -> Pause {
        match self {
            Self::Job(id) => PauseType::OwnJob.pause(tenant, id, note),
            Self::Transmission(id) => {
                PauseType::OwnTransmission.pause(tenant, &id.to_string(), note)
            }
        }
    }

    /// Whether a message has this job or transmission, whatever its tenant is. Only the messages of
    /// an API request share a transmission id.
    #[must_use]
    pub fn selects(&self, envelope: &Envelope) -> bool {
        match self {
            Self::Job(id) => envelope.job.as_ref() == Some(id),
            Self::Transmission(first) if matches!(envelope.origin, Origin::Api { .. }) => {
                transmission_ids(*first).contains(&envelope.id)
            }
            Self::Transmission(id) => envelope.id == *id,
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::pauses::PauseType::{OwnJob, OwnTransmission, TenantJob};

    use super::*;
    use crate::codec;
    use crate::meta::pause::PauseOutcome;
    use crate::meta::queue_pattern::PauseMatcher;
    use crate::model::PauseRules;
    use crate::testing::envelope;

    fn job(tenant: &str, id: &str) -> Pause {
        OwnMail::Job(id.to_owned()).pause(tenant, Some(PauseNote::default()))
    }

    #[test]
    fn a_pause_holds_only_the_named_mail_of_its_tenant() {
        let (mut rules, first) = (PauseRules::default(), 1 << 90);
        let note = Some(PauseNote::default());
        rules.add(OwnJob, job("acme", "s*"), true);
        rules.put(OwnTransmission, OwnMail::Transmission(MessageId(first)).pause("acme", note));
        assert_eq!(codec::read_switches(codec::switches(&rules)), rules);
        let here = [127, 0, 0, 1].into();
        for (tenant, job, id, is_held) in [
            ("acme", "s*", 1, true),
            ("acme", "spring", 1, false),
            ("beta", "s*", 1, false),
            ("acme", "j", first, true),
            ("acme", "j", first + MAX_MESSAGES - 1, true),
            ("acme", "j", first + MAX_MESSAGES, false),
            ("acme", "j", first - 1, false),
            ("beta", "j", first, false),
        ] {
            let mut mail = envelope(1, &["a@example.org"]);
            (mail.tenant, mail.job) = (Some(tenant.to_owned()), Some(job.to_owned()));
            mail.origin = Origin::Api { client: here, local: here, tls: None, key: None };
            mail.id = MessageId(id);
            assert_eq!(PauseMatcher::new(&rules).holds(&mail), is_held, "{tenant} {job} {id}");
        }
    }

    #[test]
    fn a_tenant_neither_prevents_nor_ends_another_pause() {
        let mut rules = PauseRules::default();
        for n in 0..MAX_OF_TENANT {
            assert_eq!(rules.add(OwnJob, job("acme", &n.to_string()), true), PauseOutcome::Changed);
        }
        assert_eq!(rules.add(OwnJob, job("acme", "more"), true), PauseOutcome::TooMany);
        assert_eq!(rules.add(OwnJob, job("beta", "more"), true), PauseOutcome::Changed);
        let other = TenantJob.pause("acme", "0", Some(PauseNote::default()));
        assert_eq!(rules.add(TenantJob, other, true), PauseOutcome::Changed);
        assert_eq!(rules.end(OwnJob, &job("acme", "0")), PauseOutcome::Changed);
        assert_eq!(rules.end(OwnJob, &job("acme", "0")), PauseOutcome::Unchanged);
        assert!(PauseMatcher::new(&rules).is_tenant_job_paused("acme", "0"));
    }
}
