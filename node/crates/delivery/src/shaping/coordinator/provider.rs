//! Adaptive shaping for one provider, on the leader of the meta group.
//!
//! It attributes each throttled recipient to exactly one controller, whose limit may then be cut:
//! that of its source address, of a sender domain or of its recipient domain.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_proto::shaping::{Flow, Sample, Scope, ScopedController, ScopedUpdate};
use convoy_state::erasure::Person;
use convoy_state::meta::shaping::note_adjustment;

use super::address::Address;
use super::context::{Arrival, Clock, Context, Decisions};
use super::narrow::Narrow;
use super::overruling::Overruling;
use crate::shaping::domains::{Domains, Subject};
use crate::shaping::shares::Shares;

/// The state of one provider.
#[derive(Default)]
pub(super) struct Provider {
    /// Boxed, because the map allocates room for eleven values, and most providers have one.
    pub(super) addresses: BTreeMap<IpAddr, Box<Address>>,
    narrow: Narrow,
    shares: Shares,
    overruling: Overruling,
    /// The interval of the last sample.
    interval: Duration,
    /// The lowest limit on the messages of a connection that was reported since the last decision.
    message_limit: Option<u32>,
}

impl Provider {
    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.narrow.is_empty()
    }

    pub(super) fn add(
        &mut self,
        source: IpAddr,
        mut sample: Sample,
        context: Context<'_>,
        arrival: Arrival,
    ) {
        self.interval = arrival.interval;
        let is_throttled = has_throttling(&sample);
        let reported = Some(sample.messages_per_connection).filter(|limit| *limit > 0);
        self.message_limit = self.message_limit.into_iter().chain(reported).min();
        let mut flows: Vec<_> = sample.flows.drain(..).map(Domains::split_off).collect();
        self.shares.add(&flows);
        self.overruling.add(&mut flows, &self.shares, arrival);
        let Self { addresses, narrow, shares, .. } = self;
        let new = || Box::new(Address::new(source, arrival));
        let address = addresses.entry(source).or_insert_with(new);
        address.was_throttled |= is_throttled;
        let is_narrow = |it: &Domains| it.subjects().any(|it| narrow.controls(it, context));
        let is_spread = address.observe(&flows, is_narrow, context, arrival.now);
        for (domains, flow) in &mut flows {
            if charge(narrow, shares, (domains, flow), is_spread, context, arrival) {
                sample.throttled = sample.throttled.saturating_sub(flow.unexplained);
                flow.unexplained = 0;
            }
        }
        address.add(sample, flows, context, arrival);
    }

    /// Runs the controllers whose periods are complete.
    pub(super) fn decide(&mut self, context: Context<'_>, clock: Clock, out: &mut Decisions) {
        out.scoped.extend(self.store_message_limit(context, clock));
        let find = |(source, address): (&IpAddr, &mut Box<Address>)| {
            Some((*source, address.culprits(clock.now)?))
        };
        let found: Vec<_> = self.addresses.iter_mut().filter_map(find).collect();
        for (source, culprits) in found {
            self.blame(Some(source), &culprits, context, clock, out);
        }
        self.overrule(context, clock, out);
        self.addresses.retain(|_, address| {
            address.decide(context, clock, out);
            address.is_active(clock.now)
        });
        self.narrow.decide(context, clock, out);
    }

    /// Moves the limit of a domain that replies name to the part of its mail that gets them.
    fn overrule(&mut self, context: Context<'_>, clock: Clock, out: &mut Decisions) {
        for (named, culprits) in self.overruling.decide(clock.now, self.interval) {
            self.blame(None, &culprits, context, clock, out);
            if culprits.iter().all(|subject| self.narrow.is_culprit(subject)) {
                out.scoped.extend(self.narrow.acquit(&named, &culprits, context, clock));
            }
        }
        self.overruling.retain(|subject| self.narrow.is_culprit(subject));
    }

    /// Gives the culprits their own controllers, and undoes the cuts that they have caused at any
    /// address. `source` is the address that has found them, if one has.
    fn blame(
        &mut self,
        source: Option<IpAddr>,
        subjects: &[Subject],
        context: Context<'_>,
        clock: Clock,
        out: &mut Decisions,
    ) {
        let suspected_by =
            source.filter(|it| context.stored.suspects(context.provider, *it).is_some());
        let mut is_new = suspected_by.is_some();
        for subject in subjects {
            is_new |= self.narrow.blame(subject, self.interval, clock.now);
        }
        if is_new {
            for (other, address) in &mut self.addresses {
                let were_suspects = Some(*other) == suspected_by;
                out.addresses.extend(address.acquit(subjects, were_suspects, context, clock));
            }
        }
    }

    /// Stores a new or lower limit on the messages of a connection. The same limit does not extend
    /// the life of the row, so that it is tested again.
    fn store_message_limit(&mut self, context: Context<'_>, clock: Clock) -> Option<ScopedUpdate> {
        let (limit, provider) = (self.message_limit.take()?, context.provider);
        let mut row = match context.stored.scoped(provider, Scope::Connection, "") {
            Some(old) if old.messages_per_connection <= limit => return None,
            Some(old) => old.clone(),
            None => ScopedController::new(provider, Scope::Connection, ""),
        };
        (row.messages_per_connection, row.expires_at) = (limit, clock.expiry(self.interval));
        let evidence = format!("the provider ends a connection after {limit} message(s)");
        note_adjustment(row.state_mut(), clock.time.0, evidence.clone());
        let action = format!("cut {provider} at {limit} message(s) per connection");
        Some(ScopedUpdate { scoped: Some(row), action, evidence, ..ScopedUpdate::default() })
    }

    /// Masks an address in the replies that a cut may quote.
    pub(super) fn erase(&mut self, person: &Person) {
        self.addresses.values_mut().for_each(|address| address.erase(person));
        self.narrow.erase(person);
    }
}

/// Whether a sample shows any limit of the provider.
pub(super) fn has_throttling(sample: &Sample) -> bool {
    sample.throttled > 0
        || sample.refused > 0
        || sample.messages_per_connection > 0
        || sample.flows.iter().any(|flow| !flow.reply.is_empty())
}

/// Adds a flow to the controllers of its domains. Returns whether one of them has been charged with
/// the throttling that names no domain, which is otherwise the address's.
fn charge(
    narrow: &mut Narrow,
    shares: &Shares,
    (domains, flow): (&Domains, &Flow),
    is_spread: bool,
    context: Context<'_>,
    arrival: Arrival,
) -> bool {
    // Only evidence overrules a reply that names the address. Having a controller is none.
    let may_be_meant = |subject: &Subject| match flow.of_address {
        0 => narrow.controls(subject, context),
        _ => narrow.is_culprit(subject),
    };
    let candidates = domains.subjects().filter(|it| !is_spread && may_be_meant(it));
    let culprit = shares.most_throttled(candidates);
    let named = shares.named(domains, flow);
    for subject in domains.subjects() {
        let charges = named.into_iter().chain(culprit.map(|it| (it, flow.unexplained)));
        let own = charges.filter(|(charged, _)| *charged == subject);
        let throttled: u64 = own.map(|(_, count)| count).sum();
        narrow.add(subject, (flow, throttled), context, arrival);
    }
    culprit.is_some()
}
