//! Counts *inconclusive* attempts: failures that give no recipient a result, as when the message is
//! at once tried at another host. They have no accounting record, but reports must show them.
//!
//! A transaction's failures are put into an [`Unrecorded`] as soon as they are judged, and are
//! removed when they are committed as results. Whatever is left when the message is dropped is
//! counted. No code path for a failover or an early exit therefore has to count them itself.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_message::{Class, Record, RecordType};
use convoy_state::model::{Excerpt, OpenRecipient};

use super::context::SessionContext;
use crate::context::SharedContext;
use crate::outcome::judge::{Effect, Verdict};
use crate::outcome::record;
use crate::smtp_connection::SmtpConnection;

/// The failures of a transaction that are not committed.
pub(crate) struct Unrecorded {
    shared: Arc<SharedContext>,
    source: Option<IpAddr>,
    /// By the position of the recipient in the transaction.
    failures: Mutex<Vec<Option<(Record, Verdict)>>>,
}

impl Unrecorded {
    /// `None` if there is no failure. A connection that our side has broken is none.
    pub(super) fn of(
        session: &SessionContext,
        link: &SmtpConnection,
        (stored, waiting): (&Excerpt, &[OpenRecipient]),
        verdicts: &[Verdict],
    ) -> Option<Box<Self>> {
        let has_failed = |it: &Verdict| {
            it.outcome.class != Class::Delivered
                && it.effect != Effect::NoAttempt
                && (it.of_reply().is_some() || !link.driver.is_interrupted())
        };
        verdicts.iter().find(|verdict| has_failed(verdict))?;
        let failures = verdicts.iter().zip(waiting).map(|(verdict, waiting)| {
            let (now, at) = (Timestamp::now(), stored.position(waiting.recipient));
            let record = || Record::of(RecordType::Transient, now, &stored.envelope, at);
            has_failed(verdict).then(|| (record(), verdict.clone()))
        });
        let (shared, failures) = (Arc::clone(&session.shared), Mutex::new(failures.collect()));
        Some(Box::new(Self { shared, source: link.local, failures }))
    }

    /// Takes note that the results of the recipients at these positions are committed.
    pub(super) fn remove(&self, positions: &[usize]) {
        let mut failures = self.failures.lock();
        positions.iter().for_each(|at| failures[*at] = None);
    }
}

impl Drop for Unrecorded {
    fn drop(&mut self) {
        for (record, verdict) in self.failures.lock().drain(..).flatten() {
            count(&self.shared, record, self.source, verdict);
        }
    }
}

/// Counts a negative reply or a failure of a connection that has no transaction.
pub(super) fn count_connection(session: &SessionContext, source: Option<IpAddr>, verdict: Verdict) {
    let record = Record {
        queue: session.queue.to_string(),
        vmta: session.queue.vmta.clone(),
        ..Record::new(RecordType::TransientQueue, Timestamp::now())
    };
    count(&session.shared, record, source, verdict);
}

fn count(shared: &SharedContext, mut record: Record, source: Option<IpAddr>, mut verdict: Verdict) {
    verdict.outcome.class = Class::Deferred;
    record.dlv_source_ip.extend(source.map(|source| source.to_string()));
    record::set_failure(&mut record, &shared.config.load(), &verdict);
    shared.store.counters().count_inconclusive(&record, &verdict.outcome, verdict.of_reply());
}
