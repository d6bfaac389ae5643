//! Validation that spans sections: references between them, and conflicting settings.

pub(crate) mod conflicts;
pub(crate) mod cross_section;
pub(crate) mod dangling_names;
pub mod dsn_template_vars;
pub(crate) mod oauth;
pub(crate) mod references;
