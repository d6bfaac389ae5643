//! Whether this node's name servers return DNSSEC signatures. By default DANE is used only if they
//! do, because without them no answer would validate and no mail would leave.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_config::DomainSettings;
use convoy_dns::dnssec::Validate;

/// Bounds how long mail fails to validate after the name servers have changed.
const INTERVAL: Duration = Duration::from_secs(60);
/// New connections wait for the check, and some name servers never answer it.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct DnssecSupport {
    is_present: AtomicBool,
    checked_at: tokio::sync::Mutex<Option<Instant>>,
}

impl DnssecSupport {
    pub(crate) fn allows_dane(&self, settings: &DomainSettings) -> bool {
        settings.requires_dnssec || settings.use_dane && self.is_present.load(Ordering::Relaxed)
    }

    /// Asks the name servers if that is due. Without an answer, the last one holds.
    pub(super) async fn check(&self, validator: &dyn Validate) {
        let mut checked_at = self.checked_at.lock().await;
        if checked_at.is_some_and(|at| monotonic() < at + INTERVAL) {
            return;
        }
        if let Ok(Some(found)) = tokio::time::timeout(TIMEOUT, validator.has_signatures()).await {
            self.is_present.store(found, Ordering::Relaxed);
        }
        *checked_at = Some(monotonic());
    }
}
