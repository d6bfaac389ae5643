//! Limits on what the calls for a tenant's own mail may cost one node.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::serial::Mutex;
use tokio::sync::Semaphore;
use tonic::Status;

/// The most calls of each [`Kind`] that a tenant's keys may make in one [`WINDOW`].
const MAX_CALLS: u32 = 60;
const WINDOW: Duration = Duration::from_secs(60);
/// The most cancellations that scan the queue at a time. The others wait, with their mail paused.
const MAX_SCANS: usize = 2;

/// The kinds of calls are counted separately, so that polling cannot prevent a cancellation.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Read,
    Change,
}

/// When a window began, and its number of calls.
type Window = (Instant, u32);

pub(crate) struct Quota {
    windows: Mutex<HashMap<(String, Kind), Window>>,
    /// The tenants that have a cancellation in progress.
    cancelling: Mutex<HashSet<String>>,
    pub(super) scans: Semaphore,
}

/// A tenant's one cancellation, until this is dropped.
pub(super) struct Turn {
    pub(super) quota: Arc<Quota>,
    tenant: String,
}

impl Default for Quota {
    fn default() -> Self {
        let scans = Semaphore::new(MAX_SCANS);
        Self { windows: Mutex::default(), cancelling: Mutex::default(), scans }
    }
}

impl Quota {
    /// Counts a call, or refuses it.
    pub(crate) fn admit(&self, tenant: &str, kind: Kind, now: Instant) -> Result<(), Status> {
        let mut windows = self.windows.lock();
        windows.retain(|_, (since, _)| now < *since + WINDOW);
        let (_, calls) = windows.entry((tenant.to_owned(), kind)).or_insert((now, 0));
        if *calls >= MAX_CALLS {
            let text =
                format!("a tenant can make {MAX_CALLS} such calls a minute: try again later");
            return Err(Status::unavailable(text));
        }
        *calls += 1;
        Ok(())
    }

    pub(super) fn turn(self: &Arc<Self>, tenant: &str) -> Result<Turn, Status> {
        if !self.cancelling.lock().insert(tenant.to_owned()) {
            return Err(Status::unavailable(
                "nothing was changed: another cancellation of this tenant is running. Pause the \
                 mail, and try again later",
            ));
        }
        Ok(Turn { quota: Arc::clone(self), tenant: tenant.to_owned() })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.quota.cancelling.lock().remove(&self.tenant);
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_tenant_uses_up_only_its_own_calls_of_one_kind() {
        let (quota, now) = (Arc::new(Quota::default()), monotonic());
        let admitted = (0..=MAX_CALLS).filter(|_| quota.admit("a", Kind::Read, now).is_ok());
        assert_eq!(admitted.count(), 60);
        assert!(quota.admit("a", Kind::Change, now).is_ok());
        assert!(quota.admit("b", Kind::Read, now).is_ok());
        assert!(quota.admit("a", Kind::Read, now + WINDOW).is_ok());
        let turn = quota.turn("a").unwrap();
        assert!(quota.turn("a").is_err() && quota.turn("b").is_ok());
        drop(turn);
        assert!(quota.turn("a").is_ok());
    }
}
