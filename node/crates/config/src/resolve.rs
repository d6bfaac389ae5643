//! Resolution of the parsed configuration into effective settings, by PowerMTA's precedence rules.

pub(crate) mod build;
pub(crate) mod domains;
mod precedence;
pub(crate) mod rules;
