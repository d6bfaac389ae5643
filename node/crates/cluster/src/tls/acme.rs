//! Certificates by ACME (RFC 8555), ordered once for the cluster.
//!
//! The leader of the meta group orders and renews (`driver`, `order`), when `plan` says so. The
//! CA can move the time of renewal (`renewal_info`, `schedule`). All that another node needs in
//! order to answer a challenge, continue an order or present the certificate is in the meta group.
//! This file is the part that runs on every node.

mod driver;
mod failure;
mod keys;
mod order;
mod plan;
mod record;
mod renewal_info;
mod schedule;
mod transport;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_dns::Resolve;
use convoy_proto::admin::AcmeStatus;
use convoy_proto::storage::{self, AcmeState};
use convoy_state::api::Meta;
use convoy_tls::acceptor::acme::{AcmeCertificate, AcmeSlot};
use tokio::sync::watch;
use tracing::{error, info, warn};

pub use self::keys::PeerKeys;
use self::keys::Purpose;
use self::record::Record;

/// The dependencies of [`Acme`].
pub struct AcmeDeps {
    /// The meta group.
    pub meta: Arc<dyn Meta>,
    /// Resolves the name of the CA.
    pub dns: Arc<dyn Resolve>,
    /// The node's configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// The version of that configuration, which is published at every reload.
    pub in_force: watch::Receiver<ActiveConfigVersion>,
    /// Where the listeners take the certificate from.
    pub slot: Arc<AcmeSlot>,
}

/// ACME on one node.
pub struct Acme {
    deps: AcmeDeps,
    problems: Mutex<Problems>,
    /// Set when an operator wants the CA to be asked about the renewal now.
    wants_renewal_info: AtomicBool,
}

#[derive(Default)]
struct Problems {
    /// Why this node does not present the cluster's certificate.
    certificate: Option<String>,
    /// Why listeners are not open.
    listeners: Vec<String>,
}

impl Acme {
    /// Hands the stored certificate to the listeners. Starts no task.
    #[must_use]
    pub fn new(deps: AcmeDeps) -> Arc<Self> {
        let acme =
            Self { deps, problems: Mutex::default(), wants_renewal_info: AtomicBool::default() };
        acme.install();
        Arc::new(acme)
    }

    /// Switches the listeners whenever the certificate or the configuration changes.
    pub async fn follow(self: Arc<Self>) {
        let (mut cluster, mut reloads) = (self.deps.meta.cluster(), self.deps.in_force.clone());
        let mut seen = None;
        loop {
            let now = {
                let cluster = cluster.borrow_and_update();
                Some(cluster.acme.0.version)
            };
            if seen != now {
                seen = now;
                self.install();
            }
            let changed = tokio::select! {
                changed = cluster.changed() => changed,
                changed = reloads.changed() => {
                    seen = None;
                    changed
                }
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Updates the slot. If the stored certificate cannot be used, the previous one stays.
    fn install(&self) {
        let config = self.deps.config.load_full();
        let state = self.state();
        let stored = state.certificate.as_ref().filter(|_| config.acme.is_on());
        let problem = match stored.map(|stored| load(stored, &config)).transpose() {
            Ok(certificate) => {
                let info = certificate.as_ref().map(|it| it.info.clone());
                if let (true, Some(info)) = (self.deps.slot.replace(certificate), info) {
                    let (serial, until) = (&info.leaf.serial, info.leaf.until);
                    info!("presenting the ACME certificate {serial}, which is valid until {until}");
                }
                None
            }
            Err(reason) => Some(format!("this node cannot use the ACME certificate: {reason}")),
        };
        let before = std::mem::replace(&mut self.problems.lock().certificate, problem.clone());
        if let Some(text) = problem.filter(|text| before.as_ref() != Some(text)) {
            warn!("{text}");
        }
    }

    /// Logs and records why some of this node's `acme-listener` addresses are not open.
    pub fn report_listeners(&self, problems: Vec<String>) {
        problems.iter().for_each(|text| error!("{text}"));
        self.problems.lock().listeners = problems;
    }

    /// The state for `mtactl cert show`, or `None` if ACME is off.
    #[must_use]
    pub fn status(&self) -> Option<AcmeStatus> {
        let config = Some(self.deps.config.load_full()).filter(|config| config.acme.is_on())?;
        let problems = self.problems.lock();
        let warnings = problems.certificate.iter().chain(&problems.listeners).cloned().collect();
        drop(problems);
        let status = plan::status(&self.state(), &plan::request(&config.acme));
        Some(AcmeStatus { warnings, ..status })
    }

    /// On the leader of the meta group, ends the back-off after a failure, as far as the CA allows.
    /// Returns a notice for the operator if there is a back-off. Otherwise the leader asks the CA
    /// for renewal information.
    pub async fn retry_now(&self) -> Option<String> {
        self.wants_renewal_info.store(true, Ordering::Relaxed);
        let (state, now) = (self.state(), self.deps.meta.now());
        let request = plan::request(&self.deps.config.load().acme);
        let earliest = plan::earliest_retry(&state, &request, now).filter(|_| self.leads())?;
        let mut record = Record::new(self.deps.meta.as_ref(), &state);
        let saved = record.save_attempt(|attempt| attempt.retry_at = earliest.0).await;
        Some(match saved {
            Ok(()) if earliest > now => format!("the ACME CA allows no order before {earliest}"),
            Ok(()) => "the ACME order had failed, and is tried again now".to_owned(),
            Err(_) => "the ACME order had failed, and its retry could not be started".to_owned(),
        })
    }

    fn state(&self) -> Arc<AcmeState> {
        Arc::clone(&self.deps.meta.cluster().borrow().acme.0)
    }

    fn leads(&self) -> bool {
        self.deps.meta.leader(GroupId::META) == Some(self.deps.meta.me())
    }
}

fn load(stored: &storage::AcmeCertificate, config: &Config) -> Result<AcmeCertificate, String> {
    let key = keys::open(&config.sealing.keys, Purpose::Certificate, stored.key.as_ref());
    AcmeCertificate::new(&stored.chain_pem, &key.map_err(|error| error.to_string())?)
}
