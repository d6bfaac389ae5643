//! A table of queues, domains, virtual MTAs or jobs, cut to the rows that are shown.

use convoy_proto::admin as proto;

/// The rows of a table that are shown, and the totals over all rows.
pub struct Listed<R> {
    /// The rows that are shown.
    pub rows: Vec<R>,
    /// The numbers of rows, and the nodes that are missing.
    pub end: proto::ListEnd,
    /// The recipients in all rows, including those not shown.
    pub recipients: u64,
}

impl Listed<proto::QueueRow> {
    /// Removes the texts that quote remote servers, which often name a recipient.
    pub(crate) fn remove_replies(&mut self) {
        for row in &mut self.rows {
            row.last_error.clear();
            row.events.clear();
            row.mode_reason.clear();
            row.waiting_for.clear();
            row.pauses.clear();
            row.advice = None;
        }
    }
}

impl Listed<proto::DomainRow> {
    /// Removes the texts that quote remote servers.
    pub(crate) fn remove_replies(&mut self) {
        for row in &mut self.rows {
            row.last_error.clear();
        }
    }
}
