//! Detects a name server that denies names which exist, as an internal-only or filtering one does.
//!
//! A denial can bounce mail, so the server is then asked for `com.`, which exists on the Internet.
//! A cache may still have that name, and a closed network lacks it, so the server is also asked
//! for the domains that recently had MX records.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use hickory_resolver::proto::op::{Message, Query};
use hickory_resolver::proto::rr::{Name, RecordType};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::hickory::wire;

/// The number of domains that are remembered.
const KNOWN_MAX: usize = 5;
/// The time that a server has for each query of a check.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server that has only failed to resolve `com.` is not asked for it again.
const FAILURE_MEMORY: Duration = Duration::from_secs(60);

/// The domains that most recently had MX records, on any server.
#[derive(Default)]
pub(super) struct KnownDomains(Mutex<VecDeque<Name>>);

impl KnownDomains {
    /// Remembers the queried domain if the response has MX records.
    pub(super) fn note(&self, question: &Query, response: &Message) {
        if response.answers.iter().any(|record| record.record_type() == RecordType::MX) {
            let mut names = self.0.lock();
            names.retain(|name| name != question.name());
            names.push_front(question.name().clone());
            names.truncate(KNOWN_MAX);
        }
    }

    /// Whether a denial for this type needs a check. Types that cannot bounce mail are checked only
    /// while the server is distrusted, because they are denied often. A node that has never seen an
    /// MX record may be in a closed network without any, and needs the other denials as they are.
    pub(super) fn needs_check(&self, kind: RecordType, is_distrusted: bool) -> bool {
        let is_address = matches!(kind, RecordType::A | RecordType::AAAA);
        kind == RecordType::MX || ((is_address || is_distrusted) && !self.0.lock().is_empty())
    }

    /// Asks a server for the domains. If it resolves `com.`, one that exists is enough.
    async fn ask_again(&self, server: SocketAddr, public: Answer) -> Vec<Answer> {
        let (names, mut answers) = (self.0.lock().clone(), Vec::new());
        for name in names {
            let answer = ask(server, name, RecordType::MX).await;
            if answer == Answer::Exists && public == Answer::Exists {
                return vec![answer];
            }
            answers.push(answer);
        }
        answers
    }
}

/// What a server says about a name that should exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Exists,
    /// A denial that is authoritative or cites a zone.
    DeniedByZone,
    /// A denial that does neither.
    Denied,
    Failed,
}

/// Whether the denials of one server can be believed.
#[derive(Default)]
pub(super) struct Credibility {
    is_lost: AtomicBool,
    /// The number of checks that have begun.
    begun: AtomicU64,
    /// Held during a check.
    history: tokio::sync::Mutex<History>,
}

#[derive(Default)]
struct History {
    /// The number of the last check that has ended, from 1.
    ended: u64,
    /// Whether the server has ever resolved `com.`.
    has_internet: bool,
    /// When the query for `com.` last failed.
    failed_at: Option<Instant>,
}

impl History {
    async fn ask_for_com(&mut self, server: SocketAddr) -> Answer {
        let is_recent = |at| monotonic().saturating_duration_since(at) < FAILURE_MEMORY;
        if !self.has_internet && self.failed_at.is_some_and(is_recent) {
            return Answer::Failed;
        }
        let com = Name::from_ascii("com.").expect("the name is valid");
        let answer = ask(server, com, RecordType::NS).await;
        self.has_internet |= answer == Answer::Exists;
        self.failed_at = (answer == Answer::Failed).then(monotonic);
        answer
    }
}

impl Credibility {
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::SeqCst)
    }

    /// Whether a denial that has just arrived can be believed. Concurrent callers share a check,
    /// but only one that begins after their denials.
    pub(super) async fn check(&self, server: SocketAddr, known: &KnownDomains) -> bool {
        let begun = self.begun.load(Ordering::SeqCst);
        let mut history = self.history.lock().await;
        if history.ended > begun {
            return !self.is_lost();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let public = history.ask_for_com(server).await;
        let is_credible = (public == Answer::Exists || !history.has_internet)
            && serves_known_domains(public, &known.ask_again(server, public).await);
        history.ended = number;
        match (self.is_lost.swap(!is_credible, Ordering::SeqCst), is_credible) {
            (false, false) => warn!(
                "name server {server} denies names that exist: mail that depends on its denials \
                 is deferred"
            ),
            (true, true) => info!("name server {server} resolves existing names again"),
            (false, true) | (true, false) => {}
        }
        is_credible
    }
}

/// Whether a server is working, given its answers for `com.` and for the known domains. One domain
/// may really have been deleted.
fn serves_known_domains(public: Answer, known: &[Answer]) -> bool {
    let count = |wanted: Answer| known.iter().filter(|answer| **answer == wanted).count();
    let existing = count(Answer::Exists);
    let denied = count(Answer::Denied) + count(Answer::DeniedByZone);
    denied <= existing.max(1) && (existing > 0 || public != Answer::Denied)
}

/// Queries a server without any cache.
async fn ask(server: SocketAddr, name: Name, kind: RecordType) -> Answer {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(name, kind));
    let Ok(Ok(response)) = timeout(QUERY_TIMEOUT, wire::exchange(server, &query)).await else {
        return Answer::Failed;
    };
    if wire::is_failure(&response) {
        Answer::Failed
    } else if !response.answers.is_empty() {
        Answer::Exists
    } else if response.metadata.authoritative || !response.authorities.is_empty() {
        Answer::DeniedByZone
    } else {
        Answer::Denied
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{Denied, DeniedByZone, Exists, Failed};
    use super::serves_known_domains;

    #[test]
    fn a_server_is_judged_by_the_domains_that_it_had() {
        for (public, known, expected) in [
            (DeniedByZone, &[][..], true),
            (Failed, &[], true),
            (Exists, &[Denied], true),
            (Exists, &[Denied, DeniedByZone], false),
            (Denied, &[], false),
            (Denied, &[Exists], true),
            (Denied, &[Denied], false),
            (DeniedByZone, &[DeniedByZone], true),
            (DeniedByZone, &[DeniedByZone, DeniedByZone], false),
            (DeniedByZone, &[Exists, Denied, Denied], false),
            (DeniedByZone, &[Exists, Exists, Denied, Denied], true),
            (Failed, &[Failed, Failed], true),
        ] {
            assert_eq!(serves_known_domains(public, known), expected, "{public:?} {known:?}");
        }
    }
}
