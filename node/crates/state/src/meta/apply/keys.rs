//! Keys of the meta group's state.

use std::net::SocketAddr;

use convoy_base::id::{GroupId, NodeId};

use crate::meta::model::Serial;
use crate::meta::throttle::Subject;

/// Name and authority.
pub(super) const IDENTITY: &[u8] = b"cluster/identity";
/// The number of the next member.
pub(super) const NEXT_NODE: &[u8] = b"cluster/next-node";
/// Formats that may be proposed.
pub(super) const LEVEL: &[u8] = b"cluster/level";
/// The replication factor, once it has been set.
pub(super) const REPLICATION_FACTOR: &[u8] = b"cluster/replication-factor";
/// Ticket secrets, all in one row.
pub(super) const TICKETS: &[u8] = b"cluster/tickets/";
/// Members.
pub(super) const MEMBERS: &[u8] = b"cluster/member/";
/// Join tokens.
pub(super) const TOKENS: &[u8] = b"cluster/token/";
/// Placements.
pub(super) const PLACES: &[u8] = b"cluster/place/";
/// Versions of the configuration.
pub(super) const VERSIONS: &[u8] = b"cluster/version/";
/// Hosts with broken TLS.
pub(super) const BROKEN: &[u8] = b"cluster/broken/";

/// Credentials of operators.
pub(super) const PASSES: &[u8] = b"cluster/pass/";

pub(super) fn pass(serial: &Serial) -> Vec<u8> {
    [PASSES, &serial.0[..]].concat()
}

/// Words about restraints on queues.
pub(super) const WORDS: &[u8] = b"cluster/word/";

pub(super) fn word(subject: &Subject) -> Vec<u8> {
    let source = subject.source.map(|address| address.to_string()).unwrap_or_default();
    [WORDS, source.as_bytes(), b"/", subject.queues.as_bytes()].concat()
}

/// MTA-STS policies.
pub(super) const STS: &[u8] = b"cluster/sts/";
/// Counts of TLS reports.
pub(super) const TLS_DAYS: &[u8] = b"cluster/tls-day/";
/// The last batch of counts of each node.
const TLS_MARKS: &[u8] = b"cluster/tls-mark/";

pub(super) fn sts(domain: &str) -> Vec<u8> {
    [STS, domain.as_bytes()].concat()
}

/// What was counted towards a domain on a day.
pub fn tls_day(day: u32, domain: &str) -> Vec<u8> {
    [TLS_DAYS, &day.to_be_bytes(), domain.as_bytes()].concat()
}

/// The end of the rows of all days.
pub fn tls_days_end() -> Vec<u8> {
    [TLS_DAYS, &[0xff; 5]].concat()
}

pub(super) fn tls_mark(node: NodeId) -> Vec<u8> {
    [TLS_MARKS, &node.0.to_be_bytes()].concat()
}

/// How far cold virtual MTAs are.
pub(super) const WARM_UPS: &[u8] = b"cluster/warm-up/";
/// What is known of them together.
pub(super) const WARM_UP_TALLY: &[u8] = b"cluster/warm-up-tally";

/// How far a cold virtual MTA is with a domain, which has no slash.
pub(super) fn warm_up(domain: &str, vmta: &str) -> Vec<u8> {
    [WARM_UPS, domain.as_bytes(), b"/", vmta.as_bytes()].concat()
}

/// Where the rows of all of them begin, and where they end.
pub fn warm_ups() -> (Vec<u8>, Vec<u8>) {
    (WARM_UPS.to_vec(), [WARM_UPS, &[0xff]].concat())
}

pub(super) fn member(node: NodeId) -> Vec<u8> {
    [MEMBERS, &node.0.to_be_bytes()].concat()
}

pub(super) fn token(hash: &[u8]) -> Vec<u8> {
    [TOKENS, hash].concat()
}

pub(super) fn place(group: GroupId) -> Vec<u8> {
    [PLACES, &group.0.to_be_bytes()].concat()
}

/// A version of the configuration with its text.
pub fn version_row(version: u64) -> Vec<u8> {
    [VERSIONS, &version.to_be_bytes()].concat()
}

pub(super) fn ticket(from: u64) -> Vec<u8> {
    [TICKETS, &from.to_be_bytes()].concat()
}

pub(super) fn broken(host: SocketAddr, verifies: bool) -> Vec<u8> {
    [BROKEN, host.to_string().as_bytes(), if verifies { b"+" } else { b"-" }].concat()
}

/// The group in a key of a placement.
pub(super) fn group_of(key: &[u8]) -> Option<GroupId> {
    let number = key.strip_prefix(PLACES)?;
    Some(GroupId(u32::from_be_bytes(number.try_into().ok()?)))
}

/// The hash in a key of a token.
pub(super) fn hash_of(key: &[u8]) -> Option<[u8; 32]> {
    key.strip_prefix(TOKENS)?.try_into().ok()
}
