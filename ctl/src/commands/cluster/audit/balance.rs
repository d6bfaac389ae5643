//! The balance of a partition or tenant: accepted mail against finished and queued mail.

use convoy_proto::admin::AuditFigures;

use crate::table::Align;

/// Accepted − delivered − bounced − deleted − queued. Non-zero if mail was lost or appeared without
/// being accepted.
pub(super) fn difference(f: &AuditFigures) -> i128 {
    let sum = |parts: &[u64]| parts.iter().map(|n| i128::from(*n)).sum::<i128>();
    i128::from(f.accepted) - sum(&[f.delivered, f.bounced, f.deleted, f.queued_recipients])
}

/// The columns that add up the mail of a partition or tenant. `first` is the heading of its name.
pub(super) fn mail_columns(first: &str) -> Vec<(&str, Align)> {
    let counts = ["accepted", "delivered", "bounced", "deleted", "queued", "difference"];
    [(first, Align::Left)].into_iter().chain(counts.map(|name| (name, Align::Right))).collect()
}

/// The cells for [`mail_columns`].
pub(super) fn mail_cells(name: &str, f: &AuditFigures) -> Vec<String> {
    let counts = [f.accepted, f.delivered, f.bounced, f.deleted, f.queued_recipients];
    let mut cells = vec![name.to_owned()];
    cells.extend(counts.map(|count| count.to_string()));
    cells.push(difference(f).to_string());
    cells
}
