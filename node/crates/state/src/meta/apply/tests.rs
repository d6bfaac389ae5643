mod breakers;
mod config_parts;
mod floating;
mod levels;
mod notifications;
mod objects;
mod options;
mod pauses;
mod waves;
mod webhooks;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, MessageId, NodeId, Role};
use prost::Message as _;

use super::*;
use crate::command::{Draft, entry};
use crate::machine::{Memory, Table};
use crate::meta::force_new_cluster::without_others;
use crate::meta::model::tls::{ReportState, StsPolicy, TlsDay, TlsPolicyCounts};
use crate::meta::model::{
    BrokenHost, Change, Configuration, Identity, InactiveCa, MemberLifecycle, NodeDescription,
    OperatorCertRecord, Placement, ReplicationFactor, Serial, TicketSecret, trust_fingerprint,
};
use crate::meta::pause::{PauseAction, PauseChange, PauseKind, PauseRules};

/// The formats that an old version (`ONE`) and a new version (`TWO`) can read.
const ONE: Formats = Formats { oldest: 1, newest: 1 };
const TWO: Formats = Formats { oldest: 1, newest: 2 };

struct Meta {
    machine: MetaMachine,
    view: MetaView,
    state: Memory,
    index: u64,
    now: u64,
}

impl Meta {
    fn new() -> Self {
        let (machine, view) = MetaMachine::new();
        Self { machine, view, state: Memory::default(), index: 0, now: 1000 }
    }

    fn bootstrapped() -> Self {
        let mut meta = Self::new();
        let identity = Identity {
            id: "c".to_owned(),
            authority_certificate_pem: "cert".to_owned(),
            authority_key_pem: "key".to_owned(),
            founded_at: Timestamp(1),
            other: None,
        };
        let first = NodeDescription { level: 1, ..NodeDescription::default() };
        assert_eq!(
            meta.change(&Change::found(&identity, NodeId(1), &first)),
            CommandResult::Number(1)
        );
        meta
    }

    fn propose(&mut self, draft: Draft) -> CommandResult {
        self.try_propose(draft).unwrap()
    }

    fn try_propose(&mut self, mut draft: Draft) -> Result<CommandResult, MachineError> {
        self.index += 1;
        let proposal = entry(1, Timestamp(self.now), std::iter::once(&mut draft));
        let committed = CommittedEntry {
            group: GroupId::META,
            index: self.index,
            term: 1,
            format: 1,
            payload: proposal.payload,
            bodies: Vec::new(),
        };
        let answers = self.machine.apply(&committed, &mut self.state)?;
        self.machine.written()?;
        self.check_reopened();
        Ok(answers[0])
    }

    fn change(&mut self, change: &Change) -> CommandResult {
        self.propose(Draft::cluster(change))
    }

    fn cluster(&self) -> Cluster {
        self.view.cluster.borrow().as_ref().clone()
    }

    /// Checks that a restart reads the same cluster metadata that was published.
    fn check_reopened(&self) {
        let (mut again, view) = MetaMachine::new();
        again.opened(&self.state).unwrap();
        let index = self.cluster().index;
        let reopened = Cluster { index, ..view.cluster.borrow().as_ref().clone() };
        let level = self.cluster().level.max(1);
        assert_eq!(reopened, Cluster { level, ..self.cluster() });
    }

    fn join(&mut self) -> CommandResult {
        let hash = [u8::try_from(self.index).unwrap(); 32];
        let token = Change::add_token(hash, Timestamp(self.now + 10), None);
        assert_eq!(self.change(&token), CommandResult::Done);
        self.change(&Change::admit(hash, hash, "host:1", "host", 1, "0.1"))
    }
}

#[test]
fn pause_rules_are_published_when_written_and_read_back_at_startup() {
    let switches = PauseRules::of_patterns(vec!["a.com/*".to_owned()], vec!["j1".to_owned()]);
    let mut meta = Meta::new();
    assert_eq!(*meta.view.switches.borrow(), PauseRules::default());
    let on =
        |switch, what: &str| PauseChange { switch, turn: PauseAction::On, what: what.to_owned() };
    // Two operators make independent changes.
    meta.propose(Draft::switch(&on(PauseKind::PausedJobs, "j1")));
    meta.propose(Draft::switch(&on(PauseKind::PausedQueues, "a.com/*")));
    assert_eq!(*meta.view.switches.borrow(), switches);
    let (mut again, view) = MetaMachine::new();
    again.opened(&meta.state).unwrap();
    assert_eq!(*view.switches.borrow(), switches);
}

#[test]
fn a_join_token_admits_one_node_before_it_expires() {
    let mut meta = Meta::bootstrapped();
    let token = Change::add_token([7; 32], Timestamp(meta.now + 10), None);
    assert_eq!(meta.change(&token), CommandResult::Done);
    let admit = |token, claim| Change::admit([token; 32], [claim; 32], "b:1", "b", 1, "0.1");
    assert_eq!(meta.change(&admit(8, 1)), CommandResult::Refused);
    assert_eq!(meta.change(&admit(7, 1)), CommandResult::Number(2));
    assert_eq!(meta.change(&admit(7, 2)), CommandResult::Refused, "a token can be used only once");
    assert_eq!(meta.change(&token), CommandResult::Done);
    meta.now += 10;
    assert_eq!(meta.change(&admit(7, 2)), CommandResult::Refused, "it has expired");
    assert_eq!(meta.change(&admit(7, 1)), CommandResult::Number(2), "a retry after a lost reply");
    assert_eq!(meta.cluster().active().collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
}

#[test]
fn repeatable_changes_give_the_same_result_when_repeated() {
    let mut meta = Meta::bootstrapped();
    let description =
        NodeDescription { address: "a:1".to_owned(), level: 1, ..NodeDescription::default() };
    for change in [
        Change::add_token([7; 32], Timestamp(meta.now + 10), None),
        Change::admit([7; 32], [1; 32], "b:1", "b", 1, "0.1"),
        Change::describe(NodeId(1), &description),
        Change::set_standing(NodeId(2), MemberLifecycle::Draining),
        Change::set_standing(NodeId(2), MemberLifecycle::Removing),
    ] {
        assert!(Draft::cluster(&change).is_repeatable(), "{change:?}");
        let first = meta.change(&change);
        assert_ne!(first, CommandResult::Refused, "{change:?}");
        assert_eq!(meta.change(&change), first, "{change:?}");
    }
    let pass = Change::revoke_operator("anna");
    assert!(!Draft::cluster(&pass).is_repeatable(), "a retry would give a different count");
}

#[test]
fn a_cluster_is_bootstrapped_only_once() {
    let mut meta = Meta::bootstrapped();
    let identity = meta.cluster().identity.unwrap();
    let again = Change::found(&identity, NodeId(9), &NodeDescription::default());
    assert_eq!(meta.change(&again), CommandResult::Refused);
}

#[test]
fn node_ids_are_never_reused() {
    let mut meta = Meta::bootstrapped();
    assert_eq!(meta.join(), CommandResult::Number(2));
    let removing = Change::set_standing(NodeId(2), MemberLifecycle::Removing);
    assert_eq!(meta.change(&Change::forget(NodeId(2))), CommandResult::Refused, "it is active");
    assert_eq!(meta.change(&removing), CommandResult::Done);
    assert_eq!(
        meta.change(&Change::set_standing(NodeId(2), MemberLifecycle::Active)),
        CommandResult::Refused,
        "a removal cannot be undone"
    );
    let both = Placement { voters: vec![NodeId(1), NodeId(2)], learners: vec![], reached: false };
    assert_eq!(meta.change(&Change::place(GroupId(2), &both)), CommandResult::Done);
    assert_eq!(meta.change(&Change::forget(NodeId(2))), CommandResult::Refused, "it has a replica");
    let one = Placement { voters: vec![NodeId(1)], learners: vec![], reached: false };
    assert_eq!(meta.change(&Change::place(GroupId(2), &one)), CommandResult::Done);
    assert_eq!(
        meta.change(&Change::forget(NodeId(2))),
        CommandResult::Refused,
        "it may still have its replica"
    );
    assert_eq!(meta.change(&Change::reached(GroupId(2), &both)), CommandResult::Refused);
    assert_eq!(meta.change(&Change::reached(GroupId(2), &one)), CommandResult::Done);
    assert_eq!(meta.change(&Change::forget(NodeId(2))), CommandResult::Done);
    assert_eq!(
        meta.change(&Change::place(GroupId(2), &both)),
        CommandResult::Refused,
        "it is gone"
    );
    assert_eq!(meta.join(), CommandResult::Number(3));
    assert_eq!(
        meta.change(&Change::set_standing(NodeId(3), MemberLifecycle::Removing)),
        CommandResult::Done
    );
    assert_eq!(
        meta.change(&Change::set_standing(NodeId(1), MemberLifecycle::Removing)),
        CommandResult::Refused,
        "no member would be left"
    );
}

#[test]
fn a_sole_survivor_becomes_active_whatever_its_earlier_state() {
    use MemberLifecycle::{Active, Draining, Removing};
    let (me, second, third) = (NodeId(1), NodeId(2), NodeId(3));
    for planned in [
        [Active, Active, Active],
        [Draining, Active, Removing],
        [Removing, Active, Active],
        [Removing, Removing, Draining],
    ] {
        let mut meta = Meta::bootstrapped();
        assert_eq!(
            (meta.join(), meta.join()),
            (CommandResult::Number(2), CommandResult::Number(3))
        );
        let shared = Placement { voters: vec![second, me], learners: vec![third], reached: false };
        for group in [GroupId::META, GroupId::partition(0)] {
            assert_eq!(meta.change(&Change::place(group, &shared)), CommandResult::Done);
        }
        for (node, standing) in [me, second, third].into_iter().zip(planned) {
            assert_eq!(meta.change(&Change::set_standing(node, standing)), CommandResult::Done);
        }
        for change in without_others(me, &meta.cluster()) {
            assert_eq!(meta.change(&change), CommandResult::Done, "{planned:?}: {change:?}");
        }
        let left = meta.cluster().members;
        let left: Vec<_> = left.iter().map(|(node, member)| (*node, member.standing)).collect();
        assert_eq!(left, [(me, Active)], "{planned:?}");
    }
}

#[test]
fn a_configuration_push_must_be_based_on_the_active_version() {
    let mut meta = Meta::bootstrapped();
    let new = |text: &str| Configuration {
        files: vec![("config".to_owned(), text.to_owned())],
        ..Configuration::default()
    };
    assert_eq!(meta.change(&Change::configure(0, &new("a"))), CommandResult::Number(1));
    assert_eq!(meta.change(&Change::configure(0, &new("b"))), CommandResult::Refused);
    for version in 1..60 {
        let next = Change::configure(version, &new("b"));
        assert_eq!(meta.change(&next), CommandResult::Number(version + 1));
    }
    let cluster = meta.cluster();
    assert_eq!(cluster.history.len(), 50);
    assert_eq!(cluster.history.last().map(|v| v.version), Some(60));
    assert_eq!(cluster.configuration.map(|c| c.version), Some(60));
}

/// Also checks that a member cannot report an empty address. A restarted node that did so before it
/// knew its address would become unreachable.
#[test]
fn a_format_is_used_when_all_members_read_it() {
    let mut meta = Meta::bootstrapped();
    meta.join();
    assert_eq!(meta.change(&Change::raise_level(2)), CommandResult::Refused);
    for node in [1, 2] {
        let newer = NodeDescription { level: 2, ..NodeDescription::default() };
        let nowhere = Change::describe(NodeId(node), &newer);
        assert_eq!(meta.change(&nowhere), CommandResult::Refused, "a member needs an address");
        let newer = NodeDescription { address: "host:1".to_owned(), ..newer };
        assert_eq!(meta.change(&Change::describe(NodeId(node), &newer)), CommandResult::Done);
    }
    let before = meta.state.clone();
    assert_eq!(meta.change(&Change::raise_level(2)), CommandResult::Done);
    assert_eq!(meta.join(), CommandResult::Refused, "a node with an older format cannot join");
    assert_eq!(
        meta.change(&Change::raise_level(1)),
        CommandResult::Refused,
        "the level cannot be lowered"
    );

    // A member that was downgraded to its old binary after it reported the newer format.
    let (mut old, _) = MetaMachine::with_formats(ONE);
    old.opened(&before).unwrap();
    let mut old = Meta { machine: old, state: before.clone(), ..meta };
    let met = old.try_propose(Draft::cluster(&Change::raise_level(2))).unwrap_err();
    let said = met.to_string();
    assert!(said.starts_with("the cluster's data is in format 2, and mtad"), "{said}");
    assert_eq!(old.state, before, "the state is unchanged");
}

#[test]
fn a_version_that_is_too_old_or_too_new_does_not_open_the_state() {
    let mut meta = Meta::new();
    assert_eq!(
        meta.change(&Change::raise_level(2)),
        CommandResult::Done,
        "a standalone node has no members to wait for"
    );
    for (formats, opens) in [(ONE, false), (TWO, true), (Formats { oldest: 3, newest: 4 }, false)] {
        let (mut machine, _) = MetaMachine::with_formats(formats);
        assert_eq!(machine.opened(&meta.state).is_ok(), opens, "{formats:?}");
    }
}

#[test]
fn broken_tls_hosts_expire_and_can_be_cleared() {
    let mut meta = Meta::bootstrapped();
    let host = |address: &str, until| BrokenHost {
        host: address.parse().unwrap(),
        verifies: false,
        until: Timestamp(until),
        name: "mx.example.com".to_owned(),
        reason: "handshake failure".to_owned(),
        at: Timestamp(1000),
    };
    let first = [host("192.0.2.1:25", 1005), host("192.0.2.2:25", 2000)];
    assert_eq!(meta.change(&Change::broken_tls(&first)), CommandResult::Done);
    assert_eq!(meta.cluster().broken_tls.len(), 2);
    meta.now = 1500;
    let third = [host("[2001:db8::1]:25", 2000)];
    assert_eq!(meta.change(&Change::broken_tls(&third)), CommandResult::Done);
    assert_eq!(meta.cluster().broken_tls.len(), 2, "the first record has expired");
    assert_eq!(meta.change(&Change::forget_broken_tls("192.0.2.2")), CommandResult::Changed(1));
    assert_eq!(
        meta.change(&Change::forget_broken_tls("MX.example.com")),
        CommandResult::Changed(1)
    );
    assert_eq!(meta.change(&Change::forget_broken_tls("*")), CommandResult::Changed(0));
}

#[test]
fn the_newest_ticket_secrets_are_kept() {
    let mut meta = Meta::bootstrapped();
    for from in 1..=5 {
        let secret = TicketSecret { secret: [9; 32], from: Timestamp(from) };
        assert_eq!(meta.change(&Change::add_ticket_secret(&secret)), CommandResult::Done);
    }
    let old = TicketSecret { secret: [9; 32], from: Timestamp(5) };
    assert_eq!(meta.change(&Change::add_ticket_secret(&old)), CommandResult::Refused);
    let kept: Vec<_> = meta.cluster().ticket_secrets.iter().map(|s| s.from.0).collect();
    assert_eq!(kept, [3, 4, 5]);
}

/// A random action on the cluster metadata.
#[derive(Clone, Debug)]
enum Action {
    Join,
    Stand(u64, MemberLifecycle),
    Forget(u64),
    Place(u32, Vec<u64>),
    Reached(u32),
    Time(u64),
}

fn action() -> impl proptest::strategy::Strategy<Value = Action> {
    use proptest::prelude::*;
    let node = 1..6_u64;
    let standing = prop_oneof![
        Just(MemberLifecycle::Active),
        Just(MemberLifecycle::Draining),
        Just(MemberLifecycle::Removing)
    ];
    prop_oneof![
        2 => Just(Action::Join),
        3 => (node.clone(), standing).prop_map(|(node, standing)| Action::Stand(node, standing)),
        3 => node.clone().prop_map(Action::Forget),
        4 => (0..3_u32, proptest::collection::vec(node, 0..4))
            .prop_map(|(group, nodes)| Action::Place(group, nodes)),
        3 => (0..3_u32).prop_map(Action::Reached),
        1 => (1..20_u64).prop_map(Action::Time),
    ]
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(2000))]

    /// For any sequence of actions: node ids are unique, placements include only members, at least
    /// one member remains, and a restart reads the same state (checked at every step).
    #[test]
    fn no_order_of_changes_breaks_the_cluster(asked in proptest::collection::vec(action(), 1..40)) {
        let mut meta = Meta::bootstrapped();
        let mut given = std::collections::BTreeSet::from([1]);
        for ask in asked {
            match ask {
                Action::Join => {
                    if let CommandResult::Number(number) = meta.join() {
                        assert!(given.insert(number), "node id {number} was assigned twice");
                    }
                }
                Action::Stand(node, standing) => {
                    meta.change(&Change::set_standing(NodeId(node), standing));
                }
                Action::Forget(node) => {
                    meta.change(&Change::forget(NodeId(node)));
                }
                Action::Place(group, nodes) => {
                    let voters = nodes.into_iter().map(NodeId).collect();
                    let placement = Placement { voters, ..Placement::default() };
                    meta.change(&Change::place(GroupId(group), &placement));
                }
                Action::Reached(group) => {
                    if let Some(known) = meta.cluster().placement.get(&GroupId(group)) {
                        meta.change(&Change::reached(GroupId(group), known));
                    }
                }
                Action::Time(ms) => meta.now += ms,
            }
            let cluster = meta.cluster();
            let known = |node: &NodeId| cluster.members.contains_key(node);
            for placement in cluster.placement.values() {
                assert!(!placement.voters.is_empty() && placement.voters.iter().all(known));
            }
            assert!(cluster.members.values().any(|m| m.standing != MemberLifecycle::Removing));
        }
    }
}

#[test]
fn operator_certificates_are_revoked_by_name_or_serial_and_dropped_on_expiry() {
    let mut meta = Meta::bootstrapped();
    let serial = |n: u8| Serial(vec![n; 4]);
    let pass = |name: &str, life| OperatorCertRecord {
        name: name.to_owned(),
        role: Role::Admin,
        made_at: Timestamp(1),
        expires_at: Timestamp(life),
        revoked_at: None,
    };
    let now = meta.now;
    for (number, name) in [(1, "anna"), (2, "anna"), (3, "ben")] {
        let add = Change::add_pass(&serial(number), &pass(name, now + 1000));
        assert_eq!(meta.change(&add), CommandResult::Done);
    }
    let again = Change::add_pass(&serial(1), &pass("eve", now + 1000));
    assert_eq!(meta.change(&again), CommandResult::Refused, "serial numbers are unique");
    assert_eq!(meta.change(&Change::revoke_serial(&serial(2))), CommandResult::Changed(1));
    assert_eq!(meta.change(&Change::revoke_operator("anna")), CommandResult::Changed(1));
    assert_eq!(meta.change(&Change::revoke_operator("anna")), CommandResult::Changed(0));
    assert_eq!(meta.change(&Change::revoke_operator("")), CommandResult::Changed(0));
    let (mut again, view) = MetaMachine::new();
    again.opened(&meta.state).unwrap();
    let cluster = view.cluster.borrow().clone();
    let revoked = [1, 2, 3, 4].map(|number| cluster.is_revoked(&serial(number)));
    assert_eq!(revoked, [true, true, false, false]);
    meta.now = now + 2000;
    let add = Change::add_pass(&serial(4), &pass("cleo", now + 9000));
    assert_eq!(meta.change(&add), CommandResult::Done);
    assert_eq!(meta.view.cluster.borrow().passes.len(), 1);
}

fn policy(domain: &str, expires_at: u64) -> StsPolicy {
    StsPolicy {
        domain: domain.to_owned(),
        id: "1".to_owned(),
        text: "version: STSv1".to_owned(),
        fetched_at: Timestamp(1),
        expires_at: Timestamp(expires_at),
    }
}

#[test]
fn sts_policies_are_stored_replaced_cleared_and_expired() {
    let mut meta = Meta::new();
    let names =
        |meta: &Meta| -> Vec<String> { meta.cluster().sts_policies.keys().cloned().collect() };
    let both = [policy("a.test", 5000), policy("b.test", 2000)];
    assert_eq!(meta.change(&Change::sts_policies(&both)), CommandResult::Done);
    assert_eq!(names(&meta), ["a.test", "b.test"]);
    let newer = StsPolicy { id: "2".to_owned(), ..policy("a.test", 9000) };
    meta.change(&Change::sts_policies(std::slice::from_ref(&newer)));
    assert_eq!(meta.cluster().sts_policies["a.test"], newer);
    meta.now = 2000;
    meta.change(&Change::sts_policies(&[policy("c.test", 9000), policy("old.test", 1999)]));
    assert_eq!(names(&meta), ["a.test", "c.test"]);
    assert_eq!(meta.change(&Change::forget_sts_policies("b.test")), CommandResult::Changed(0));
    assert_eq!(meta.change(&Change::forget_sts_policies("c.test")), CommandResult::Changed(1));
    assert_eq!(meta.change(&Change::forget_sts_policies("*")), CommandResult::Changed(1));
    assert_eq!(names(&meta), [""; 0]);
}

#[test]
fn a_full_policy_cache_evicts_the_policies_that_expire_first() {
    let mut meta = Meta::new();
    let large = "x".repeat(5 << 20);
    for (name, end) in [("a", 3000), ("b", 2000), ("c", 4000), ("d", 5000)] {
        let large = StsPolicy { text: large.clone(), ..policy(name, end) };
        meta.change(&Change::sts_policies(&[large]));
    }
    let kept: Vec<_> = meta.cluster().sts_policies.keys().cloned().collect();
    assert_eq!(kept, ["a", "c", "d"]);
}

const DAY: u64 = 86_400_000;

fn counted(day: u32, domain: &str, successes: u64) -> TlsDay {
    let policies = vec![TlsPolicyCounts { successes, ..TlsPolicyCounts::default() }];
    TlsDay { day, domain: domain.to_owned(), policies, ..TlsDay::default() }
}

impl Meta {
    fn count(&mut self, node: u64, sequence: u64, days: Vec<TlsDay>) -> CommandResult {
        self.change(&Change::tls_counts(NodeId(node), sequence, days))
    }

    fn successes(&self, day: u32, domain: &str) -> Option<u64> {
        let row = self.state.rows.get(&(Table::State, keys::tls_day(day, domain)))?;
        let row = TlsDay::decode(row.as_slice()).unwrap();
        Some(row.policies.iter().map(|policy| policy.successes).sum())
    }

    fn tls_day(&self, day: u32, domain: &str) -> TlsDay {
        let row = &self.state.rows[&(Table::State, keys::tls_day(day, domain))];
        TlsDay::decode(row.as_slice()).unwrap()
    }

    fn report(&self, day: u32, domain: &str) -> Option<ReportState> {
        self.cluster().tls_days.get(&(day, domain.to_owned())).cloned()
    }
}

#[test]
fn counts_of_all_nodes_are_added_up_and_a_batch_counts_once() {
    let mut meta = Meta::new();
    meta.now = 100 * DAY;
    assert_eq!(meta.count(1, 10, vec![counted(100, "a.test", 2)]), CommandResult::Done);
    assert_eq!(meta.count(2, 10, vec![counted(100, "a.test", 3)]), CommandResult::Done);
    assert_eq!(meta.count(1, 10, vec![counted(100, "a.test", 2)]), CommandResult::Number(10));
    assert_eq!(meta.count(1, 9, vec![counted(100, "a.test", 2)]), CommandResult::Number(10));
    assert_eq!(meta.count(1, 11, vec![counted(100, "a.test", 1)]), CommandResult::Done);
    assert_eq!(meta.successes(100, "a.test"), Some(6));
    // Counts for a day long past or in the future are ignored.
    meta.count(1, 12, vec![counted(96, "a.test", 1), counted(102, "a.test", 1)]);
    assert_eq!((meta.successes(96, "a.test"), meta.successes(102, "a.test")), (None, None));
    meta.now = 105 * DAY;
    meta.count(1, 13, vec![counted(105, "b.test", 1)]);
    assert_eq!(meta.report(100, "a.test"), None);
    assert_eq!(meta.successes(100, "a.test"), None);
}

#[test]
fn only_one_node_sends_the_report_of_a_completed_day() {
    let mut meta = Meta::new();
    meta.now = 100 * DAY;
    meta.count(1, 1, vec![counted(100, "a.test", 2)]);
    let claim = |node, until, id| {
        Change::claim_report((100, "a.test"), NodeId(node), Timestamp(until), MessageId(id))
    };
    let end = |node| Change::end_report((100, "a.test"), NodeId(node), "sent");
    assert_eq!(meta.change(&claim(1, u64::MAX, 7)), CommandResult::Refused, "the day is not over");
    meta.now = 101 * DAY;
    assert_eq!(meta.change(&end(1)), CommandResult::Refused, "no node has claimed it");
    assert_eq!(meta.change(&claim(1, 101 * DAY + 10, 7)), CommandResult::Done);
    assert_eq!(meta.change(&claim(2, 101 * DAY + 10, 8)), CommandResult::Refused);
    meta.now += 10;
    assert_eq!(
        meta.change(&claim(2, 102 * DAY, 8)),
        CommandResult::Done,
        "the first claim has expired"
    );
    let row = meta.tls_day(100, "a.test");
    assert_eq!(row.message_id.as_ref(), 7u128.to_be_bytes(), "the message stays the same");
    assert_eq!(row.silences, 1, "the first node never reported an outcome");
    assert_eq!(meta.change(&end(1)), CommandResult::Refused);
    let untaken = |node| Change::untaken_report((100, "a.test"), NodeId(node));
    assert_eq!(meta.change(&untaken(1)), CommandResult::Refused);
    assert_eq!(meta.change(&untaken(2)), CommandResult::Done);
    assert_eq!(
        meta.change(&claim(1, 102 * DAY, 9)),
        CommandResult::Refused,
        "the claim has not expired"
    );
    assert_eq!(meta.change(&claim(2, 102 * DAY, 9)), CommandResult::Done);
    assert_eq!(meta.tls_day(100, "a.test").silences, 1);
    assert_eq!(meta.change(&end(2)), CommandResult::Done);
    assert_eq!(meta.change(&claim(1, u64::MAX, 9)), CommandResult::Refused);
    let ended = ReportState::Ended { at: Timestamp(meta.now), outcome: "sent".to_owned() };
    assert_eq!(meta.report(100, "a.test"), Some(ended));
    assert_eq!(meta.count(1, 2, vec![counted(100, "a.test", 5)]), CommandResult::Done);
    assert_eq!(meta.successes(100, "a.test"), Some(2), "late counts are ignored");
}

#[test]
fn a_new_ca_is_activated_once_trusted_and_the_old_one_dropped_once_unused() {
    let mut meta = Meta::bootstrapped();
    let next = InactiveCa {
        certificate_pem: "new".to_owned(),
        key_pem: Some("new key".to_owned()),
        bridge_pem: "bridge".to_owned(),
        since: Timestamp(5),
    };
    let report_trust = |meta: &mut Meta, pem: &str| {
        let trust = trust_fingerprint(pem);
        let one =
            NodeDescription { address: "a:1".to_owned(), trust, ..NodeDescription::default() };
        assert_eq!(meta.change(&Change::describe(NodeId(1), &one)), CommandResult::Done);
    };
    assert_eq!(
        meta.change(&Change::switch_authority()),
        CommandResult::Refused,
        "there is no next CA"
    );
    assert_eq!(meta.change(&Change::next_authority(&next)), CommandResult::Done);
    assert_eq!(
        meta.change(&Change::next_authority(&next)),
        CommandResult::Refused,
        "one at a time"
    );
    assert_eq!(
        meta.change(&Change::switch_authority()),
        CommandResult::Refused,
        "no member trusts it yet"
    );
    assert_eq!(meta.change(&Change::forget_authority()), CommandResult::Refused, "it is needed");
    report_trust(&mut meta, "certnewbridge");
    assert_eq!(meta.change(&Change::switch_authority()), CommandResult::Done);
    let identity = meta.cluster().identity.unwrap();
    assert_eq!(
        (&*identity.authority_certificate_pem, &*identity.authority_key_pem),
        ("new", "new key")
    );
    let former = identity.other.unwrap();
    assert_eq!((&*former.certificate_pem, former.key_pem), ("cert", None));
    assert_eq!(meta.change(&Change::forget_authority()), CommandResult::Refused, "still in use");
    report_trust(&mut meta, "newcertbridge");
    assert_eq!(meta.change(&Change::forget_authority()), CommandResult::Done);
    assert_eq!(meta.cluster().identity.unwrap().other, None);
}

#[test]
fn warm_up_quotas_apply_per_day_and_restart_after_a_month_unused() {
    const DAY: u64 = 86_400_000;
    let mut meta = Meta::new();
    for (today, day, domain, given) in [
        (100, 100, "a", CommandResult::Number(2)),
        (100, 100, "a", CommandResult::Number(0)),
        (100, 100, "b", CommandResult::Number(2)),
        // The next day has already begun in a time zone further east.
        (100, 101, "a", CommandResult::Number(5)),
        (101, 101, "a", CommandResult::Number(0)),
        (101, 103, "a", CommandResult::Refused),
        (131, 131, "a", CommandResult::Number(5)),
        (131, 131, "b", CommandResult::Number(2)),
        (162, 162, "a", CommandResult::Number(2)),
    ] {
        meta.now = today * DAY;
        let claim = Change::claim_warm_up((domain, "cold"), day, &[2, 5], 9);
        assert_eq!(meta.change(&claim), given, "{domain} on {day}");
    }
    let row = |domain| meta.state.get(Table::State, &keys::warm_up(domain, "cold")).unwrap();
    assert!(row("a").is_some() && row("b").is_none(), "unused counters are deleted");
    assert_eq!(meta.cluster().index, 0, "cluster watchers are not notified");
}

#[test]
fn zones_and_the_replication_factor_are_stored_from_level_two_on() {
    let mut meta = Meta::bootstrapped();
    let zoneless =
        NodeDescription { address: "a:1".to_owned(), level: 2, ..NodeDescription::default() };
    let zoned = NodeDescription { zone: Some("a".to_owned()), ..zoneless.clone() };
    let five = Change::set_replication_factor(ReplicationFactor::Five);
    assert_eq!(meta.change(&Change::describe(NodeId(1), &zoneless)), CommandResult::Done);
    let before = meta.state.clone();
    assert_eq!(meta.change(&Change::describe(NodeId(1), &zoned)), CommandResult::Done);
    assert_eq!(meta.change(&five), CommandResult::Refused);
    assert_eq!(meta.state, before, "level 1 must keep the rows that an older version writes");

    assert_eq!(meta.change(&Change::raise_level(2)), CommandResult::Done);
    assert_eq!(meta.change(&Change::describe(NodeId(1), &zoned)), CommandResult::Done);
    assert_eq!(meta.change(&five), CommandResult::Done);
    meta.change(&Change::add_token([7; 32], Timestamp(meta.now + 10), None));
    let admit = Change::admit([7; 32], [7; 32], "b:1", "b", 2, "").in_zone(Some("b".to_owned()));
    assert_eq!(meta.change(&admit), CommandResult::Number(2));
    let cluster = meta.cluster();
    let zones: Vec<_> = cluster.members.values().map(|member| member.zone.as_deref()).collect();
    assert_eq!(zones, [Some("a"), Some("b")]);
    assert_eq!(cluster.replication_factor, ReplicationFactor::Five);
}
