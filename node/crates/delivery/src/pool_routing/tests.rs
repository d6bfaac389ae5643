use std::collections::BTreeSet;

use convoy_proto::objects::{Diversion, DiversionState};
use convoy_state::meta::throttle::{ThrottleExpiry, ThrottleSetting, ThrottleTarget};

use super::decision::{self, Members};
use super::*;

/// A pool of the members `a` to `d`, whose addresses end in 1 to 4.
struct Pool {
    config: Config,
    cluster: Cluster,
    down: BTreeSet<&'static str>,
    busy: BTreeSet<&'static str>,
    index: u64,
    now: Timestamp,
}

impl Members for Pool {
    fn is_up(&self, vmta: &str) -> bool {
        !self.down.contains(vmta)
    }

    fn is_free(&self, queue: &QueueName) -> bool {
        !self.busy.contains(queue.vmta.as_str())
    }
}

/// `extra` has further directives for some of the members.
fn config(enabled: &str, extra: &[(&str, &str)]) -> Config {
    let member = |(n, name): (u8, &str)| {
        let own: String = extra.iter().filter(|it| it.0 == name).map(|it| it.1).collect();
        format!(
            "<virtual-mta {name}>\nsmtp-source-host 10.0.0.{n} h.example\n{own}\n</virtual-mta>\n"
        )
    };
    let members: String = (1..).zip(["a", "b", "c", "d"]).map(member).collect();
    let text = format!(
        "{members}<virtual-mta-pool p>\nvirtual-mta a\nvirtual-mta a\nvirtual-mta b\n\
         virtual-mta c\nvirtual-mta d\nroute-around-blocks {enabled}\n</virtual-mta-pool>\n"
    );
    Config::from_text(&text).unwrap()
}

impl Pool {
    fn new(extra: &[(&str, &str)]) -> Self {
        let (config, cluster) = (config("yes", extra), Cluster::default());
        Self {
            config,
            cluster,
            down: BTreeSet::new(),
            busy: BTreeSet::new(),
            index: 0,
            now: Timestamp(1),
        }
    }

    fn routes(&self) -> Routes<'_> {
        Routes::new(&self.config, &self.cluster, self.now)
    }

    /// Imposes or lifts a restriction on an address, or on the mode, and returns the actions.
    fn set(&mut self, address: Option<u8>, queues: &str, holds: bool) -> Vec<String> {
        self.index += 1;
        let source = address.map(|n| [10, 0, 0, n].into());
        let setting = ThrottleSetting {
            holds,
            since: Timestamp(0),
            end: ThrottleExpiry::Never,
            reason: format!("reply {}", self.index),
            index: self.index,
        };
        let target = ThrottleTarget { source, queues: queues.to_owned() };
        Arc::make_mut(&mut self.cluster.restraints).apply(target, setting, None).unwrap();
        self.review()
    }

    fn block(&mut self, address: u8, queues: &str) -> Vec<String> {
        self.set(Some(address), queues, true)
    }

    fn unblock(&mut self, address: u8, queues: &str) -> Vec<String> {
        self.set(Some(address), queues, false)
    }

    /// Applies the leader's changes, which must leave nothing for a second review.
    fn review(&mut self) -> Vec<String> {
        let changes: Vec<_> = decision::changes(self.routes(), self).collect();
        let mut actions = Vec::new();
        for change in changes {
            let (new, all) =
                (change.diversion.unwrap(), Arc::make_mut(&mut self.cluster.diversions));
            assert_eq!(new.version, all.get("p", &new.provider).map_or(0, |old| old.version));
            match new.state() {
                DiversionState::Unspecified => all.remove(&new.pool, &new.provider),
                _ => all.insert(Diversion { version: new.version + 1, ..new }),
            }
            actions.extend(change.action.map(|it| format!("{}: {}", it.command, it.result)));
        }
        assert_eq!(decision::changes(self.routes(), self).count(), 0, "after {actions:?}");
        actions
    }

    /// The members that get the domain's mail for `a`, `b`, `c` and `d`.
    fn senders(&self, domain: &str) -> String {
        let queue_at = |vmta: &str| QueueName {
            domain: self.config.queue_domain(domain, vmta),
            vmta: vmta.to_owned(),
        };
        let sender = |member| {
            let own = queue_at(member);
            self.routes().target("p", &own, queue_at).unwrap_or(own).vmta
        };
        ["a", "b", "c", "d"].map(sender).concat()
    }
}

#[test]
fn one_member_takes_the_mail_for_that_provider_until_the_block_ends() {
    let mut pool = Pool::new(&[]);
    let started = "pool p diverts mail for x.test from a to b: 10.0.0.1 of a is disabled: reply 1";
    assert_eq!(pool.block(1, "x.test/a"), [started]);
    assert_eq!([pool.senders("x.test"), pool.senders("y.test")], ["bbcd", "abcd"]);
    assert_eq!(pool.block(4, "x.test/d").len(), 1);
    assert_eq!(pool.senders("x.test"), "bbcb");
    pool.unblock(1, "x.test/a");
    assert_eq!(pool.senders("x.test"), "abcb", "the substitute does not change");
    let ended = "pool p ends the diversion of mail for x.test: no member is blocked any more";
    assert_eq!(pool.unblock(4, "x.test/d"), [ended]);
    assert!(pool.cluster.diversions.is_empty());
}

#[test]
fn a_blocked_substitute_stops_the_diversion_until_all_blocks_have_ended() {
    let mut pool = Pool::new(&[]);
    pool.block(1, "x.test/a");
    let stopped = "pool p has stopped diverting mail for x.test, because b took it and was blocked \
                   too: 10.0.0.2 of b is disabled: reply 2";
    assert_eq!(pool.block(2, "x.test/b"), [stopped]);
    for (address, holds) in [(1, false), (1, true), (2, false), (3, true), (1, false)] {
        assert!(pool.set(Some(address), "x.test/*", holds).is_empty());
        assert_eq!(pool.senders("x.test"), "abcd");
    }
    assert!(pool.unblock(3, "x.test/*")[0].contains("ends the diversion"));
    pool.block(2, "x.test/b");
    pool.block(1, "x.test/a");
    assert_eq!(pool.senders("x.test"), "abcd", "renewed blocks expose no further member");
    pool.unblock(1, "x.test/a");
    pool.unblock(2, "x.test/b");
    pool.now = Timestamp(3_600_001);
    assert!(pool.review().is_empty() && pool.cluster.diversions.is_empty());
    pool.block(2, "x.test/b");
    assert_eq!(pool.senders("x.test"), "aacd");
}

#[test]
fn throttling_and_a_partial_block_divert_nothing() {
    let mut pool = Pool::new(&[("a", "smtp-source-host 10.0.0.9 h.example")]);
    assert!(pool.set(None, "x.test/a", true).is_empty());
    assert!(pool.block(1, "x.test/a").is_empty());
    pool.block(9, "x.test/a");
    pool.busy.insert("b");
    assert!(pool.set(None, "x.test/b", true).is_empty());
    assert_eq!(pool.senders("x.test"), "bbcd", "a throttled substitute is kept");
}

#[test]
fn unsuitable_members_are_not_chosen() {
    for extra in [
        ("d", "cold-virtual-mta b"),
        ("b", "smtp-source-host 10.0.0.1 h.example"),
        ("b", "<domain *>\nreroute-to-virtual-mta a\n</domain>"),
    ] {
        let mut pool = Pool::new(&[extra]);
        pool.block(1, "x.test/a");
        assert_eq!(pool.senders("x.test"), "cbcd", "{extra:?}");
    }
}

#[test]
fn the_mail_waits_until_a_member_can_take_it() {
    let mut pool = Pool::new(&[]);
    (pool.down, pool.busy) = (["b"].into(), ["c", "d"].into());
    assert!(pool.block(1, "x.test/a")[0].contains("no other member can take it now"));
    assert_eq!(pool.senders("x.test"), "abcd");
    pool.busy.clear();
    pool.review();
    assert_eq!(pool.senders("x.test"), "cbcd");
    pool.down = ["c"].into();
    pool.review();
    assert_eq!(pool.senders("x.test"), "bbcd", "a substitute without a node is replaced");
}

#[test]
fn mail_never_moves_in_a_circle_with_a_reroute() {
    let mut pool = Pool::new(&[("b", "<domain *>\nbackoff-reroute-to-virtual-mta p\n</domain>")]);
    pool.block(1, "x.test/a");
    for (is_backoff, expected) in [(true, "abcd"), (false, "bbcd")] {
        pool.set(None, "x.test/b", is_backoff);
        assert_eq!(pool.senders("x.test"), expected);
    }
}

#[test]
fn a_block_for_a_pattern_is_diverted_and_stops_for_single_providers() {
    let mut pool = Pool::new(&[]);
    pool.block(1, "*/*");
    pool.block(2, "x.test/b");
    pool.unblock(1, "y.test/*");
    let senders = ["x.test", "y.test", "z.test", "{scheduled}"].map(|it| pool.senders(it));
    assert_eq!(senders, ["abcd", "abcd", "bbcd", "abcd"]);
}

#[test]
fn a_diversion_stops_although_the_members_name_their_queues_differently() {
    let queue_to = "<domain x.test>\nqueue-to y.test\n</domain>";
    for (member, first, second) in [("a", "y.test/a", "x.test/b"), ("b", "x.test/a", "y.test/b")] {
        let mut pool = Pool::new(&[(member, queue_to)]);
        pool.block(1, first);
        assert_eq!(pool.senders("x.test"), "bbcd");
        pool.block(2, second);
        assert_eq!(pool.senders("x.test"), "abcd", "{member}");
    }
}

#[test]
fn a_pool_without_the_directive_diverts_nothing() {
    let mut pool = Pool::new(&[]);
    pool.block(1, "x.test/a");
    pool.config = config("no", &[]);
    assert_eq!(pool.senders("x.test"), "abcd");
    assert!(pool.review()[0].ends_with("the pool no longer has route-around-blocks"));
    assert!(pool.block(2, "y.test/b").is_empty());
}
