//! Rate limits on the API calls of tenants. Each call has a class of cost, which sets its limits,
//! and each node counts every tenant's calls for itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::jobs::{ControlAction, ControlRequest};
use tokio::sync::Semaphore;

const WINDOW: Duration = Duration::from_secs(60);

/// The kind of work that a call of a tenant causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cost {
    /// Reads an object or a page.
    Read,
    /// Reads a page of a list that is computed from the queue.
    Scan,
    /// Counts, pauses or resumes mail on all nodes.
    Queue,
    /// Adds suppression entries. An opt-out must not be lost, even during a suspension.
    Add,
    /// Removes suppression entries.
    Remove,
    /// Changes or tests an object.
    Change,
    /// Creates an object after checks that parallel calls would evade.
    Create,
    /// Deletes queued mail. The history keeps it, so a suspended tenant may clear its queue.
    Cancel,
    /// Makes a pass over the whole store.
    Erase,
}

/// What one tenant gets of one call.
pub(crate) struct Limits {
    pub(crate) per_minute: u32,
    at_a_time: usize,
    pub(crate) while_suspended: bool,
}

impl Cost {
    /// A pause must not wait for a cancellation.
    pub(crate) fn of_control(request: &ControlRequest) -> Self {
        if request.action() == ControlAction::Cancel { Self::Cancel } else { Self::Queue }
    }

    pub(crate) const fn limits(self) -> Limits {
        const UNLIMITED: u32 = u32::MAX;
        let (per_minute, at_a_time, while_suspended) = match self {
            Self::Read => (UNLIMITED, 32, true),
            Self::Scan => (600, 1, true),
            Self::Queue => (60, 4, true),
            Self::Add => (UNLIMITED, 8, true),
            Self::Remove => (UNLIMITED, 8, false),
            Self::Change => (600, 8, true),
            Self::Create => (600, 1, false),
            Self::Cancel => (60, 1, true),
            Self::Erase => (UNLIMITED, 1, false),
        };
        Limits { per_minute, at_a_time, while_suspended }
    }
}

#[derive(Debug)]
struct Usage {
    /// The end of the window in which `calls` are counted.
    until: Instant,
    calls: u32,
    turns: Arc<Semaphore>,
}

/// The recent and running calls, by tenant, name and cost.
#[derive(Debug, Default)]
pub(crate) struct CallQuota(HashMap<(String, String, Cost), Usage>);

impl CallQuota {
    /// Counts a call, and returns the tenant's turns for it. If the quota is used up, the
    /// error is the time until it is renewed.
    pub(crate) fn admit(
        &mut self,
        tenant: &str,
        call: &str,
        cost: Cost,
        now: Instant,
    ) -> Result<Arc<Semaphore>, Duration> {
        let (key, limits) = ((tenant.to_owned(), call.to_owned(), cost), cost.limits());
        if !self.0.contains_key(&key) {
            self.0.retain(|_, usage| now < usage.until || Arc::strong_count(&usage.turns) > 1);
        }
        let usage = self.0.entry(key).or_insert_with(|| Usage {
            until: now,
            calls: 0,
            turns: Arc::new(Semaphore::new(limits.at_a_time)),
        });
        if now >= usage.until {
            (usage.until, usage.calls) = (now + WINDOW, 0);
        }
        usage.calls = usage.calls.saturating_add(1);
        if usage.calls > limits.per_minute {
            return Err(usage.until.duration_since(now));
        }
        Ok(Arc::clone(&usage.turns))
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_tenant_uses_up_only_its_own_quota_of_one_call() {
        let (mut quota, now) = (CallQuota::default(), monotonic());
        assert_eq!(
            (0..99).filter_map(|_| quota.admit("a", "x", Cost::Queue, now).ok()).count(),
            60
        );
        assert_eq!(quota.admit("a", "x", Cost::Queue, now + WINDOW / 2).err(), Some(WINDOW / 2));
        assert!(quota.admit("a", "y", Cost::Queue, now).is_ok());
        assert!(quota.admit("a", "x", Cost::Cancel, now).is_ok());
        assert!(quota.admit("b", "x", Cost::Queue, now).is_ok());
        assert!(quota.admit("a", "x", Cost::Queue, now + WINDOW).is_ok());
    }

    #[test]
    fn a_running_call_keeps_its_turn_while_idle_tenants_are_forgotten() {
        let (mut quota, now) = (CallQuota::default(), monotonic());
        let mut take = |tenant: &str, at| {
            quota.admit(tenant, "x", Cost::Erase, at).unwrap().try_acquire_owned().ok()
        };
        let running = take("a", now).unwrap();
        assert!(take("b", now).is_some());
        assert!(take("c", now + WINDOW).is_some());
        assert!(take("a", now + WINDOW).is_none());
        drop(running);
        assert!(take("a", now + WINDOW).is_some());
        assert_eq!(quota.0.len(), 2);
    }
}
