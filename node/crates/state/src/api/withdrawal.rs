//! What the removal of queued recipients needs from delivery.

use std::collections::HashSet;
use std::sync::Arc;

use convoy_base::id::Locator;

use crate::model::Target;

/// Withdraws recipients from this node's deliveries.
pub type Withdraw = Arc<dyn Fn(&[Target]) -> Withdrawal + Send + Sync>;

/// Keeps this node from sending a final dot for some recipients. It must be kept until their
/// removal or hold has been applied.
#[derive(Default)]
#[must_use]
pub struct Withdrawal {
    in_flight: HashSet<(Locator, u16)>,
    _guard: Option<Box<dyn Send + Sync>>,
}

impl Withdrawal {
    /// A withdrawal that lasts as long as `guard`, and came too late for `in_flight`.
    pub fn new(in_flight: HashSet<(Locator, u16)>, guard: impl Send + Sync + 'static) -> Self {
        Self { in_flight, _guard: Some(Box::new(guard)) }
    }

    /// Whether an attempt that cannot be stopped any more may deliver the message to `target`.
    #[must_use]
    pub fn is_in_flight(&self, target: &Target) -> bool {
        self.in_flight.contains(&(target.locator, target.recipient))
    }
}
