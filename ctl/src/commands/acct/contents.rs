//! The record types and columns that a question needs and its files lack. Without a note, their
//! absence would look like a count of 0.

use super::csv_reader::{Column, Row};
use super::options::{AcctRecordType, RowFilter};

/// The record types that `acct stats` counts.
pub(super) const COUNTED: [&str; 5] = ["d", "b", "t", "rb", "f"];

/// What no row has had so far.
pub(super) struct Absent {
    kinds: Vec<&'static str>,
    columns: Vec<Column>,
    has_rows: bool,
}

impl Absent {
    pub(super) fn new(which: &RowFilter) -> Self {
        let filters = [
            (&which.rcpt, Column::Rcpt),
            (&which.orig, Column::Orig),
            (&which.jobid, Column::Job),
            (&which.vmta, Column::Vmta),
            (&which.tenant, Column::Tenant),
            (&which.category, Column::Category),
            (&which.answer, Column::Answer),
        ];
        let asked = which.kinds.iter().copied().map(AcctRecordType::short);
        Self {
            kinds: if which.kinds.is_empty() { COUNTED.into() } else { asked.collect() },
            columns: filters.iter().filter(|it| it.0.is_some()).map(|it| it.1).collect(),
            has_rows: false,
        }
    }

    /// Takes every row, whether or not it matches the filter.
    pub(super) fn observe(&mut self, row: &Row<'_>) {
        let kind = row.get(Column::Kind);
        self.kinds.retain(|absent| *absent != kind);
        self.columns.retain(|absent| !row.has(*absent));
        self.has_rows = true;
    }

    pub(super) fn notes(&self) -> Vec<String> {
        if !self.has_rows {
            return vec!["These files have no rows.".to_owned()];
        }
        let mut notes = Vec::new();
        if !self.kinds.is_empty() {
            notes.push(format!(
                "These files have no record of type {}. Such events are written only if `records` \
                 of the <acct-file> has their type.",
                self.kinds.join(", ")
            ));
        }
        notes.extend(self.columns.iter().map(|column| {
            let name = column.name();
            format!(
                "These files have no column {name}: add it to record-fields of the <acct-file>."
            )
        }));
        notes
    }
}
