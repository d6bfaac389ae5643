//! Preemption: signals to a connection that it must give up its slot.

use std::sync::Weak;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::serial::Mutex;
use convoy_config::settings::Priority;
use tokio::sync::{oneshot, watch};

use super::accounts::Owner;

/// A transaction that has taken this long is cancelled if another tenant needs its resources.
pub(crate) const STALL: Duration = Duration::from_secs(2);
/// The timeout for the reply to the final dot, if another tenant has waited for [`STALL`] too. It
/// is much longer, because the message may then be delivered twice.
const REPLY_WAIT: Duration = Duration::from_secs(20);
/// A connection changes tenants once it has carried only the mail of others for this long.
const OWNER_WAIT: Duration = Duration::from_secs(5);

/// What the holder of a connection slot must do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PreemptStage {
    /// Keep running.
    #[default]
    Stay,
    /// Close after the current message.
    Finish,
    /// Close immediately, without sending another final dot: the slot has been reassigned.
    Stop,
    /// In addition, stop waiting for the reply to a final dot.
    Abandon,
}

/// A queue that asks for a connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Applicant {
    pub(crate) priority: Priority,
    /// The setting `allow-cancel-during-transfer`.
    pub(crate) may_cancel: bool,
    pub(crate) owner: Owner,
    /// The number of the queue's destination.
    pub(crate) queue: u64,
}

/// What a connection is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It has not begun a message.
    Opening,
    /// It began a message at this time.
    Sending(Instant),
    /// It sent a final dot at this time.
    AwaitingReply(Instant),
}

/// The ways in which a connection gives way to another tenant, in order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GiveWay {
    StopOpening,
    CancelStalled,
    AbandonReply,
    /// This comes last, because it may take any time.
    AfterMessage,
}

impl GiveWay {
    pub(super) const fn stage(self) -> PreemptStage {
        match self {
            Self::StopOpening | Self::AfterMessage => PreemptStage::Finish,
            Self::CancelStalled => PreemptStage::Stop,
            Self::AbandonReply => PreemptStage::Abandon,
        }
    }
}

/// An idle connection that has passed on its slot and is still open.
#[derive(Debug)]
pub(super) struct Predecessor<S> {
    /// The number under which the connection is offered to other queues.
    pub(super) offer: u64,
    /// The connection's slot under `total-max-smtp-out`. A successor that has received another slot
    /// takes this one too, since none may become free while the connection waits for it.
    pub(super) total: Weak<Mutex<Vec<S>>>,
    /// Dropped with the successor's permit, which makes the connection close.
    pub(super) _wanted: oneshot::Sender<()>,
}

/// The preemption signal for the holder of a permit. `S` is the type of a slot, which the wait
/// queues only pass on.
#[derive(Debug)]
pub(super) struct Preemption<S> {
    stage: watch::Sender<PreemptStage>,
    /// The priority of the holder's queue.
    pub(super) priority: Priority,
    pub(super) queue: u64,
    may_cancel: bool,
    /// The holder's tenant, and since when the connection has carried only the mail of others.
    owner: Mutex<(Owner, Option<Instant>)>,
    pub(super) activity: Mutex<Activity>,
    /// The connection from which the holder received a slot.
    pub(super) predecessor: Mutex<Option<Predecessor<S>>>,
}

impl<S> Preemption<S> {
    pub(super) fn new(applicant: &Applicant) -> Self {
        Self {
            stage: watch::Sender::default(),
            priority: applicant.priority,
            queue: applicant.queue,
            may_cancel: applicant.may_cancel,
            owner: Mutex::new((applicant.owner.clone(), None)),
            activity: Mutex::new(Activity::Opening),
            predecessor: Mutex::default(),
        }
    }

    pub(super) fn owner(&self) -> Owner {
        self.owner.lock().0.clone()
    }

    /// Records a message of `tenant`. Returns true if that makes `new` the owner.
    pub(super) fn carry(&self, tenant: &str, new: impl FnOnce() -> Owner, now: Instant) -> bool {
        let (owner, since) = &mut *self.owner.lock();
        if owner.is(tenant) {
            *since = None;
            return false;
        }
        let changes = *since.get_or_insert(now) + OWNER_WAIT <= now;
        if changes {
            (*owner, *since) = (new(), None);
        }
        changes
    }

    /// How the holder can give way to a tenant that has `waited`, unless it has been asked to.
    pub(super) fn way_to_give(&self, waited: Duration, now: Instant) -> Option<GiveWay> {
        let activity = *self.activity.lock();
        // The owner's excess must not cause a duplicate of another tenant's message.
        let may_abandon = self.may_cancel && waited >= STALL && self.owner.lock().1.is_none();
        let way = match activity {
            Activity::Opening => GiveWay::StopOpening,
            Activity::Sending(at) if self.may_cancel && at + STALL <= now => GiveWay::CancelStalled,
            Activity::AwaitingReply(at) if may_abandon && at + REPLY_WAIT <= now => {
                GiveWay::AbandonReply
            }
            Activity::Sending(_) | Activity::AwaitingReply(_) => GiveWay::AfterMessage,
        };
        (way.stage() > self.stage()).then_some(way)
    }

    pub(super) fn raise(&self, stage: PreemptStage) {
        self.stage.send_if_modified(|old| {
            let higher = stage > *old;
            *old = stage.max(*old);
            higher
        });
    }

    pub(super) fn stage(&self) -> PreemptStage {
        *self.stage.borrow()
    }

    /// Resolves when preemption reaches the stage `least` or a later one.
    pub(super) async fn raised(&self, least: PreemptStage) {
        let mut stage = self.stage.subscribe();
        // Never fails: `self` owns the sender.
        drop(stage.wait_for(|stage| *stage >= least).await);
    }
}
