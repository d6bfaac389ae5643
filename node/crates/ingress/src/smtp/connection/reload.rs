//! Configuration reload for open connections. A session may last for days, so it picks up a new
//! configuration between messages.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_config::settings::Config;
use convoy_smtp::server::{Identity, Setup};

use super::Connection;
use crate::policy::auth;
use crate::policy::relay::RelayRules;
use crate::smtp::listener::ListenerState;

/// Builds the state machine's setup from the configuration.
pub(super) fn setup(config: &Arc<Config>, listener: &ListenerState, client: IpAddr) -> Setup {
    Setup {
        host_name: config.server.host_name.clone(),
        settings: config.source(client, listener.settings.source.as_deref(), None),
        policy: Arc::new(RelayRules(Arc::clone(config))),
        max_body_bytes: config.server.max_bytes_in_flight,
        has_certificate: listener.tls.is_some() && !listener.settings.immediate_tls,
        challenge_seed: rand::random(),
    }
}

impl Connection {
    /// Switches to the current configuration, unless a message is in progress. Otherwise mail could
    /// be accepted for a virtual MTA that no longer exists, and would bounce.
    pub(super) fn apply_reload(&mut self) {
        let generation = self.shared.generation();
        if generation == self.generation || !self.server.is_between_messages() {
            return;
        }
        let (config, listener) =
            (self.shared.config.load_full(), self.current_listener.load_full());
        let identify = |identity: &Identity| {
            let user = config.users.get(&identity.user)?;
            // A password is typically changed because it leaked, so the change invalidates existing
            // logins.
            let is_proved = self.config.users.get(&identity.user)?.method == user.method;
            let source = listener.settings.source.as_deref();
            is_proved.then(|| auth::identity(&config, self.client, source, user))
        };
        self.server.renew(setup(&config, &listener, self.client), identify);
        (self.generation, self.config, self.listener) = (generation, config, listener);
    }
}
