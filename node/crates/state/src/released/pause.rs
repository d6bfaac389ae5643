//! The methods for pause rules with their released signatures, which the stable Rust API keeps
//! although the current types have changed.

use convoy_base::id::QueueName;
use convoy_message::Origin;
use convoy_schema::objects::{BreakerTrip, Pause};
use convoy_schema::pauses::PauseType::{RevokedUser, TenantJob, User};
use convoy_schema::senders::UserTarget;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use super::message::{Envelope, Recipient};
use crate::meta::breakers::{Breakers, TripEffect};
use crate::meta::directory::Directory;
use crate::meta::pause::released::PauseRules;
use crate::meta::pause::{
    self, PauseAction, PauseChange, PauseKind, PauseOutcome, StoppedUsers, TrippedJobs,
};
use crate::meta::queue_pattern::{self, QueuePattern};

/// Defines methods that are one expression each, in which `$it` is the field `$field`.
macro_rules! methods {
    ($it:ident = $field:tt:
        $($name:ident($($argument:ident: $type:ty),*) -> $result:ty = $body:expr;)*) => {$(
        pub fn $name(&self, $($argument: $type),*) -> $result {
            let $it = &self.$field;
            $body
        }
    )*};
}

impl TrippedJobs {
    methods! { it = 0:
        get(tenant: &str, job: &str) -> Option<Pause> =
            it.rules.pauses_of(&[TenantJob], tenant).into_iter().find(|pause| pause.name == job);
        contains(tenant: &str, job: &str) -> bool = it.rules.get(TenantJob, tenant, job).is_some();
        contains_name(job: &str) -> bool = it.rules.pauses(TenantJob).any(|one| one.name == job);
        paused_by(tenant: &str, job: &str) -> Option<&str> =
            it.rules.of_tenant_job(tenant, job).map(|rule| rule.name.as_str());
        is_paused_for_any(job: &str) -> bool =
            it.rules.tenants(TenantJob).any(|tenant| it.rules.of_tenant_job(tenant, job).is_some());
        is_empty() -> bool = it.rules.tenants(TenantJob).next().is_none();
        has_room(tenant: &str) -> bool = it.rules.has_room(TenantJob, tenant);
        pauses() -> impl Iterator<Item = Pause> + '_ = it.rules.pauses(TenantJob);
    }
}

impl StoppedUsers {
    /// Whether the user is stopped in this way.
    pub fn contains(&self, target: UserTarget, name: &str) -> bool {
        self.of(target).any(|pause| pause.name == name)
    }

    /// The pauses or the revocations.
    pub fn of(&self, target: UserTarget) -> impl Iterator<Item = Pause> + '_ {
        self.all().filter(move |pause| pause.target == i32::from(target))
    }

    /// The pauses and the revocations.
    pub fn all(&self) -> impl Iterator<Item = Pause> + '_ {
        self.rules.pauses(User).chain(self.rules.pauses(RevokedUser))
    }
}

/// The released form of [`queue_pattern::PauseMatcher`].
#[derive(Debug)]
pub struct PauseMatcher(queue_pattern::PauseMatcher);

impl PauseMatcher {
    /// Parses the pause rules.
    #[must_use]
    pub fn new(rules: &PauseRules) -> Self {
        Self(queue_pattern::PauseMatcher::new(&rules.clone().into()))
    }

    methods! { it = 0:
        paused_by(queue: &QueueName) -> Option<&QueuePattern> = it.paused_by(queue);
        job_paused_by(job: &str) -> Option<&str> = it.job_paused_by(job);
        is_job_paused(job: &str) -> bool = it.is_job_paused(job);
        is_tenant_job_paused(tenant: &str, job: &str) -> bool =
            it.is_tenant_job_paused(tenant, job);
        is_tenant_held(tenant: &str) -> bool = it.is_tenant_held(tenant);
    }

    /// The SMTP user who has submitted a message, if that user is paused.
    #[must_use]
    pub fn user_paused_by<'a>(&self, envelope: &'a Envelope) -> Option<&'a str> {
        let Origin::Smtp { user: Some(user), .. } = &envelope.origin else { return None };
        self.0.user_paused_by(&envelope.outline(Vec::new())).map(|_| user.as_str())
    }

    /// The pattern that pauses this recipient's queue or domain, if any.
    #[must_use]
    pub fn recipient_paused_by(&self, recipient: &Recipient) -> Option<&QueuePattern> {
        self.0.recipient_paused_by(&recipient.clone().into())
    }

    /// The pause of a message's job that is confined to its tenant, if any.
    #[must_use]
    pub fn tripped_job(&self, envelope: &Envelope) -> Option<Pause> {
        self.0.tripped_job(envelope.tenant.as_deref(), envelope.job.as_deref())
    }

    /// Whether a message must wait because of its job, its tenant or its user.
    #[must_use]
    pub fn holds(&self, envelope: &Envelope) -> bool {
        self.0.holds(&envelope.outline(Vec::new()))
    }

    /// Whether a recipient of a message must wait because of any pause.
    #[must_use]
    pub fn holds_recipient(&self, envelope: &Envelope, recipient: &Recipient) -> bool {
        self.holds(envelope) || self.recipient_paused_by(recipient).is_some()
    }
}

impl QueuePattern {
    /// The released form of [`Self::selects`].
    #[must_use]
    pub fn matches_recipient(&self, recipient: &Recipient) -> bool {
        self.selects(&recipient.clone().into())
    }
}

impl PauseChange {
    /// The released form of [`pause::PauseRules::apply`].
    pub fn apply(&self, rules: &mut PauseRules) -> PauseOutcome {
        let mut current = pause::PauseRules::from(std::mem::take(rules));
        let outcome = current.apply(self);
        *rules = current.into();
        outcome
    }

    /// If this change is a resume: returns the remaining patterns that still pause some of the
    /// queues that the operator wanted to resume.
    #[must_use]
    pub fn still_held_by(&self, rules: &PauseRules) -> Vec<String> {
        if (self.turn, self.switch) != (PauseAction::Off, PauseKind::PausedQueues) {
            return Vec::new();
        }
        let Ok(pattern) = QueuePattern::parse(&self.what) else { return Vec::new() };
        let still = |held: &&String| QueuePattern::parse(held).is_ok_and(|h| h.touches(&pattern));
        rules.paused_queues.iter().filter(still).cloned().collect()
    }
}

impl Breakers {
    /// The released form of [`Self::effect_of`].
    #[must_use]
    pub fn effect(
        &self,
        trip: &BreakerTrip,
        (rules, directory): (&PauseRules, &Directory),
        now_ms: u64,
    ) -> TripEffect {
        self.effect_of(trip, (&rules.clone().into(), directory), now_ms)
    }
}

/// A channel with the converted values of `source`, which closes when `source` does. It is fed by a
/// task of the current runtime, or by a thread if there is none.
///
/// # Panics
///
/// Panics if that thread cannot be started.
#[must_use]
pub fn follow<A, B>(mut source: watch::Receiver<A>) -> watch::Receiver<B>
where
    A: Clone + Send + Sync + 'static,
    B: From<A> + Send + Sync + 'static,
{
    let (sender, receiver) = watch::channel(source.borrow_and_update().clone().into());
    let feed = async move {
        loop {
            tokio::select! {
                changed = source.changed() => if changed.is_err() { return },
                () = sender.closed() => return,
            }
            sender.send_replace(source.borrow_and_update().clone().into());
        }
    };
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(feed);
    } else {
        let runtime = Builder::new_current_thread().build().expect("it needs no resources");
        std::thread::spawn(move || runtime.block_on(feed));
    }
    receiver
}

#[cfg(test)]
mod tests {
    use convoy_schema::objects::PauseNote;
    use convoy_schema::pauses::PauseType::Queue;

    use super::*;
    use crate::{codec, released};

    fn rules() -> pause::PauseRules {
        let mut rules = pause::PauseRules::default();
        for (kind, name) in
            [(Queue, "a.example/*"), (TenantJob, "spring"), (User, "ann"), (RevokedUser, "bob")]
        {
            rules.put(kind, kind.pause("acme", name, Some(PauseNote::default())));
        }
        rules
    }

    #[test]
    fn stopped_users_survive_the_released_rules_and_their_changes() {
        let mut old = PauseRules::from(rules());
        assert_eq!(pause::PauseRules::from(old.clone()), rules());
        assert_eq!(released::codec::switches(&old), codec::switches(&rules()));
        assert_eq!(released::codec::read_switches(codec::switches(&rules())), old);
        let what = "*/*".to_owned();
        let resume = PauseChange { switch: PauseKind::PausedQueues, turn: PauseAction::Off, what };
        assert_eq!(resume.apply(&mut old), PauseOutcome::Changed);
        assert!(old.paused_queues.is_empty() && old.tripped_jobs.contains("acme", "spring"));
        assert!(old.users().all().eq(rules().pauses_of(&[User, RevokedUser], "")));
        let is_paused = |name| old.users().contains(UserTarget::Paused, name);
        assert!(is_paused("ann") && !is_paused("bob"));
    }

    #[test]
    fn stopped_users_are_stored_after_the_other_notes() {
        let notes = codec::switches(&rules()).notes;
        let names: Vec<_> = notes.iter().map(|pause| pause.name.as_str()).collect();
        assert_eq!(names, ["a.example/*", "spring", "ann", "bob"]);
    }

    #[test]
    fn a_channel_is_followed_to_its_end_inside_and_outside_a_runtime() {
        let runtime = Builder::new_current_thread().build().unwrap();
        for is_inside in [true, false] {
            let (sender, source) = watch::channel(PauseRules::default());
            let entered = is_inside.then(|| runtime.enter());
            let mut followed = follow::<_, pause::PauseRules>(source);
            drop(entered);
            sender.send_replace(rules().into());
            runtime.block_on(followed.changed()).unwrap();
            assert_eq!(*followed.borrow(), rules());
            drop(sender);
            assert!(runtime.block_on(followed.changed()).is_err());
        }
    }
}
