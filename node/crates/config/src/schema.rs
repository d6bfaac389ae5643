//! The schema of the configuration: the tables of directives, and the checker and manual made from them.

pub(crate) mod checker;
pub mod directive;
pub mod directives;
pub mod manual;
pub mod record_fields;
pub(crate) mod table;
