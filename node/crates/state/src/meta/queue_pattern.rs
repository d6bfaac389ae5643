//! Matches queues and messages against the patterns of the pause rules.

use convoy_base::id::QueueName;
use convoy_message::{Envelope, Origin, Recipient};
use convoy_proto::objects::Pause;
use convoy_proto::pauses::PauseType::{Job, OwnJob, OwnTransmission, Queue, TenantJob, User};
pub use convoy_proto::wildcard::matches;

use super::own_pauses::OwnMail;
use super::pause::PauseRules;
pub use super::wildcard::{InvalidPattern, QueuePattern, jobs_overlap};

/// Finds the pauses that apply to queues and messages. Only [`Self::tripped_job`] copies a rule.
#[derive(Debug)]
pub struct PauseMatcher(PauseRules);

impl PauseMatcher {
    /// Shares the table of `rules`.
    #[must_use]
    pub fn new(rules: &PauseRules) -> Self {
        Self(rules.clone())
    }

    /// An invalid pattern is ignored, though none is ever stored.
    fn queues(&self) -> impl Iterator<Item = &QueuePattern> {
        self.0.list(Queue, "").iter().filter_map(|rule| rule.queues.as_ref())
    }

    /// The pattern that pauses this queue, if any.
    #[must_use]
    pub fn paused_by(&self, queue: &QueueName) -> Option<&QueuePattern> {
        self.queues().find(|p| p.matches(queue))
    }

    /// Like [`Self::paused_by`], for a queue that also stops with the `shared` ones.
    #[must_use]
    pub fn paused_with(&self, queue: &QueueName, shared: &[QueueName]) -> Option<&QueuePattern> {
        std::iter::once(queue).chain(shared).find_map(|queue| self.paused_by(queue))
    }

    /// The pattern that pauses this recipient's queue or domain, if any.
    #[must_use]
    pub fn recipient_paused_by(&self, recipient: &Recipient) -> Option<&QueuePattern> {
        self.queues().find(|p| p.selects(recipient))
    }

    /// The pattern that pauses this job, if any. Mail without a job has the empty name.
    #[must_use]
    pub fn job_paused_by(&self, job: &str) -> Option<&str> {
        self.0.list(Job, "").iter().map(|rule| rule.name.as_str()).find(|it| matches(it, job))
    }

    /// Whether this job is paused, for at least one tenant.
    #[must_use]
    pub fn is_job_paused(&self, job: &str) -> bool {
        self.job_paused_by(job).is_some()
            || self.0.tenants(TenantJob).any(|tenant| self.0.of_tenant_job(tenant, job).is_some())
    }

    /// Whether this job of this tenant is paused. The empty name stands for no tenant.
    #[must_use]
    pub fn is_tenant_job_paused(&self, tenant: &str, job: &str) -> bool {
        self.is_job_stopped(tenant, job) || self.0.get(OwnJob, tenant, job).is_some()
    }

    /// Whether an operator or a circuit breaker has paused this job of this tenant.
    #[must_use]
    pub fn is_job_stopped(&self, tenant: &str, job: &str) -> bool {
        self.job_paused_by(job).is_some() || self.0.of_tenant_job(tenant, job).is_some()
    }

    /// Whether any tenant has paused a transmission.
    #[must_use]
    pub fn has_transmission(&self) -> bool {
        self.0.tenants(OwnTransmission).next().is_some()
    }

    /// The job or transmission of a message, if its tenant has paused that.
    #[must_use]
    pub fn own_pause(&self, envelope: &Envelope) -> Option<&OwnMail> {
        let tenant = envelope.tenant.as_deref()?;
        let job = envelope.job.as_deref().and_then(|job| self.0.get(OwnJob, tenant, job));
        let rules = job.into_iter().chain(self.0.list(OwnTransmission, tenant));
        rules.filter_map(|rule| rule.own.as_ref()).find(|mail| mail.selects(envelope))
    }

    /// The pause of a job that is confined to its tenant, if any.
    #[must_use]
    pub fn tripped_job(&self, tenant: Option<&str>, job: Option<&str>) -> Option<Pause> {
        let (tenant, job) = (tenant.unwrap_or_default(), job.unwrap_or_default());
        let rule = self.0.of_tenant_job(tenant, job)?;
        Some(TenantJob.pause(tenant, &rule.name, rule.note.clone()))
    }

    /// Whether this tenant is suspended or paused.
    #[must_use]
    pub fn is_tenant_held(&self, tenant: &str) -> bool {
        self.0.held_tenants.contains(tenant)
    }

    /// The SMTP user who has submitted a message, if that user is paused.
    #[must_use]
    pub fn user_paused_by<'a>(&self, envelope: &'a Envelope) -> Option<&'a str> {
        let Origin::Smtp { user: Some(user), .. } = &envelope.origin else { return None };
        self.0.get(User, "", user).map(|_| user.as_str())
    }

    /// Whether a message must wait because of its job, its tenant or its user.
    #[must_use]
    pub fn holds(&self, envelope: &Envelope) -> bool {
        self.holds_as(envelope.owner(), envelope)
    }

    fn holds_as(&self, tenant: Option<&str>, envelope: &Envelope) -> bool {
        let job = envelope.job.as_deref().unwrap_or_default();
        self.is_job_stopped(tenant.unwrap_or_default(), job)
            || tenant.and_then(|_| self.own_pause(envelope)).is_some()
            || tenant.is_some_and(|tenant| self.is_tenant_held(tenant))
            || self.user_paused_by(envelope).is_some()
    }

    /// Whether a recipient of a message must wait because of any pause.
    #[must_use]
    pub fn holds_recipient(&self, envelope: &Envelope, recipient: &Recipient) -> bool {
        self.holds_as(envelope.owner_of(recipient), envelope)
            || self.recipient_paused_by(recipient).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(patterns: &[&str]) -> Vec<String> {
        patterns.iter().map(|p| (*p).to_owned()).collect()
    }

    #[test]
    fn paused_queues_are_found_by_pattern() {
        let mut rules =
            PauseRules::of_patterns(list(&["yahoo.com/*"]), list(&["job1", "spammer-*"]));
        rules.held_tenants = std::sync::Arc::new(["acme".to_owned()].into());
        let held = PauseMatcher::new(&rules);
        let queue: QueueName = "yahoo.com/vm1".parse().unwrap();
        assert_eq!(held.paused_by(&queue).map(ToString::to_string).unwrap(), "yahoo.com/*");
        let other: QueueName = "gmail.com/vm2".parse().unwrap();
        assert!(held.paused_by(&other).is_none());
        assert!(held.is_job_paused("job1") && !held.is_job_paused("job"));
        assert_eq!(held.job_paused_by("Spammer-7"), Some("spammer-*"));
        assert!(!held.is_job_paused("") && !held.is_job_paused("no-spammer-7"));
        assert!(jobs_overlap("Spammer-*", "*-7") && !jobs_overlap("spammer-*", "job*"));
        assert!(held.is_tenant_held("acme") && !held.is_tenant_held("acm"));
    }
}
