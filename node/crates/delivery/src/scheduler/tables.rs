//! The tables that say when each queue is tried next. They outlive the scheduler and the
//! destinations.

use parking_lot::Mutex;

use super::due_queues::DueQueues;
use super::last_failures::LastFailures;
use super::no_source_queues::NoSourceQueues;
use super::retry_on_new_mail::RetryOnNewMail;
use super::tls_blocked::TlsBlockedQueues;
use crate::destination::next_connection::NextConnections;
use crate::destination::reconnects::Reconnects;
use crate::pool_routing::mover::DivertedWork;

/// When each queue is due, and what the deferred queues are waiting for.
#[derive(Default)]
pub(crate) struct ScheduleTables {
    pub(crate) due_queues: Mutex<DueQueues>,
    pub(crate) no_source: NoSourceQueues,
    pub(crate) tls_blocked: TlsBlockedQueues,
    pub(crate) retry_on_new_mail: RetryOnNewMail,
    pub(crate) last_failures: LastFailures,
    pub(crate) next_connections: NextConnections,
    pub(crate) reconnects: Reconnects,
    pub(crate) diverted_work: DivertedWork,
}
