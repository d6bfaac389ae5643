//! Tests of the commands for tenants, users and keys. Each command also checks that a restart reads
//! the same directory.

use std::sync::Arc;

use bytes::Bytes;
use convoy_proto::objects::object_change::Edit;
use convoy_proto::objects::{ApiKey, DkimKey, Tenant, User};

use super::*;
use crate::meta::directory::{Directory, Object as _, delete, put, token_hash};

impl Meta {
    pub(super) fn at_format_2() -> Self {
        let mut meta = Self::new();
        assert_eq!(meta.change(&Change::raise_level(2)), CommandResult::Done);
        meta
    }

    /// The new version, or `None` if the edits were refused.
    fn edit(&mut self, edits: impl Into<Vec<Edit>>) -> Option<u64> {
        match self.change(&Change::objects(edits.into())) {
            CommandResult::Number(version) => Some(version),
            answer => {
                assert_eq!(answer, CommandResult::Refused);
                None
            }
        }
    }

    fn directory(&self) -> Directory {
        self.cluster().directory
    }
}

fn tenant(name: &str) -> Tenant {
    Tenant { name: name.to_owned(), ..Tenant::default() }
}

fn create_tenant(name: &str) -> Edit {
    put(tenant(name), Bytes::new(), Some(0))
}

fn key(name: &str, tenant: &str) -> ApiKey {
    ApiKey { name: name.to_owned(), tenant: tenant.to_owned(), ..ApiKey::default() }
}

fn put_key(key: ApiKey) -> Edit {
    let hash = token_hash(key.name.as_bytes());
    put(key, hash, None)
}

fn put_dkim(tenant: &str, name: &str) -> Edit {
    let key = DkimKey { name: name.to_owned(), tenant: tenant.to_owned(), ..DkimKey::default() };
    put(key, Bytes::new(), None)
}

#[test]
fn objects_are_refused_in_format_1() {
    let mut meta = Meta::bootstrapped();
    assert_eq!(meta.edit([create_tenant("a")]), None);
    assert_eq!(meta.directory().count::<Tenant>(), 0);
}

#[test]
fn a_change_needs_the_expected_version() {
    let mut meta = Meta::at_format_2();
    let first = meta.edit([create_tenant("a")]).unwrap();
    assert_eq!(meta.edit([create_tenant("a")]), None);
    meta.now = 2000;
    let weighted =
        |expected| put(Tenant { weight: 3, ..tenant("a") }, Bytes::new(), Some(expected));
    let second = meta.edit([weighted(first)]).unwrap();
    assert_eq!(meta.edit([weighted(first)]), None);
    assert_eq!(meta.edit([delete::<Tenant>("a", Some(first))]), None);
    let revision = meta.directory().get::<Tenant>("a").unwrap().value.revision();
    assert_eq!((revision.version, revision.created_at, revision.updated_at), (second, 1000, 2000));
    assert_eq!(*meta.directory().applied().borrow(), meta.index);
}

#[test]
fn one_invalid_edit_refuses_the_whole_command() {
    let mut meta = Meta::at_format_2();
    assert_eq!(meta.edit([create_tenant("a"), put_key(key("k", "missing"))]), None);
    assert_eq!(meta.directory().count::<Tenant>(), 0);
    meta.edit([create_tenant("a")]).unwrap();
    assert_eq!(meta.edit([delete::<Tenant>("a", None), put_key(key("k", "a"))]), None);
}

#[test]
fn a_tenant_is_deleted_with_its_credentials_and_no_others() {
    let mut meta = Meta::at_format_2();
    meta.edit([create_tenant("a"), create_tenant("ab")]).unwrap();
    let user = User { name: "u".to_owned(), tenant: "a".to_owned(), ..User::default() };
    let owned = [put(user, Bytes::new(), None), put_key(key("k", "a")), put_dkim("a", "x/s")];
    meta.edit(owned).unwrap();
    meta.edit([put_key(key("other", "ab")), put_key(key("global", ""))]).unwrap();
    meta.edit([delete::<Tenant>("a", None)]).unwrap();
    let directory = meta.directory();
    let counts =
        (directory.count::<User>(), directory.count::<ApiKey>(), directory.count::<DkimKey>());
    assert_eq!(counts, (0, 2, 0));
    assert!(directory.authenticate(b"k", Timestamp(0)).is_none());
    assert!(directory.authenticate(b"other", Timestamp(0)).is_some());
}

#[test]
fn revoked_and_expired_keys_do_not_authenticate() {
    let mut meta = Meta::at_format_2();
    meta.edit([put_key(ApiKey { expires_at: Some(50), ..key("k", "") })]).unwrap();
    let directory = meta.directory();
    let is_valid_at = |now| directory.authenticate(b"k", Timestamp(now)).is_some();
    assert!(is_valid_at(49) && !is_valid_at(50));
    meta.edit([put_key(ApiKey { revoked: true, ..key("k", "") })]).unwrap();
    assert!(!is_valid_at(0));
}

#[test]
fn dkim_keys_are_found_by_tenant_and_exact_domain() {
    let mut meta = Meta::at_format_2();
    meta.edit([create_tenant("a"), create_tenant("b")]).unwrap();
    let keys = [("a", "x.com/1"), ("a", "x.com/2"), ("b", "x.com/3"), ("a", "x.com.au/1")];
    meta.edit(keys.map(|(tenant, name)| put_dkim(tenant, name))).unwrap();
    let names = |keys: Vec<Arc<crate::meta::directory::Entry<DkimKey>>>| -> Vec<String> {
        keys.iter().map(|key| key.value.name.clone()).collect()
    };
    assert_eq!(names(meta.directory().dkim_keys("a", "x.com")), ["x.com/1", "x.com/2"]);
    assert!(meta.directory().dkim_keys("", "x.com").is_empty());
    assert_eq!(names(meta.directory().page(Some("a"), "x.com/1", 5)), ["x.com/2"]);
    assert_eq!(names(meta.directory().page(None, "x.com/1", 5)), ["x.com/2", "x.com/3"]);
}

#[test]
fn the_pause_rules_name_suspended_and_paused_tenants() {
    let mut meta = Meta::at_format_2();
    let (suspended, paused) =
        (Tenant { suspended: true, ..tenant("a") }, Tenant { paused: true, ..tenant("b") });
    meta.edit([suspended, paused, tenant("c")].map(|it| put(it, Bytes::new(), None))).unwrap();
    assert!(meta.view.switches.borrow().held_tenants.iter().eq(["a", "b"]));
    meta.edit([put(tenant("a"), Bytes::new(), None), delete::<Tenant>("b", None)]).unwrap();
    assert!(meta.view.switches.borrow().held_tenants.is_empty());
}

#[test]
fn a_handle_stays_current_when_a_snapshot_replaces_the_state() {
    let (mut leader, mut follower) = (Meta::at_format_2(), Meta::at_format_2());
    follower.edit([create_tenant("old")]).unwrap();
    let handle = follower.directory();
    leader.edit([create_tenant("new")]).unwrap();
    follower.machine.opened(&leader.state).unwrap();
    assert!(handle.get::<Tenant>("new").is_some() && handle.get::<Tenant>("old").is_none());
}
