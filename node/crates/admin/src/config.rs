//! Admin commands for the shared configuration: push, history and diff.

mod diff;
pub(crate) mod push;
pub(crate) mod versions;
