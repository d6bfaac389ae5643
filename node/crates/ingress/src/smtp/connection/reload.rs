//! Sessions may last for days. From one message to the next they take over what a reload has changed.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_config::settings::Config;
use convoy_smtp::server::{Identity, Setup};

use super::Connection;
use crate::policy::auth;
use crate::policy::relay::RelayRules;
use crate::smtp::listener::ListenerState;

/// What the machine of a connection goes by.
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
    /// Takes over the configuration of now, unless a message is under way. Mail that was taken for a
    /// virtual MTA that is gone would bounce.
    pub(super) fn follow(&mut self) {
        let generation = self.shared.generation();
        if generation == self.generation || !self.server.is_between_messages() {
            return;
        }
        let (config, listener) = (self.shared.config.load_full(), self.place.load_full());
        let identify = |identity: &Identity| {
            let user = config.users.get(&identity.user)?;
            // Passwords are changed when others know them.
            let is_proved = self.config.users.get(&identity.user)?.method == user.method;
            let source = listener.settings.source.as_deref();
            is_proved.then(|| auth::identity(&config, self.client, source, user))
        };
        self.server.renew(setup(&config, &listener, self.client), identify);
        (self.generation, self.config, self.listener) = (generation, config, listener);
    }
}
