//! The schema of the configuration: the tables of directives and of accounting fields.

pub mod directive;
pub mod directives;
pub(crate) mod postfix;
pub mod record_fields;
pub(crate) mod table;
