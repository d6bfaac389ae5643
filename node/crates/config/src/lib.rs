//! PowerMTA's configuration language: the directive table, lexer, parser, scopes, validation, and
//! the effective settings that the rest of the node reads.
//!
//! The only I/O is reading the main file and included files. It goes through [`source::Files`],
//! which tests replace. No other module reads configuration files.
//!
//! A file passes through these stages: lexing into tokens, parsing of sections and includes, type
//! checking against the directive table, building of the effective settings, validation of
//! references, and detection of dangling names. No stage stops at an error: all errors are
//! collected in [`diagnostic`]. A configuration without errors is then checked for settings that
//! defeat each other.
//!
//! The layers, from the top down. A module imports only those after it.
//!
//! 1. Whole files: `migration`, `flatten`, `shared_part`, `split`, `loader`.
//! 2. Uses of a `Config`: `show`, `validate`, `lookup`.
//! 3. Its construction: `builder`, `combine`, `copies`, `bundle`, `secrets`.
//! 4. Its types: `settings`, `resolve`, `checker`, `model`.
//! 5. The language: `manual`, `syntax`, `diagnostic`, `schema`.
//! 6. Text: `key_text`, `url_secrets`, `position`, `source`.

mod builder;
mod bundle;
mod checker;
mod combine;
mod copies;
pub mod diagnostic;
mod flatten;
mod key_text;
mod loader;
mod lookup;
pub mod manual;
pub mod migration;
pub mod model;
mod position;
mod providers;
mod resolve;
pub mod schema;
mod secrets;
pub mod settings;
mod shared_part;
mod show;
pub mod source;
pub mod split;
pub mod syntax;
mod url_secrets;
pub mod validate;

pub use convoy_text as text;

pub use self::builder::domain::BACKOFF_LIMITS;
pub use self::bundle::{Bundle, BundleError};
pub use self::diagnostic::{Diagnostic, Severity, without_secrets};
pub use self::loader::{
    Loaded, load, load_both, load_draft, load_for_address_service, load_local, load_own, load_with,
};
pub use self::position::Position;
pub use self::settings::{Config, DomainSettings, SourceSettings};
pub use self::shared_part::SharedPartError;
pub use self::source::{Files, SystemFiles};

/// The version of the shared configuration that a node runs with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActiveConfigVersion {
    /// The version number; 0 when the node runs on its own file alone.
    pub version: u64,
    /// The newest version that the node has tried to apply.
    pub tried: u64,
    /// Why the node rejected version `tried`; empty if it was applied.
    pub refused: String,
}

#[cfg(test)]
mod tests;
