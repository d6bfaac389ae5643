//! Backups made from, and restored into, the real state machine of the meta group.

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_proto::objects::{
    ApiKey, DkimKey, OptionsChange, StoredObject, StoredOptions, Tenant, TenantOptions, User,
    UserOptions,
};
use convoy_proto::shaping::{
    Controller, Limits, Scope, ScopedController, ScopedUpdate, ScopedUpdates,
};
use convoy_proto::storage as proto;
use convoy_proto::storage::command::Kind as Command;
use convoy_state::command::{Draft, entry};
use convoy_state::legacy::Feature;
use convoy_state::machine::Memory;
use convoy_state::machine::{CommandResult, CommittedEntry, StateMachine as _, Table, View as _};
use convoy_state::meta::apply::{MetaMachine, MetaView, configuration, export};
use convoy_state::meta::config_parts::{Part, split};
use convoy_state::meta::directory::{self, Object as _};
use convoy_state::meta::model::tls::day_start;
use convoy_state::meta::model::{Change, Configuration, Serial};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::*;

const TODAY: u32 = 20_000;
const NOW: Timestamp = day_start(TODAY);
const LEVEL: u32 = Feature::ScopedShaping.level();

struct Meta {
    machine: MetaMachine,
    view: MetaView,
    state: Memory,
    index: u64,
    level: u32,
}

impl Meta {
    fn new() -> Self {
        Self::at(Feature::Restore.level())
    }

    fn at(level: u32) -> Self {
        let (machine, view) = MetaMachine::new();
        let mut meta = Self { machine, view, state: Memory::default(), index: 0, level };
        assert_eq!(meta.change(&Change::raise_level(level)), CommandResult::Done);
        meta
    }

    fn propose(&mut self, mut draft: Draft) -> CommandResult {
        self.index += 1;
        let payload = entry(self.level, NOW, std::iter::once(&mut draft)).payload;
        let (group, index) = (GroupId::META, self.index);
        let committed = CommittedEntry {
            group,
            index,
            term: 1,
            format: self.level,
            payload,
            bodies: Vec::new(),
        };
        let answers = self.machine.apply(&committed, &mut self.state).unwrap();
        self.machine.written().unwrap();
        answers[0]
    }

    fn change(&mut self, change: &Change) -> CommandResult {
        self.propose(Draft::cluster(change))
    }

    fn add_version(&mut self, change: Change, parts: &[Part]) -> CommandResult {
        if parts.is_empty() {
            return self.change(&change);
        }
        let (hashes, parts) = parts.iter().cloned().map(|it| (it.hash, it.content)).unzip();
        let command = proto::ConfigureInParts { parts, change: Some(change.0), hashes };
        self.propose(Draft::meta(Command::ConfigureInParts(command), self.level).unwrap())
    }

    fn push(&mut self, text: &str) {
        let pushed = Configuration::from(version(0, text));
        self.change(&Change::configure(self.active().0, &pushed));
    }

    fn active(&self) -> (u64, String) {
        let active = self.view.cluster.borrow().configuration.clone();
        let version = active.map_or(0, |active| active.version);
        let active = configuration::read(&self.state, version).unwrap();
        (version, active.map(|active| active.files[0].1.clone()).unwrap_or_default())
    }

    fn export(&self) -> Backup {
        export::export(self.state.scan(Table::State, &[], &[0xff], usize::MAX).unwrap()).unwrap()
    }

    fn history(&self) -> Vec<(u64, String)> {
        let kept = self.export().configurations;
        let shown: Vec<_> = self.view.cluster.borrow().history.iter().map(|n| n.version).collect();
        assert_eq!(shown, kept.iter().map(|row| row.version).collect::<Vec<_>>());
        kept.into_iter().map(|row| (row.version, row.files[0].text.clone())).collect()
    }

    fn plan(&self, saved: &Backup) -> RestorePlan {
        RestorePlan::new(&decode(&encode(saved).unwrap()).unwrap(), &self.export(), NOW)
    }

    /// Runs a complete restore and returns the number of items changed.
    fn restore(&mut self, saved: &Backup) -> usize {
        let plan = self.plan(saved);
        plan.switches.iter().for_each(|switch| _ = self.propose(Draft::switch(switch)));
        plan.changes.iter().for_each(|change| _ = self.change(change));
        if let Some((change, parts)) = plan.versions.activation() {
            self.add_version(change, parts);
        }
        for options in plan.options {
            let change = OptionsChange { objects: None, options };
            self.propose(Draft::meta(Command::ChangeOptions(change), self.level).unwrap());
        }
        for change in plan.webhooks {
            self.propose(Draft::meta(Command::ChangeWebhooks(change), self.level).unwrap());
        }
        for batch in plan.scoped_controllers {
            self.propose(
                Draft::meta(Command::ShapeScoped(ScopedUpdates { updates: batch }), self.level)
                    .unwrap(),
            );
        }
        if let Some(factor) = plan.replication_factor {
            self.change(&Change::set_replication_factor(factor));
        }
        let active = self.active();
        for (change, parts) in plan.versions.history() {
            assert_ne!(self.add_version(change, parts), CommandResult::Refused);
            assert_eq!(self.active(), active, "an old version must never become active");
        }
        let again = self.plan(saved);
        assert!(again.changes.is_empty() && again.counts.values().all(|n| *n == 0), "{again:?}");
        plan.counts.values().sum()
    }
}

fn version(version: u64, text: &str) -> proto::Configuration {
    let file = proto::ConfigurationFile { name: "c".into(), text: text.into() };
    proto::Configuration { version, author: "ann".into(), files: vec![file], ..Default::default() }
}

fn warm_up(domain: &str, first_day: u32, day: u32, given: u64) -> proto::WarmUp {
    let (vmta, domain) = ("cold".into(), domain.into());
    proto::WarmUp { vmta, domain, first_day, day, given, schedule: vec![10, 100] }
}

fn restraint(queues: &str, holds: bool, index: u64) -> proto::Restraint {
    proto::Restraint { queues: queues.into(), holds, end: u64::MAX, index, ..Default::default() }
}

fn operator(serial: u8, revoked_at: u64) -> proto::OperatorPass {
    let (serial, name, role) = (vec![serial].into(), format!("op{serial}"), "admin".into());
    proto::OperatorPass { serial, name, role, made_at: 1, expires_at: NOW.0 + 1, revoked_at }
}

fn full() -> Backup {
    let (domain, later) = ("a.example".to_owned(), NOW.0 + 1);
    let policy =
        proto::StsPolicy { domain: domain.clone(), expires_at: later, ..Default::default() };
    let host =
        proto::BrokenHost { host: "192.0.2.1:25".into(), until: later, ..Default::default() };
    Backup {
        configurations: vec![version(7, "old"), version(8, "new")],
        paused_queues: vec!["a.example/*".into()],
        paused_jobs: vec!["spring".into()],
        pause_notes: vec![convoy_proto::objects::Pause {
            tenant: Some("acme".into()),
            ..convoy_state::meta::pause::PauseKind::PausedJobs
                .pause("spring".into(), Some(Default::default()))
        }],
        restraints: vec![restraint("*/v", true, 1), restraint("a.example/v", false, 2)],
        warm_ups: vec![warm_up("a.example", TODAY - 9, TODAY, 40)],
        sts_policies: vec![policy],
        broken_tls: vec![host],
        tls_days: vec![proto::TlsDay { day: TODAY - 1, domain, ended_at: 5, ..Default::default() }],
        operators: vec![operator(1, 0), operator(2, 5)],
        replication_factor: 5,
        ..Backup::default()
    }
}

#[test]
fn every_kind_is_restored_and_a_second_restore_changes_nothing() {
    let (saved, mut meta) = (full(), Meta::new());
    assert_eq!(meta.restore(&saved), RestorePlan::contents(&saved).values().sum::<usize>());
    let mut restored = meta.export();
    assert!(restored.restraints[0].index < restored.restraints[1].index);
    (restored.restraints[0].index, restored.restraints[1].index) = (1, 2);
    assert_eq!(restored, saved);
    assert_eq!(meta.restore(&saved), 0);
}

#[test]
fn large_versions_keep_their_parts_under_new_numbers() {
    let [mut old, mut new] = [(); 2].map(|()| Meta::at(Feature::LargeConfigurations.level()));
    for (expected, text) in (0..).zip(["a", "b"]) {
        let head = Configuration { comment: text.into(), ..Configuration::default() };
        old.add_version(
            Change::configure(expected, &head),
            &split(vec![("c".into(), text.into())]),
        );
    }
    let saved = old.export();
    new.push("own");
    assert_eq!(new.restore(&saved), 2);
    let earlier = configuration::read(&new.state, 2).unwrap().unwrap();
    assert_eq!((earlier.files[0].1.as_str(), new.active()), ("a", (3, "b".into())));

    let defects: [fn(&mut Backup); 3] = [
        |backup| _ = backup.configuration_parts.pop(),
        |backup| _ = backup.configuration_manifests.pop(),
        |backup| backup.configurations[0] = version(1, "files beside the parts"),
    ];
    for defect in defects {
        let mut damaged = saved.clone();
        defect(&mut damaged);
        let error = decode(&encode(&damaged).unwrap()).unwrap_err();
        assert!(error.to_string().contains("malformed"), "{error}");
    }
}

#[test]
fn restored_versions_are_numbered_after_the_existing_ones() {
    let configurations = vec![version(1, "a"), version(2, "b"), version(3, "c")];
    let saved = Backup { configurations, ..Backup::default() };
    let mut meta = Meta::new();
    meta.push("own");
    // A restore that was interrupted after the activation.
    let activation = meta.plan(&saved).versions.activation().unwrap().0;
    assert_eq!(meta.change(&activation), CommandResult::Done);
    assert_eq!(meta.change(&activation), CommandResult::Refused);
    assert_eq!(meta.restore(&saved), 2);
    let expected = [(1, "own"), (2, "a"), (3, "b"), (4, "c")].map(|(n, text)| (n, text.into()));
    assert_eq!(meta.history(), expected);
    meta.push("mistake");
    assert_eq!(meta.restore(&saved), 1);
    assert_eq!(meta.active(), (6, "c".into()));
}

#[test]
fn a_full_history_stays_within_its_limit() {
    let configurations = (11..=60).map(|n| version(n, &format!("saved {n}"))).collect();
    let mut meta = Meta::new();
    (0..30).for_each(|n| meta.push(&format!("own {n}")));
    assert_eq!(meta.restore(&Backup { configurations, ..Backup::default() }), 50);
    let history = meta.history();
    assert_eq!((history.len(), &history[0].1[..]), (50, "saved 11"));
}

#[test]
fn a_warm_up_keeps_its_first_day_and_what_was_sent_since() {
    let mut meta = Meta::new();
    meta.change(&Change::claim_warm_up(("a.example", "cold"), TODAY, &[10, 100], 3));
    let forgotten = warm_up("b.example", TODAY - 50, TODAY - 31, 1);
    let warm_ups = vec![warm_up("a.example", TODAY - 9, TODAY - 1, 90), forgotten];
    assert_eq!(meta.restore(&Backup { warm_ups, ..Backup::default() }), 1);
    assert_eq!(meta.export().warm_ups, [warm_up("a.example", TODAY - 9, TODAY, 3)]);
}

fn with_controllers() -> Backup {
    let limits = Some(Limits { per_hour: Some(600), connections: None });
    let provider = "p.example".to_owned();
    let state =
        Controller { provider, limits, revision: 90, updated_at: NOW.0, ..Default::default() };
    let scoped = |scope, subject| ScopedController {
        controller: Some(state.clone()),
        expires_at: NOW.0 + 1,
        messages_per_connection: 5,
        ..ScopedController::new("", scope, subject)
    };
    Backup {
        controllers: vec![Controller { source: "192.0.2.1".into(), ..state.clone() }],
        scoped_controllers: vec![
            scoped(Scope::SenderDomain, "a.example"),
            scoped(Scope::RecipientDomain, "a.example"),
            scoped(Scope::Connection, ""),
        ],
        ..Backup::default()
    }
}

#[test]
fn controllers_of_every_scope_are_saved_and_restored() {
    let (saved, mut meta) = (with_controllers(), Meta::at(LEVEL));
    let scoped = Some(ScopedController::new("p.example", Scope::Suspects, "192.0.2.1"));
    let suspects = vec![ScopedUpdate { scoped, ..ScopedUpdate::default() }];
    assert_eq!(
        meta.propose(
            Draft::meta(Command::ShapeScoped(ScopedUpdates { updates: suspects }), LEVEL).unwrap()
        ),
        CommandResult::Number(1)
    );
    assert_eq!((meta.restore(&saved), RestorePlan::contents(&saved)[&Kind::Controllers]), (4, 4));
    let mut restored = meta.export();
    restored.controllers[0].revision = 90;
    restored.scoped_controllers.iter_mut().for_each(|row| row.state_mut().revision = 90);
    assert_eq!(restored, saved);
}

#[test]
fn only_fixed_limits_replace_those_that_the_cluster_has() {
    let (mut saved, mut meta) = (with_controllers(), Meta::at(LEVEL));
    meta.restore(&saved);
    let limits = Some(Limits { per_hour: Some(60), connections: None });
    saved.scoped_controllers.iter_mut().for_each(|row| row.state_mut().limits = limits);
    saved.scoped_controllers[1].state_mut().fixed_until = u64::MAX;
    saved.controllers[0].fixed_until = NOW.0 + 1;
    assert_eq!(meta.restore(&saved), 2);
    let rates = meta.export().scoped_controllers.into_iter().filter_map(|row| row.per_hour());
    assert_eq!(Vec::from_iter(rates), [600, 60, 600]);
}

#[test]
fn controllers_that_have_lapsed_are_not_restored() {
    let mut saved = with_controllers();
    saved.controllers[0].updated_at = day_start(TODAY - 7).0;
    saved.scoped_controllers[0].expires_at = NOW.0;
    assert_eq!(Meta::at(LEVEL).restore(&saved), 2);
}

#[test]
fn controllers_need_no_newer_file_version_and_must_be_usable() {
    assert_eq!(encode(&with_controllers()).unwrap()[17], 1);
    let spoilers: [fn(&mut Backup); 4] = [
        |backup| backup.controllers[0].source = "nowhere".into(),
        |backup| {
            backup.controllers[0].limits = Some(Limits { per_hour: Some(0), connections: None })
        },
        |backup| backup.scoped_controllers[0].scope = 99,
        |backup| backup.scoped_controllers[2].messages_per_connection = 0,
    ];
    for spoil in spoilers {
        let mut backup = with_controllers();
        spoil(&mut backup);
        assert!(matches!(decode(&encode(&backup).unwrap()), Err(BackupFileError::Invalid(_))));
    }
}

#[test]
fn revocations_are_restored_and_never_undone() {
    let of = |operators| Backup { operators, ..Backup::default() };
    let mut meta = Meta::new();
    meta.restore(&of(vec![operator(1, 0), operator(2, 5)]));
    assert_eq!(meta.restore(&of(vec![operator(1, 5), operator(2, 0)])), 1);
    assert!([1, 2].iter().all(|n| meta.view.cluster.borrow().is_revoked(&Serial(vec![*n]))));
}

/// A tenant with one object of each other kind, and the tenant last.
fn tenant_with_objects() -> Vec<StoredObject> {
    let (name, tenant) = (|| "one".to_owned(), || "acme".to_owned());
    vec![
        User { name: name(), tenant: tenant(), ..Default::default() }.stored("hash".into()),
        ApiKey { name: name(), tenant: tenant(), ..Default::default() }.stored("digest".into()),
        DkimKey { name: name(), tenant: tenant(), ..Default::default() }.stored("sealed".into()),
        Tenant { name: tenant(), weight: 5, ..Default::default() }.stored("".into()),
    ]
}

#[test]
fn objects_are_restored_with_their_secrets() {
    let mut old = Meta::new();
    assert_eq!(old.restore(&Backup { objects: tenant_with_objects(), ..Backup::default() }), 4);
    let mut new = Meta::new();
    new.push("a configuration that shifts the versions of the objects");
    assert_eq!(new.restore(&old.export()), 4);
    let secrets: Vec<_> = new.export().objects.into_iter().map(|row| row.secret).collect();
    assert_eq!(secrets, ["", "hash", "digest", "sealed"]);
}

#[test]
fn options_are_restored_with_their_objects() {
    let quota = |addresses| {
        let options = TenantOptions { max_suppressions: Some(addresses), ..Default::default() };
        StoredOptions::of_tenant("acme", options)
    };
    let user = StoredOptions::of_user("one", UserOptions { transactional: Some(true) });
    let backup = |options| Backup { objects: tenant_with_objects(), options, ..Backup::default() };
    let mut meta = Meta::at(LEVEL);
    assert_eq!(meta.restore(&backup(vec![quota(1), user.clone()])), 6);
    assert_eq!(meta.restore(&backup(vec![quota(2)])), 1);
    assert_eq!(meta.export().options, [quota(2), user]);
}

#[test]
fn a_backup_with_another_tenant_of_the_same_name_is_refused() {
    let backup = |created_at| {
        let tenant = |name: &str, created_at| {
            let revision = convoy_proto::objects::Revision { created_at, ..Default::default() };
            Tenant { name: name.into(), revision: Some(revision), ..Default::default() }
                .stored("".into())
        };
        let key = ApiKey { name: "one".into(), tenant: "acme".into(), ..Default::default() };
        let tenants = [tenant("acme", created_at), tenant("without-keys", created_at)];
        let objects = tenants.into_iter().chain([key.stored("digest".into())]).collect();
        Backup { objects, ..Backup::default() }
    };
    let mut meta = Meta::new();
    assert_eq!(objects::check_same_tenants(&backup(5), &meta.export()), Ok(()));
    meta.restore(&backup(5));
    let current = meta.export();
    assert_eq!(objects::check_same_tenants(&backup(5), &current), Ok(()));
    for created_at in [4, 6] {
        let error = objects::check_same_tenants(&backup(created_at), &current).unwrap_err();
        assert!(error.contains("their names: acme. "), "{error}");
    }
    let foreign = Backup { cluster_id: "another".into(), ..backup(4) };
    assert_eq!(objects::check_same_tenants(&foreign, &current), Ok(()));
}

#[test]
fn a_suspension_or_a_revoked_key_is_not_undone() {
    let (saved, mut meta) = (Backup { objects: tenant_with_objects(), ..full() }, Meta::new());
    meta.restore(&saved);
    let tenant = Tenant { name: "acme".into(), suspended: true, ..Default::default() };
    let key = ApiKey { name: "one".into(), revoked: true, ..Default::default() };
    let edits = vec![directory::put(tenant, "".into(), None), directory::put(key, "".into(), None)];
    meta.change(&Change::objects(edits));
    assert_eq!(meta.restore(&saved), 1);
    let directory = meta.view.cluster.borrow().directory.clone();
    let tenant = directory.get::<Tenant>("acme").unwrap();
    assert_eq!((tenant.value.suspended, tenant.value.weight), (true, 5));
    assert!(directory.get::<ApiKey>("one").unwrap().value.revoked);
}

#[test]
fn a_tenant_that_was_paused_after_the_backup_stays_paused() {
    let (saved, mut meta) = (Backup { objects: tenant_with_objects(), ..full() }, Meta::new());
    meta.restore(&saved);
    let tenant = Tenant { name: "acme".into(), weight: 5, paused: true, ..Default::default() };
    meta.change(&Change::objects(vec![directory::put(tenant, "".into(), None)]));
    assert_eq!(meta.restore(&saved), 0);
}

#[test]
fn the_credentials_that_a_restore_enables_are_named() {
    let (saved, mut meta) = (Backup { objects: tenant_with_objects(), ..full() }, Meta::new());
    let enabled =
        |meta: &Meta| Vec::from_iter(objects::enabled(&saved.objects, &meta.export().objects, NOW));
    assert_eq!(enabled(&meta), ["API key one", "DKIM key one", "user one"]);
    meta.restore(&saved);
    assert_eq!(enabled(&meta), [""; 0]);
    let user = |revoked| {
        let user = User { name: "one".into(), revoked, ..Default::default() };
        directory::put(user, "new hash".into(), None)
    };
    meta.change(&Change::objects(vec![user(false), directory::delete::<ApiKey>("one", None)]));
    assert_eq!(enabled(&meta), ["API key one", "user one"]);
    meta.change(&Change::objects(vec![user(true)]));
    assert_eq!(enabled(&meta), ["API key one"]);
}

#[test]
fn an_expired_api_key_is_not_named_as_enabled() {
    let key = |name: &str, end| {
        ApiKey { name: name.into(), expires_at: Some(end), ..Default::default() }.stored("d".into())
    };
    let saved = [key("expired", NOW.0), key("valid", NOW.0 + 1)];
    assert_eq!(Vec::from_iter(objects::enabled(&saved, &[], NOW)), ["API key valid"]);
}

#[test]
fn the_file_version_is_the_lowest_that_covers_the_content() {
    let version = |backup: Backup| encode(&backup).unwrap()[17];
    assert_eq!(version(full()), 1);
    assert_eq!(version(Backup { objects: tenant_with_objects(), ..full() }), 2);
    assert_eq!(version(Backup { suppression_lists: vec![String::new()], ..full() }), 3);
    assert_eq!(version(Backup { has_outcomes: true, ..full() }), 4);
}

#[test]
fn operators_of_another_cluster_are_listed_but_not_restored() {
    let plan = Meta::new().plan(&Backup { cluster_id: "other".into(), ..full() });
    assert_eq!(plan.counts[&Kind::Operators], 0);
    assert_eq!(Vec::from_iter(plan.operators_to_renew), ["op1 (admin)"]);
}

#[test]
fn commands_are_split_by_bytes() {
    let policy = |n| proto::StsPolicy {
        domain: format!("d{n}.example"),
        text: "x".repeat(60_000),
        expires_at: NOW.0 + 1,
        ..Default::default()
    };
    let saved = Backup { sts_policies: (0..40).map(policy).collect(), ..Backup::default() };
    let mut meta = Meta::new();
    let sizes: Vec<_> = meta.plan(&saved).changes.iter().map(|c| c.0.encoded_len()).collect();
    assert!(sizes.len() == 5 && sizes.iter().all(|size| *size <= plan::BATCH_BYTES), "{sizes:?}");
    assert_eq!(meta.restore(&saved), 40);
}

#[test]
fn every_flipped_bit_and_every_truncation_is_refused() {
    let file = encode(&full()).unwrap();
    for at in 0..file.len() {
        let mut damaged = file.clone();
        damaged[at] ^= 1 << (at % 8);
        assert!(decode(&damaged).is_err(), "byte {at}");
        let expected =
            if at < 14 { BackupFileError::Foreign } else { BackupFileError::Truncated(at) };
        assert_eq!(decode(&file[..at]), Err(expected));
    }
    assert_eq!(decode(&[&file[..], b"\n"].concat()), Err(BackupFileError::Damaged));
}

#[test]
fn a_newer_file_version_is_reported() {
    let mut file = encode(&full()).unwrap();
    file.truncate(file.len() - 32);
    file[17] = 5;
    let checksum = Sha256::digest(&file);
    file.extend_from_slice(&checksum);
    assert_eq!(decode(&file), Err(BackupFileError::Version(5)));
}

#[test]
fn items_that_would_stop_the_state_machine_are_refused() {
    let spoilers: [fn(&mut Backup); 6] = [
        |backup| backup.broken_tls[0].host = "nowhere".into(),
        |backup| backup.operators[0].role = "king".into(),
        |backup| backup.restraints[0].source = vec![1, 2, 3].into(),
        |backup| backup.configurations[0].files.clear(),
        |backup| backup.configurations[1].version = u64::MAX,
        |backup| backup.tls_days[0].outcome = "x".repeat(check::ITEM_BYTES),
    ];
    for spoil in spoilers {
        let mut backup = full();
        spoil(&mut backup);
        assert!(matches!(decode(&encode(&backup).unwrap()), Err(BackupFileError::Invalid(_))));
    }
}
