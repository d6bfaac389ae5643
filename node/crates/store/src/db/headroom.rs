//! Admission of the writes that no client of this node has asked for: replicated entries,
//! snapshots and large generated messages.
//!
//! A replica without room refuses them and falls behind, and its leader keeps trying. It follows
//! the `meta` group longest, unless it has missed much of it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_proto::peer::AppendRequest;
use convoy_proto::peer::log_entry::Payload;
use prost::Message as _;
use tonic::Status;

use super::reserve::Usage;

/// How long a refusal is delayed. The leader sends megabytes with each attempt, and its own
/// back-off is short.
const REFUSAL_DELAY: Duration = Duration::from_secs(3);
/// How long the disk counts as exhausted after it last had no room for replicated mail.
const EXHAUSTED_FOR: Duration = Duration::from_secs(5);
/// Entries of `meta` that a replica has missed are a backlog if one request exceeds this size.
const META_BACKLOG_BYTES: u64 = 64 << 10;
/// An entry of `meta` is compressed, and its rows take about this many times its size.
const META_GROWTH: u64 = 4;

/// The step of the reserve down to which a write may go.
pub(crate) type Step = fn(&Usage) -> u64;

/// The room on the disk: the last measurement, less what has been admitted since. Everything is
/// admitted until the first measurement.
#[derive(Default)]
pub(crate) struct Headroom(Mutex<State>);

#[derive(Default)]
struct State {
    usage: Option<Usage>,
    /// The bytes admitted since the last measurement.
    admitted: u64,
    /// The bytes admitted before it, which may not have been written in time for it.
    carried: u64,
    /// The bytes of all [`Reservation`]s.
    reserved: u64,
    /// The bytes that a running step of blob garbage collection copies.
    copying: u64,
    /// Whether some group has no quorum with room, so that it needs this replica despite its disk.
    is_needed: bool,
    exhausted_at: Option<Instant>,
    /// The groups whose last snapshot did not fit, and when the next one may be tried.
    postponed: HashMap<GroupId, Instant>,
}

impl State {
    /// The disk space that the admitted writes and `bytes` more may take. Data is written twice: to
    /// the WAL, and to a file when its write buffer is flushed.
    const fn cost(&self, bytes: u64) -> u64 {
        2 * (self.carried + self.admitted + self.reserved + bytes)
    }

    fn has_room(&self, cost: u64, step: Step) -> bool {
        self.usage.as_ref().is_none_or(|usage| step(usage) > cost)
    }

    fn take(&mut self, bytes: u64, step: Step) -> bool {
        let fits = self.has_room(self.cost(bytes), step);
        if fits {
            self.admitted += bytes;
        }
        fits
    }
}

/// The room of a snapshot. What its installation writes stays reserved until this is dropped.
pub(super) struct Reservation {
    headroom: Arc<Headroom>,
    bytes: u64,
}

impl Reservation {
    pub(super) fn new(headroom: &Arc<Headroom>) -> Self {
        Self { headroom: Arc::clone(headroom), bytes: 0 }
    }

    /// Takes room for the bytes that are written `now`, and reserves room for those that are
    /// written `later`. Returns false, and takes nothing, unless both fit.
    pub(super) fn take(&mut self, now: usize, later: usize, step: Step) -> bool {
        let (now, later, mut state) = (now as u64, later as u64, self.headroom.0.lock());
        // A snapshot arrives fast enough to use up the room of a running garbage collection.
        let fits = state.has_room(state.cost(now + later) + state.copying, step);
        if fits {
            state.admitted += now;
            state.reserved += later;
            self.bytes += later;
        }
        fits
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.headroom.0.lock();
        state.reserved -= self.bytes;
        // The last measurement may not include what has just been written.
        state.admitted += self.bytes;
    }
}

impl Headroom {
    /// The disk space that admitted writes and garbage collection may still take.
    pub(super) fn promised(&self) -> u64 {
        let state = self.0.lock();
        state.cost(0) + state.copying
    }

    /// The disk space that is reserved for the installation of snapshots.
    pub(super) fn reserved(&self) -> u64 {
        2 * self.0.lock().reserved
    }

    /// Keeps snapshots from taking the room for `bytes` while garbage collection runs `copy`.
    pub(super) fn while_copying<T>(&self, bytes: u64, copy: impl FnOnce() -> T) -> T {
        self.0.lock().copying += bytes;
        let result = copy();
        self.0.lock().copying -= bytes;
        result
    }

    /// Whether garbage collection is copying bodies, after which there will be more room.
    pub(super) fn is_copying(&self) -> bool {
        self.0.lock().copying > 0
    }

    /// Records a measurement. If the committer is busy, `progress` is the bytes written since the
    /// last one: on a slow or hung disk, admitted entries wait through many measurements.
    pub(crate) fn measured(&self, usage: Usage, progress: Option<u64>, is_needed: bool) {
        let mut state = self.0.lock();
        let admitted = std::mem::take(&mut state.admitted);
        let waiting = progress.map_or(0, |bytes| (state.carried + admitted).saturating_sub(bytes));
        state.carried = waiting.max(admitted);
        (state.usage, state.is_needed) = (Some(usage), is_needed);
        if usage.for_replication() == 0 {
            state.exhausted_at = Some(monotonic());
        }
    }

    /// Whether the disk has recently had no room for replicated mail.
    pub(crate) fn is_exhausted(&self) -> bool {
        let at = self.0.lock().exhausted_at;
        at.is_some_and(|at| monotonic().saturating_duration_since(at) < EXHAUSTED_FOR)
    }

    /// Takes room for a write, or returns false.
    pub(crate) fn take(&self, bytes: usize, step: Step) -> bool {
        self.0.lock().take(bytes as u64, step)
    }

    /// Takes room for the entries of a request, or returns false.
    pub(crate) fn admits(&self, request: &AppendRequest) -> bool {
        let group = GroupId(request.group);
        let Some(last) = request.entries.last() else { return true };
        let mut payloads = request.entries.iter().map(|entry| &entry.payload);
        let has_mail =
            payloads.any(|one| matches!(one, Some(Payload::Normal(one)) if !one.bodies.is_empty()));
        // A replica that is far behind would use up the room for its snapshot and still not help.
        let is_current = last.id.map(|id| id.index) >= request.committed.map(|id| id.index);
        let mut state = self.0.lock();
        let is_urgent = (group.is_partition() && !has_mail) || (state.is_needed && is_current);
        let bytes = request.encoded_len() as u64;
        let fits = match group {
            GroupId::META if is_current || bytes <= META_BACKLOG_BYTES => {
                state.take(bytes * META_GROWTH, Usage::for_meta)
            }
            GroupId::META => state.take(bytes * META_GROWTH, Usage::for_snapshots),
            _ if is_urgent => state.take(bytes, Usage::for_finishing),
            _ => state.take(bytes, Usage::for_replication),
        };
        if !fits {
            state.exhausted_at = Some(monotonic());
        }
        fits
    }

    /// Whether a snapshot of the group may begin. Its size is not known in advance.
    pub(crate) fn admits_snapshot(&self, group: GroupId) -> bool {
        let mut state = self.0.lock();
        let is_postponed = state.postponed.get(&group).is_some_and(|until| *until > monotonic());
        !is_postponed && state.take(0, Usage::for_finishing)
    }

    /// Refuses the snapshots of a group for a while.
    pub(super) fn postpone_snapshots(&self, group: GroupId, pause: Duration) {
        self.0.lock().postponed.insert(group, monotonic() + pause);
    }
}

/// The reply to a request that was not admitted. Drop the request's stream first, so that it does
/// not block its connection.
pub(crate) async fn refusal() -> Status {
    tokio::time::sleep(REFUSAL_DELAY).await;
    Status::resource_exhausted("its disk is full")
}

#[cfg(test)]
mod tests {
    use convoy_proto::peer::LogEntry;
    use convoy_proto::peer::log_entry::Normal;
    use convoy_proto::storage::LogId;

    use super::*;

    const PARTITION: GroupId = GroupId::partition(0);

    fn headroom(free_mib: u64, is_needed: bool) -> Headroom {
        let headroom = Headroom::default();
        headroom.measured(Usage { free: free_mib << 20, ..Usage::default() }, None, is_needed);
        headroom
    }

    /// A request with entry 10.
    fn request(group: GroupId, body_bytes: Option<usize>, committed: u64) -> AppendRequest {
        let id = |index| Some(LogId { term: 1, index });
        let bodies = body_bytes.into_iter().map(|bytes| vec![0; bytes].into()).collect();
        let payload = Some(Payload::Normal(Normal { bodies, ..Normal::default() }));
        let entries = vec![LogEntry { id: id(10), payload }];
        AppendRequest { group: group.0, entries, committed: id(committed), ..Default::default() }
    }

    #[test]
    fn a_full_replica_refuses_mail_before_results_and_meta_last() {
        for (free_mib, is_needed, group, body, committed, expected) in [
            (16, false, PARTITION, Some(9), 9, true),
            (7, false, PARTITION, Some(9), 9, false),
            (7, false, GroupId::ACCOUNTING, None, 9, false),
            (7, false, PARTITION, None, 9, true),
            // A DSN that cannot be committed without this replica.
            (7, true, PARTITION, Some(9), 9, true),
            (7, true, GroupId::ACCOUNTING, None, 9, true),
            // A backlog that this replica has missed.
            (7, true, PARTITION, Some(9), 500, false),
            (1, true, PARTITION, None, 9, false),
            (2, false, GroupId::META, None, 9, true),
            (2, false, GroupId::META, None, 500, true),
            (1, false, GroupId::META, None, 9, false),
        ] {
            let found = headroom(free_mib, is_needed).admits(&request(group, body, committed));
            assert_eq!(found, expected, "{free_mib} {is_needed} {group} {body:?} {committed}");
        }
        let heartbeat = AppendRequest { group: PARTITION.0, ..AppendRequest::default() };
        assert!(headroom(0, false).admits(&heartbeat));
    }

    #[test]
    fn a_missed_import_stops_before_it_takes_the_room_for_results() {
        let mut import = request(GroupId::META, None, 500);
        let normal = Normal { payload: vec![0; 1 << 20].into(), ..Normal::default() };
        import.entries[0].payload = Some(Payload::Normal(normal));
        let headroom = headroom(30, false);
        assert_eq!([(); 3].map(|()| headroom.admits(&import)), [true, true, false]);
        assert!(headroom.is_exhausted() && headroom.admits(&request(PARTITION, None, 9)));
    }

    #[test]
    fn a_snapshot_of_meta_needs_room() {
        let admits = |free_mib| headroom(free_mib, false).admits_snapshot(GroupId::META);
        assert_eq!([1, 7].map(admits), [false, true]);
    }

    #[test]
    fn entries_between_two_measurements_are_deducted() {
        let (headroom, mail) = (headroom(22, false), request(PARTITION, Some(1 << 20), 9));
        assert!((0..3).all(|_| headroom.admits(&mail)) && !headroom.is_exhausted());
        assert!(!headroom.admits(&mail) && headroom.is_exhausted());
    }

    #[test]
    fn entries_that_wait_for_a_hung_disk_stay_deducted() {
        let (headroom, mail) = (headroom(22, false), request(PARTITION, Some(1 << 20), 9));
        let admits_after = |progress| {
            headroom.measured(Usage { free: 22 << 20, ..Usage::default() }, progress, false);
            headroom.admits(&mail)
        };
        assert_eq!([Some(0); 5].map(admits_after), [true, true, true, false, false]);
        assert!(admits_after(Some(2 << 20)));
    }

    #[test]
    fn the_room_for_an_installation_stays_deducted_until_it_is_measured() {
        let headroom = Arc::new(headroom(22, false));
        let promised_after = |measurements| {
            for _ in 0..measurements {
                headroom.measured(Usage { free: 22 << 20, ..Usage::default() }, None, false);
            }
            headroom.promised() >> 20
        };
        let mut snapshot = Reservation::new(&headroom);
        assert!(!snapshot.take(4 << 20, 4 << 20, Usage::for_snapshots));
        assert!(snapshot.take(3 << 20, 3 << 20, Usage::for_snapshots));
        assert_eq!([0, 5].map(promised_after), [12, 6]);
        assert!(!headroom.admits(&request(PARTITION, Some(1 << 20), 9)));
        drop(snapshot);
        assert_eq!([0, 1, 1].map(promised_after), [6, 6, 0]);
    }

    #[test]
    fn garbage_collection_holds_back_snapshots_but_no_entries() {
        let headroom = Arc::new(headroom(22, false));
        let mut snapshot = Reservation::new(&headroom);
        headroom.while_copying(12 << 20, || {
            assert!(!snapshot.take(1 << 20, 0, Usage::for_snapshots));
            assert!(headroom.admits(&request(PARTITION, Some(1 << 20), 9)));
        });
        assert!(snapshot.take(1 << 20, 0, Usage::for_snapshots));
    }

    #[test]
    fn a_snapshot_that_did_not_fit_postpones_only_its_group() {
        let headroom = headroom(7, false);
        headroom.postpone_snapshots(PARTITION, Duration::from_secs(60));
        assert!(!headroom.admits_snapshot(PARTITION));
        assert!(headroom.admits_snapshot(GroupId::partition(1)));
    }
}
