//! The key layout of the meta group's state.

use std::net::{IpAddr, SocketAddr};

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::objects::{Diversion, ObjectKind};

use crate::meta::model::{Serial, octets};
pub(crate) use crate::meta::suppression::hashed::RECIPIENT_SECRETS;
use crate::meta::throttle::ThrottleTarget;

/// The key of the pause rules.
pub(super) const SWITCHES: &[u8] = b"switches";
/// The key of the cluster's id and CA.
pub(super) const IDENTITY: &[u8] = b"cluster/identity";
/// The key of the next node id.
pub(super) const NEXT_NODE: &[u8] = b"cluster/next-node";
/// The key of the cluster format version.
pub(super) const LEVEL: &[u8] = b"cluster/level";
/// The key of the replication factor, present once it has been set.
pub(super) const REPLICATION_FACTOR: &[u8] = b"cluster/replication-factor";
/// The key of the state of ACME.
pub(super) const ACME: &[u8] = b"cluster/acme";
/// The key prefix of session ticket secrets.
pub(super) const TICKETS: &[u8] = b"cluster/tickets/";
/// The key prefix of members.
pub(super) const MEMBERS: &[u8] = b"cluster/member/";
/// The key prefix of join tokens.
pub(super) const TOKENS: &[u8] = b"cluster/token/";
/// The key prefix of group placements.
pub(super) const PLACEMENTS: &[u8] = b"cluster/place/";
/// The key prefix of configuration versions.
pub(super) const VERSIONS: &[u8] = b"cluster/version/";
/// The key prefixes of the manifests of large versions, of their parts, and of the parts' sizes.
pub(super) const MANIFESTS: &[u8] = b"cluster/manifest/";
pub(super) const PARTS: &[u8] = b"cluster/part/";
pub(super) const PART_SIZES: &[u8] = b"cluster/part-size/";
/// The key prefix of hosts with broken TLS.
pub(super) const BROKEN: &[u8] = b"cluster/broken/";

/// The key prefix of operator certificates.
pub(super) const OPERATOR_CERTS: &[u8] = b"cluster/pass/";

pub(super) fn operator_cert(serial: &Serial) -> Vec<u8> {
    [OPERATOR_CERTS, &serial.0[..]].concat()
}

/// The key prefix of throttle settings (back-off modes and disabled source addresses).
pub(super) const THROTTLES: &[u8] = b"cluster/word/";

pub(super) fn throttle(subject: &ThrottleTarget) -> Vec<u8> {
    let source = subject.source.map(|address| address.to_string()).unwrap_or_default();
    [THROTTLES, source.as_bytes(), b"/", subject.queues.as_bytes()].concat()
}

/// The key prefix of the diversions of pools.
pub(super) const DIVERSIONS: &[u8] = b"cluster/diversion/";

/// A provider contains no slash, so these keys are unique.
pub(super) fn diversion(diversion: &Diversion) -> Vec<u8> {
    [DIVERSIONS, diversion.provider.as_bytes(), b"/", diversion.pool.as_bytes()].concat()
}

/// The key of the silences and the record of sent notifications.
pub(super) const NOTIFICATIONS: &[u8] = b"cluster/notifications";
/// The key prefix of the waves of refusals.
pub(super) const WAVES: &[u8] = b"cluster/wave/";
/// The key of the last id that a wave was given.
pub(super) const LAST_WAVE: &[u8] = b"cluster/last-wave";

pub(super) fn wave(id: u64) -> Vec<u8> {
    [WAVES, &id.to_be_bytes()].concat()
}

/// The key prefix of the assignments of floating addresses.
pub(super) const ASSIGNMENTS: &[u8] = b"cluster/floating/";
/// The key of the log index of the last change of those assignments.
pub(super) const ASSIGNMENTS_APPLIED: &[u8] = b"cluster/floating-applied";

pub(super) fn assignment(address: IpAddr) -> Vec<u8> {
    [ASSIGNMENTS, &octets(address)].concat()
}

/// The key prefix of MTA-STS policies.
pub(super) const STS: &[u8] = b"cluster/sts/";
/// The key prefix of TLS report counters.
pub(super) const TLS_DAYS: &[u8] = b"cluster/tls-day/";
/// The key prefix of each node's last sequence number for TLS report counts.
const TLS_MARKS: &[u8] = b"cluster/tls-mark/";

pub(super) fn sts(domain: &str) -> Vec<u8> {
    [STS, domain.as_bytes()].concat()
}

/// The key of the TLS report counters for a day and domain.
pub fn tls_day(day: u32, domain: &str) -> Vec<u8> {
    [TLS_DAYS, &day.to_be_bytes(), domain.as_bytes()].concat()
}

/// A key that sorts after all TLS report counters.
pub fn tls_days_end() -> Vec<u8> {
    [TLS_DAYS, &[0xff; 5]].concat()
}

pub(super) fn tls_mark(node: NodeId) -> Vec<u8> {
    [TLS_MARKS, &node.0.to_be_bytes()].concat()
}

/// The key prefix of warm-up counters.
pub(super) const WARM_UPS: &[u8] = b"cluster/warm-up/";
/// The key of the summary of all warm-up counters: how many there are, and the day on which unused
/// counters were last deleted.
pub(super) const WARM_UP_TALLY: &[u8] = b"cluster/warm-up-tally";
/// The key of the log index at which the day of a warm-up was last set.
pub(super) const WARM_UP_SET_AT: &[u8] = b"cluster/warm-up-set-at";

/// The key of the warm-up counter for a domain and a cold virtual MTA. A domain contains no slash,
/// so the key is unambiguous.
pub(super) fn warm_up(domain: &str, vmta: &str) -> Vec<u8> {
    [WARM_UPS, domain.as_bytes(), b"/", vmta.as_bytes()].concat()
}

/// The key range of all warm-up counters.
pub fn warm_ups() -> (Vec<u8>, Vec<u8>) {
    (WARM_UPS.to_vec(), [WARM_UPS, &[0xff]].concat())
}

/// The key prefix of tenants, users, API keys and DKIM keys.
pub(super) const OBJECTS: &[u8] = b"objects/";
/// The key of the log index of the last command for objects or suppression lists.
pub(super) const OBJECTS_APPLIED: &[u8] = b"cluster/objects-applied";

/// The key of an object. Tenants sort first.
pub(super) fn object(kind: ObjectKind, name: &str) -> Vec<u8> {
    [OBJECTS, &[kind as u8], name.as_bytes()].concat()
}

/// The key prefix of the options of tenants and users.
pub(super) const OPTIONS: &[u8] = b"options/";

pub(super) fn options(kind: ObjectKind, name: &str) -> Vec<u8> {
    [OPTIONS, &[kind as u8], name.as_bytes()].concat()
}

pub(super) fn member(node: NodeId) -> Vec<u8> {
    [MEMBERS, &node.0.to_be_bytes()].concat()
}

pub(super) fn token(hash: &[u8]) -> Vec<u8> {
    [TOKENS, hash].concat()
}

pub(super) fn place(group: GroupId) -> Vec<u8> {
    [PLACEMENTS, &group.0.to_be_bytes()].concat()
}

/// The key of a configuration version, whose row includes the files unless it has a manifest.
pub(super) fn version_row(version: u64) -> Vec<u8> {
    [VERSIONS, &version.to_be_bytes()].concat()
}

pub(super) fn manifest(version: u64) -> Vec<u8> {
    [MANIFESTS, &version.to_be_bytes()].concat()
}

pub(super) fn ticket(from: u64) -> Vec<u8> {
    [TICKETS, &from.to_be_bytes()].concat()
}

pub(super) fn broken(host: SocketAddr, verifies: bool) -> Vec<u8> {
    [BROKEN, host.to_string().as_bytes(), if verifies { b"+" } else { b"-" }].concat()
}

/// Extracts the group from a placement key.
pub(super) fn group_of(key: &[u8]) -> Option<GroupId> {
    let number = key.strip_prefix(PLACEMENTS)?;
    Some(GroupId(u32::from_be_bytes(number.try_into().ok()?)))
}

/// Extracts the hash from a join token key.
pub(super) fn hash_of(key: &[u8]) -> Option<[u8; 32]> {
    key.strip_prefix(TOKENS)?.try_into().ok()
}
