//! Simulation of clients and commits in virtual time.

use std::collections::BTreeSet;
use std::pin::pin;

use futures_util::FutureExt as _;

use super::*;

const MS: Duration = Duration::from_millis(1);
const ROOM: usize = 64;

/// The arrival pattern of messages.
#[derive(Clone, Copy)]
enum Source {
    /// This many sessions, each sending its next message this long after its last acknowledgement.
    Sessions(u32, Duration),
    /// Messages arrive at this fixed interval.
    Paced(Duration),
    /// Messages arrive at a fixed interval, spread over this many sessions.
    PacedSessions(u32, Duration),
}

/// Simulates some thousands of messages and returns their acknowledgement latencies, sorted.
fn latencies(source: Source, commit: Duration, lingers: bool) -> Vec<Duration> {
    simulate(Clients::default(), source, commit, lingers).0
}

/// Returns the latencies and the number of entries.
fn simulate(
    mut clients: Clients,
    source: Source,
    commit: Duration,
    lingers: bool,
) -> (Vec<Duration>, u32) {
    const MESSAGES: u32 = 20_000;
    let (mut now, mut entries) = (monotonic(), 0);
    let (count, apart) = match source {
        Source::Sessions(count, _) | Source::PacedSessions(count, _) => (count, commit / count),
        Source::Paced(apart) => (MESSAGES + 1000, apart),
    };
    let mut coming: BTreeSet<_> = (0..count).map(|n| (now + apart * n, n)).collect();
    let (mut waiting, mut times) = (Vec::new(), Vec::new());
    // Paced sessions start with a backlog to catch up on.
    let mut due = now.checked_sub(100 * MS).unwrap();
    // Takes the next arrival, unless it is after `until`.
    let next = |coming: &mut BTreeSet<(Instant, u32)>, until| {
        if coming.first()?.0 <= until { coming.pop_first() } else { None }
    };
    while times.len() < MESSAGES as usize {
        if let Some(until) = clients.wait(now, ROOM).filter(|_| lingers) {
            now = loop {
                let Some(message) = next(&mut coming, until) else { break until };
                waiting.push(message);
                if clients.record_arrival() {
                    break message.0;
                }
            };
            clients.waited();
        }
        if waiting.is_empty() {
            let message = coming.pop_first().unwrap();
            clients.record_arrival();
            waiting.push(message);
            now = now.max(message.0);
        }
        let entry = std::mem::take(&mut waiting);
        now += commit;
        entries += 1;
        while let Some(message) = next(&mut coming, now) {
            clients.record_arrival();
            waiting.push(message);
        }
        clients.answered(now, entry.len(), commit);
        for (came, number) in entry {
            times.push(now - came);
            let again = match source {
                Source::Sessions(_, way) => now + way,
                Source::PacedSessions(_, apart) => {
                    due += apart;
                    due.max(now + MS)
                }
                Source::Paced(_) => continue,
            };
            coming.insert((again, number));
        }
    }
    times.sort();
    (times, entries)
}

#[test]
fn sessions_on_a_slow_disk_wait_for_one_commit_instead_of_two() {
    let median = |lingers| latencies(Source::Sessions(20, MS), 5 * MS, lingers)[10_000];
    assert_eq!((median(false), median(true)), (9 * MS, 5 * MS));
}

#[test]
fn there_is_no_delay_when_commits_are_fast() {
    let all = |lingers| latencies(Source::Sessions(20, MS / 10), MS, lingers);
    assert!(all(true) == all(false));
}

#[test]
fn mail_at_a_fixed_rate_is_rarely_delayed() {
    for apart in [MS / 4, MS, 3 * MS, 7 * MS, 100 * MS] {
        let times = latencies(Source::Paced(apart), 5 * MS, true);
        // Without a delay, a message waits for the rest of the current commit plus its own.
        let held = times.iter().filter(|time| **time > 10 * MS).count();
        assert!(held < times.len() / 100, "{held} when {apart:?} apart");
    }
}

#[test]
fn a_cluster_delays_mail_at_a_fixed_rate_by_one_commit_at_most_and_only_to_save_entries() {
    for (apart, is_frequent) in [(MS / 4, true), (MS, true), (30 * MS, false)] {
        let [(plain, most), (times, entries)] = [false, true].map(|lingers| {
            let clients = Clients { is_replicated: true, ..Clients::default() };
            simulate(clients, Source::Paced(apart), 5 * MS, lingers)
        });
        assert!(times.last() <= Some(&(10 * MS + MARGIN_CAP)), "{apart:?}");
        assert!(if is_frequent { entries * 3 < most * 2 } else { times == plain }, "{apart:?}");
    }
}

#[test]
fn sessions_with_idle_time_are_rarely_delayed() {
    let times = latencies(Source::Sessions(20, 12 * MS), 5 * MS, true);
    assert!(times[times.len() * 98 / 100] <= 10 * MS);
}

#[test]
fn sessions_that_share_a_fixed_rate_are_barely_delayed() {
    for micros in [640, 680, 720, 800] {
        let source = Source::PacedSessions(20, Duration::from_micros(micros));
        let median = |lingers| latencies(source, 5 * MS, lingers)[10_000];
        assert!(median(true) < median(false) + MS / 2, "{micros}");
    }
}

#[test]
fn a_single_slow_commit_or_a_full_entry_causes_no_delay() {
    let (now, mut clients) = (monotonic(), Clients::default());
    for (took, room, expected) in
        [(900, ROOM, None), (5, ROOM, Some(6)), (900, 3, None), (900, ROOM, Some(20))]
    {
        clients.answered(now, 4, took * MS);
        assert_eq!(clients.wait(now, room), expected.map(|ms| now + ms * MS), "{took} {room}");
    }
}

#[tokio::test]
async fn the_last_client_ends_the_wait() {
    let linger = Linger::default();
    let until = monotonic() + Duration::from_secs(3600);
    linger.clients.lock().state = State::Away { clients: 2, until };
    let mut wait = pin!(linger.wait(ROOM));
    for _ in 0..2 {
        assert!(wait.as_mut().now_or_never().is_none());
        linger.record_arrival();
    }
    assert!(wait.now_or_never().is_some());
}
