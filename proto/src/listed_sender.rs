//! The words in which `mtactl`, the console and the metrics describe a top sender.

use crate::format::{plain, time};
use crate::senders::{Sender, SenderKind};
use crate::suggestion::mtactl;

impl SenderKind {
    /// The name that operators and scripts use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "",
            Self::User => "user",
            Self::ApiKey => "apikey",
            Self::Tenant => "tenant",
            Self::Client => "client",
        }
    }
}

impl Sender {
    /// Whether it submits far more than usual, or did so a few minutes ago.
    #[must_use]
    pub const fn is_unusual(&self) -> bool {
        self.unusual_since_ms > 0
    }

    /// The usual rate, in a unit in which it is a small number.
    #[must_use]
    pub fn usual(&self) -> String {
        match self.usual_per_hour {
            None => "unknown".to_owned(),
            Some(0) => "under 1/h".to_owned(),
            Some(rate @ ..600) => format!("{rate}/h"),
            Some(rate) => format!("{}/min", rate / 60),
        }
    }

    /// The words that apply to it, such as `unusual, revoked`; empty if there are none.
    #[must_use]
    pub fn state(&self) -> String {
        let stopped = if self.kind() == SenderKind::Tenant { "suspended" } else { "revoked" };
        let words =
            [(self.is_unusual(), "unusual"), (self.stopped, stopped), (self.paused, "paused")];
        let words: Vec<_> = words.into_iter().filter(|(is, _)| *is).map(|(_, word)| word).collect();
        words.join(", ")
    }

    /// One sentence about an unusual sender, without a final stop.
    #[must_use]
    pub fn finding(&self) -> String {
        plain(&format!(
            "{} {} has submitted far more than usual since {}: {} recipients in the last minute \
             and {} in the last hour, usually {}",
            self.kind().name(),
            self.name,
            time(self.unusual_since_ms),
            self.last_minute,
            self.last_hour,
            self.usual()
        ))
    }

    /// What to do next if its mail is spam: stop the submissions, then the queued mail.
    #[must_use]
    pub fn next_step(&self) -> String {
        let name = &self.name;
        plain(&match (self.kind(), self.stopped) {
            (SenderKind::User, false) => mtactl("user revoke %", &[name]),
            (SenderKind::User, true) => mtactl("delete --user %name --dry-run", &[name]),
            (SenderKind::ApiKey, false) => mtactl("apikey revoke %", &[name]),
            (SenderKind::ApiKey, true) if self.tenant.is_empty() => "mtactl show jobs".to_owned(),
            (SenderKind::ApiKey, true) => format!("mtactl list --tenant {}", self.tenant),
            (SenderKind::Tenant, false) => format!("mtactl tenant suspend {name}"),
            (SenderKind::Tenant, true) => format!("mtactl delete --tenant {name} --dry-run"),
            (SenderKind::Client | SenderKind::Unspecified, _) => {
                format!("remove the API key or the relay permission that {name} uses")
            }
        })
    }
}
