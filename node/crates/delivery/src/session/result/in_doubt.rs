//! In-doubt tracking for a transaction between its final dot and the commit of its result. In that
//! window only this session knows whether the server accepted the message; the tracker records that
//! a result is outstanding.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_state::api::{InDoubtHandle, TrackInDoubt};
use convoy_state::model::FinalDot;

use crate::session::SessionContext;
use crate::session::send::prepare::LoadedBatch;

/// Marks a transaction as in doubt. If the guard is dropped without being resolved, the result is
/// recorded as unknown.
pub(crate) struct InDoubtTransaction {
    doubts: Arc<dyn TrackInDoubt>,
    ticket: InDoubtHandle,
    known: bool,
}

impl InDoubtTransaction {
    /// Marks the transaction as in doubt. Call this just before the final dot is sent.
    pub(crate) fn begin(session: &SessionContext, term: u64, loaded: &LoadedBatch) -> Self {
        let recipients = loaded.waiting.iter().map(|w| (w.recipient, w.attempts)).collect();
        let locator = loaded.stored.locator;
        let dot = FinalDot { locator, term, at: Timestamp::now(), recipients };
        let doubts = Arc::clone(&session.shared.store.in_doubt);
        let ticket = doubts.begin(dot);
        Self { doubts, ticket, known: false }
    }

    /// Ends the in-doubt state after the result has been committed.
    pub(crate) fn resolve(mut self) {
        self.known = true;
    }
}

impl Drop for InDoubtTransaction {
    fn drop(&mut self) {
        self.doubts.end(self.ticket, self.known);
    }
}
