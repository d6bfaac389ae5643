//! By which settings a queue goes now: those of its mode, and where its mail goes on.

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
    /// Takes settings and switches as they are now.
    pub(super) fn refresh(&mut self) {
        let config = self.env.config.load_full();
        if !Arc::ptr_eq(&config, &self.config) {
            // Sessions go by the configuration with which they began.
            self.slots.retire();
        }
        self.config = config;
        let InForce { settings, in_backoff, until } =
            self.env.modes.in_force(&self.config, &self.queue, Timestamp::now());
        if in_backoff && !self.in_backoff {
            // Connections of normal mode end: there may be too many of them.
            self.slots.let_go(Duration::ZERO, monotonic());
        }
        if !in_backoff && self.in_backoff && self.reach.until().is_some() {
            // The wait was that of back-off mode, and ends with it.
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

    /// Goes by the mode that the queue has now.
    pub(super) fn heed(&mut self) {
        if self.env.modes.is_backoff(&self.queue, &self.settings) != self.in_backoff {
            self.refresh();
        }
    }

    /// The virtual MTAs by which its mail goes on, as modes are now.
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
                tracing::error!("{}: its mail stays, as rerouting leads in a circle", self.queue);
                Vec::new()
            }
        }
    }
}
