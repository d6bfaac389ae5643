//! Limits the idempotency keys that a tenant stores without storing mail.
//!
//! A key is stored before its request is checked, so no limit of the tenant counts the keys of
//! refused requests.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::fair_share::Party;
use convoy_base::serial::Mutex;

/// Maximum number of a tenant's refused requests with a key, per `WINDOW`.
const MAX_REFUSED: u32 = 100;
const WINDOW: Duration = Duration::from_secs(1);

/// The start of the current window, and the refusals in it.
#[derive(Default)]
pub(crate) struct RefusedKeys(Mutex<Option<(Instant, HashMap<Party, u32>)>>);

impl RefusedKeys {
    /// Whether the party may store another key.
    pub(crate) fn allows(&self, now: Instant, party: &Party) -> bool {
        self.0.lock().as_ref().is_none_or(|(since, counts)| {
            now >= *since + WINDOW || counts.get(party).is_none_or(|count| *count < MAX_REFUSED)
        })
    }

    /// Counts a request that has stored its key and was then refused.
    pub(crate) fn record(&self, now: Instant, party: &Party) {
        if !matches!(party, Party::Tenant(_)) {
            return;
        }
        let mut window = self.0.lock();
        window.take_if(|(since, _)| now >= *since + WINDOW);
        let (_, counts) = window.get_or_insert_with(|| (now, HashMap::new()));
        *counts.entry(party.clone()).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn only_the_tenant_with_too_many_refusals_waits_for_the_next_window() {
        let (keys, now) = (RefusedKeys::default(), monotonic());
        let [a, b] = ["a", "b"].map(|name| Party::of(Some(name)));
        for _ in 0..MAX_REFUSED {
            assert!(keys.allows(now, &a));
            keys.record(now, &a);
            keys.record(now, &Party::Operator);
        }
        assert!(!keys.allows(now, &a));
        assert!(keys.allows(now, &b) && keys.allows(now, &Party::Operator));
        keys.record(now + WINDOW, &a);
        assert!(keys.allows(now + WINDOW, &a));
    }
}
