//! The context shared by all inbound connections, and the steps by which every channel admits and
//! stores a message.

mod gate;
mod submit;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::fair_share::Party;
use convoy_base::id::MessageId;
use convoy_config::settings::{Config, SourceSettings};
use convoy_dns::mx_cache::MxCache;
use convoy_message::{Envelope, Record};
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{Conditions, Incoming};
use convoy_state::api::{Handling, Inbox};
use convoy_state::local_address::TrackAddress;
use convoy_state::meta::directory::Directory;
use convoy_state::meta::model::Cluster;
use convoy_state::model::{Accepted, Pressure, Submission, SubmitError};
use convoy_state::sharing::Sharing;
use tokio::sync::watch;

use crate::admission::bytes::Class;
use crate::admission::memory::MemoryMonitor;
use crate::admission::refused_keys::RefusedKeys;
use crate::admission::{Admission, ByteLease};
use crate::deps::{IngressDeps, StartManagementRequest};
use crate::filter::{Chain, FilterServers, ScanDeps, Scanned};
use crate::metrics::Counters;
use crate::orders::Sessions;
use crate::policy::auth::{AuthFailures, CertificateUsers, Logins};
use crate::policy::sender_checks::{CheckResults, SenderChecks};
use crate::replies::busy;
use crate::submission::dedup::{DedupCache, DedupPeers, Fingerprint};
use crate::submission::sharing::within_tenant;
use crate::submission::suppression::{self, SuppressionDeps};
use crate::submission::warm_up::WarmUp;
use crate::submission::{ConnectionInfo, Reception, pseudo_queues};
use crate::tenants::{self, Demand, Reservation, Tenants};
use crate::vmta::{FindDiverted, PoolRoundRobin, keep_throttled, reassign};

/// Takes the row of a report by mail.
pub(crate) type BounceCounter = Box<dyn Fn(&Record) + Send + Sync>;

/// Timeouts for committing a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitTimeouts {
    /// If the commit takes longer than this, the submission is recorded as pending in the
    /// deduplication cache. If the client then gives up and retries, the retry is recognised as a
    /// duplicate.
    pub(crate) slow: Duration,
    /// If the commit is still unfinished this long after `slow` has elapsed, the client gets a
    /// temporary error.
    pub(crate) give_up: Duration,
}

impl Default for CommitTimeouts {
    fn default() -> Self {
        Self { slow: Duration::from_secs(3), give_up: Duration::from_secs(57) }
    }
}

/// The operating state of the listeners and their connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The node is starting: new connections wait for their greeting.
    OnHold,
    /// Accept connections and mail normally.
    Running,
    /// The node is not accepting mail for now: open connections close after their current
    /// transaction, and new ones are refused until the phase changes.
    Declining,
    /// Shutting down: close connections after their current transaction.
    Draining,
    /// Close all connections immediately.
    Ending,
}

/// Where the id of a message comes from, which determines how the queue recognises a repetition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdSource {
    /// The id was generated for this message.
    Random,
    /// A retry gets the same id, as for the messages of a merge or a pickup file.
    Repeatable,
    /// The id is derived from the request's idempotency key.
    IdempotencyKey,
}

/// The state shared by all inbound connections.
pub(crate) struct IngressContext {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) inbox: Arc<dyn Inbox>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) admission: Admission,
    pub(crate) memory: MemoryMonitor,
    pub(crate) certificate_users: ArcSwap<CertificateUsers>,
    pub(crate) auth_failures: AuthFailures,
    pub(crate) logins: Logins,
    pub(crate) dedup: DedupCache,
    pub(crate) refused_keys: RefusedKeys,
    pub(crate) checks: SenderChecks,
    pub(crate) tenants: Tenants,
    pub(crate) filters: FilterServers,
    pub(crate) directory: Directory,
    members: watch::Receiver<Arc<Cluster>>,
    dedup_peers: Option<Arc<dyn DedupPeers>>,
    pub(crate) round_robin: PoolRoundRobin,
    warm_up: Option<WarmUp>,
    diverted: Option<FindDiverted>,
    pub(crate) suppression: Option<SuppressionDeps>,
    pub(crate) count_bounce: OnceLock<BounceCounter>,
    pub(crate) mx_cache: Option<Arc<MxCache>>,
    pub(crate) phase: watch::Receiver<Phase>,
    pub(crate) track_address: OnceLock<TrackAddress>,
    pub(crate) management: OnceLock<StartManagementRequest>,
    pub(crate) commit_timeouts: CommitTimeouts,
    connections: AtomicU64,
    pub(crate) sessions: Sessions,
    /// Held while pickup files are being imported.
    pub(crate) picking_up: tokio::sync::Mutex<()>,
}

/// A stored message whose success reply may not have reached the client.
#[derive(Clone, Debug)]
pub(crate) struct Unconfirmed {
    pub(crate) party: Party,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) id: MessageId,
    /// Whether other nodes may have a deduplication entry for the message, for example because it
    /// was submitted before.
    pub(crate) repeated: bool,
    /// Whether the message has a `Message-ID`, so that an identical resubmission can be treated as
    /// a duplicate.
    pub(crate) has_message_id: bool,
}

/// Why a message is not stored.
pub(crate) enum NotAdmitted {
    /// The message or its tenant fails a check, or its memory is needed, so it has no verdict.
    Refused(Reply),
    /// A filter has rejected or deferred this message.
    Filtered(Reply),
}

/// The result of a submission.
pub(crate) enum Submitted {
    /// The message is stored under `id`. If `unconfirmed` is set, it holds what is needed to
    /// recognise the client's retry in case the success reply is lost.
    Stored { id: MessageId, unconfirmed: Option<Unconfirmed> },
    /// The message was rejected, or it is unknown whether it was stored. Holds the error reply for
    /// the client.
    Refused(Reply),
}

impl IngressContext {
    pub(crate) fn new(
        config: Arc<ArcSwap<Config>>,
        inbox: Arc<dyn Inbox>,
        phase: watch::Receiver<Phase>,
        patience: CommitTimeouts,
        deps: IngressDeps,
    ) -> Self {
        let IngressDeps {
            living,
            others,
            resolver,
            members,
            mx_cache,
            warming_up,
            diverted,
            suppression,
            hooks,
        } = deps;
        let directory = members.borrow().directory.clone();
        let counters = Arc::new(Counters::default());
        let logins = Logins::new(members.borrow().directory.clone());
        let tenants = Tenants::new(members.clone(), inbox.tenant_counters());
        inbox.serve_tenant_ledger(tenants.ledger());
        Self {
            config,
            tenants,
            inbox,
            admission: Admission::new(Arc::clone(&counters)),
            memory: MemoryMonitor::default(),
            counters,
            certificate_users: ArcSwap::from_pointee(CertificateUsers::default()),
            auth_failures: AuthFailures::default(),
            logins,
            dedup: DedupCache::default(),
            refused_keys: RefusedKeys::default(),
            filters: FilterServers::new(Arc::clone(&resolver), hooks),
            checks: SenderChecks::new(resolver),
            directory,
            members,
            dedup_peers: others,
            round_robin: PoolRoundRobin::new(living),
            warm_up: warming_up.map(WarmUp::new),
            diverted,
            count_bounce: OnceLock::new(),
            suppression,
            mx_cache,
            phase,
            track_address: OnceLock::new(),
            management: OnceLock::new(),
            commit_timeouts: patience,
            connections: AtomicU64::new(0),
            sessions: Sessions::default(),
            picking_up: tokio::sync::Mutex::default(),
        }
    }

    /// Whether the node has a shared configuration.
    pub(crate) fn has_shared_config(&self) -> bool {
        self.members.borrow().configuration.is_some()
    }

    /// The host names of this server and of the other cluster members.
    pub(crate) fn own_names(&self, config: &Config) -> Vec<String> {
        let members = self.members.borrow();
        let members = members.members.values().map(|member| &member.name);
        let server = &config.server;
        server.local_names.iter().chain([&server.host_name]).chain(members).cloned().collect()
    }

    /// Waits until the node leaves `Phase::OnHold`, the startup phase in which clients are not
    /// greeted yet, or until the node stops.
    pub(crate) async fn hold_ended(&self) {
        let mut phase = self.phase.clone();
        let _stopped = phase.wait_for(|phase| *phase != Phase::OnHold).await.is_err();
    }

    /// Whether new connections are currently refused.
    pub(crate) fn is_declining(&self) -> bool {
        *self.phase.borrow() != Phase::Running
    }

    /// Allocates the next connection number for the log.
    pub(crate) fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Creates the lease of a new submission, under the current `max-bytes-in-flight`.
    pub(crate) fn lease(&self, party: Party, class: Class) -> ByteLease {
        self.admission.bytes.set_limit(self.config.load().server.max_bytes_in_flight);
        self.admission.bytes.lease(party, class)
    }

    /// Whether the node is overloaded and whether all TLS handshake permits are taken. An SMTP
    /// session needs this information before it handles its next command.
    pub(crate) fn conditions(
        &self,
        config: &Config,
        settings: &SourceSettings,
        party: impl FnOnce() -> Party,
    ) -> Conditions {
        let max = settings.share_of(config.server.max_bytes_in_flight);
        let full = self.admission.bytes.is_full_for(max, party) || self.memory.is_short();
        Conditions {
            overloaded: full || self.inbox.pressure() != Pressure::Normal,
            handshakes_exhausted: self.admission.are_handshakes_exhausted(),
        }
    }

    /// Composes and admits a message as its filters decide. Returns `None` if it is already stored.
    ///
    /// The tenant's limits come first, so that mail beyond them costs the filters nothing.
    /// `text` is the memory lease of the message.
    pub(crate) async fn admit_filtered(
        &self,
        chain: &Chain,
        reception: &Reception<'_>,
        incoming: Incoming,
        text: &ByteLease,
    ) -> Result<Option<(Submission, Reservation)>, NotAdmitted> {
        let config = reception.config;
        let mut lease = text.derive();
        if !lease.grow(chain.memory_for(incoming.body.len() as u64)).await {
            return Err(NotAdmitted::Refused(busy()));
        }
        let draft = reception.draft(incoming.clone()).map_err(NotAdmitted::Refused)?;
        let reservation = self.reserve(&draft.envelope).await.map_err(NotAdmitted::Refused)?;
        let scanning = Box::pin(chain.scan(self.scan_deps(), config, text.party(), &draft));
        let scanned = text.unless_revoked(scanning).await.map_err(NotAdmitted::Refused)?;
        let scanned = scanned.map_err(NotAdmitted::Filtered)?;
        drop(draft);
        let Scanned::Passed(amendments) = scanned else { return Ok(None) };
        let mut submission =
            reception.compose_amended(incoming, Some(&amendments)).map_err(NotAdmitted::Refused)?;
        self.finalize_queues(config, &mut submission).await;
        Ok(Some((submission, reservation)))
    }

    /// What the content filters need to scan a message.
    pub(crate) fn scan_deps(&self) -> ScanDeps<'_> {
        let Self { inbox, checks, filters, directory, .. } = self;
        ScanDeps { inbox: &**inbox, checks, filters, directory }
    }

    /// The context in which a client's message is composed.
    pub(crate) fn reception<'a>(
        &'a self,
        config: &'a Config,
        passage: &'a ConnectionInfo,
        findings: Option<&'a CheckResults>,
        id: MessageId,
        at: Timestamp,
    ) -> Reception<'a> {
        Reception {
            config,
            tenants: &self.tenants,
            tenant: passage.request.tenant.as_deref(),
            api_key: passage.request.api_key.as_deref(),
            transactional: passage.request.transactional,
            timing: passage.request.timing,
            round_robin: &self.round_robin,
            mx_cache: self.mx_cache.as_deref(),
            channel: passage.channel,
            client: passage.client,
            local: passage.local,
            findings,
            id,
            at,
        }
    }

    /// Reserves room for a single message within its tenant's limits, and then assigns its final
    /// queues.
    pub(crate) async fn admit(
        &self,
        config: &Config,
        mut submission: Submission,
    ) -> Result<(Submission, Reservation), Reply> {
        let reservation = self.reserve(&submission.envelope).await?;
        self.finalize_queues(config, &mut submission).await;
        Ok((submission, reservation))
    }

    /// Reserves room for a single message within its tenant's limits.
    pub(crate) async fn reserve(&self, envelope: &Envelope) -> Result<Reservation, Reply> {
        let volumes = &[tenants::volume_of(envelope)];
        let demand = Demand { tenant: envelope.tenant.as_deref(), first: envelope.id, volumes };
        self.tenants.admit(&*self.inbox, demand).await
    }

    /// Stores an admitted message. The mail of all channels reaches the queue through this method.
    pub(crate) async fn commit(
        &self,
        submission: Submission,
        reservation: &Reservation,
        sharing: Sharing,
        id_source: IdSource,
    ) -> Result<Accepted, SubmitError> {
        let owner = within_tenant(sharing.owner, submission.envelope.tenant.as_deref());
        let volume = tenants::volume_of(&submission.envelope);
        let sharing = Sharing { owner, ..sharing };
        let handling = match id_source {
            IdSource::Random => Handling::Shared { sharing, once: false },
            IdSource::Repeatable => Handling::Shared { sharing, once: true },
            IdSource::IdempotencyKey => Handling::Keyed(sharing),
        };
        reservation.charge(volume, self.inbox.enqueue_as(submission, handling)).await
    }

    /// Makes the final queue assignments. The message is diverted to a cold virtual MTA (one whose
    /// addresses are being warmed up) if today's warm-up quota allows. If its schedule does not
    /// allow sending yet, it is moved to the pseudo-queue for scheduled mail.
    pub(crate) async fn finalize_queues(&self, config: &Config, submission: &mut Submission) {
        suppression::apply(self.suppression.as_ref(), config, submission).await;
        if let Some(count) = self.count_bounce.get() {
            let is_bounce = |row: &&Record| row.report.is_some() && row.learned.is_some();
            submission.records.iter().filter(is_bounce).for_each(count);
        }
        if let Some(warm_up) = self.warm_up.as_ref().filter(|_| config.warms_up()) {
            Box::pin(warm_up.divert(config, submission)).await;
        }
        if submission.envelope.schedule.is_some() {
            pseudo_queues::hold_until_scheduled(submission, Timestamp::now());
        }
        // This comes after warm-up, so that diverted mail never reaches a cold virtual MTA.
        if let Some(diverted) = &self.diverted {
            let mut moves = diverted(config, &submission.envelope);
            if !moves.is_empty() {
                let cluster = Arc::clone(&self.members.borrow());
                keep_throttled(&cluster, submission, &mut moves);
            }
            reassign(submission, moves);
        }
    }
}
