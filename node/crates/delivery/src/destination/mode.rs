//! Selects the settings that a queue currently uses: those of its normal or back-off mode, and its
//! reroute targets.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_state::meta::queue_pattern::Held;

use super::rollup::Home;
use super::{Destination, Reach};
use crate::backoff::InForce;
use crate::bulk::reroute::{Way, way};
use crate::limits::OfQueue;

impl Destination {
    /// Reloads the queue's settings, mode and pause state.
    pub(super) fn refresh(&mut self) {
        let config = self.env.config.load_full();
        if !Arc::ptr_eq(&config, &self.config) {
            // A session keeps the configuration with which it started, so retire the existing ones.
            self.slots.retire();
        }
        self.config = config;
        let InForce { settings, in_backoff, until } =
            self.env.modes.in_force(&self.config, &self.queue, Timestamp::now());
        if in_backoff && !self.in_backoff {
            // Close idle connections from normal mode, since back-off mode may allow fewer.
            self.slots.let_go(Duration::ZERO, monotonic());
        }
        if !in_backoff && self.in_backoff && self.reach.until().is_some() {
            // The retry delay came from back-off mode and ends with it.
            self.reach = Reach::Probing;
            self.hosts.clear();
        }
        let priority = self.settings.priority;
        (self.settings, self.in_backoff, self.mode_until) = (settings, in_backoff, until);
        self.goals = self.goals();
        self.must_move = !self.goals.is_empty();
        let limits = OfQueue::new(&self.config, &self.settings, &self.queue);
        if limits.weighs && !self.limits.weighs {
            self.weigh_again();
        }
        let is_other = self.settings.priority != priority || limits.places != self.limits.places;
        if self.acquiring && is_other {
            self.changed.notify_one();
        }
        self.limits = limits;
        let held = Held::new(&self.env.switches.borrow());
        self.paused = held.paused_by(&self.queue).is_some();
        let (domain, vmta) = (&self.queue.domain, &self.queue.vmta);
        let may_leave = self.config.may_roll_up(domain, vmta);
        self.home = if may_leave { Home::Unknown } else { Home::Here };
    }

    /// Refreshes the settings if the queue has entered or left back-off mode.
    pub(super) fn heed(&mut self) {
        if self.env.modes.is_backoff(&self.queue, &self.settings) != self.in_backoff {
            self.refresh();
        }
    }

    /// The virtual MTAs to which the queue's mail is rerouted under the current modes.
    fn goals(&self) -> Vec<String> {
        if self.settings.reroute_to.is_none() {
            return Vec::new();
        }
        let now = Timestamp::now();
        let next = |queue: &QueueName| {
            let in_force = self.env.modes.in_force(&self.config, queue, now);
            in_force.settings.reroute_to.clone()
        };
        match way(&self.config, &self.queue, next) {
            Way::Stays => Vec::new(),
            Way::Leads(vmtas) => vmtas,
            Way::Loops => {
                tracing::error!(
                    "{}: the reroute settings form a loop, mail stays in this queue",
                    self.queue
                );
                Vec::new()
            }
        }
    }
}
