//! Adaptive shaping for single sender and recipient domains at one provider, on the leader of the
//! meta group.
//!
//! These *narrow* controllers slow only the mail of their domain. Each counts the replies to that
//! mail from all source addresses.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::shaping::{self as proto, Flow, ScopedController, ScopedUpdate, Update};
use convoy_state::erasure::Person;
use convoy_state::meta::shaping::MAX_SCOPED_PER_PROVIDER;

use super::context::{Arrival, Clock, Context, Decisions};
use super::watched::{Stored, Verb, Watched};
use crate::shaping::controller::{Controller, MAX_INTERVALS};
use crate::shaping::domains::{Subject, acquittal};

/// Maximum number of watched domains, not counting those that are added because they have a row.
const MAX_WATCHED: usize = MAX_SCOPED_PER_PROVIDER * 4;

/// The state of one domain.
struct Domain {
    watched: Watched,
    /// Whether the evidence has shown that throttling without a scope is about it.
    is_culprit: bool,
    /// The time until which it is watched even without a row.
    watched_until: Instant,
}

/// The domains that a provider has throttled.
#[derive(Default)]
pub(super) struct Narrow(HashMap<Subject, Domain>);

impl Narrow {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether throttling without a scope can be charged to `subject`.
    pub(super) fn controls(&self, subject: &Subject, context: Context<'_>) -> bool {
        subject.row(context.provider, context.stored).is_some() || self.is_culprit(subject)
    }

    /// Whether the evidence has shown that `subject` causes throttling that does not name it.
    pub(super) fn is_culprit(&self, subject: &Subject) -> bool {
        self.0.get(subject).is_some_and(|domain| domain.is_culprit)
    }

    fn watch(&mut self, subject: &Subject, began: Instant) -> &mut Domain {
        let new =
            || Domain { watched: Watched::new(began), is_culprit: false, watched_until: began };
        self.0.entry(subject.clone()).or_insert_with(new)
    }

    /// Adds a flow to one of its domains, with the throttled recipients that are charged to it.
    pub(super) fn add(
        &mut self,
        subject: &Subject,
        (flow, throttled): (&Flow, u64),
        context: Context<'_>,
        arrival: Arrival,
    ) {
        let is_watched = self.0.contains_key(subject)
            || (throttled > 0 && self.0.len() < MAX_WATCHED)
            || subject.row(context.provider, context.stored).is_some();
        if !is_watched {
            return;
        }
        let domain = self.watch(subject, arrival.began);
        if throttled > 0 {
            domain.watched_until = arrival.now + arrival.interval * MAX_INTERVALS;
        }
        if let Some(period) = domain.watched.period_for(arrival) {
            period.count(flow.passed, throttled, flow.transactions, &flow.reply);
        }
    }

    /// Charges further throttling without a scope to `subject`. Returns whether that is new.
    pub(super) fn blame(&mut self, subject: &Subject, interval: Duration, now: Instant) -> bool {
        if self.0.len() >= MAX_WATCHED && !self.0.contains_key(subject) {
            return false;
        }
        let domain = self.watch(subject, now);
        domain.watched_until = now + interval * MAX_INTERVALS;
        !std::mem::replace(&mut domain.is_culprit, true)
    }

    /// Removes the limit of a domain that was charged for the mail of `culprits`.
    pub(super) fn acquit(
        &mut self,
        subject: &Subject,
        culprits: &[Subject],
        context: Context<'_>,
        clock: Clock,
    ) -> Option<ScopedUpdate> {
        let row = row_of(subject, context);
        let state = subject.row(context.provider, context.stored).map(ScopedController::state);
        let stored = Stored { row: state, name: &name(&row) };
        let (unlimited, evidence) = ((Controller::default(), Verb::Restore), acquittal(culprits));
        let update =
            self.0.get_mut(subject)?.watched.replace(stored, unlimited, evidence, clock)?;
        Some(scoped(row, update))
    }

    /// Runs the controllers whose periods are complete.
    pub(super) fn decide(&mut self, context: Context<'_>, clock: Clock, out: &mut Decisions) {
        self.0.retain(|subject, domain| {
            let state = subject.row(context.provider, context.stored).map(ScopedController::state);
            if domain.watched.window(clock.now).is_some() && domain.watched.is_ready(state) {
                out.scoped.extend(step(
                    &mut domain.watched,
                    row_of(subject, context),
                    state,
                    clock,
                ));
            }
            clock.now < domain.watched_until
                || (state.is_some() && domain.watched.is_active(clock.now))
        });
    }

    /// Masks an address in the replies that a cut may quote.
    pub(super) fn erase(&mut self, person: &Person) {
        self.0.values_mut().for_each(|domain| domain.watched.erase(person));
    }
}

/// Ends a domain's period. `state` is that of `row`, if the row is stored.
fn step(
    watched: &mut Watched,
    mut row: ScopedController,
    state: Option<&proto::Controller>,
    clock: Clock,
) -> Option<ScopedUpdate> {
    let (window, interval) = watched.period.as_ref().map(|it| (it.window, it.interval))?;
    let is_needed = window.throttled > 0 || watched.controller(state).used_rate(&window).is_some();
    let update = watched.step(Stored { row: state, name: &name(&row) }, clock);
    if is_needed {
        row.expires_at = clock.expiry(interval);
    }
    // The state of a blocked controller does not change, but its row must not expire.
    let unchanged = state.filter(|state| is_needed && state.fixed_until == 0);
    let renewal = || Some(Update { controller: Some(unchanged?.clone()), ..Update::default() });
    Some(scoped(row, update.or_else(renewal)?))
}

fn row_of(subject: &Subject, Context { provider, stored }: Context<'_>) -> ScopedController {
    let new = || {
        ScopedController::new(provider, subject.scope, &subject.domain).for_tenant(&subject.tenant)
    };
    subject.row(provider, stored).cloned().unwrap_or_else(new)
}

/// The name of a scoped controller in the log of automatic actions.
pub(super) fn name(row: &ScopedController) -> String {
    format!("{} for {}", row.state().provider, row.describe_subject())
}

/// The update that gives `row` the state in `update`.
fn scoped(mut row: ScopedController, update: Update) -> ScopedUpdate {
    let Update { controller, remove, action, evidence, node } = update;
    let provider = std::mem::take(&mut row.state_mut().provider);
    row.controller = Some(proto::Controller { provider, ..controller.unwrap_or_default() });
    ScopedUpdate { scoped: Some(row), remove, action, evidence, node }
}
