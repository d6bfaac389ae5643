//! Decides which hosts get a post-quantum key share in the first ClientHello.
//!
//! The share makes the ClientHello larger than one packet, and some servers and firewalls then hang
//! or close the connection. A host with which it has failed gets a smaller one for a while.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use convoy_base::serial::Mutex;
use convoy_config::settings::ClientTls;

use crate::bounded_map::BoundedMap;

/// How long a handshake with the share may take before one without it is tried.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a host gets no share after a handshake with one has failed. It outlasts the usual retry
/// intervals, because a host may refuse an immediate second connection.
const SUSPENSION: Duration = Duration::from_hours(24);

/// The settings for the smaller ClientHello, if `tls` sends a share and allows another group.
fn without_share(tls: &ClientTls) -> Option<ClientTls> {
    tls.groups.first().filter(|first| tls.versions.v1_3 && first.is_post_quantum())?;
    let groups: Vec<_> = tls.groups.iter().copied().filter(|it| !it.is_post_quantum()).collect();
    (!groups.is_empty()).then(|| ClientTls { groups, ..tls.clone() })
}

/// When a handshake with the share last failed, by host name.
#[derive(Default)]
pub(crate) struct PostQuantum(Mutex<BoundedMap<String, Instant>>);

impl PostQuantum {
    /// The settings for a handshake with `host`, and whether a smaller ClientHello remains to be tried.
    pub(crate) fn settings<'a>(
        &self,
        tls: &'a ClientTls,
        host: &str,
        now: Instant,
    ) -> (Cow<'a, ClientTls>, bool) {
        match without_share(tls) {
            Some(smaller) if !self.suits(host, now) => (Cow::Owned(smaller), false),
            smaller => (Cow::Borrowed(tls), smaller.is_some()),
        }
    }

    fn suits(&self, host: &str, now: Instant) -> bool {
        self.0.lock().get(host).is_none_or(|at| now >= *at + SUSPENSION)
    }

    /// Records that a handshake with the share has failed. The next one with `host` omits it.
    pub(crate) fn failed(&self, host: &str, now: Instant) {
        self.0.lock().insert(host.to_owned(), now);
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use convoy_config::Config;

    use super::*;

    #[test]
    fn the_smaller_hello_has_the_other_configured_groups() {
        for (line, expected) in [
            ("", Some("P-384 X25519 P-256 P-521")),
            ("smtp-tls-groups SecP256r1MLKEM768:X25519:X25519MLKEM768", Some("X25519")),
            ("smtp-tls-groups X25519MLKEM768", None),
            ("smtp-tls-groups X25519:X25519MLKEM768", None),
            ("smtp-tls-allow-tlsv1.3 no", None),
        ] {
            let config = Config::from_text(&format!("<domain *>\n{line}\n</domain>\n")).unwrap();
            let smaller = without_share(&config.queue("x.example", "{default}").tls);
            let names = smaller.map(|it| Vec::from_iter(it.groups.iter().map(|it| it.name())));
            assert_eq!(names.map(|it| it.join(" ")).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn a_failure_suspends_the_share_for_one_host_and_one_day() {
        let (choice, now) = (PostQuantum::default(), monotonic());
        choice.failed("a.example", now);
        assert!(!choice.suits("a.example", now + SUSPENSION / 2));
        assert!(choice.suits("b.example", now) && choice.suits("a.example", now + SUSPENSION));
    }
}
