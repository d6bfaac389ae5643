//! Tenants at submission: to which tenant a message belongs, and whether that tenant may submit it.
//!
//! [`Tenants::find`] and the rules in `rules` are checked while a message is composed. Limits are
//! checked by [`Tenants::admit`], whose [`Reservation`] every message needs in order to be stored.
//! An SMTP session checks both in advance, through `context::gate`.

mod account;
mod authors;
mod ledger;
mod limits;
pub(crate) mod refusal;
pub(crate) mod rules;
mod standing;

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::MessageId;
use convoy_config::settings::{Config, SourceSettings};
use convoy_message::Envelope;
use convoy_proto::objects::{Tenant, User};
use convoy_smtp::reply::Reply;
use convoy_state::api::{Inbox, TenantLedger};
use convoy_state::meta::directory::{Directory, Entry};
use convoy_state::meta::model::Cluster;
use convoy_state::partition::tenants::{TenantIndex, Volume};
use tokio::sync::watch;

pub(crate) use self::ledger::Reservation;
use self::ledger::{Grant, Ledger, LocalVerdict};
pub(crate) use self::limits::has_limits;
use self::refusal::{Refusal, RefusalKind, Refusals};

/// How long a submission waits to learn whether the submissions ahead of it leave room for it.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The first and the longest interval after which a waiting submission tries again.
const FIRST_RETRY: Duration = Duration::from_millis(5);
const LONGEST_RETRY: Duration = Duration::from_millis(100);

/// The messages of one submission, which are admitted together or not at all.
#[derive(Clone, Copy)]
pub(crate) struct Demand<'a> {
    pub(crate) tenant: Option<&'a str>,
    /// The id of the first message. The others follow consecutively.
    pub(crate) first: MessageId,
    /// The volume of each message.
    pub(crate) volumes: &'a [Volume],
}

/// The volume of a composed message, without its archive copy.
pub(crate) fn volume_of(envelope: &Envelope) -> Volume {
    let own = envelope.recipients.iter().filter(|it| !it.is_archive).count();
    if own == 0 { Volume::default() } else { Volume::of_message(own, envelope.size_bytes) }
}

/// The tenants of the cluster, and what this node has reserved for them.
pub(crate) struct Tenants {
    cluster: watch::Receiver<Arc<Cluster>>,
    directory: Directory,
    ledger: Arc<Ledger>,
    pub(crate) refusals: Refusals,
}

#[cfg(test)]
impl Default for Tenants {
    fn default() -> Self {
        Self::new(watch::channel(Arc::default()).1, Arc::default())
    }
}

impl Tenants {
    pub(crate) fn new(cluster: watch::Receiver<Arc<Cluster>>, counters: Arc<TenantIndex>) -> Self {
        let directory = cluster.borrow().directory.clone();
        let ledger = Arc::new(Ledger::new(counters, directory.clone()));
        Self { cluster, directory, ledger, refusals: Refusals::default() }
    }

    /// The same tenants, for messages that are only previewed: refusals are not counted or logged.
    pub(crate) fn detached(&self) -> Self {
        Self { refusals: Refusals::quiet(), ..Self::new(self.cluster.clone(), Arc::default()) }
    }

    /// The directory in which the tenants are.
    pub(crate) const fn directory(&self) -> &Directory {
        &self.directory
    }

    /// What this node has admitted, for the other nodes.
    pub(crate) fn ledger(&self) -> Arc<dyn TenantLedger> {
        self.ledger.clone()
    }

    /// The tenant of an SMTP user. An `<smtp-user>` has none, and hides a user object of its name.
    ///
    /// # Errors
    ///
    /// Fails if the user has been revoked or deleted since the login. Its mail would otherwise
    /// escape its tenant's limits.
    pub(crate) fn of_user(
        &self,
        config: &Config,
        user: Option<&str>,
    ) -> Result<Option<String>, Reply> {
        let Some(name) = user.filter(|name| !config.users.contains_key(*name)) else {
            return Ok(None);
        };
        match self.directory.get::<User>(name).filter(|user| !user.value.revoked) {
            Some(user) => Ok(Some(user.value.tenant.clone()).filter(|name| !name.is_empty())),
            None => Err(self.refuse(RefusalKind::UnknownUser, format!("user {name} is not valid"))),
        }
    }

    /// The tenant of a message: that of its credential, or else the source's `default-tenant`.
    ///
    /// # Errors
    ///
    /// Fails if that tenant does not exist or is suspended.
    pub(crate) fn find(
        &self,
        of_credential: Option<&str>,
        settings: &SourceSettings,
    ) -> Result<Option<Arc<Entry<Tenant>>>, Reply> {
        name_of(of_credential, settings).map(|name| self.active(name)).transpose()
    }

    fn active(&self, name: &str) -> Result<Arc<Entry<Tenant>>, Reply> {
        let Some(tenant) = self.directory.get::<Tenant>(name) else {
            let text = format!("tenant {name} does not exist");
            return Err(self.refuse(RefusalKind::UnknownTenant, text));
        };
        if tenant.value.suspended {
            return Err(self.refuse(RefusalKind::Suspended, format!("tenant {name} is suspended")));
        }
        Ok(tenant)
    }

    /// Checks that the tenant's stored mail leaves room for `wanted`, without reserving it.
    ///
    /// # Errors
    ///
    /// Fails with the first limit that would be exceeded.
    pub(crate) fn check_room(&self, tenant: &Tenant, wanted: Volume) -> Result<(), Refusal> {
        if has_limits(tenant) { self.ledger.check(tenant, wanted) } else { Ok(()) }
    }

    /// Checks that the tenant need not leave the rest of the disk to others.
    ///
    /// # Errors
    ///
    /// Returns a temporary rejection.
    pub(crate) fn check_disk(&self, inbox: &dyn Inbox, tenant: &str) -> Result<(), Reply> {
        if !inbox.must_yield_disk(tenant) {
            return Ok(());
        }
        let text = format!(
            "tenant {tenant} has queued more than its share of a nearly full disk, try again later"
        );
        Err(self.refuse(RefusalKind::DiskShare, text))
    }

    /// Whether a source's `default-tenant` could submit the smallest possible message.
    pub(crate) fn has_any_room(&self, settings: &SourceSettings) -> bool {
        settings.default_tenant.as_deref().is_none_or(|name| {
            self.directory.get::<Tenant>(name).is_some_and(|tenant| {
                let smallest = Volume::of_message(1, 1);
                !tenant.value.suspended && self.check_room(&tenant.value, smallest).is_ok()
            })
        })
    }

    /// Reserves room for a submission within its tenant's limits.
    ///
    /// # Errors
    ///
    /// Returns a temporary rejection if the tenant is unknown, suspended or at a limit.
    pub(crate) async fn admit(
        &self,
        inbox: &dyn Inbox,
        demand: Demand<'_>,
    ) -> Result<Reservation, Reply> {
        let tenant = demand.tenant.map(|name| self.active(name)).transpose()?;
        if let Some(name) = demand.tenant {
            self.check_disk(inbox, name)?;
        }
        let Some(tenant) = tenant.filter(|tenant| has_limits(&tenant.value)) else {
            return Ok(Reservation::default());
        };
        // The future is boxed so that mail without limits does not pay for its size.
        let admitted = Box::pin(self.admit_limited(inbox, &tenant.value, demand)).await;
        admitted.map_err(|refusal| self.refusals.reply(refusal))
    }

    async fn admit_limited(
        &self,
        inbox: &dyn Inbox,
        tenant: &Tenant,
        demand: Demand<'_>,
    ) -> Result<Reservation, Refusal> {
        let whole = demand.volumes.iter().copied().fold(Volume::default(), Volume::plus);
        let refusal = match self.reserve(inbox, tenant, whole).await {
            Ok(reservation) => return Ok(reservation),
            Err(refusal) => refusal,
        };
        // The messages that an earlier attempt has stored are in the counters already.
        if !inbox.is_repetition(demand.first).await {
            return Err(refusal);
        }
        let mut missing = Volume::default();
        for (number, volume) in (0..).zip(demand.volumes).skip(1) {
            let id = MessageId::new(demand.first.time(), demand.first.0.wrapping_add(number));
            if !inbox.is_repetition(id).await {
                missing = missing.plus(*volume);
            }
        }
        self.reserve(inbox, tenant, missing).await
    }

    async fn reserve(
        &self,
        inbox: &dyn Inbox,
        tenant: &Tenant,
        wanted: Volume,
    ) -> Result<Reservation, Refusal> {
        let (deadline, mut delay) = (monotonic() + WAIT_TIMEOUT, FIRST_RETRY);
        loop {
            match self.try_reserve(inbox, tenant, wanted).await {
                Grant::Granted(reservation) => return Ok(reservation),
                Grant::Undecided(_) if monotonic() < deadline => {}
                Grant::Undecided(refusal) | Grant::Refused(refusal) => return Err(refusal),
            }
            tokio::time::sleep(delay).await;
            delay = LONGEST_RETRY.min(2 * delay);
        }
    }

    async fn try_reserve(&self, inbox: &dyn Inbox, tenant: &Tenant, wanted: Volume) -> Grant {
        let nodes = self.cluster.borrow().members.len() as u64;
        match self.ledger.reserve(tenant, wanted, nodes) {
            LocalVerdict::Final(verdict) => verdict,
            LocalVerdict::Unconfirmed(reservation, request) => {
                let ledgers = inbox.query_tenant_ledgers(request.clone()).await;
                self.ledger.confirm(tenant, reservation, &request, ledgers)
            }
        }
    }

    pub(crate) fn refuse(&self, reason: RefusalKind, text: String) -> Reply {
        self.refusals.reply(Refusal { reason, text, remedy: None })
    }
}

/// The name of a message's tenant.
pub(crate) fn name_of<'a>(
    of_credential: Option<&'a str>,
    settings: &'a SourceSettings,
) -> Option<&'a str> {
    of_credential.filter(|name| !name.is_empty()).or(settings.default_tenant.as_deref())
}
