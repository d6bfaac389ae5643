//! The type of a pause, which follows from its target and its tenant.

use crate::objects::{Pause, PauseNote, PauseTarget};

/// What a pause applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PauseType {
    /// Queues, by pattern.
    Queue,
    /// The jobs of all tenants, by pattern.
    Job,
    /// The jobs of one tenant, or with the empty name those of none. An operator's pause has a
    /// pattern. That of a circuit breaker has an exact name, because senders choose the names.
    TenantJob,
    /// A paused tenant.
    Tenant,
    /// A suspended tenant.
    SuspendedTenant,
    /// The mail of an SMTP user.
    User,
    /// The logins of an `<smtp-user>`. A stored user has its revocation in its own object.
    RevokedUser,
    /// A job that its tenant has paused.
    OwnJob,
    /// A transmission that its tenant has paused.
    OwnTransmission,
}

/// The value of `Pause.target` for each type, in the order of the variants.
const TARGETS: [(PauseType, PauseTarget); 9] = [
    (PauseType::Queue, PauseTarget::Queue),
    (PauseType::Job, PauseTarget::Job),
    (PauseType::TenantJob, PauseTarget::Job),
    (PauseType::Tenant, PauseTarget::Tenant),
    (PauseType::SuspendedTenant, PauseTarget::SuspendedTenant),
    (PauseType::User, PauseTarget::User),
    (PauseType::RevokedUser, PauseTarget::RevokedUser),
    (PauseType::OwnJob, PauseTarget::OwnJob),
    (PauseType::OwnTransmission, PauseTarget::OwnTransmission),
];

impl PauseType {
    /// The type of `pause`, if this version knows it.
    #[must_use]
    pub fn of(pause: &Pause) -> Option<Self> {
        let (kind, _) = TARGETS.into_iter().find(|(_, target)| *target == pause.target())?;
        Some(if kind == Self::Job && pause.tenant.is_some() { Self::TenantJob } else { kind })
    }

    /// A pause of this type. `tenant` is ignored unless the type is confined to one.
    #[must_use]
    pub fn pause(self, tenant: &str, name: &str, note: Option<PauseNote>) -> Pause {
        let tenant = self.is_confined().then(|| tenant.to_owned());
        Pause { target: TARGETS[self as usize].1.into(), name: name.to_owned(), note, tenant }
    }

    /// Whether such a pause is confined to the tenant in `Pause.tenant`.
    #[must_use]
    pub const fn is_confined(self) -> bool {
        matches!(self, Self::TenantJob | Self::OwnJob | Self::OwnTransmission)
    }
}

impl PauseNote {
    /// Whether the name of a tenant's job is no pattern.
    #[must_use]
    pub fn names_one_job(&self) -> bool {
        self.is_exact || self.author == crate::format::BREAKER_AUTHOR
    }
}

/// Whether `pause` pauses or revokes an SMTP user.
#[must_use]
pub fn stops_user(pause: &Pause) -> bool {
    matches!(PauseType::of(pause), Some(PauseType::User | PauseType::RevokedUser))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format;

    #[test]
    fn each_type_has_its_stored_number_and_is_read_back() {
        for ((kind, _), number) in TARGETS.into_iter().zip([1, 2, 2, 3, 4, 5, 6, 7, 8]) {
            let pause = kind.pause("", "a", None);
            assert_eq!((PauseType::of(&pause), pause.target), (Some(kind), number));
        }
        assert_eq!(PauseType::of(&Pause::default()), None);
    }

    #[test]
    fn a_users_pause_is_described_as_a_users() {
        let pause = PauseType::User.pause("", "app", None);
        assert_eq!(format::pause_kind(&pause), "user");
        assert_eq!(format::pause(&pause), "user app was paused");
        assert_eq!(format::resume_command(&pause), "mtactl resume user app");
        assert_eq!(crate::tree::pause(&pause)["type"], "user");
        assert_eq!(format::pause_kind(&PauseType::Job.pause("", "app", None)), "job");
    }
}
