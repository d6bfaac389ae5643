//! Finds the directives that apply to a queue or a client, by PowerMTA's precedence rules.

pub(crate) mod domain_precedence;
pub(crate) mod layers;
pub(crate) mod rules;
pub(crate) mod vmta_index;
