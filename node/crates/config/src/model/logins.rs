//! What the verification of logins needs to know about the configuration as a whole.

use convoy_secret::lockout::Limit;

use crate::settings::{Config, Rate, SmtpUser, UserMethod};

/// The forms in which the passwords of users are stored. CRAM-MD5 needs the plaintext.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PasswordForms {
    /// Whether any user has a plaintext password.
    pub plaintext: bool,
    /// Whether any user has a hashed password.
    pub hashed: bool,
}

impl PasswordForms {
    pub(crate) fn of<'a>(users: impl Iterator<Item = &'a SmtpUser>) -> Self {
        users.fold(Self::default(), |forms, user| match user.method {
            UserMethod::Password(_) => Self { plaintext: true, ..forms },
            UserMethod::Hash(_) => Self { hashed: true, ..forms },
            UserMethod::Certificate(_) => forms,
        })
    }
}

impl Config {
    /// The forms of the passwords in the `<smtp-user>` sections.
    #[must_use]
    pub const fn password_forms(&self) -> PasswordForms {
        self.rules.password_forms
    }

    /// Whether there is a `<source>` with this name, as opposed to one for a network.
    #[must_use]
    pub fn has_named_source(&self, name: &str) -> bool {
        self.rules.sources.named.contains_key(name)
    }
}

impl From<Rate> for Limit {
    fn from(rate: Rate) -> Self {
        Self { failures: rate.events, period: rate.period }
    }
}
