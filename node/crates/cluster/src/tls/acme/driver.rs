//! The task that orders and renews while this node leads the meta group.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_proto::storage::{AcmeCertificate, AcmeRequest, AcmeState};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::Acme;
use super::failure::{Failure, Void};
use super::keys::{self, PeerKeys, Purpose};
use super::order::Attempt;
use super::plan::{self, Circumstances};
use super::record::Record;
use super::renewal_info::{self, Leaf};
use super::schedule::Schedule;
use super::transport::Transport;

/// How often the leader checks whether an attempt is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a running attempt checks that its node still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Limits a request for renewal information, during which no order starts.
const RENEWAL_INFO_TIMEOUT: Duration = Duration::from_secs(20);

impl Acme {
    /// Runs until it is dropped. `peers` asks the other members for the ids of their sealing keys.
    pub async fn renew(self: Arc<Self>, peers: impl Fn() -> BoxFuture<'static, Vec<PeerKeys>>) {
        let (mut in_force, mut schedule) = (self.deps.in_force.clone(), Schedule::default());
        loop {
            // The version is read first, because a reload publishes it last.
            let version = in_force.borrow_and_update().version;
            let config = self.deps.config.load_full();
            if !config.acme.is_on() {
                if in_force.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let cluster = Arc::clone(&self.deps.meta.cluster().borrow());
            if let Some(certificate) = &cluster.acme.0.certificate {
                schedule.follow(Timestamp(certificate.issued_at));
            }
            if self.wants_renewal_info.swap(false, Ordering::Relaxed) {
                schedule.ask_now();
            }
            if self.leads() {
                let active = cluster.configuration.as_ref().map_or(0, |active| active.version);
                let (state, sealing) = (&cluster.acme.0, &config.sealing.keys);
                let is_key_lost =
                    cannot_open(state, &config) && keys::all_seal_alike(sealing, &peers().await);
                let known = Circumstances { is_outdated: version < active, is_key_lost };
                let request = plan::to_order(state, plan::request(&config.acme), known);
                if plan::due_at(state, &request, known) <= self.deps.meta.now() {
                    let refusal = keys::refusal(sealing, state, &peers().await);
                    Box::pin(self.attempt(state, &request, &config, refusal)).await;
                } else if let Some(new) = keys::resealed(sealing, state)
                    && keys::all_seal_alike(sealing, &peers().await)
                {
                    Box::pin(self.reseal(state, new)).await;
                } else if plan::attempt_for(state, &request).is_none()
                    && schedule.is_due(self.deps.meta.now())
                {
                    Box::pin(self.check_renewal_info(state, &config, &mut schedule)).await;
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Makes one attempt. With a `refusal`, it fails for that reason without contacting the CA.
    async fn attempt(
        &self,
        state: &AcmeState,
        request: &AcmeRequest,
        config: &Config,
        refusal: Option<String>,
    ) {
        let meta = self.deps.meta.as_ref();
        let mut record = Record::new(meta, state);
        let (me, now) = (meta.me(), meta.now());
        if let Err(failure) = record.save(|state| plan::begin(state, request, me, now)).await {
            debug!("{}", failure.reason);
            return;
        }
        let transport = Transport::new(Arc::clone(&self.deps.dns), config.acme.ca_file.clone());
        let (profile, sealing) = (config.acme.profile.as_deref(), &config.sealing.keys);
        let mut attempt = Attempt { record, request, profile, sealing, transport };
        if let Some(reason) = refusal {
            return record_failure(attempt, &Failure::new(Void::Nothing, &reason)).await;
        }
        info!("ordering a certificate for {} from {}", request.names.join(", "), request.directory);
        let result = tokio::select! {
            result = run_guarded(&mut attempt) => result,
            () = self.deposed() => {
                info!("leaving the ACME order to the next leader of the meta group");
                return;
            }
        };
        match result {
            Ok(()) => info!("the ACME CA has issued the certificate"),
            Err(failure) => record_failure(attempt, &failure).await,
        }
    }

    /// Moves the renewal to the time that the CA suggests, and schedules the next check.
    async fn check_renewal_info(
        &self,
        state: &AcmeState,
        config: &Config,
        schedule: &mut Schedule,
    ) {
        let transport = Transport::new(Arc::clone(&self.deps.dns), config.acme.ca_file.clone());
        let moving = Box::pin(self.move_renewal(state, &transport, schedule));
        let result = timeout(RENEWAL_INFO_TIMEOUT, moving).await;
        let (wait, now) = (transport.retry_after(), self.deps.meta.now());
        match result.unwrap_or_else(|_| Err("the request took too long".to_owned())) {
            Ok(()) => schedule.succeeded(wait, now),
            Err(reason) => {
                let next = schedule.failed(wait, now);
                warn!("no renewal information from the ACME CA, asking again at {next}: {reason}");
            }
        }
    }

    async fn move_renewal(
        &self,
        state: &AcmeState,
        transport: &Transport,
        schedule: &Schedule,
    ) -> Result<(), String> {
        let Some(stored) = &state.certificate else { return Ok(()) };
        // A client must not ask about an expired certificate (RFC 9773 4.3).
        let is_valid = |leaf: &Leaf| leaf.validity.until > self.deps.meta.now();
        let Some(leaf) = Leaf::of(&stored.chain_pem).filter(is_valid) else { return Ok(()) };
        let window = renewal_info::fetch(transport, &stored.directory, &leaf).await?;
        let Some(window) = window else { return Ok(()) };
        let at = schedule.renewal(&leaf, &window);
        if at.0 == stored.renew_at {
            return Ok(());
        }
        let mut record = Record::new(self.deps.meta.as_ref(), state);
        let moved = AcmeCertificate { renew_at: at.0, ..stored.clone() };
        record.save(|state| state.certificate = Some(moved)).await.map_err(|it| it.reason)?;
        let see = window.explanation.map(|url| format!("; see {url}")).unwrap_or_default();
        let (start, end) = (window.start, window.end);
        info!("the ACME CA suggests renewal from {start} to {end}, so it is due at {at}{see}");
        Ok(())
    }

    /// Resolves when this node no longer leads.
    async fn deposed(&self) {
        while self.leads() {
            sleep(LEADER_CHECK_INTERVAL).await;
        }
    }

    async fn reseal(&self, old: &AcmeState, new: AcmeState) {
        match Record::new(self.deps.meta.as_ref(), old).save(|state| *state = new).await {
            Ok(()) => info!("the ACME keys are sealed with the current sealing key"),
            Err(failure) => debug!("{}", failure.reason),
        }
    }
}

fn cannot_open(state: &AcmeState, config: &Config) -> bool {
    let Some(certificate) = &state.certificate else { return false };
    keys::open(&config.sealing.keys, Purpose::Certificate, certificate.key.as_ref()).is_err()
}

/// Runs an attempt with a time limit. The library panics on a malformed URL in the CA's directory,
/// which must not end all renewals.
async fn run_guarded(attempt: &mut Attempt<'_>) -> Result<(), Failure> {
    let running = AssertUnwindSafe(Box::pin(attempt.run())).catch_unwind();
    match timeout(ATTEMPT_TIMEOUT, running).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(Failure::new(Void::Order, "the CA's response could not be processed")),
        Err(_) => Err(Failure::new(Void::Nothing, "the order took too long")),
    }
}

async fn record_failure(attempt: Attempt<'_>, failure: &Failure) {
    let Attempt { mut record, transport, .. } = attempt;
    let (wait, now) = (transport.retry_after(), record.meta.now());
    if let Err(unsaved) = record.save(|state| plan::fail(state, failure, wait, now)).await {
        debug!("{}", unsaved.reason);
    }
    let next = Timestamp(record.state.attempt.as_ref().map_or(0, |attempt| attempt.retry_at));
    warn!("the ACME order failed, and is tried again at {next}: {}", failure.reason);
}
