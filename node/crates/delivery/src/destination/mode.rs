//! Selects the settings that a queue currently uses: those of its normal or back-off mode, and its
//! reroute targets.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_state::meta::queue_pattern::PauseMatcher;

use super::rollup::RollupStatus;
use super::{Destination, Reachability};
use crate::backoff::EffectiveSettings;
use crate::bulk::reroute::{RerouteTarget, resolve_reroute};
use crate::limits::QueueLimits;

impl Destination {
    /// Reloads the queue's settings, mode and pause state.
    pub(super) fn refresh(&mut self) {
        let config = self.env.config.load_full();
        if !Arc::ptr_eq(&config, &self.config) {
            // A session keeps the configuration with which it started, so retire the existing ones.
            self.sessions.retire();
        }
        self.config = config;
        let EffectiveSettings { settings, in_backoff, until } =
            self.env.modes.effective_settings(&self.config, &self.queue, Timestamp::now());
        if in_backoff && !self.in_backoff {
            // Close idle connections from normal mode, since back-off mode may allow fewer.
            self.sessions.close_idle(Duration::ZERO, monotonic());
        }
        if !in_backoff && self.in_backoff && self.reachability.until().is_some() {
            // The retry delay came from back-off mode and ends with it.
            self.reachability = Reachability::Probing;
            self.skipped_hosts.clear();
        }
        let priority = self.settings.priority;
        (self.settings, self.in_backoff, self.mode_until) = (settings, in_backoff, until);
        self.reroute_targets = self.reroute_targets();
        self.must_move = !self.reroute_targets.is_empty();
        let limits = QueueLimits::new(&self.config, &self.settings, &self.queue);
        if limits.needs_sizes && !self.limits.needs_sizes {
            self.reload_with_sizes();
        }
        let is_other =
            self.settings.priority != priority || limits.connections != self.limits.connections;
        if self.acquiring && is_other {
            self.changed.notify_one();
        }
        self.limits = limits;
        let held = PauseMatcher::new(&self.env.switches.borrow());
        self.paused = held.paused_by(&self.queue).is_some();
        let (domain, vmta) = (&self.queue.domain, &self.queue.vmta);
        let may_leave = self.config.may_roll_up(domain, vmta);
        self.rollup = if may_leave { RollupStatus::Unknown } else { RollupStatus::Here };
    }

    /// Refreshes the settings if the queue has entered or left back-off mode.
    pub(super) fn sync_mode(&mut self) {
        if self.env.modes.is_backoff(&self.queue, &self.settings) != self.in_backoff {
            self.refresh();
        }
    }

    /// The virtual MTAs to which the queue's mail is rerouted under the current modes.
    fn reroute_targets(&self) -> Vec<String> {
        if self.settings.reroute_to.is_none() {
            return Vec::new();
        }
        let now = Timestamp::now();
        let next = |queue: &QueueName| {
            let in_force = self.env.modes.effective_settings(&self.config, queue, now);
            in_force.settings.reroute_to.clone()
        };
        match resolve_reroute(&self.config, &self.queue, next) {
            RerouteTarget::Stays => Vec::new(),
            RerouteTarget::MovesTo(vmtas) => vmtas,
            RerouteTarget::Loops => {
                tracing::error!(
                    "{}: the reroute settings form a loop, mail stays in this queue",
                    self.queue
                );
                Vec::new()
            }
        }
    }
}
