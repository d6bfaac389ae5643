//! What all connections share, and how a message gets from them into the queue.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::MessageId;
use convoy_config::settings::{Config, SmtpListener, SourceSettings};
use convoy_dns::mx_cache::Exchangers;
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{Conditions, Incoming};
use convoy_state::api::Inbox;
use convoy_state::meta::model::Cluster;
use convoy_state::model::{Pressure, Submission, SubmitError};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, warn};

use crate::Surroundings;
use crate::admission::memory::Memory;
use crate::admission::{Admission, ByteLease, ConnectionPermit};
use crate::metrics::Counters;
use crate::policy::auth::{CertificateUsers, Failures};
use crate::policy::sender_checks::{Checks, Findings};
use crate::submission::dedup::{Fate, Fingerprint, Others, Token, Tokens};
use crate::submission::vmta::Rounds;
use crate::submission::warm_up::WarmUp;
use crate::submission::{Passage, Reception, pseudo_queues};

/// How long commits may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// After this time, a client that gave up and comes again is recognised.
    pub(crate) slow: Duration,
    /// After this time more, the client is told to try again.
    pub(crate) given_up: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self { slow: Duration::from_secs(3), given_up: Duration::from_secs(57) }
    }
}

/// What a listener and its connections are asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The node is starting: new connections wait for their greeting.
    OnHold,
    /// Serve.
    Running,
    /// Finish transactions, then end; new connections are refused until further notice.
    Declining,
    /// Finish transactions, then end.
    Draining,
    /// End now.
    Ending,
}

/// What all connections share.
pub(crate) struct Shared {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) inbox: Arc<dyn Inbox>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) admission: Admission,
    pub(crate) memory: Memory,
    pub(crate) certificate_users: ArcSwap<CertificateUsers>,
    pub(crate) failures: Failures,
    pub(crate) tokens: Tokens,
    pub(crate) checks: Checks,
    members: watch::Receiver<Arc<Cluster>>,
    others: Option<Arc<dyn Others>>,
    pub(crate) rounds: Rounds,
    warm_up: Option<WarmUp>,
    pub(crate) exchangers: Option<Arc<Exchangers>>,
    pub(crate) phase: watch::Receiver<Phase>,
    pub(crate) patience: Patience,
    connections: AtomicU64,
    /// How often a configuration was put to use.
    generation: AtomicU64,
    /// Held while files are picked up.
    pub(crate) picking_up: tokio::sync::Mutex<()>,
}

/// A message that the client has been told is stored, though it may not know yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unconfirmed {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) id: MessageId,
    /// It came before, and other nodes may remember that.
    pub(crate) repeated: bool,
    /// Its text has a `Message-ID`: sent again, it is the same one.
    pub(crate) is_named: bool,
}

/// The end of a submission.
pub(crate) enum Submitted {
    /// Stored under this id; `unconfirmed` when a lost answer could be recognised later.
    Stored { id: MessageId, unconfirmed: Option<Unconfirmed> },
    /// Refused or unknown.
    Refused(Reply),
}

impl Shared {
    pub(crate) fn new(
        config: Arc<ArcSwap<Config>>,
        inbox: Arc<dyn Inbox>,
        phase: watch::Receiver<Phase>,
        patience: Patience,
        around: Surroundings,
    ) -> Self {
        let Surroundings { living, others, resolver, members, exchangers, warming_up } = around;
        let counters = Arc::new(Counters::default());
        Self {
            config,
            inbox,
            admission: Admission::new(Arc::clone(&counters)),
            memory: Memory::default(),
            counters,
            certificate_users: ArcSwap::from_pointee(CertificateUsers::default()),
            failures: Failures::default(),
            tokens: Tokens::default(),
            checks: Checks::new(resolver),
            members,
            others,
            rounds: Rounds::new(living),
            warm_up: warming_up.map(WarmUp::new),
            exchangers,
            phase,
            patience,
            connections: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            picking_up: tokio::sync::Mutex::default(),
        }
    }

    /// The names of this server, and those of the other members of its cluster.
    pub(crate) fn speakers(&self, config: &Config) -> Vec<String> {
        let members = self.members.borrow();
        let members = members.members.values().map(|member| &member.name);
        let server = &config.server;
        server.local_names.iter().chain([&server.host_name]).chain(members).cloned().collect()
    }

    /// Waits until the node has started, or stops.
    pub(crate) async fn hold_ended(&self) {
        let mut phase = self.phase.clone();
        let _stopped = phase.wait_for(|phase| *phase != Phase::OnHold).await.is_err();
    }

    /// Are new connections refused for now?
    pub(crate) fn declines(&self) -> bool {
        *self.phase.borrow() != Phase::Running
    }

    /// Has a connection a place beside those of all `<source-group>`s, and in its own?
    pub(crate) fn has_place(
        &self,
        listener: &SmtpListener,
        client: IpAddr,
        permit: &mut ConnectionPermit,
    ) -> bool {
        let config = self.config.load();
        if config.source_groups.is_empty() {
            return true;
        }
        let source = config.source(client, listener.source.as_deref(), None);
        let total_max = u64::from(config.server.total_max_smtp_in);
        permit.join(&config.source_groups, source.source_group.as_deref(), total_max)
    }

    /// The number of the next connection, as logs show it.
    pub(crate) fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// What a session has to know before its next command.
    pub(crate) fn conditions(&self, config: &Config, settings: &SourceSettings) -> Conditions {
        let most = settings.share_of(config.server.max_bytes_in_flight);
        let full = self.admission.bytes_in_flight() >= most || self.memory.is_short();
        Conditions {
            overloaded: full || self.inbox.pressure() != Pressure::Normal,
            handshakes_exhausted: self.admission.handshakes.are_taken(),
        }
    }

    /// Another one than before means that a configuration is in force wholly that was not.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Listeners and certificates are those of the configuration.
    pub(crate) fn reconfigured(&self) {
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Stores a message. `lease` stands for its bytes until its commit is decided, even when the
    /// client is gone by then.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        config: &Config,
        passage: Passage,
        incoming: Incoming,
        lease: ByteLease,
        findings: Option<&Findings>,
    ) -> Submitted {
        let now = monotonic();
        let Passage { entrance, client, local } = passage;
        let (fingerprint, is_named) = Fingerprint::of(client, &incoming);
        let known = self.tokens.take(now, &fingerprint);
        let id = match known {
            Some(Token { id, fate: Fate::Stored }) => {
                let unconfirmed = Some(Unconfirmed { fingerprint, id, repeated: true, is_named });
                return Submitted::Stored { id, unconfirmed };
            }
            Some(Token { fate: Fate::Pending, .. }) => return Submitted::Refused(undecided()),
            Some(Token { id, fate: Fate::Unknown }) => id,
            None => MessageId::generate(),
        };
        let at = Timestamp::now();
        let (rounds, exchangers) = (&self.rounds, self.exchangers.as_deref());
        let reception =
            Reception { config, rounds, exchangers, entrance, client, local, findings, id, at };
        let mut submission = match reception.compose(incoming) {
            Ok(submission) => submission,
            Err(reply) => return Submitted::Refused(reply),
        };
        self.place(config, &mut submission).await;
        // On its own, so that a client that hangs up does not take the message with it half-way.
        let store = actix_rt::spawn(Arc::clone(self).store(submission, fingerprint, lease));
        match self.committed(store, fingerprint, is_named, id).await {
            Ok(()) => {
                let repeated = known.is_some();
                // Without a name it may be sent again on purpose.
                let unconfirmed =
                    is_named.then_some(Unconfirmed { fingerprint, id, repeated, is_named });
                Submitted::Stored { id, unconfirmed }
            }
            Err(error) => Submitted::Refused(refusal(&error)),
        }
    }

    /// What is decided last of a message's queues: it goes by a cold virtual MTA, if it is one of the
    /// first of the day, and waits apart from others when it may not be sent yet.
    pub(crate) async fn place(&self, config: &Config, submission: &mut Submission) {
        if let Some(warm_up) = self.warm_up.as_ref().filter(|_| config.warms_up()) {
            Box::pin(warm_up.divert(config, submission)).await;
        }
        if submission.envelope.schedule.is_some() && self.is_of_one_version() {
            pseudo_queues::put_off(submission, Timestamp::now());
        }
    }

    /// Do all members know what the names of queues say from which nothing is sent? An older one would
    /// take them for domains that do not exist.
    fn is_of_one_version(&self) -> bool {
        let members = self.members.borrow();
        members.members.values().all(|member| member.version == convoy_base::VERSION)
    }

    /// Waits for the commit as long as the client does. When that is not long enough, or the
    /// commit stays unknown, a token is left. Without a name only the latter: whoever is told that a
    /// message is not stored will bring the same one, and others may bring one that looks the same.
    async fn committed(
        &self,
        mut store: JoinHandle<Result<(), SubmitError>>,
        fingerprint: Fingerprint,
        is_named: bool,
        id: MessageId,
    ) -> Result<(), SubmitError> {
        let leave = |fate| self.leave(fingerprint, Token { id, fate });
        let soon = tokio::time::timeout(self.patience.slow, &mut store).await;
        let ended = match soon {
            Ok(ended) => ended,
            Err(_) => {
                if is_named {
                    leave(Fate::Pending);
                }
                match tokio::time::timeout(self.patience.given_up, &mut store).await {
                    Ok(ended) => ended,
                    Err(_) => {
                        let waited = self.patience.slow + self.patience.given_up;
                        warn!("message {id} was not committed within {} s", waited.as_secs());
                        return Err(SubmitError::Unknown);
                    }
                }
            }
        };
        let result = ended.unwrap_or_else(|failed| {
            error!("storing message {id} ended abnormally: {failed}");
            Err(SubmitError::Unknown)
        });
        if result == Err(SubmitError::Unknown) {
            leave(Fate::Unknown);
        }
        result
    }

    /// Waits for the commit, however long it takes, and settles the token that was left meanwhile.
    async fn store(
        self: Arc<Self>,
        submission: Submission,
        fingerprint: Fingerprint,
        _lease: ByteLease,
    ) -> Result<(), SubmitError> {
        let id = submission.envelope.id;
        let (recipients, size_bytes) =
            (submission.envelope.recipients.len(), submission.envelope.size_bytes);
        let result = self.inbox.submit(submission).await;
        let fate = match &result {
            Ok(_) => Some(Fate::Stored),
            Err(SubmitError::Unknown) => Some(Fate::Unknown),
            Err(
                SubmitError::NoQuorum
                | SubmitError::Busy
                | SubmitError::Stopping
                | SubmitError::TooLarge
                | SubmitError::Failed(_),
            ) => None,
        };
        if self.tokens.settle(&fingerprint, id, fate) {
            self.tell(fingerprint, id, fate);
        }
        let accepted = result?;
        if !accepted.repeated {
            self.counters.message(recipients, size_bytes);
        }
        Ok(())
    }

    /// The client has shown that it knows: the same message again is a second one.
    pub(crate) fn confirmed(&self, known: Unconfirmed) {
        let forgotten = self.tokens.settle(&known.fingerprint, known.id, None);
        if forgotten || known.repeated {
            self.tell(known.fingerprint, known.id, None);
        }
    }

    /// The connection was lost before the client showed that it knows.
    pub(crate) fn remember(&self, lost: Unconfirmed) {
        self.leave(lost.fingerprint, Token { id: lost.id, fate: Fate::Stored });
    }

    /// Remembers a submission, here and at other nodes.
    pub(crate) fn leave(&self, fingerprint: Fingerprint, token: Token) {
        self.tokens.leave(monotonic(), fingerprint, token);
        self.tell(fingerprint, token.id, Some(token.fate));
    }

    fn tell(&self, fingerprint: Fingerprint, id: MessageId, fate: Option<Fate>) {
        if let Some(others) = &self.others {
            others.tell(fingerprint.told(id, fate));
        }
    }
}

pub(crate) fn undecided() -> Reply {
    Reply::new(451, 3, 0, "message not committed in time, try again later")
}

pub(crate) fn refusal(error: &SubmitError) -> Reply {
    match error {
        SubmitError::NoQuorum => Reply::new(451, 3, 0, "no quorum, try again later"),
        SubmitError::Busy => Reply::new(452, 3, 1, "server resources temporarily exhausted"),
        SubmitError::Stopping => Reply::new(421, 3, 2, "server is shutting down"),
        SubmitError::Unknown => undecided(),
        SubmitError::Failed(_) => Reply::new(451, 3, 0, "message could not be stored"),
        SubmitError::TooLarge => Reply::new(
            552,
            3,
            4,
            "too many recipients for the size of the logged headers and envelope",
        ),
    }
}
