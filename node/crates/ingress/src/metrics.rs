//! Inbound traffic counters, reported to operators.

use std::sync::atomic::{AtomicU64, Ordering};

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_message::TlsStats;

/// Inbound counters since the node started. The admin service reads them through the runtime.
#[derive(Debug, Default)]
pub struct Counters {
    connections: AtomicU64,
    top_connections: AtomicU64,
    accepted_connections: AtomicU64,
    refused_connections: AtomicU64,
    messages: AtomicU64,
    recipients: AtomicU64,
    bytes: AtomicU64,
    tls: Mutex<TlsStats>,
}

/// A snapshot of the inbound counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IngressStats {
    /// Open connections.
    pub connections: u64,
    /// Peak number of simultaneous connections.
    pub top_connections: u64,
    /// Connections accepted.
    pub accepted_connections: u64,
    /// Connections refused because no permit was available.
    pub refused_connections: u64,
    /// Messages accepted.
    pub messages: u64,
    /// Recipients of the accepted messages.
    pub recipients: u64,
    /// Total stored size of the accepted messages.
    pub bytes: u64,
}

impl Counters {
    /// Returns a snapshot of all counters. They are read one by one, so the snapshot is not atomic.
    #[must_use]
    pub fn figures(&self) -> IngressStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        IngressStats {
            connections: read(&self.connections),
            top_connections: read(&self.top_connections),
            accepted_connections: read(&self.accepted_connections),
            refused_connections: read(&self.refused_connections),
            messages: read(&self.messages),
            recipients: read(&self.recipients),
            bytes: read(&self.bytes),
        }
    }

    /// Statistics of TLS handshakes with clients. They are never reset.
    #[must_use]
    pub fn tls(&self) -> TlsStats {
        self.tls.lock().clone()
    }

    /// Resets the peak connection count to the number of currently open connections.
    pub fn reset_top(&self) {
        self.top_connections.store(self.connections.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Resets totals and peaks (`mtactl reset counters`). The count of open connections is kept.
    pub fn reset(&self) {
        self.top_connections.store(self.connections.load(Ordering::Relaxed), Ordering::Relaxed);
        let sums = [
            &self.accepted_connections,
            &self.refused_connections,
            &self.messages,
            &self.recipients,
            &self.bytes,
        ];
        for sum in sums {
            sum.store(0, Ordering::Relaxed);
        }
    }

    /// Counts a connection that was refused before it was counted as open.
    pub(crate) fn refuse_connection(&self) {
        self.refused_connections.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a connection as open and returns true, or counts it as refused if `max` are already
    /// open.
    pub(crate) fn open_connection(&self, max: u64) -> bool {
        let opened = self
            .connections
            .try_update(Ordering::AcqRel, Ordering::Acquire, |n| (n < max).then_some(n + 1));
        match opened {
            Ok(before) => {
                self.top_connections.fetch_max(before + 1, Ordering::Relaxed);
                self.accepted_connections.fetch_add(1, Ordering::Relaxed);
                true
            }
            Err(_) => {
                self.refused_connections.fetch_add(1, Ordering::Relaxed);
                false
            }
        }
    }

    /// Counts a connection that has got one of `max` slots. Its predecessor in the slot may be
    /// counted for a moment longer, which must not raise the peak.
    pub(crate) fn count_connection(&self, max: u64) {
        let before = self.connections.fetch_add(1, Ordering::AcqRel);
        self.top_connections.fetch_max(max.min(before + 1), Ordering::Relaxed);
        self.accepted_connections.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn close_connection(&self) {
        self.connections.fetch_sub(1, Ordering::AcqRel);
    }

    /// Counts a successful TLS handshake.
    pub(crate) fn record_handshake(&self, protocol: &str, cipher: &str, resumed: bool) {
        let mut tls = self.tls.lock();
        tls.encrypted += 1;
        tls.resumed += u64::from(resumed);
        tls.protocols.add(protocol, 1);
        tls.ciphers.add(cipher, 1);
    }

    /// Counts a failed TLS handshake.
    pub(crate) fn record_handshake_failure(&self, kind: &str, why: &str) {
        let mut tls = self.tls.lock();
        tls.failed += 1;
        tls.fail(kind, Timestamp::now(), why);
    }

    pub(crate) fn record_message(&self, recipients: usize, size_bytes: u64) {
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.recipients.fetch_add(recipients as u64, Ordering::Relaxed);
        self.bytes.fetch_add(size_bytes, Ordering::Relaxed);
    }
}
