//! The actor messages of delivery, which show how the scheduler, destinations and sessions work
//! together.
//!
//! ```text
//! queue --NewWork--> Scheduler --FromScheduler--> Destination --Batch--> session (task)
//!                    Scheduler <------Idle------- Destination <--FromSession--
//! ```

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use actix::Message;
use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::{GroupId, QueueName};
use convoy_state::lane::Lane;
use convoy_state::meta::throttle::ThrottleTarget;
use convoy_state::model::{Arrivals, Wake};

use crate::limits::VolumeCharge;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::queue_failure::QueueFailure;
use crate::schedule::due_queues::QueueSchedule;
use crate::store::claims::Claim;

/// To the scheduler: queues have new work.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct NewWork(pub(crate) Arc<[Wake]>);

/// To the scheduler: the pause rules or the configuration have changed.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SettingsChanged;

/// To the scheduler: the back-off mode or the disabled source addresses of these queues have
/// changed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct BackoffChanged(pub(crate) BTreeSet<ThrottleTarget>);

/// To the scheduler: retry this queue now, for example at an operator's request.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct RetryNow(pub(crate) QueueName);

/// To the scheduler: a destination has nothing to do. The reply is true if it may stop, and false
/// if a message of the scheduler is in flight to it.
#[derive(Debug, Message)]
#[rtype(result = "bool")]
pub(crate) struct Idle {
    pub(crate) queue: QueueName,
    /// The number that the scheduler gave to the destination.
    pub(crate) from: u64,
    /// How many messages of the scheduler the destination has handled.
    pub(crate) received: u64,
    /// The work that remains for later.
    pub(crate) schedule: QueueSchedule,
}

/// To a destination: a message of the scheduler.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) enum FromScheduler {
    /// The queue has work due.
    Work {
        group: GroupId,
        due: Timestamp,
        /// The new rows themselves, if the work consists only of a few newly arrived recipients.
        arrivals: Option<Arrivals>,
    },
    /// The settings or pause rules have changed, so paused recipients may be sendable again.
    Refresh,
    /// Cancel the retry delay and try now.
    TryNow,
}

/// To a session: recipients of one message that are sent in one transaction.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The Raft term in which this node leads the message's partition.
    pub(crate) term: u64,
    /// The due time of the recipients.
    pub(crate) due: Timestamp,
    /// The lane from which the recipients were read.
    pub(crate) lane: Lane,
    /// The claim on the message's recipients.
    pub(crate) claim: Claim,
    /// The message size, or 0 if no limit depends on it.
    pub(crate) size_bytes: u32,
    /// False while a session holds the batch in advance and has yet to charge it to the rates.
    pub(crate) is_charged: bool,
    /// The charges made for the message against data volume limits.
    pub(crate) volumes: Vec<VolumeCharge>,
    /// Counts the batch as admitted by its narrow limits, until a session takes it.
    pub(crate) admissions: Vec<Arc<()>>,
    /// Whether the batch is sent despite the adaptive rate of an address that has suspects.
    pub(crate) is_probe: bool,
}

impl Batch {
    /// Creates a batch whose message size is not known.
    pub(crate) fn new(term: u64, due: Timestamp, claim: Claim) -> Self {
        let (lane, volumes, admissions) = (Lane::default(), Vec::new(), Vec::new());
        let (is_charged, is_probe) = (true, false);
        Self { term, due, lane, claim, size_bytes: 0, is_charged, volumes, admissions, is_probe }
    }

    /// Moves some recipients to a new batch, which has not been charged to any limit.
    pub(crate) fn split_off(&mut self, numbers: &[u16]) -> Self {
        let part = Self::new(self.term, self.due, self.claim.split_off(numbers));
        Self { lane: self.lane.clone(), size_bytes: self.size_bytes, ..part }
    }

    /// Keeps the batch's data volume charges from being refunded, because the message was delivered
    /// to at least one recipient.
    pub(crate) fn delivered(&self) {
        self.volumes.iter().for_each(VolumeCharge::keep);
    }
}

/// To a destination: an event from one of its sessions.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct FromSession {
    /// The session's number within its destination.
    pub(crate) session: u64,
    pub(crate) what: SessionEvent,
}

#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// The session needs its first message before it connects, because the message determines the
    /// host.
    WantsFirstBatch,
    /// The session can accept a batch. Sent again if it reconnects from a different source address.
    Ready {
        /// Hosts that were tried first and could not be reached.
        unreachable: Vec<SocketAddr>,
        /// The connection's source address, if limits depend on it.
        source: Option<IpAddr>,
    },
    /// These hosts could not be reached, and other sessions should skip them.
    Unreachable(Vec<SocketAddr>),
    /// The session has finished a batch.
    Ended {
        result: BatchEnd,
        /// Whether the session accepts no further batches.
        last: bool,
    },
    /// The session has ended. This is its last event.
    Gone(SessionEnd),
}

/// How the processing of a batch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchEnd {
    /// The results were handed to the queue, or the message no longer existed.
    Reported {
        /// The earliest retry time of its deferred recipients.
        later: Option<Timestamp>,
    },
    /// Nothing was sent, because a pause holds at least one of the recipients.
    Paused,
    /// Some recipients got no result and are still due.
    NotTried,
    /// This node is no longer responsible for the message's partition, or the transaction was
    /// cancelled.
    Lost,
}

impl BatchEnd {
    /// The result of a batch of which, if `some_left`, some recipients must be read again.
    pub(crate) fn with_recipients_left(self, some_left: bool) -> Self {
        if some_left && self != Self::Lost { Self::NotTried } else { self }
    }
}

/// Why a session ended.
#[derive(Debug)]
pub(crate) enum SessionEnd {
    /// The session ended normally.
    Finished,
    /// Another queue has taken over the idle connection.
    PassedOn,
    /// The session failed before it could send a message.
    Failed {
        failure: QueueFailure,
        /// The connection details of the last attempt, for the accounting record.
        path: Box<DeliveryPath>,
        /// Whether the recipient domain's TLS policy caused the failure. If so, the session's task
        /// still goes on to send the queue's messages that have `TLS-Required: no`.
        by_domain: bool,
    },
    /// The server closed the connection before any message was sent. `skip` is that server if there
    /// is another one to try.
    Unused { failure: QueueFailure, path: Box<DeliveryPath>, skip: Option<SocketAddr> },
    /// Limits allow no source address to connect before this time.
    Throttled { until: Instant },
    /// The server replied 421, which is taken to mean that the host is unavailable. `host` is
    /// `None` if the server refused only the source address, so that another address may work.
    HostUnavailable { host: Option<SocketAddr>, failure: QueueFailure, path: Box<DeliveryPath> },
}
