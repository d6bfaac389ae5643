//! Outbound TLS statistics, per domain and in total.
//!
//! While a session is being opened, its TLS events are collected in `TlsObservation` and then
//! counted once at the end.

mod window;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_message::{RecentTlsStats, TlsIncompatibility, TlsStats};
use convoy_tls::connector::Established;
use convoy_tls::policy::{Event, Step};

use self::window::Window;

/// Maximum number of failures counted per attempt at a host. An attempt uses up to two connections,
/// plus one for each broken tunnel.
const FAILURES_MAX: usize = 8;

/// The TLS events of one attempt at a host.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsObservation {
    /// The counts of the current connection's handshake, if it has succeeded.
    encrypted: Option<Box<TlsStats>>,
    clear: &'static str,
    failures: Vec<(&'static str, String)>,
    /// Why the current connection's handshake failed, if the server's TLS is incompatible.
    pub(crate) incompatibility: Option<TlsIncompatibility>,
}

impl TlsObservation {
    /// Starts a new connection, discarding the handshake of a previous one that broke or fell back
    /// to plaintext.
    pub(crate) fn connecting(&mut self) {
        self.encrypted = None;
        self.incompatibility = None;
    }

    /// Records a successful handshake.
    pub(crate) fn encrypted(&mut self, established: &Established) {
        let Established { info, group, verdict, resumed, .. } = established;
        let mut stats =
            TlsStats { encrypted: 1, resumed: (*resumed).into(), ..TlsStats::default() };
        stats.protocols.add(&info.protocol, 1);
        stats.ciphers.add(&info.cipher, 1);
        // A resumed TLS 1.2 session has no key exchange.
        stats.groups.add(if group.is_empty() { "none" } else { group }, 1);
        stats.verdicts.add(&verdict.to_string(), 1);
        self.encrypted = Some(Box::new(stats));
    }

    /// Records a TLS failure of the given kind, with details in `why`.
    pub(crate) fn failed(&mut self, kind: &'static str, why: &str) {
        if self.failures.len() < FAILURES_MAX {
            self.failures.push((kind, why.to_owned()));
        }
    }

    /// Records the reason why the session, if it is opened, uses plaintext.
    pub(crate) const fn plaintext(&mut self, reason: &'static str) {
        self.clear = reason;
    }

    /// Records a TLS policy decision. `why` gives details of a failure.
    pub(crate) fn decided(&mut self, event: Event, step: Step, why: &str) {
        let left = matches!(step, Step::Leave(_));
        match event {
            Event::NotOffered if left => self.failed("STARTTLS not offered", why),
            Event::Offered | Event::NotOffered => {}
            Event::Refused => self.failed("STARTTLS refused", why),
            Event::HandshakeFailed => {
                // The handshake may have seemed to succeed earlier.
                self.encrypted = None;
                let cause = self.incompatibility.map(TlsIncompatibility::label);
                self.failed(cause.unwrap_or("handshake failed"), why);
            }
            Event::Unverified(_) => self.failed("certificate not verified", why),
            Event::Secured(_) if left => self.failed("certificate not verified", why),
            Event::Secured(_) => {}
        }
        if let Step::ClearHere(clear) | Step::ClearOnNewConnection(clear) = step {
            self.plaintext(clear.reason());
        }
    }

    /// The counts for this attempt. `is_open` says whether a session was opened.
    fn to_stats(&self, is_open: bool, now: Timestamp) -> TlsStats {
        let mut stats = self.encrypted.as_deref().cloned().unwrap_or_default();
        for (kind, reason) in &self.failures {
            stats.fail(kind, now, reason);
        }
        match &self.encrypted {
            Some(_) => {}
            None if is_open => {
                stats.clear = 1;
                stats.clear_reasons.add(self.clear, 1);
            }
            None => stats.failed = u64::from(!self.failures.is_empty()),
        }
        stats
    }
}

/// The outbound TLS statistics of this node.
#[derive(Default)]
pub(crate) struct OutboundTlsStats {
    window: Mutex<Window>,
}

impl OutboundTlsStats {
    /// Counts a finished attempt at a host of `domain`, whether or not it opened a session.
    pub(crate) fn opened(&self, domain: &str, observed: &TlsObservation, is_open: bool) {
        let stats = observed.to_stats(is_open, Timestamp::now());
        self.window.lock().add(monotonic(), domain, &stats);
    }

    /// The statistics for the last hour.
    pub(crate) fn last_hour(&self) -> RecentTlsStats {
        self.window.lock().last_hour(monotonic())
    }

    /// The statistics since startup.
    pub(crate) fn since_start(&self) -> TlsStats {
        self.window.lock().since_start().clone()
    }
}

#[cfg(test)]
mod tests {
    use convoy_message::{Status, TlsInfo};
    use convoy_tls::connector::verify::Verdict;
    use convoy_tls::policy::{HandshakeResult, PlaintextReason, SkipHost, VerifyFailure};

    use super::*;

    fn established(resumed: bool) -> Established {
        let protocol = "TLSv1.2".to_owned();
        let cipher = "ECDHE-RSA-AES128-GCM-SHA256".to_owned();
        Established {
            info: TlsInfo { protocol, cipher },
            bits: 128,
            group: if resumed { "" } else { "X25519" },
            verdict: Verdict::Trusted,
            fault: None,
            seen: HandshakeResult::Unverified(VerifyFailure::WrongName),
            record: None,
            summary: String::new(),
            certificate: String::new(),
            resumed,
        }
    }

    const LEFT: Step =
        Step::Leave(SkipHost { bounces: false, status: Status(4, 7, 5), reason: "", held: "" });

    /// Formats the counts `encrypted resumed clear failed`, then the plaintext reasons and the
    /// failure kinds.
    fn line(stats: &TlsStats) -> String {
        let names: Vec<_> = stats.clear_reasons.iter().map(|(name, _)| name).collect();
        let kinds: Vec<_> = stats.failures.iter().map(|(kind, _)| kind.as_str()).collect();
        let TlsStats { encrypted, resumed, clear, failed, .. } = stats;
        format!("{encrypted}{resumed}{clear}{failed} {} {}", names.join(","), kinds.join(","))
    }

    #[test]
    fn every_connection_attempt_is_counted_once() {
        let check = |events: &[(Event, Step)], is_open: bool, expected: &str| {
            let mut observed = TlsObservation::default();
            for (event, step) in events {
                observed.decided(*event, *step, "why");
            }
            assert_eq!(line(&observed.to_stats(is_open, Timestamp(1))), expected, "{events:?}");
        };
        let start = (Event::Offered, Step::StartTls);
        let here = Step::ClearHere;
        check(&[(Event::NotOffered, here(PlaintextReason::NotOffered))], true, "0010 not offered ");
        check(&[(Event::NotOffered, LEFT)], false, "0001  STARTTLS not offered");
        check(&[(Event::Offered, here(PlaintextReason::Off))], true, "0010 switched off ");
        check(&[(Event::Offered, here(PlaintextReason::Remembered))], true, "0010 known to fail ");
        let clear = [start, (Event::Refused, here(PlaintextReason::Refused))];
        check(&clear, true, "0010 refused STARTTLS refused");
        let again = Step::ClearOnNewConnection(PlaintextReason::HandshakeFailed);
        let failed = [start, (Event::HandshakeFailed, again)];
        check(&failed, true, "0010 handshake failed handshake failed");
        check(&failed, false, "0001  handshake failed");
        let deferred = [start, (Event::Unverified(VerifyFailure::Expired), LEFT)];
        check(&deferred, false, "0001  certificate not verified");
        // An unreachable host is not counted in the TLS statistics.
        check(&[], false, "0000  ");
    }

    #[test]
    fn negotiated_tls_parameters_are_counted() {
        let mut observed = TlsObservation::default();
        observed.decided(Event::Offered, Step::StartTls, "");
        observed.encrypted(&established(false));
        // The handshake counts as encrypted even if the session fails afterwards.
        for is_open in [true, false] {
            let stats = observed.to_stats(is_open, Timestamp(1));
            assert_eq!(line(&stats), "1000  ");
            assert_eq!(stats.protocols.of("TLSv1.2"), 1);
            assert_eq!(stats.ciphers.of("ECDHE-RSA-AES128-GCM-SHA256"), 1);
            assert_eq!(stats.groups.of("X25519"), 1);
            assert_eq!(stats.verdicts.of("Trusted"), 1);
        }
        observed.encrypted(&established(true));
        let stats = observed.to_stats(true, Timestamp(1));
        assert_eq!((line(&stats).as_str(), stats.groups.of("none")), ("1100  ", 1));
    }
}
