//! The dependencies of delivery, and the context that its actors and sessions share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;
use convoy_base::id::QueueName;
use convoy_config::{Config, DomainSettings};
use convoy_dns::Resolve;
use convoy_dns::dnssec::Validate;
use convoy_dns::mx_cache::MxCache;
use convoy_proto::waves::WaveScope;
use convoy_state::api::{DeliverySource, Suppressions, TrackInDoubt};
use convoy_tls::mta_sts::StsPolicies;
use convoy_tls::tlsrpt_event::TlsReports;

use crate::backoff::BackoffState;
use crate::content::MessageContent;
use crate::limits::{LimitAllocator, Limits};
use crate::observe::Observer;
use crate::observe::alignment::AlignmentTracker;
use crate::route::Routing;
use crate::route::egress::Egress;
use crate::runtime::Runtime;
use crate::schedule::ScheduleTables;
use crate::shaping::Shaping;
use crate::smtp_connection::offers::Offers;
use crate::store::QueueStore;
use crate::tls::OutboundTls;
use crate::warm_up::HoldRequests;
use crate::waves::Waves;
use crate::waves::mail::route_of;

/// The services that delivery needs from the rest of the node.
pub struct DeliveryDeps {
    /// The queue, which supplies mail and commits results.
    pub work: Arc<dyn DeliverySource>,
    /// Tracks in-doubt deliveries; notified before every final dot.
    pub doubts: Arc<dyn TrackInDoubt>,
    /// The DNS resolver.
    pub resolver: Arc<dyn Resolve>,
    /// Maps a domain to its queue, based on its MX records.
    pub exchangers: Arc<MxCache>,
    /// The DNSSEC-validating resolver.
    pub validator: Arc<dyn Validate>,
    /// MTA-STS policies.
    pub policies: Arc<dyn StsPolicies>,
    /// Collects the TLS result of each connection for TLS-RPT.
    pub reports: Arc<dyn TlsReports>,
    /// Allocates this node's share of each cluster-wide limit.
    pub shared: Arc<dyn LimitAllocator>,
    /// Locates source addresses and opens tunnels through other nodes.
    pub egress: Arc<dyn Egress>,
    /// The replicated suppression lists. If `None`, no recipient is checked.
    pub lists: Option<Arc<dyn Suppressions>>,
}

/// The state that the scheduler, the destinations and the sessions share. It outlives every actor.
///
/// Each field groups the state of one subject. Code that needs only a few of the fields takes just
/// those as parameters. A field is in an `Arc` if some task holds it without the rest of the
/// context.
pub(crate) struct SharedContext {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) store: Arc<QueueStore>,
    pub(crate) schedule: Arc<ScheduleTables>,
    pub(crate) backoff: Arc<BackoffState>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) shaping: Arc<Shaping>,
    pub(crate) warm_up: Arc<HoldRequests>,
    pub(crate) waves: Arc<Waves>,
    pub(crate) routing: Arc<Routing>,
    pub(crate) lists: Option<Arc<dyn Suppressions>>,
    /// The number of recipients that `lists` has bounced.
    pub(crate) suppressed: AtomicU64,
    pub(crate) offers: Offers,
    pub(crate) tls: OutboundTls,
    pub(crate) content: MessageContent,
    pub(crate) observer: Observer,
    pub(crate) alignment: AlignmentTracker,
    pub(crate) runtime: Arc<Runtime>,
}

impl SharedContext {
    pub(crate) fn new(config: Arc<ArcSwap<Config>>, deps: DeliveryDeps, runtime: Runtime) -> Self {
        let runtime = Arc::new(runtime);
        let observer = Observer::new(Arc::clone(&config));
        let status = Arc::clone(&observer.status);
        let store = QueueStore::new(deps.work, deps.doubts, status, Arc::clone(&runtime));
        let backoff = BackoffState::new(store.source.restraints());
        let keys = store.source.restraints().borrow().directory.clone();
        let content = MessageContent::new(&config.load(), keys);
        let limits = Limits::new(&config.load(), deps.shared);
        let shaping = Arc::new(Shaping::new(store.source.restraints()));
        let warm_up = Arc::new(HoldRequests::new(Arc::clone(&config)));
        Self {
            config,
            waves: Arc::new(Waves::new(store.source.restraints())),
            store: Arc::new(store),
            schedule: Arc::default(),
            backoff: Arc::new(backoff),
            limits: Arc::new(limits),
            shaping,
            warm_up,
            alignment: AlignmentTracker::new(Arc::clone(&deps.resolver)),
            routing: Arc::new(Routing::new(deps.resolver, deps.exchangers, deps.egress)),
            lists: deps.lists,
            suppressed: AtomicU64::new(0),
            offers: Offers::default(),
            tls: OutboundTls::new(deps.validator, deps.policies, deps.reports),
            content,
            observer,
            runtime,
        }
    }
}

impl SharedContext {
    /// The path of a queue's mail, as the holds see it.
    pub(crate) fn path_scope(&self, queue: &QueueName, settings: &DomainSettings) -> WaveScope {
        let (server, host) = self.schedule.memory(queue, |it| it.server.clone());
        let (provider, route) = (queue.domain.clone(), route_of(settings));
        WaveScope { provider, route, server, host, ..WaveScope::default() }
    }
}
