//! Describes the listed controllers of adaptive shaping, for the node, `mtactl` and the console.

use std::sync::LazyLock;

use crate::controllers::{ControllerScope, ListedController};
use crate::format::time;
use crate::scoped_controller::with_tenant;
use crate::shaping::{Controller, Scope, Suspects};
use crate::shaping_text::{self as text, UNTIL_RESET};

impl ControllerScope {
    /// The name that the scope of a reply has too.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "",
            Self::SourceAddress => "source-address",
            Self::SenderDomain => "sender-domain",
            Self::RecipientDomain => "recipient-domain",
            Self::Connection => "connection",
        }
    }

    /// The option of `mtactl` that selects controllers of this scope, without its dashes.
    #[must_use]
    pub const fn option(self) -> &'static str {
        match self {
            Self::Unspecified => "",
            Self::SourceAddress => "source",
            Self::SenderDomain => "sender",
            Self::RecipientDomain => "recipient",
            Self::Connection => "per-connection",
        }
    }

    /// The scope of a stored row, if that row is a controller.
    #[must_use]
    pub const fn of_row(scope: Scope) -> Option<Self> {
        match scope {
            Scope::SenderDomain => Some(Self::SenderDomain),
            Scope::RecipientDomain => Some(Self::RecipientDomain),
            Scope::Connection => Some(Self::Connection),
            Scope::Suspects | Scope::Unspecified => None,
        }
    }
}

impl ListedController {
    /// The provider, the limits and their history.
    #[must_use]
    pub fn state(&self) -> &Controller {
        static EMPTY: LazyLock<Controller> = LazyLock::new(Controller::default);
        self.controller.as_ref().unwrap_or_else(|| &EMPTY)
    }

    /// Whether it limits a source address.
    #[must_use]
    pub fn is_of_address(&self) -> bool {
        self.scope() == ControllerScope::SourceAddress
    }

    /// The address or domain, with its tenant if it has one.
    #[must_use]
    pub fn describe_subject(&self) -> String {
        with_tenant(&self.subject, &self.tenant)
    }

    /// One line with the mail that is limited, the limits and their latest adjustment.
    #[must_use]
    pub fn summary(&self) -> String {
        let (state, subject) = (self.state(), self.describe_subject());
        let rate = text::limits(state.limits);
        let mut line = match self.scope() {
            ControllerScope::SourceAddress | ControllerScope::Unspecified => {
                return text::summary(state);
            }
            ControllerScope::SenderDomain => {
                format!("limits only the mail of sender domain {subject} to {rate}")
            }
            ControllerScope::RecipientDomain => {
                format!("limits only the mail for recipient domain {subject} to {rate}")
            }
            ControllerScope::Connection => {
                format!("limits a connection to {} message(s)", self.messages_per_connection())
            }
        };
        if (1..UNTIL_RESET).contains(&state.fixed_until) {
            line += &format!(" until {}", time(state.fixed_until));
        }
        if text::state(state) == "blocked" {
            line += " (blocked: the provider throttles all of that mail)";
        }
        if let Some(last) = state.adjustments.last() {
            line += &format!(", set at {}: {}", time(last.at), last.evidence);
        }
        line
    }

    /// One line with the mail that may be the cause of an address's cut or block.
    #[must_use]
    pub fn suspicion(&self) -> Option<String> {
        let Suspects { authors, envelopes, recipients, tenants } = self.suspects.as_ref()?;
        let lists = [
            ("From domain", authors),
            ("envelope sender domain", envelopes),
            ("recipient domain", recipients),
            ("tenant", tenants),
        ];
        let clauses = lists.into_iter().filter(|(_, it)| !it.is_empty()).map(|(what, domains)| {
            let names = domains.iter().map(|it| if it.is_empty() { "(none)" } else { it.as_str() });
            format!("{what} {}", names.collect::<Vec<_>>().join(" or "))
        });
        let mail = clauses.collect::<Vec<_>>().join(" and ");
        (!mail.is_empty()).then(|| {
            format!("only mail with {mail} was refused, so other mail still tries the address")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shaping::Limits;
    use crate::shaping::controller::Phase;

    #[test]
    fn a_summary_names_the_mail_that_is_limited() {
        let limits = Some(Limits { per_hour: Some(600), connections: None });
        for (scope, phase, expected) in [
            (ControllerScope::SourceAddress, None, "limits 192.0.2.1 to 600/h"),
            (
                ControllerScope::SenderDomain,
                Some(Phase::BlockedSince(1)),
                "limits only the mail of sender domain a.example to 600/h (blocked: the provider \
                 throttles all of that mail)",
            ),
            (
                ControllerScope::RecipientDomain,
                None,
                "limits only the mail for recipient domain a.example to 600/h",
            ),
            (ControllerScope::Connection, None, "limits a connection to 5 message(s)"),
        ] {
            let source = "192.0.2.1".to_owned();
            let listed = ListedController {
                scope: scope.into(),
                subject: "a.example".to_owned(),
                controller: Some(Controller { source, limits, phase, ..Controller::default() }),
                messages_per_connection: Some(5),
                ..ListedController::default()
            };
            assert_eq!((listed.summary().as_str(), listed.suspicion()), (expected, None));
        }
    }

    #[test]
    fn the_suspects_of_a_block_are_named() {
        let (authors, envelopes) = (vec!["a.example".into()], vec!["b.example".into(), "".into()]);
        let suspects = Some(Suspects { authors, envelopes, ..Suspects::default() });
        assert_eq!(
            ListedController { suspects, ..ListedController::default() }.suspicion().unwrap(),
            "only mail with From domain a.example and envelope sender domain b.example or (none) \
             was refused, so other mail still tries the address"
        );
    }
}
