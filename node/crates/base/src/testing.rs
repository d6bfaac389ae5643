//! Test support for other crates.

pub mod instruction_budget;
pub mod reference;
