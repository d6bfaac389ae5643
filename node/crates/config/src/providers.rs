//! The built-in rules for receivers, which are in the language of the configuration.

/// The rollups and limits of the large providers, and the actions for replies.
pub(crate) const TEXT: &str = include_str!("../../../../deploy/sample/providers");
/// The name under which installations include a copy of [`TEXT`].
pub(crate) const FILE: &str = "providers";
