//! Decides whether mail may go now and, if not, what it waits for and until when. No I/O.
//!
//! Mail often waits for several things at once. [`WaitFor`] lists them all in their order of
//! precedence, and [`blocker`] returns the first that applies:
//!
//! 1. What concerns one recipient: a hold, a pause, its schedule, or a due time in the future.
//! 2. What stops its whole queue, such as hosts that cannot be reached.
//! 3. The limits of a queue that is sending. A rate or a slot must be charged atomically, so the
//!    queue's destination asks the limits itself, and passes on their refusal.
//!
//! Delivery acts on the answer, sets its timer by it and reports it to the message history. The
//! admin service shows it in `why`, `list`, `show queues` and the findings. A caller leaves out the
//! facts that it does not know, and so may get a wait of lower precedence, but never a false one.
//!
//! Back-off mode is not a wait. It gives the queue lower limits and a longer retry interval.

use convoy_base::clock::Timestamp;
use convoy_message::{Envelope, Reason, Recipient, ScheduleState};
use convoy_proto::objects::Pause;
use convoy_proto::waves::{Wave, WaveScope};

use crate::meta::own_pauses::OwnMail;
use crate::meta::queue_pattern::PauseMatcher;
use crate::model::OpenRecipient;

/// What mail can wait for, in the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitFor {
    /// An operator or a content filter holds it, or the result of its attempts is unknown.
    Release,
    /// Its queue or its domain is paused.
    QueuePause,
    /// An operator has paused its job for all tenants.
    JobPause,
    /// A circuit breaker or an operator has paused its job for its tenant.
    TenantJobPause,
    /// Its tenant is paused or suspended.
    TenantPause,
    /// Its tenant has paused its job or its transmission.
    OwnPause,
    /// The SMTP user who has submitted it is paused.
    UserPause,
    /// Its sender has scheduled it for later.
    Schedule,
    /// Adaptive shaping has postponed it, because the provider throttles the sender's or the
    /// recipient's domain.
    Shaping,
    /// It was refused in an active wave of refusals, or not tried because of one.
    Wave,
    /// It was deferred, and its next attempt is not due yet.
    Retry,

    /// The node is stopping, and the next leader will send it.
    Shutdown,
    /// The queue is being scanned for mail that must bounce or move.
    Sweep,
    /// The queue's mail is moving to another virtual MTA, which needs no retry here.
    Reroute,
    /// None of the queue's source addresses can be used.
    Source,
    /// No host could be reached or would take mail, so the whole queue waits for its retry time.
    Hosts,

    /// The server is slow, and a partition or a source address is about to move to another node.
    Handover,
    /// The domain's MX records will show whether the mail belongs in the queue of a rollup.
    MxLookup,
    /// A rate of recipients or bytes, configured or learned, is used up.
    Rate,
    /// A connection rate, a source address or a host allows no new connection yet.
    NewConnection,
    /// The queue has no connection, and a limit on connections leaves it no slot.
    Slot,
    /// The queue is connecting, and no server has answered yet.
    Greeting,
    /// The node opens no connection while earlier results wait to be stored.
    Commits,
    /// The node opens no connection while earlier mail waits for the CPU to sign it.
    Signers,
    /// All connections of the queue are busy with earlier mail.
    EarlierMail,
}

impl WaitFor {
    /// Whether the wait ends when someone lifts a pause.
    #[must_use]
    pub fn is_pause(self) -> bool {
        (Self::QueuePause..=Self::UserPause).contains(&self)
    }

    /// For one of a queue's waits: whether it neither sends nor moves any mail meanwhile.
    #[must_use]
    pub fn stops_queue(self) -> bool {
        self != Self::Reroute && !self.is_limit()
    }

    /// Whether the queue is sending, or will as soon as a limit allows it.
    #[must_use]
    pub fn is_limit(self) -> bool {
        self >= Self::Handover
    }
}

/// Why mail may not go now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    pub waits_for: WaitFor,
    /// The pattern or name that is paused, the throttled domain, or the id of the wave.
    pub subject: String,
    /// The end of a schedule's wait, or the retry time of the recipient or its queue. A limit keeps
    /// its time itself, on the monotonic clock.
    pub until: Option<Timestamp>,
}

/// One recipient, with the rules that may apply to it.
#[derive(Clone, Copy, Debug)]
pub struct Mail<'a> {
    pub envelope: &'a Envelope,
    pub recipient: &'a Recipient,
    pub open: &'a OpenRecipient,
    pub pauses: &'a PauseMatcher,
    /// The active waves of refusals.
    pub waves: &'a [Wave],
    pub now: Timestamp,
}

/// What is known about a whole queue. By default, nothing stops it.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueFacts<'a> {
    /// The pattern that pauses the queue.
    pub paused_by: Option<&'a str>,
    pub is_stopping: bool,
    pub is_sweeping: bool,
    pub is_rerouted: bool,
    pub lacks_source: bool,
    /// When the queue is tried again, if its hosts have failed.
    pub retry_at: Option<Timestamp>,
    /// The first of the limits that have refused the queue's mail.
    pub refusal: Option<WaitFor>,
}

/// What keeps `mail` from going now or, without it, all due mail of the queue. Returns `None` if
/// the mail may go.
#[must_use]
pub fn blocker(mail: Option<&Mail<'_>>, queue: &QueueFacts<'_>) -> Option<Blocker> {
    let of_queue = queue.waits().next().map(|waits_for| match waits_for {
        WaitFor::QueuePause => about(waits_for, queue.paused_by.unwrap_or_default()),
        WaitFor::Reroute | WaitFor::Hosts => until(waits_for, queue.retry_at),
        _ => until(waits_for, None),
    });
    mail.and_then(Mail::blocker).into_iter().chain(of_queue).min_by_key(|it| it.waits_for)
}

impl QueueFacts<'_> {
    /// Everything that the queue waits for, in the order of precedence.
    pub fn waits(&self) -> impl Iterator<Item = WaitFor> + use<> {
        let all = [
            self.paused_by.map(|_| WaitFor::QueuePause),
            self.is_stopping.then_some(WaitFor::Shutdown),
            self.is_sweeping.then_some(WaitFor::Sweep),
            self.is_rerouted.then_some(WaitFor::Reroute),
            self.lacks_source.then_some(WaitFor::Source),
            self.retry_at.map(|_| WaitFor::Hosts),
            self.refusal,
        ];
        all.into_iter().flatten()
    }
}

impl Mail<'_> {
    /// The pause behind [`WaitFor::TenantJobPause`], with its note.
    #[must_use]
    pub fn tripped_job(&self) -> Option<Pause> {
        let tenant = self.envelope.owner_of(self.recipient);
        self.pauses.tripped_job(tenant, self.envelope.job.as_deref())
    }

    fn blocker(&self) -> Option<Blocker> {
        if self.open.held {
            return Some(until(WaitFor::Release, None));
        }
        if let Some(pause) = self.pause() {
            return Some(pause);
        }
        let schedule = self.envelope.schedule.as_ref().filter(|_| !self.recipient.is_archive);
        if let Some(ScheduleState::From(start)) = schedule.map(|it| it.turn(self.now)) {
            return Some(until(WaitFor::Schedule, Some(start)));
        }
        if self.open.due <= self.now {
            return None;
        }
        // Shaping and waves may release it before its due time, so no end is reported.
        let shaped = self.open.postponed_for.as_ref().map(|it| about(WaitFor::Shaping, it));
        let postponed = shaped.or_else(|| self.wave().map(|wave| about(WaitFor::Wave, wave.id)));
        postponed.or_else(|| Some(until(WaitFor::Retry, Some(self.open.due))))
    }

    fn pause(&self) -> Option<Blocker> {
        let Self { envelope, recipient, pauses, .. } = *self;
        if let Some(pattern) = pauses.recipient_paused_by(recipient) {
            return Some(about(WaitFor::QueuePause, pattern));
        }
        if let Some(pattern) = pauses.job_paused_by(envelope.job.as_deref().unwrap_or_default()) {
            return Some(about(WaitFor::JobPause, pattern));
        }
        if let Some(pause) = self.tripped_job() {
            return Some(about(WaitFor::TenantJobPause, pause.name));
        }
        if let Some(tenant) = envelope.owner_of(recipient) {
            if pauses.is_tenant_held(tenant) {
                return Some(about(WaitFor::TenantPause, tenant));
            }
            if let Some(own) = pauses.own_pause(envelope) {
                let subject = match own {
                    OwnMail::Job(id) => id.clone(),
                    OwnMail::Transmission(id) => format!("of transmission {id}"),
                };
                return Some(about(WaitFor::OwnPause, subject));
            }
        }
        pauses.user_paused_by(envelope).map(|user| about(WaitFor::UserPause, user))
    }

    /// The active wave for which the recipient was deferred.
    fn wave(&self) -> Option<&Wave> {
        let (last, reason) = (self.open.last.as_ref()?, self.open.reason?);
        let mail = scope_of(self.envelope, self.recipient);
        let has_mail = |it: &&Wave| it.scope.as_ref().is_some_and(|it| it.has_envelope(&mail));
        let mut own = self.waves.iter().filter(has_mail);
        match reason {
            Reason::WaveUntried => own.max_by_key(|wave| wave.refuses_all),
            Reason::WaveHeld => own.find(|wave| !wave.is_manual() || wave.has_text(&last.reply)),
            _ => None,
        }
    }
}

/// What the envelope of a recipient says about the holds that may have it.
#[must_use]
pub fn scope_of(envelope: &Envelope, recipient: &Recipient) -> WaveScope {
    WaveScope {
        provider: recipient.queue.domain.clone(),
        domain: recipient.address.domain_key(),
        tenant: Some(envelope.tenant.clone().unwrap_or_default()),
        sender: envelope.sender.address().map(|it| it.domain_key()).unwrap_or_default(),
        job: envelope.job.clone().unwrap_or_default(),
        ..WaveScope::default()
    }
}

fn about(waits_for: WaitFor, subject: impl ToString) -> Blocker {
    Blocker { waits_for, subject: subject.to_string(), until: None }
}

const fn until(waits_for: WaitFor, until: Option<Timestamp>) -> Blocker {
    Blocker { waits_for, subject: String::new(), until }
}

#[cfg(test)]
mod tests;
