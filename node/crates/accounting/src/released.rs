//! The released items whose types have grown since. See [`convoy_state::released`].

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_state::api::{Inbox, Meta};
use convoy_state::released::{PauseRules, Submission, all, follow};
use tokio::sync::watch;

use crate::Accounting;
use crate::breakers::{BreakerSetup, ComposeMails};

type Compose = fn(&Config, &[String], &str, &[String], Timestamp) -> Vec<Submission>;

/// The released form of [`BreakerSetup`].
pub struct BreakerDeps {
    pub config: Arc<ArcSwap<Config>>,
    pub meta: Arc<dyn Meta>,
    pub pauses: watch::Receiver<PauseRules>,
    pub inbox: Arc<dyn Inbox>,
    pub compose: Compose,
}

impl Accounting {
    /// The released form of [`Self::run_breakers`].
    pub fn circuit_breakers(&self, deps: BreakerDeps) -> impl Future<Output = ()> + use<> {
        let BreakerDeps { config, meta, pauses, inbox, compose } = deps;
        let compose: ComposeMails = Box::new(move |config, to, subject, text, at| {
            all(compose(config, to, subject, text, at))
        });
        self.run_breakers(BreakerSetup { config, meta, pauses: follow(pauses), inbox, compose })
    }
}
