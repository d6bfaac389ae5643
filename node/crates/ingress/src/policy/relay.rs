//! Relay control: decides to which recipients a client without relay permission may send. The SMTP
//! server's `RCPT` handling, in `server/commands.rs` of `convoy_smtp`, rejects the other
//! recipients.

use std::sync::Arc;

use convoy_config::settings::{Config, SourceSettings};
use convoy_message::address::Address;
use convoy_smtp::server::Policy;
use convoy_state::meta::directory::Directory;

/// The relay rules of one version of the configuration, and the current return paths of tenants.
pub(crate) struct RelayRules(pub(crate) Arc<Config>, pub(crate) Directory);

impl Policy for RelayRules {
    fn may_relay(&self, recipient: &Address, settings: &SourceSettings) -> bool {
        let allowed = |domain: &str| self.0.relay_allowed(recipient.local(), domain);
        let domain = recipient.domain_key();
        let whole = || self.0.whole_domain(&domain).filter(|_| settings.auto_qualify_domain);
        allowed(&domain)
            || whole().is_some_and(|whole| allowed(&whole))
            || self.1.is_return_path(recipient)
    }

    fn is_local(&self, recipient: &Address) -> bool {
        self.0.is_local_name(&recipient.domain_key())
    }

    fn suppressed_by(&self, recipient: &Address, settings: &SourceSettings) -> Option<String> {
        let domain = recipient.domain_key();
        let whole = self.0.whole_domain(&domain).filter(|_| settings.auto_qualify_domain);
        let domain = whole.as_deref().unwrap_or(&domain);
        self.0.suppressed_by(settings, recipient.local(), domain).map(str::to_owned)
    }

    fn origin_domain(&self) -> Option<&str> {
        self.0.origin_domain.as_deref()
    }

    fn is_being_set_up(&self) -> bool {
        self.0.server.relay_debug
    }
}
