//! The state that the parts of the middlebox share: where and when the fault applies, the history,
//! and the file `trace`.

use std::fs::File;
use std::io::Write as _;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use convoy_base::clock::Timestamp;
use tokio::time::Instant;

use super::addresses::{default_source, node_of};
use super::draw::{Draw, Extent, FAULTY_RECEIVER, NODES, Way};
use super::fault::{Misbehaviour, Stage};
use super::history::{History, Message};
use crate::chaos::floating::Watcher;
use crate::history::At;
use crate::simulation::control;

pub(super) struct Injector {
    pub(super) draw: Draw,
    pub(super) way: Way,
    /// A simulation needs none.
    pub(super) watcher: Option<Watcher>,
    /// The drawn node, which is known before any mail is sent.
    pub(super) node: OnceLock<u8>,
    is_on: AtomicBool,
    start: Instant,
    history: Mutex<History>,
    trace: File,
}

impl Injector {
    pub(super) fn new(
        draw: Draw,
        way: Way,
        watcher: Option<Watcher>,
        start: Instant,
        trace: File,
    ) -> Self {
        let (node, is_on, history) = (OnceLock::new(), AtomicBool::new(false), Mutex::default());
        Self { draw, way, watcher, node, is_on, start, history, trace }
    }

    pub(super) fn now(&self) -> At {
        self.start.elapsed()
    }

    pub(super) fn note(&self, text: &str) {
        let line = format!("{} {:.2?} {text}\n", Timestamp::now(), self.now());
        // The trace only helps to diagnose a failure, so its own errors are ignored.
        let _ = (&self.trace).write_all(line.as_bytes());
    }

    pub(super) fn history<T>(&self, work: impl FnOnce(&mut History) -> T) -> T {
        work(&mut self.history.lock().expect("the lock is not poisoned"))
    }

    /// Changes a message of the history. Other mail, such as a DSN, is ignored.
    pub(super) fn update(&self, number: Option<usize>, change: impl FnOnce(&mut Message)) {
        let Some(number) = number else { return };
        self.history(|history| {
            if let Some(message) = history.messages.get_mut(&number) {
                change(message);
            }
        });
    }

    pub(super) fn switch(&self, is_on: bool) {
        self.note(if is_on { "the fault is on" } else { "the fault is off" });
        self.is_on.store(is_on, Ordering::SeqCst);
    }

    pub(super) fn sender(&self, source: IpAddr) -> Option<u8> {
        node_of(source).or_else(|| self.owner(source))
    }

    /// The node that has a floating address.
    pub(super) fn owner(&self, address: IpAddr) -> Option<u8> {
        match &self.watcher {
            Some(watcher) => watcher.owner(address),
            None => (0..NODES).find(|node| control::has_address(*node, address).unwrap_or(false)),
        }
    }

    /// Whether traffic from `source` for this receiver is on the faulty path.
    pub(super) fn is_faulty(&self, source: IpAddr, receiver: Option<u8>) -> bool {
        let is_receiver = receiver == Some(FAULTY_RECEIVER);
        let Some(&node) = self.node.get() else { return false };
        let is_node = self.sender(source) == Some(node);
        match (self.way, self.draw.extent) {
            (Way::Receiver, _) => is_receiver,
            (Way::Node, Extent::AllTraffic) => is_node,
            (Way::Node, Extent::ConfiguredSource) => is_node && source != default_source(node),
            (Way::Node, Extent::OneReceiver) => is_node && is_receiver,
        }
    }

    /// What happens now to traffic on the faulty path that has reached `stage`.
    pub(super) fn hit(&self, stage: Stage) -> Option<Misbehaviour> {
        if stage != self.draw.stage || !self.is_on.load(Ordering::SeqCst) {
            return None;
        }
        self.record_hit();
        Some(self.draw.misbehaviour)
    }

    pub(super) fn record_hit(&self) {
        self.history(|history| history.first_hit = history.first_hit.or(Some(self.now())));
    }
}
