//! Resolution of the parsed configuration into effective settings, by PowerMTA's precedence rules.

pub(crate) mod build;
pub(crate) mod domain_precedence;
mod layers;
pub(crate) mod rules;
