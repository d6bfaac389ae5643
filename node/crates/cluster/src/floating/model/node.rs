//! A simulated machine: its clock and kernel, and a process that drives a holder and a witness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;

use super::super::holder::{Holder, Write};
use super::super::protocol::{
    Addresses, Assigned, BUSY_INTERVAL, Claimant, Claims, INTERVAL, KERNEL_DELAY, LIFETIME, Voters,
};
use super::super::witness::Witness;
use super::world::Random;

/// The longest time for which the connections of a leaving address stay open.
const CLOSING_MS: u64 = 800;

/// The assignments of `meta` at one index.
#[derive(Clone)]
pub(super) struct Meta {
    pub(super) index: u64,
    pub(super) nodes: BTreeMap<IpAddr, NodeId>,
}

impl Meta {
    pub(super) fn of(&self, node: NodeId) -> Assigned {
        let own = self.nodes.iter().filter(|(_, to)| **to == node).map(|(address, _)| *address);
        Assigned { index: self.index, addresses: own.collect() }
    }
}

/// What a node loses when it is killed.
pub(super) struct Process {
    pub(super) me: Claimant,
    pub(super) holder: Holder,
    pub(super) witness: Witness,
    pub(super) assigned: Assigned,
    /// The addresses that the node has and wants, each with the time at which it lets go.
    kept: BTreeMap<IpAddr, Instant>,
    next_round: Instant,
    /// The kernel call in progress, and when it takes effect.
    writing: Option<(Write, Instant)>,
}

pub(super) struct Node {
    pub(super) id: NodeId,
    /// The clock's reading at the start of the simulation, and its rate in microseconds per ms.
    clock: (Instant, u64),
    pub(super) process: Option<Process>,
    /// When the kernel deletes each address.
    pub(super) kernel: BTreeMap<IpAddr, Instant>,
    pub(super) meta: Meta,
    /// The node's position in the history of the voters.
    pub(super) membership: usize,
    /// The simulation's times until which the node is dead, is frozen, and applies no `meta`.
    pub(super) dead_until: u64,
    pub(super) paused_until: u64,
    pub(super) stalled_until: u64,
}

impl Node {
    pub(super) const fn new(id: NodeId, clock: (Instant, u64), meta: Meta) -> Self {
        Self {
            id,
            clock,
            process: None,
            kernel: BTreeMap::new(),
            meta,
            membership: 0,
            dead_until: 0,
            paused_until: 0,
            stalled_until: 0,
        }
    }

    pub(super) fn clock(&self, time_ms: u64) -> Instant {
        self.clock.0 + Duration::from_micros(time_ms * self.clock.1)
    }

    pub(super) fn start(&mut self, time_ms: u64, voters: &Voters, hold: Duration) {
        let (now, me) = (self.clock(time_ms), Claimant { node: self.id, incarnation: time_ms });
        self.process = Some(Process {
            me,
            holder: Holder::new(me),
            witness: Witness::new(self.id, voters.clone(), hold, now),
            assigned: Assigned::default(),
            kept: BTreeMap::new(),
            next_round: now,
            writing: None,
        });
    }

    /// Carries out the kernel calls that are due. One takes up to `slowest_ms`, and some fail
    /// unless that is 0.
    pub(super) fn call_kernel(&mut self, now: Instant, slowest_ms: u64, random: &mut Random) {
        let Some(process) = &mut self.process else { return };
        if let Some((write, _)) = process.writing.take_if(|(_, due)| now >= *due) {
            let is_written = now < write.deadline();
            for address in write.addresses.iter().filter(|_| is_written) {
                let late = KERNEL_DELAY * u32::from(random.chance(70));
                self.kernel.insert(*address, now + LIFETIME + late);
            }
            let is_answered = slowest_ms == 0 || random.chance(95);
            process.holder.written(&write, |_| is_written && is_answered);
        }
        if process.writing.is_some() {
            return;
        }
        let removal = process.holder.next_removal();
        if !removal.is_empty() {
            let is_removed = slowest_ms == 0 || random.chance(80);
            self.kernel.retain(|address, _| !is_removed || !removal.contains(address));
            process.holder.removed(&removal, |_| is_removed);
        }
        let due = now + Duration::from_millis(random.up_to(slowest_ms));
        process.writing = process.holder.next_write(now).map(|write| (write, due));
    }

    /// Begins a round if one is due.
    pub(super) fn round(
        &mut self,
        now: Instant,
        voters: &Voters,
        random: &mut Random,
    ) -> Option<Claims> {
        let process = self.process.as_mut().filter(|process| now >= process.next_round)?;
        process.assigned.update(self.meta.of(self.id));
        let Process { holder, assigned, kept, .. } = &mut *process;
        kept.retain(|address, until| now < *until && holder.holds(now, *address));
        for address in assigned.addresses.iter().filter(|address| holder.holds(now, **address)) {
            let closing = Duration::from_millis(random.up_to(CLOSING_MS));
            kept.insert(*address, now + INTERVAL + closing);
        }
        let wanted: Addresses = assigned.addresses.iter().chain(kept.keys()).copied().collect();
        holder.want(now, &wanted);
        let claims = holder.round(now, voters);
        let is_busy = claims.renew != assigned.addresses || !claims.retain.is_empty();
        process.next_round = now + if is_busy { BUSY_INTERVAL } else { INTERVAL };
        Some(claims)
    }
}
