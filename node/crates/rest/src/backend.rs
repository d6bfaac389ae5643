//! The state that all routes share.

use std::sync::Arc;

use convoy_admin::calls::Services;
use convoy_base::fair_share::{Policy, Pool};
use utoipa_axum::router::OpenApiRouter;

use crate::scan::Scans;
use crate::timeouts::Timeouts;

/// The state of all routes.
pub(crate) struct Backend {
    pub(crate) services: Arc<Services>,
    /// The one thread that parses large bodies.
    pub(crate) parser: Pool,
    pub(crate) scans: Scans,
}

impl Backend {
    pub(crate) fn new(services: Arc<Services>, timeouts: Timeouts) -> Self {
        Self { services, parser: Pool::new(1, Policy::Turns), scans: Scans::new(timeouts) }
    }
}

pub(crate) type Shared = Arc<Backend>;

pub(crate) type Routes = OpenApiRouter<Shared>;
