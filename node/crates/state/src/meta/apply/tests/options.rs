//! Tests of the options of tenants and users, and of the rules that they set for suppression lists.

use bytes::Bytes;
use convoy_proto::objects::object_change::Edit;
use convoy_proto::objects::{
    EntryFilter, ObjectChange, OptionsChange, StoredOptions, Suppression, SuppressionChange,
    SuppressionEdit, SuppressionKey, Tenant, TenantOptions, User, UserOptions,
};
use convoy_proto::storage::command::Kind as Command;

use super::*;
use crate::meta::apply::suppression_count::STEP_ROWS;
use crate::meta::directory::{Object as _, delete, put};
use crate::meta::suppression::{TenantOutcome, entries};

const LEVEL: u32 = Feature::ObjectOptions.level();
const TRANSACTIONAL: UserOptions = UserOptions { transactional: Some(true) };

fn put_tenant(name: &str, expected_version: Option<u64>) -> Edit {
    put(Tenant { name: name.to_owned(), ..Tenant::default() }, Bytes::new(), expected_version)
}

fn change(edits: Vec<Edit>, options: Vec<StoredOptions>) -> OptionsChange {
    OptionsChange { objects: Some(ObjectChange { edits }), options }
}

fn protected() -> TenantOptions {
    TenantOptions { protect_learned_entries: true, ..TenantOptions::default() }
}

fn quota(addresses: u64) -> TenantOptions {
    TenantOptions { max_suppressions: Some(addresses), ..TenantOptions::default() }
}

fn of(local_part: &str, source: &str) -> Suppression {
    Suppression {
        tenant: "acme".to_owned(),
        address: format!("{local_part}@x.example"),
        source: source.to_owned(),
        allows_transactional: source == "unsubscribe",
        ..Suppression::default()
    }
}

fn adding(add: impl Into<Vec<Suppression>>) -> SuppressionChange {
    SuppressionChange { add: add.into(), ..SuppressionChange::default() }
}

/// An import, or the learning of entries.
fn merging(add: impl Into<Vec<Suppression>>) -> SuppressionChange {
    SuppressionChange { keep_stronger: true, ..adding(add) }
}

fn removing(local_parts: &[&str]) -> SuppressionChange {
    let key = |local_part: &&str| {
        let Suppression { tenant, address, .. } = of(local_part, "");
        SuppressionKey { tenant, address }
    };
    SuppressionChange { remove: local_parts.iter().map(key).collect(), ..Default::default() }
}

impl Meta {
    /// A cluster with the tenant acme, which has `options`, and the tenant beta.
    fn with_acme(options: TenantOptions) -> Self {
        let mut meta = Self::of_two_at(LEVEL);
        meta.change(&Change::objects(vec![put_tenant("acme", None), put_tenant("beta", None)]));
        meta.set_acme(options);
        meta
    }

    fn change_options(&mut self, edits: Vec<Edit>, options: Vec<StoredOptions>) -> bool {
        let draft = Draft::meta(Command::ChangeOptions(change(edits, options)), LEVEL).unwrap();
        self.propose(draft) != CommandResult::Refused
    }

    fn set_acme(&mut self, options: TenantOptions) {
        assert!(self.change_options(Vec::new(), vec![StoredOptions::of_tenant("acme", options)]));
    }

    fn by_tenant(&mut self, change: SuppressionChange) -> TenantOutcome {
        self.propose(Draft::meta(Command::SuppressAsTenant(change), LEVEL).unwrap()).into()
    }

    fn by_cluster(&mut self, change: SuppressionChange) -> CommandResult {
        self.change(&Change::suppress(change))
    }

    fn sources(&self, local_part: &str) -> Vec<String> {
        let address = of(local_part, "").address;
        let found = entries(&self.state, "acme", &address, Timestamp(self.now)).unwrap();
        let mut sources: Vec<_> = found.into_iter().map(|entry| entry.source).collect();
        sources.sort();
        sources
    }
}

#[test]
fn options_are_neither_proposed_nor_stored_below_level_3() {
    let options = change(vec![put_tenant("acme", None)], Vec::new());
    let drafts = |level| {
        let entry = Suppression { tenant: String::new(), ..of("ann", "api") };
        let suppress = Draft::meta(Command::SuppressAsTenant(adding([entry])), level);
        [Draft::meta(Command::ChangeOptions(options.clone()), level), suppress]
    };
    assert!(drafts(2).iter().all(Option::is_none));
    for draft in drafts(3).map(Option::unwrap) {
        let mut meta = Meta::of_two_at(2);
        let before = meta.state.clone();
        assert_eq!((draft.format, meta.propose(draft)), (3, CommandResult::Refused));
        assert_eq!(meta.state, before);
    }
}

#[test]
fn options_change_with_their_object_or_not_at_all() {
    let mut meta = Meta::with_acme(protected());
    let directory = meta.cluster().directory;
    let version = || directory.get::<Tenant>("acme").unwrap().value.revision().version;
    assert_eq!(version(), meta.index);
    let row = |name| vec![StoredOptions::of_tenant(name, quota(1))];
    assert!(!meta.change_options(vec![put_tenant("acme", Some(version() - 1))], row("acme")));
    meta.change(&Change::objects(vec![put_tenant("acme", None)]));
    assert_eq!(*directory.tenant_options("acme"), protected());
    assert!(meta.change_options(Vec::new(), row("later")));
    assert_eq!(*directory.tenant_options("later"), TenantOptions::default());
    assert!(meta.change_options(vec![put_tenant("later", Some(0))], row("later")));
    assert_eq!(*directory.tenant_options("later"), quota(1));
}

#[test]
fn a_deleted_tenant_and_its_users_leave_no_options() {
    let mut meta = Meta::with_acme(quota(1));
    for (name, tenant) in [("acme", "beta"), ("ann", "acme")] {
        let user = User { name: name.into(), tenant: tenant.into(), ..User::default() };
        let options = vec![StoredOptions::of_user(name, TRANSACTIONAL)];
        assert!(meta.change_options(vec![put(user, Bytes::new(), None)], options));
    }
    assert_eq!(meta.by_tenant(adding([of("ann", "api")])), TenantOutcome::Changed(1));
    meta.change(&Change::objects(vec![delete::<Tenant>("acme", None)]));
    let directory = meta.cluster().directory;
    assert_eq!(*directory.tenant_options("acme"), TenantOptions::default());
    let users = ["acme", "ann"].map(|name| directory.user_options(name));
    assert_eq!(users, [TRANSACTIONAL, UserOptions::default()]);
    meta.change(&Change::objects(vec![put_tenant("acme", Some(0))]));
    meta.set_acme(quota(1));
    assert_eq!(meta.by_tenant(adding([of("bob", "api")])), TenantOutcome::Changed(1));
}

#[test]
fn a_tenant_cannot_get_rid_of_a_protected_entry() {
    let brief = |source| Suppression { expires_at: Some(2000), ..of("ann", source) };
    for learned in ["bounce", "complaint", "unsubscribe"] {
        let learn = || merging([Suppression { expires_at: Some(5000), ..of("ann", learned) }]);
        for attempt in [
            adding([of("ann", "api")]),
            adding([brief("api")]),
            adding([brief(learned)]),
            merging([of("ann", "import")]),
        ] {
            for is_learned_first in [true, false] {
                let mut meta = Meta::with_acme(protected());
                if is_learned_first {
                    meta.by_cluster(learn());
                }
                meta.by_tenant(attempt.clone());
                if !is_learned_first {
                    meta.by_cluster(learn());
                }
                meta.now = 3000;
                assert!(meta.sources("ann").contains(&learned.to_owned()), "{attempt:?}");
                assert_eq!(meta.by_tenant(removing(&["ANN"])), TenantOutcome::Protected(0));
                assert_eq!(meta.by_cluster(removing(&["ann"])), CommandResult::Changed(1));
            }
        }
    }
}

#[test]
fn a_tenant_manages_its_own_entries_beside_protected_ones() {
    let mut meta = Meta::with_acme(protected());
    meta.by_cluster(merging([of("ann", "unsubscribe")]));
    let own = || adding([of("ann", "api"), of("bob", "api")]);
    assert_eq!(meta.by_tenant(own()), TenantOutcome::Changed(2));
    assert_eq!(meta.by_tenant(own()), TenantOutcome::Changed(0));
    assert_eq!(meta.by_tenant(removing(&["bob", "ann"])), TenantOutcome::Protected(1));
    assert_eq!([meta.sources("ann"), meta.sources("bob")], [&["api", "unsubscribe"][..], &["api"]]);
    assert_eq!(meta.by_tenant(removing(&["bob"])), TenantOutcome::Changed(1));
    let weaker = Suppression { allows_transactional: true, ..of("ann", "api") };
    assert_eq!(meta.by_tenant(adding([weaker])), TenantOutcome::Changed(1));
    assert_eq!(meta.sources("ann"), ["unsubscribe"]);
    meta.set_acme(TenantOptions::default());
    assert_eq!(meta.by_tenant(removing(&["ann"])), TenantOutcome::Changed(1));
}

#[test]
fn a_quota_stops_only_new_addresses_from_the_tenant() {
    let mut meta = Meta::with_acme(quota(2));
    let add = |names: &[&str]| adding(names.iter().map(|it| of(it, "api")).collect::<Vec<_>>());
    assert_eq!(meta.by_tenant(add(&["a", "b", "c"])), TenantOutcome::OverQuota);
    assert_eq!(meta.by_tenant(add(&["a", "b", "B"])), TenantOutcome::Changed(2));
    assert_eq!(meta.by_tenant(adding([of("c", "bounce")])), TenantOutcome::OverQuota);
    assert_eq!(meta.by_cluster(merging([of("c", "bounce")])), CommandResult::Changed(1));
    assert_eq!(meta.by_tenant(adding([of("a", "crm")])), TenantOutcome::Changed(1));
    let other = Suppression { tenant: "beta".to_owned(), ..of("d", "api") };
    assert_eq!(meta.by_tenant(adding([other])), TenantOutcome::Changed(1));
    meta.by_tenant(removing(&["a"]));
    assert_eq!(meta.by_tenant(add(&["d"])), TenantOutcome::OverQuota);
    meta.by_tenant(removing(&["b"]));
    assert_eq!(meta.by_tenant(add(&["d"])), TenantOutcome::Changed(1));

    meta.set_acme(protected());
    meta.by_tenant(removing(&["d"]));
    meta.set_acme(quota(2));
    assert_eq!(meta.by_tenant(add(&["e"])), TenantOutcome::Changed(1));
    assert_eq!(meta.by_tenant(add(&["f"])), TenantOutcome::OverQuota);
}

#[test]
fn a_long_list_is_counted_in_steps_while_it_changes() {
    let mut meta = Meta::with_acme(TenantOptions::default());
    let listed: Vec<_> = (0..=STEP_ROWS).map(|n| of(&format!("m{n:06}"), "import")).collect();
    meta.by_cluster(merging(listed));
    meta.set_acme(quota(STEP_ROWS as u64 + 4));
    assert_eq!(meta.by_tenant(adding([of("b", "api")])), TenantOutcome::Counting);
    // One address is before the counted position, and one is after it.
    meta.by_cluster(merging([of("a", "bounce"), of("z", "bounce")]));
    assert_eq!(meta.by_tenant(adding([of("b", "api")])), TenantOutcome::Changed(1));
    assert_eq!(meta.by_tenant(adding([of("c", "api")])), TenantOutcome::OverQuota);
}

impl Meta {
    fn edit_list(&mut self, edit: SuppressionEdit) -> TenantOutcome {
        self.propose(Draft::meta(Command::EditSuppressions(edit), LEVEL).unwrap()).into()
    }
}

#[test]
fn a_tenant_undoes_its_import_but_cannot_remove_protected_entries_by_filter() {
    let mut meta = Meta::with_acme(TenantOptions { max_suppressions: Some(2), ..protected() });
    let own =
        |change| SuppressionEdit { change: Some(change), by_tenant: true, ..Default::default() };
    let import = |local_part: &str| SuppressionEdit {
        import_id: "i".to_owned(),
        ..own(merging([of(local_part, "import")]))
    };
    meta.by_cluster(merging([of("ann", "unsubscribe")]));
    assert_eq!(meta.edit_list(import("ann")), TenantOutcome::Changed(1));
    assert_eq!(meta.edit_list(import("bob")), TenantOutcome::Changed(1));
    assert_eq!(meta.edit_list(import("eve")), TenantOutcome::OverQuota);

    let remove_only = Some(EntryFilter { since_ms: Some(0), ..EntryFilter::default() });
    let removal = SuppressionEdit { remove_only, ..own(removing(&["ann", "bob"])) };
    assert!(Draft::meta(Command::EditSuppressions(removal.clone()), 2).is_none());
    assert_eq!(meta.edit_list(removal), TenantOutcome::Changed(2));
    assert_eq!(meta.sources("ann"), ["unsubscribe"]);
    assert_eq!(meta.edit_list(import("eve")), TenantOutcome::Changed(1));
}

#[test]
fn a_return_path_domain_is_not_proposed_below_its_level() {
    let return_path_domain = "b.example".to_owned();
    let options = TenantOptions { return_path_domain, ..TenantOptions::default() };
    let wanted = change(Vec::new(), vec![StoredOptions::of_tenant("acme", options)]);
    assert!(Draft::meta(Command::ChangeOptions(wanted.clone()), LEVEL).is_none());
    assert!(Draft::meta(Command::ChangeOptions(wanted), Feature::ReturnPaths.level()).is_some());
}
