//! MX rollup check: if a domain's MX hosts belong to a rollup, its mail is moved to the rollup's
//! queue before any is sent, so that the rollup's limits apply to all of it.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_dns::mx_cache::MX_CACHE_TTL;
use convoy_dns::mx_route::RouteError;
use convoy_dns::party;

use super::lanes::Lanes;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::queue_failure::QueueFailure;
use crate::queue_context::QueueContext;
use crate::route::ResolverDown;

/// How soon a failed MX lookup is retried while the queue's sessions are working.
const LOOKUP_RETRY: Duration = Duration::from_secs(10);

/// The rollup of a domain if it has one, or why its MX records are not known.
type Lookup = Result<Result<Option<String>, String>, ResolverDown>;

/// What a lookup means for the queue.
pub(super) enum Found {
    Nothing,
    Rollup(String),
    Failure(QueueFailure, Box<DeliveryPath>),
}

/// Whether the queue's mail is known to stay in this queue.
pub(super) struct Rollup {
    /// When the MX records must be checked again, or `None` if the mail stays whatever they are.
    check_at: Option<Instant>,
    is_resolving: bool,
}

impl Rollup {
    pub(super) fn new(queue: &QueueContext) -> Self {
        let may_leave = queue.config.may_roll_up(&queue.name.domain, &queue.name.vmta);
        Self { check_at: may_leave.then(monotonic), is_resolving: false }
    }

    pub(super) const fn is_resolving(&self) -> bool {
        self.is_resolving
    }

    /// Begins a lookup if one is due and mail is ready. Its result must go to [`Self::found`].
    pub(super) fn look_up(
        &mut self,
        queue: &Arc<QueueContext>,
        lanes: &Lanes,
    ) -> Option<impl Future<Output = Lookup> + use<>> {
        if self.check_at? > monotonic() || self.is_resolving || lanes.ready() == 0 {
            return None;
        }
        self.is_resolving = true;
        let queue = Arc::clone(queue);
        Some(party::on_behalf_of(lanes.tenancy().party(), async move {
            let QueueContext { shared, config, name, .. } = &*queue;
            let lookup = shared.routing.mx_cache.rollup(config, &name.domain, &name.vmta);
            shared.routing.look_up(lookup, Result::is_err).await
        }))
    }

    /// `is_connected` says whether the queue has sessions that are working.
    pub(super) fn found(
        &mut self,
        queue: &QueueContext,
        lookup: Lookup,
        is_connected: bool,
    ) -> Found {
        let (valid_for, found) = match lookup {
            Err(ResolverDown) => (Duration::ZERO, Found::Nothing),
            Ok(Ok(Some(rollup))) => (Duration::ZERO, Found::Rollup(rollup)),
            Ok(Ok(None)) => (MX_CACHE_TTL, Found::Nothing),
            // A session then gets the same answer, and reports it with its address and TLS policy.
            Ok(Err(_)) if is_connected || !queue.config.names_rollups() => {
                (LOOKUP_RETRY, Found::Nothing)
            }
            Ok(Err(text)) => {
                let failure = QueueFailure::of_route(&RouteError::Temporary(text), &queue.settings);
                // The cache has asked a second node, if there is one.
                let is_unconfirmed = !queue.shared.routing.has_peers();
                let path = DeliveryPath { dlv_type: "smtp", is_unconfirmed, ..Default::default() };
                (Duration::ZERO, Found::Failure(failure, Box::new(path)))
            }
        };
        *self = Self { check_at: Some(monotonic() + valid_for), is_resolving: false };
        found
    }
}
