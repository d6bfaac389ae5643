//! Tests of blame, in steps of one second.

use std::net::SocketAddr;

use convoy_base::clock::monotonic;
use convoy_base::testing::seeds;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

struct Node {
    blame: Blame,
    now: Instant,
    check: Checked,
    is_lookup: bool,
    port: u16,
}

impl Node {
    fn new(check: Checked) -> Self {
        Self { blame: Blame::default(), now: monotonic(), check, is_lookup: false, port: 25 }
    }

    fn wait(&mut self, seconds: u64) -> Option<Dependency> {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for (scope, _) in self.blame.advance(self.now) {
                self.blame.checked(scope, self.check, self.now);
            }
        }
        self.blame.outages(self.now).first().map(Outage::dependency)
    }

    fn attempt(&mut self, domain: u8, host: u8, fails: bool) -> Option<Dependency> {
        self.blame.add(Evidence {
            at: self.now,
            is_lookup: self.is_lookup,
            domain: format!("d{domain}.example"),
            host: SocketAddr::from(([192, 0, 2, host], self.port)),
            source: None,
            error: fails.then(|| "refused".to_owned()),
        });
        self.wait(1)
    }

    fn miss_two(&mut self) -> Option<Dependency> {
        self.wait(1);
        self.attempt(1, 1, true);
        self.attempt(2, 2, true);
        self.wait(2)
    }
}

#[test]
fn blame_ends_with_a_delivery_a_passing_check_or_an_hour() {
    for (is_lookup, expected) in [(false, Dependency::Uplink), (true, Dependency::Resolver)] {
        let mut node = Node { is_lookup, ..Node::new(Checked::Failed) };
        assert_eq!(node.miss_two(), Some(expected));
        assert_eq!(node.attempt(3, 3, false), None);
        assert_eq!(node.miss_two(), Some(expected));
        assert_eq!((node.wait(3590), node.wait(10)), (Some(expected), None));
        assert_eq!(node.miss_two(), Some(expected));
        node.check = Checked::Passed;
        assert_eq!(node.wait(3), None);
    }
}

#[test]
fn misses_blame_no_node_whose_check_passes() {
    let mut node = Node::new(Checked::Passed);
    assert!((0..20).all(|_| node.miss_two().is_none()));
}

#[test]
fn a_node_that_delivers_on_another_port_has_lost_only_a_route() {
    let mut node = Node::new(Checked::Failed);
    node.attempt(3, 3, false);
    node.port = 587;
    assert_eq!(node.miss_two(), Some(Dependency::Route));
}

#[test]
fn one_receiver_blames_no_node() {
    for seed in 0..seeds(20) {
        let (mut random, mut node) = (StdRng::seed_from_u64(seed), Node::new(Checked::Failed));
        let mut attempt = |node: &mut Node, share: f64| {
            let any: u8 = random.random_range(1..5);
            let (domain, host) = if seed < 10 { (any, 1) } else { (1, any) };
            node.attempt(domain, host, random.random_bool(share))
        };
        for _ in 0..5 {
            assert!((0..15).all(|_| attempt(&mut node, 0.8).is_none()), "seed {seed}");
            assert_eq!(node.attempt(1, 1, false), None, "seed {seed}");
            assert!((9..99).all(|it| node.attempt(it, it, false).is_none()), "seed {seed}");
        }
        assert!((0..30).all(|_| attempt(&mut node, 1.0).is_none()), "seed {seed}");
    }
}
