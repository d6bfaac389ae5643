//! Resolution of the parsed configuration into effective settings, by PowerMTA's precedence rules.

pub(crate) mod build;
pub(crate) mod domain_precedence;
pub(crate) mod layers;
pub(crate) mod rules;
