//! Tests of the command for webhooks. Each command also checks that a restart reads the same ones.

use bytes::Bytes;
use convoy_proto::objects::Tenant;
use convoy_proto::storage::command::Kind as Command;
use convoy_proto::webhooks::webhook_change::{Edit, Progress};
use convoy_proto::webhooks::{StoredWebhook, Webhook, WebhookChange, WebhookStatus};

use super::*;
use crate::meta::directory;
use crate::meta::webhooks::{MAX_PER_TENANT, key_of, put, value, version};

fn hook(tenant: &str, name: &str) -> StoredWebhook {
    let webhook = Webhook { tenant: tenant.into(), name: name.into(), ..Webhook::default() };
    StoredWebhook { webhook: Some(webhook), secrets: "secret".into(), ..StoredWebhook::default() }
}

fn with_tenants(level: u32) -> Meta {
    let mut meta = Meta::of_two_at(level);
    for name in ["a", "a-b"] {
        let tenant = Tenant { name: name.into(), ..Tenant::default() };
        meta.change(&Change::objects(vec![directory::put(tenant, Bytes::new(), None)]));
    }
    meta
}

fn edit(meta: &mut Meta, edits: Vec<Edit>) -> CommandResult {
    let change = WebhookChange { edits, progress: Vec::new() };
    meta.propose(Draft::meta(Command::ChangeWebhooks(change), 3).unwrap())
}

fn report(meta: &mut Meta, id: u64) {
    let status = Some(WebhookStatus { posted: 7, ..WebhookStatus::default() });
    let progress =
        Progress { tenant: "a".into(), name: "x".into(), id, position: "p".into(), status };
    let change = WebhookChange { edits: Vec::new(), progress: vec![progress] };
    meta.propose(Draft::meta(Command::ChangeWebhooks(change), 3).unwrap());
}

fn names(meta: &Meta, tenant: Option<&str>, after: &str) -> Vec<String> {
    meta.cluster().directory.webhooks(tenant, after, 99).iter().map(|it| key_of(it)).collect()
}

#[test]
fn a_webhook_is_neither_proposed_nor_stored_below_level_3() {
    assert!(Draft::meta(Command::ChangeWebhooks(WebhookChange::default()), 2).is_none());
    let mut meta = with_tenants(2);
    let before = meta.state.clone();
    assert_eq!(edit(&mut meta, vec![put(hook("a", "x"), 0)]), CommandResult::Refused);
    assert_eq!(meta.state, before);
}

#[test]
fn webhooks_are_named_within_their_tenant_and_deleted_with_it() {
    let mut meta = with_tenants(3);
    let edits = ["", "a", "a-b", "unknown", "a"].map(|tenant| put(hook(tenant, "x"), 0));
    assert_eq!(edit(&mut meta, edits.into()), CommandResult::Number(3));
    assert_eq!(names(&meta, Some("a"), ""), ["a/x"]);
    assert_eq!(names(&meta, Some(""), ""), ["/x"]);
    assert_eq!(names(&meta, None, "/x"), ["a-b/x", "a/x"]);
    meta.change(&Change::objects(vec![directory::delete::<Tenant>("a", None)]));
    assert_eq!(names(&meta, None, ""), ["/x", "a-b/x"]);
}

#[test]
fn the_limit_of_one_tenant_leaves_room_for_another() {
    let mut meta = with_tenants(3);
    let edits = (0..=MAX_PER_TENANT).map(|n| put(hook("a", &n.to_string()), 0)).collect();
    assert_eq!(edit(&mut meta, edits), CommandResult::Number(MAX_PER_TENANT as u64));
    assert_eq!(edit(&mut meta, vec![put(hook("a-b", "x"), 0)]), CommandResult::Number(1));
}

#[test]
fn progress_survives_an_update_but_reaches_neither_a_backup_nor_a_later_webhook() {
    let mut meta = with_tenants(3);
    let stored = |meta: &Meta| meta.cluster().directory.webhook("a", "x").unwrap();
    edit(&mut meta, vec![put(hook("a", "x"), 0)]);
    let (id, first) = (stored(&meta).id, version(&stored(&meta)));
    report(&mut meta, id);
    assert_eq!(edit(&mut meta, vec![put(hook("a", "x"), first + 1)]), CommandResult::Number(0));
    assert_eq!(edit(&mut meta, vec![put(hook("a", "x"), first)]), CommandResult::Number(1));
    let updated = stored(&meta);
    assert_eq!((updated.id, updated.position.as_str()), (id, "p"));
    assert_eq!(value(&updated).status.as_ref().unwrap().posted, 7);

    let rows = meta.state.scan(Table::State, &[], &[0xff], usize::MAX).unwrap();
    let saved = export::export(rows).unwrap().webhooks.remove(0);
    assert!(saved.position.is_empty() && value(&saved).status.is_none());
    assert_eq!(saved.secrets, "secret");

    edit(&mut meta, vec![Edit { delete: true, ..put(hook("a", "x"), version(&updated)) }]);
    edit(&mut meta, vec![put(hook("a", "x"), 0)]);
    report(&mut meta, id);
    assert_eq!(stored(&meta).position, "");
}
