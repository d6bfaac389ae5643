//! Describes a pool's diversion, for `mtactl`, the web console and the action log.

use serde_json::{Value, json};

use crate::format::{plain, time_zoned};
use crate::objects::{Diversion, DiversionState};
use crate::suggestion::mtactl;

impl Diversion {
    /// The name of the state in JSON.
    #[must_use]
    pub fn state_name(&self) -> &'static str {
        match self.state() {
            DiversionState::Unspecified => "unknown",
            DiversionState::Waiting => "waiting",
            DiversionState::Active => "active",
            DiversionState::Stopped => "stopped",
            DiversionState::Disabled => "disabled",
            DiversionState::Ended => "ended",
        }
    }

    /// Says what happens to the mail of the blocked members.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { pool, provider, substitute, .. } = self;
        let blocked = self.blocked.join(", ");
        let keeps = format!("pool {pool} keeps mail for {provider} at {blocked}");
        plain(&match self.state() {
            DiversionState::Active => {
                format!("pool {pool} diverts mail for {provider} from {blocked} to {substitute}")
            }
            DiversionState::Stopped => format!(
                "pool {pool} has stopped diverting mail for {provider}, because {substitute} took \
                 it and was blocked too"
            ),
            DiversionState::Ended | DiversionState::Unspecified => {
                format!("pool {pool} ends the diversion of mail for {provider}")
            }
            DiversionState::Disabled => format!("{keeps}, because the diversion is disabled"),
            DiversionState::Waiting => {
                format!("{keeps}, because no other member can take it now")
            }
        })
    }

    /// Whether only an operator can restart the diversion while the block lasts.
    #[must_use]
    pub fn is_off(&self) -> bool {
        matches!(self.state(), DiversionState::Stopped | DiversionState::Disabled)
    }

    /// The purpose of the command that overrides the state, and that command.
    #[must_use]
    pub fn override_command(&self) -> (&'static str, String) {
        let (purpose, verb) = match self.state() {
            DiversionState::Stopped => ("only after you have removed the cause", "enable"),
            DiversionState::Disabled => ("to divert the mail again", "enable"),
            DiversionState::Active
            | DiversionState::Waiting
            | DiversionState::Ended
            | DiversionState::Unspecified => ("to keep the mail where it is", "disable"),
        };
        (purpose, mtactl(&format!("{verb} diversion '%' '%'"), &[&self.pool, &self.provider]))
    }

    /// The diversion in the JSON output of `mtactl`.
    #[must_use]
    pub fn data(&self) -> Value {
        json!({
            "pool": self.pool,
            "domain": self.provider,
            "state": self.state_name(),
            "blocked": self.blocked,
            "substitute": self.substitute,
            "since": time_zoned(self.since),
            "evidence": self.evidence,
        })
    }
}
