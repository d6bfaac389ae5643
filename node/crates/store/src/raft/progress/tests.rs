//! Tests of in-sync tracking and stall detection, from sequences of samples.

use super::*;

const ME: NodeId = NodeId(1);

/// Samples one group on n1.
struct Sampler {
    history: History,
    start: Instant,
}

impl Sampler {
    fn new() -> Self {
        Self { history: History::default(), start: monotonic() }
    }

    fn at(&mut self, second: u64, mut figures: RaftGroupStatus) -> RaftGroupStatus {
        self.history.annotate(ME, &mut figures, self.start + Duration::from_secs(second));
        figures
    }

    fn in_sync(&mut self, second: u64, figures: RaftGroupStatus) -> Vec<u64> {
        self.at(second, figures).in_sync.unwrap().nodes.iter().map(|node| node.0).collect()
    }
}

/// The status of a group that n1 leads, in which all three nodes respond and their logs end at
/// `ends`.
fn leading(ends: [u64; 3]) -> RaftGroupStatus {
    let nodes = || (1..=3).map(NodeId);
    RaftGroupStatus {
        leader: Some(ME),
        term: 1,
        voters: nodes().collect(),
        last: ends[0],
        committed: ends[1].max(ends[2]),
        matched: nodes().zip(ends).collect(),
        heard: nodes().skip(1).map(|node| (node, Duration::ZERO)).collect(),
        ..RaftGroupStatus::default()
    }
}

#[test]
fn a_stuck_replica_drops_out_however_small_its_lag() {
    let mut sampler = Sampler::new();
    assert_eq!(sampler.in_sync(0, leading([10, 10, 10])), [1, 2, 3]);
    assert_eq!(sampler.in_sync(1, leading([11, 11, 10])), [1, 2, 3]);
    assert_eq!(sampler.in_sync(3, leading([11, 11, 10])), [1, 2, 3]);
    assert_eq!(sampler.at(4, leading([11, 11, 10])).spare(ME, RaftGroupStatus::SILENCE), Some(0));
    assert_eq!(sampler.at(5, leading([11, 11, 11])).spare(ME, RaftGroupStatus::SILENCE), Some(1));
}

#[test]
fn a_replica_that_keeps_pace_under_load_stays_in_sync() {
    let mut sampler = Sampler::new();
    sampler.at(0, leading([500; 3]));
    for second in 1..60 {
        let last = 500 + 300 * second;
        assert_eq!(sampler.in_sync(second, leading([last, last, last - 300])), [1, 2, 3]);
    }
    assert!(sampler.history.log_ends.len() <= 4, "old samples are dropped");
}

#[test]
fn a_replica_that_is_far_behind_does_not_count_while_it_catches_up() {
    let mut sampler = Sampler::new();
    sampler.at(0, leading([10; 3]));
    assert_eq!(sampler.in_sync(1, leading([5_000, 5_000, 3_000])), [1, 2]);
}

#[test]
fn a_replica_that_lost_its_store_counts_only_after_it_is_refilled() {
    let mut sampler = Sampler::new();
    let mut silent = leading([50; 3]);
    silent.heard.insert(NodeId(3), RaftGroupStatus::SILENCE);
    assert_eq!(sampler.in_sync(0, silent), [1, 2]);
    assert_eq!(sampler.in_sync(1, leading([50, 50, 0])), [1, 2]);
    assert_eq!(sampler.in_sync(2, leading([50, 50, 49])), [1, 2]);
    assert_eq!(sampler.in_sync(3, leading([50; 3])), [1, 2, 3]);
}

#[test]
fn a_new_leader_does_not_use_samples_of_an_earlier_term() {
    let mut sampler = Sampler::new();
    sampler.at(0, leading([10; 3]));
    assert_eq!(sampler.in_sync(1, RaftGroupStatus { term: 3, ..leading([12, 12, 10]) }), [1, 2]);
}

#[test]
fn both_voter_sets_limit_the_spare_nodes_during_a_change() {
    let set = |last| (1..=last).map(NodeId).collect::<BTreeSet<_>>();
    let heard = set(5).into_iter().map(|node| (node, Duration::ZERO)).collect();
    let five = RaftGroupStatus { voters: set(5), heard, ..RaftGroupStatus::default() };
    assert_eq!(five.spare(ME, RaftGroupStatus::SILENCE), Some(2));
    let changing = RaftGroupStatus { joint: vec![set(3), set(5)], ..five };
    assert_eq!(changing.spare(ME, RaftGroupStatus::SILENCE), Some(1));
}

#[test]
fn a_group_is_stalled_when_it_cannot_commit_for_four_seconds() {
    let idle = leading([10; 3]);
    let cut_off = RaftGroupStatus { heard: BTreeMap::new(), ..idle.clone() };
    for (what, figures, expected) in [
        ("idle", idle.clone(), false),
        ("an entry is pending", leading([11, 10, 10]), true),
        ("no majority", cut_off.clone(), true),
        ("no leader", RaftGroupStatus { leader: None, ..idle.clone() }, true),
        ("a silent leader", RaftGroupStatus { leader: Some(NodeId(2)), ..cut_off }, true),
        ("a live leader", RaftGroupStatus { leader: Some(NodeId(2)), ..idle }, false),
        ("no replica here", RaftGroupStatus::default(), false),
    ] {
        let mut sampler = Sampler::new();
        let stalled = [0, 3, 4].map(|second| sampler.at(second, figures.clone()).stalled);
        assert_eq!(stalled, [false, false, expected], "{what}");
    }
}

#[test]
fn a_busy_group_always_has_pending_entries_and_is_not_stalled() {
    let mut sampler = Sampler::new();
    for second in 0..20 {
        assert!(!sampler.at(second, leading([second + 5, second, second])).stalled);
    }
}
