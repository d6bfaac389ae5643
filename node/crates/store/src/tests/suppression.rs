//! Tests of the suppression lists, from the command to the lookup.

use convoy_proto::objects::{
    LearnedFrom, RowPosition, Suppression, SuppressionChange, SuppressionKey, Tenant,
};
use convoy_state::api::{Export as _, ListsUnreadable, SuppressionQuery, Suppressions};
use convoy_state::meta::{directory, suppression};

use super::*;
use crate::maintenance::suppression_expiry;

async fn open_with_tenant(dir: &TempDir) -> Arc<Queue> {
    let queue = open(dir).await;
    queue.init_level().await.unwrap();
    create_tenant(&queue).await;
    queue
}

async fn create_tenant(queue: &Queue) {
    let tenant = Tenant { name: "acme".into(), ..Tenant::default() };
    queue.change(Change::objects(vec![directory::put(tenant, Bytes::new(), None)])).await.unwrap();
}

fn entry(tenant: &str, address: &str) -> Suppression {
    Suppression { tenant: tenant.into(), address: address.into(), ..Suppression::default() }
}

fn adding(add: impl IntoIterator<Item = Suppression>) -> SuppressionChange {
    SuppressionChange { add: Vec::from_iter(add), ..SuppressionChange::default() }
}

fn removing(address: &str) -> SuppressionChange {
    let key = SuppressionKey { tenant: String::new(), address: address.into() };
    SuppressionChange { remove: vec![key], ..SuppressionChange::default() }
}

async fn changed(queue: &Queue, change: SuppressionChange) -> u64 {
    match queue.change(Change::suppress(change)).await.unwrap() {
        ChangeOutcome::Number(count) => count,
        other => panic!("{other:?}"),
    }
}

fn query(tenant: &str, transactional: bool, address: &str) -> SuppressionQuery {
    SuppressionQuery { tenant: tenant.into(), transactional, addresses: vec![address.into()] }
}

/// The list that suppresses a message to `address`.
async fn list_of(
    queue: &Queue,
    tenant: &str,
    transactional: bool,
    address: &str,
) -> Option<String> {
    let mut found = Suppressions::find(queue, query(tenant, transactional, address)).await.unwrap();
    found.pop().unwrap().map(|entry| entry.tenant)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_is_found_in_any_spelling_also_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let queue = open_with_tenant(&dir).await;
    assert!(!queue.may_have_entries("acme"));
    let invalid = [entry("unknown", "ann@a.example"), entry("acme", "ann")];
    let spellings = [entry("acme", "<Ann@Bücher.example>"), entry("acme", "ann@BÜCHER.example")];
    assert_eq!(changed(&queue, adding(invalid.into_iter().chain(spellings))).await, 1);
    assert!(queue.may_have_entries("acme") && !queue.may_have_entries("unknown"));
    let address = "\"ANN\"@xn--bcher-kva.example";
    assert_eq!(list_of(&queue, "acme", true, address).await.unwrap(), "acme");
    queue.shutdown().await;
    assert_eq!(
        Suppressions::find(&*queue, query("acme", false, address)).await,
        Err(ListsUnreadable)
    );
    drop(queue);

    let queue = open(&dir).await;
    assert_eq!(list_of(&queue, "acme", false, address).await.unwrap(), "acme");
    assert_eq!(list_of(&queue, "", false, address).await, None);
    assert_eq!(queue.export().await.unwrap().suppression_lists, ["acme"]);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_tenant_loses_its_list_and_the_global_list_stays() {
    let dir = TempDir::new().unwrap();
    let queue = open_with_tenant(&dir).await;
    let unsubscribed = Suppression { allows_transactional: true, ..entry("acme", "a@x.example") };
    changed(&queue, adding([unsubscribed, entry("", "a@x.example")])).await;
    assert_eq!(list_of(&queue, "acme", false, "a@x.example").await.unwrap(), "acme");
    assert_eq!(list_of(&queue, "acme", true, "a@x.example").await.unwrap(), "");
    queue.change(Change::objects(vec![directory::delete::<Tenant>("acme", None)])).await.unwrap();
    assert_eq!(changed(&queue, adding([entry("acme", "b@x.example")])).await, 0);
    create_tenant(&queue).await;
    assert_eq!(changed(&queue, adding([entry("acme", "b@x.example")])).await, 1);
    assert_eq!(list_of(&queue, "acme", false, "a@x.example").await.unwrap(), "");
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_stronger_never_weakens_an_entry() {
    let dir = TempDir::new().unwrap();
    let queue = open_with_tenant(&dir).await;
    let keeping = |entry| SuppressionChange { keep_stronger: true, ..adding([entry]) };
    let unsubscribed = Suppression { allows_transactional: true, ..entry("", "a@x.example") };
    let bounced = Suppression { expires_at: Some(FOREVER.0), ..entry("", "a@x.example") };
    for (entry, expected) in [(&unsubscribed, 1), (&bounced, 1), (&bounced, 0), (&unsubscribed, 0)]
    {
        assert_eq!(changed(&queue, keeping(entry.clone())).await, expected);
    }
    let found = queue.suppressions_of(String::new(), "a@x.example".into()).await.unwrap();
    let effects = found.iter().map(|entry| (entry.expires_at, entry.allows_transactional));
    assert_eq!(Vec::from_iter(effects), [(Some(FOREVER.0), false), (None, true)]);
    assert_eq!(changed(&queue, adding([unsubscribed])).await, 1);
    assert_eq!(list_of(&queue, "", true, "a@x.example").await, None);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accounting_row_is_learned_once_even_if_its_entry_was_removed() {
    let dir = TempDir::new().unwrap();
    let queue = open_with_tenant(&dir).await;
    let learning = |partition, rows: &[u32]| {
        let entries = rows.iter().map(|n| entry("", &format!("{n}@x.example")));
        let rows = rows.iter().map(|n| RowPosition { index: 0, n: *n }).collect();
        SuppressionChange { learned_from: Some(LearnedFrom { partition, rows }), ..adding(entries) }
    };
    assert_eq!(changed(&queue, learning(0, &[0, 1])).await, 2);
    assert_eq!(changed(&queue, removing("1@X.example")).await, 1);
    assert_eq!(changed(&queue, learning(0, &[0])).await, 0);
    assert_eq!(changed(&queue, learning(0, &[0, 1, 2])).await, 1);
    assert_eq!(list_of(&queue, "", false, "1@x.example").await, None);
    assert_eq!(changed(&queue, learning(1, &[1])).await, 1);
    let unordered = queue.change(Change::suppress(learning(0, &[9, 8]))).await;
    assert_eq!(unordered, Ok(ChangeOutcome::Refused));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_entries_are_invisible_and_then_deleted() {
    let dir = TempDir::new().unwrap();
    let queue = open_with_tenant(&dir).await;
    let lifetime = Duration::from_secs(2);
    let end = Some((queue.now() + lifetime).0);
    let numbered = |n: u32| Suppression {
        expires_at: end.filter(|_| !n.is_multiple_of(5)),
        ..entry("", &format!("{n:02}@x.example"))
    };
    assert_eq!(changed(&queue, adding((0..20).map(numbered))).await, 20);
    tokio::time::sleep(lifetime).await;
    assert_eq!(list_of(&queue, "", false, "01@x.example").await, None);
    let first = queue.suppression_page(String::new(), String::new(), 2).await.unwrap();
    let second = queue.suppression_page(String::new(), first.next_page_token, 2).await.unwrap();
    let listed = first.entries.iter().chain(&second.entries).map(|entry| &entry.address[..2]);
    assert_eq!(Vec::from_iter(listed), ["00", "05", "10", "15"]);
    assert_eq!(second.next_page_token, "");

    let late = SuppressionChange { keep_stronger: true, ..removing("05@x.example") };
    assert_eq!(changed(&queue, late).await, 0);
    suppression_expiry::step(&queue, &mut Vec::new()).await;
    let rows = queue.read_lists(|view| view.scan(suppression::TABLE, &[], &[0xff], 100)).await;
    assert_eq!(rows.unwrap().len(), 4);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unlisted_addresses_rarely_need_a_reader_thread() {
    let dir = TempDir::new().unwrap();
    let queue = open_with_tenant(&dir).await;
    let address = |n: u32| format!("user{n}@x.example");
    changed(&queue, adding((0..2000).map(|n| entry("", &address(2 * n))))).await;
    queue.reader.read(|database| database.flush_for_stop()).await.unwrap();
    let is_inline = |n: &u32| queue.is_certainly_unlisted(&query("acme", false, &address(*n)));
    assert_eq!((0..4000).step_by(2).filter(is_inline).count(), 0);
    assert!((1..4000).step_by(2).filter(is_inline).count() > 1900);
    queue.shutdown().await;
}
