//! The scopes of an API key.

use crate::objects::{ApiKey, Scope};

impl Scope {
    /// Whether `key` has this scope.
    #[must_use]
    pub fn is_held_by(self, key: &ApiKey) -> bool {
        key.scopes.contains(&i32::from(self))
    }

    /// The name that operators use.
    #[must_use]
    pub fn name(self) -> String {
        self.as_str_name().trim_start_matches("SCOPE_").to_lowercase()
    }
}
