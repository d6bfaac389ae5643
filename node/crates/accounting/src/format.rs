//! The format of accounting rows: fields, columns, filters and redaction.

pub(crate) mod columns;
pub(crate) mod fields;
mod filter;
pub(crate) mod row;
