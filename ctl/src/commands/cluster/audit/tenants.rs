//! The part of the audit's output that adds up each tenant's mail.

use std::cmp::Reverse;

use convoy_proto::admin::{AuditFigures, AuditedTenant};
use serde_json::{Value, json};

use super::balance::{mail_cells, mail_columns};
use crate::table::Table;

/// The number of tenants that get a row of their own in the table.
const MAX_ROWS: usize = 20;

/// Keeps only the tenant called `name`. A tenant that has never had mail gets a row of zeros.
pub(super) fn select(tenants: &mut Vec<AuditedTenant>, name: &str) {
    tenants.retain(|tenant| tenant.name == name);
    if tenants.is_empty() {
        tenants.push(AuditedTenant { name: name.to_owned(), ..AuditedTenant::default() });
    }
}

fn figures(t: &AuditedTenant) -> AuditFigures {
    AuditFigures {
        accepted: t.accepted,
        delivered: t.delivered,
        bounced: t.bounced,
        deleted: t.deleted,
        queued_recipients: t.queued_recipients,
        ..AuditFigures::default()
    }
}

fn difference(t: &AuditedTenant) -> i128 {
    super::balance::difference(&figures(t))
}

fn sum(name: String, tenants: &[&AuditedTenant]) -> AuditedTenant {
    let of = |field: fn(&AuditedTenant) -> u64| tenants.iter().map(|one| field(one)).sum();
    AuditedTenant {
        name,
        accepted: of(|t| t.accepted),
        delivered: of(|t| t.delivered),
        bounced: of(|t| t.bounced),
        deleted: of(|t| t.deleted),
        queued_recipients: of(|t| t.queued_recipients),
        queued_bytes: of(|t| t.queued_bytes),
    }
}

/// The part of the cluster's totals that belongs to none of `tenants`.
fn remainder(total: &AuditFigures, tenants: &[&AuditedTenant]) -> AuditedTenant {
    let all = sum("(no tenant)".to_owned(), tenants);
    AuditedTenant {
        accepted: total.accepted.saturating_sub(all.accepted),
        delivered: total.delivered.saturating_sub(all.delivered),
        bounced: total.bounced.saturating_sub(all.bounced),
        deleted: total.deleted.saturating_sub(all.deleted),
        queued_recipients: total.queued_recipients.saturating_sub(all.queued_recipients),
        ..all
    }
}

/// The table of tenants: first those that do not add up, then those with the most mail. With
/// `total`, a last row has the mail without a tenant. Empty if there are no tenants.
pub(super) fn text(tenants: &[AuditedTenant], total: Option<&AuditFigures>) -> String {
    if tenants.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&mail_columns("tenant"));
    let mut sorted: Vec<&AuditedTenant> = tenants.iter().collect();
    sorted.sort_by_key(|tenant| (difference(tenant) == 0, Reverse(tenant.accepted)));
    let (listed, rest) = sorted.split_at(sorted.len().min(MAX_ROWS));
    let others = (!rest.is_empty()).then(|| sum(format!("({} others)", rest.len()), rest));
    let without = total.map(|total| remainder(total, &sorted));
    for t in listed.iter().copied().chain(&others).chain(&without) {
        table.cells(&mail_cells(&t.name, &figures(t)));
    }
    format!("{}\n", table.text())
}

pub(super) fn data(tenants: &[AuditedTenant]) -> Value {
    let one = |t: &AuditedTenant| {
        json!({
            "name": t.name, "accepted": t.accepted, "delivered": t.delivered,
            "bounced": t.bounced, "deleted": t.deleted, "queuedRecipients": t.queued_recipients,
            "queuedBytes": t.queued_bytes,
            "difference": i64::try_from(difference(t)).unwrap_or(i64::MAX),
        })
    };
    tenants.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenants(count: u64) -> Vec<AuditedTenant> {
        let one = |n| AuditedTenant {
            name: format!("t{n}"),
            accepted: n + 1,
            delivered: n,
            queued_recipients: 1,
            ..AuditedTenant::default()
        };
        (0..count).map(one).collect()
    }

    #[test]
    fn the_rows_add_up_to_the_total() {
        let total =
            AuditFigures { accepted: 9, delivered: 7, queued_recipients: 2, ..Default::default() };
        let expected = "\
tenant       accepted  delivered  bounced  deleted  queued  difference
t1                  2          1        0        0       1           0
t0                  1          0        0        0       1           0
(no tenant)         6          6        0        0       0           0

";
        assert_eq!(text(&tenants(2), Some(&total)), expected);
        assert_eq!(data(&tenants(2))[1]["accepted"], 2);
    }

    #[test]
    fn the_table_is_short_and_begins_with_the_tenants_that_do_not_add_up() {
        let mut all = tenants(10_000);
        all[5].delivered = 0;
        let text = text(&all, None);
        let lines: Vec<&str> = text.trim_end().lines().collect();
        assert_eq!(lines.len(), MAX_ROWS + 2);
        assert!(lines[1].starts_with("t5 ") && lines[2].starts_with("t9999 "), "{text}");
        assert!(lines[MAX_ROWS + 1].starts_with("(9980 others)"), "{text}");
    }

    #[test]
    fn a_selected_tenant_always_has_a_row() {
        for (name, accepted) in [("t7", 8), ("idle", 0)] {
            let mut all = tenants(50);
            select(&mut all, name);
            assert_eq!((all.len(), &*all[0].name, all[0].accepted), (1, name, accepted));
        }
    }
}
