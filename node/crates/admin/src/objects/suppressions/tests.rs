//! Tests of the service on the real state machine of the meta group.

use std::future::ready;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_config::Config;
use convoy_proto::machine::Disk;
use convoy_proto::storage::cluster_change::Kind;
use convoy_state::api::{Meta, ReportError};
use convoy_state::command::{Draft, entry};
use convoy_state::format::FORMAT;
use convoy_state::health::{Answer, MachineHealth};
use convoy_state::machine::{CommandResult, CommittedEntry, Memory, StateMachine as _};
use convoy_state::meta::apply::{MetaMachine, MetaView};
use convoy_state::meta::model::{Cluster, Configuration};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Code;

use super::*;
use crate::testing;

/// A meta group that applies each command at once, and records the size of each entry. It keeps no
/// action log.
struct Group {
    view: MetaView,
    health: Arc<MachineHealth>,
    state: Mutex<(MetaMachine, Memory, Vec<usize>)>,
}

impl Meta for Group {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.view.cluster.clone()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        if matches!(change.0.kind, Some(Kind::AddAction(_))) {
            return Box::pin(ready(Ok(ChangeOutcome::Done)));
        }
        let (machine, rows, sizes) = &mut *self.state.lock();
        let payload =
            entry(FORMAT, self.now(), std::iter::once(&mut Draft::cluster(&change))).payload;
        sizes.push(payload.len());
        let (group, index) = (GroupId::META, sizes.len() as u64);
        let entry =
            CommittedEntry { group, index, term: 1, format: FORMAT, payload, bodies: vec![] };
        let outcome = match machine.apply(&entry, rows).unwrap()[0] {
            CommandResult::Changed(count) => ChangeOutcome::Number(count),
            _ => ChangeOutcome::Refused,
        };
        machine.written().unwrap();
        Box::pin(ready(Ok(outcome)))
    }

    fn configuration(&self, _: u64) -> BoxFuture<'_, Option<Configuration>> {
        Box::pin(ready(None))
    }

    fn suppressions_of(
        &self,
        tenant: String,
        address: String,
    ) -> BoxFuture<'_, Result<Vec<Suppression>, ListsUnreadable>> {
        let found = suppression::entries(&self.state.lock().1, &tenant, &address, self.now());
        Box::pin(ready(Ok(found.unwrap())))
    }

    fn suppression_page(
        &self,
        tenant: String,
        after: String,
        limit: usize,
    ) -> BoxFuture<'_, Result<SuppressionPage, ListsUnreadable>> {
        let page = suppression::page(&self.state.lock().1, &tenant, &after, limit, self.now());
        Box::pin(ready(Ok(page.unwrap())))
    }

    fn leader(&self, _: GroupId) -> Option<NodeId> {
        None
    }

    fn health(&self) -> Arc<MachineHealth> {
        Arc::clone(&self.health)
    }
}

async fn start() -> (Service, Arc<Group>) {
    let (machine, view) = MetaMachine::new();
    let state = Mutex::new((machine, Memory::default(), vec![]));
    let group = Arc::new(Group { view, health: Arc::default(), state });
    group.change(Change::raise_level(FORMAT)).await.unwrap();
    let runtime = Arc::new(testing::Runtime::new(Config::from_text("").unwrap()));
    let ports = Ports { meta: group.clone(), ..testing::ports(runtime) };
    (Service::new(Arc::new(ports)), group)
}

fn of(address: &str) -> Suppression {
    Suppression { address: address.into(), ..Suppression::default() }
}

fn request(entries: Vec<Suppression>) -> Request<AddSuppressionsRequest> {
    Request::new(AddSuppressionsRequest { entries })
}

#[tokio::test]
async fn invalid_entries_are_skipped_and_the_others_stored() {
    let (service, _) = start().await;
    let entries = vec![
        of("Ann@example.com"),
        of("ann"),
        of("*@example.com"),
        Suppression { expires_at: Some(1), ..of("bob@example.com") },
        Suppression { reason: "x".repeat(MAX_REASON_BYTES + 1), ..of("eve@example.com") },
        of("ann@EXAMPLE.com"),
    ];
    let added = service.add(request(entries)).await.unwrap().into_inner();
    let skipped: Vec<_> = added.skipped.iter().map(|entry| entry.position).collect();
    assert_eq!((added.changed, added.unchanged, skipped), (2, 1, vec![1, 3, 4]));

    let addresses = vec!["ANN@example.com".to_owned(), "bob@example.com".to_owned()];
    let removal = RemoveSuppressionsRequest { tenant: String::new(), addresses };
    assert_eq!(service.remove(Request::new(removal)).await.unwrap().into_inner().removed, 1);
}

#[tokio::test]
async fn a_list_begins_after_an_address_and_continues_at_its_token() {
    let (service, _) = start().await;
    let entries = ["ann@example.com", "bob@example.com", "eve@example.com"].map(of);
    service.add(request(entries.into())).await.unwrap();
    let mut list =
        ListSuppressionsRequest { start_after: "b".into(), page_size: 1, ..Default::default() };
    for address in ["bob@example.com", "eve@example.com"] {
        let page = service.list(Request::new(list.clone())).await.unwrap().into_inner();
        assert_eq!(page.entries[0].address, address);
        list.page_token = page.next_page_token;
    }
    assert_eq!(list.page_token, "");
}

#[tokio::test]
async fn an_address_is_not_a_page_token() {
    let (service, _) = start().await;
    let list = ListSuppressionsRequest { page_token: "a@example.com".into(), ..Default::default() };
    assert_eq!(service.list(Request::new(list)).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn an_import_keeps_an_existing_entry() {
    let (service, _) = start().await;
    let complaint = Suppression { reason: "complaint".into(), ..of("ann@example.com") };
    service.add(request(vec![complaint])).await.unwrap();
    let weaker = Suppression { expires_at: Some(LAST_TIME), ..of("ann@example.com") };
    assert_eq!(service.import(request(vec![weaker])).await.unwrap().into_inner().unchanged, 1);
    let check =
        CheckSuppressionRequest { tenant: String::new(), address: "Ann@example.com".into() };
    let found = service.check(Request::new(check)).await.unwrap().into_inner().entries;
    assert_eq!((&*found[0].reason, &*found[0].source), ("complaint", "api"));
    assert_eq!(found[0].expires_at, None);
}

#[tokio::test]
async fn only_an_operator_searches_all_lists() {
    let (service, _) = start().await;
    service.add(request(vec![of("ann@example.com")])).await.unwrap();
    let check = || {
        let (tenant, address) = (ALL_LISTS.to_owned(), "Ann@example.com".to_owned());
        Request::new(CheckSuppressionRequest { tenant, address })
    };
    assert_eq!(service.check(check()).await.unwrap().into_inner().entries.len(), 1);
    let mut of_tenant = check();
    of_tenant.extensions_mut().insert(FromTenant("shop".to_owned()));
    assert_eq!(service.check(of_tenant).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn a_large_request_is_split_and_a_larger_one_refused() {
    let (service, group) = start().await;
    let long = |n| Suppression { reason: "é".repeat(400), ..of(&format!("{n}@example.com")) };
    let added = service.import(request((0..3000).map(long).collect())).await.unwrap();
    assert_eq!(added.into_inner().changed, 3000);
    let too_many = service.add(request(vec![of("a@example.com"); MAX_ENTRIES + 1])).await;
    assert_eq!(too_many.unwrap_err().code(), Code::InvalidArgument);
    let orphan = Suppression { tenant: "unknown".into(), ..of("a@example.com") };
    assert_eq!(service.add(request(vec![orphan])).await.unwrap_err().code(), Code::NotFound);
    let sizes = group.state.lock().2.split_off(1);
    assert!(sizes.len() == 2 && sizes[0] < COMMAND_BYTES + (64 << 10), "{sizes:?}");
}

#[tokio::test]
async fn a_full_disk_stops_only_bulk_additions() {
    let (service, group) = start().await;
    let addresses = |count| (0..count).map(|n| format!("a{n}@example.com"));
    let entries = |count| request(addresses(count).map(|address| of(&address)).collect());
    let disk = |usable_bytes| Some(Disk { usable_bytes, ..Disk::default() });
    for (own, other, full) in [(0, 9, Some("n1")), (9, 0, Some("n2")), (9, 9, None)] {
        group.health.update(|report| report.disk = disk(own));
        let report = Some(MachineReport { disk: disk(other), ..MachineReport::default() });
        let answer = Answer { report, received: monotonic(), round_trip: Duration::ZERO };
        group.health.record(NodeId(2), answer);
        let refusal = service.import(entries(BULK_ENTRIES + 1)).await.err();
        assert_eq!(refusal.as_ref().map(Status::code), full.map(|_| Code::ResourceExhausted));
        if let Some((refusal, full)) = refusal.zip(full) {
            assert!(refusal.message().contains(&format!("full on {full}, so")), "{refusal}");
        }
        service.add(entries(BULK_ENTRIES)).await.unwrap();
        let addresses = addresses(2 * BULK_ENTRIES).collect();
        let removal = Request::new(RemoveSuppressionsRequest { tenant: String::new(), addresses });
        let removed = service.remove(removal).await.unwrap().into_inner().removed;
        assert_eq!(removed, BULK_ENTRIES as u64 + u64::from(full.is_none()));
    }
}

#[tokio::test]
async fn an_invalid_import_id_and_an_empty_filter_are_refused() {
    use convoy_proto::objects::suppression_entries_server::SuppressionEntries as Entries;
    use convoy_proto::objects::{EntryFilter, ImportEntriesRequest, RemoveEntriesRequest};

    let (service, _) = start().await;
    let (entries, import_id) = (vec![of("ann@example.com")], "a b".to_owned());
    let request = Request::new(ImportEntriesRequest { entries, import_id, ..Default::default() });
    assert_eq!(Entries::import(&service, request).await.unwrap_err().code(), Code::InvalidArgument);
    let filter = Some(EntryFilter::default());
    let request = Request::new(RemoveEntriesRequest { filter, ..Default::default() });
    assert_eq!(Entries::remove(&service, request).await.unwrap_err().code(), Code::InvalidArgument);
}

#[test]
fn only_a_deliberate_entry_is_a_whole_domain() {
    for (address, source, call, is_stored) in [
        ("@X.example", "", Call::Add, true),
        ("*@x.example", "", Call::Import, true),
        ("@x.example", "", Call::Import, false),
        ("x.example", "", Call::Add, false),
        ("<*@x.example>", "", Call::Add, false),
        ("*@x.example", "bounce", Call::Import, false),
    ] {
        let entry = Suppression { source: source.into(), ..of(address) };
        let name = stored_name(&entry, call).ok();
        assert_eq!(name.as_deref(), is_stored.then_some("@x.example"), "{address}");
    }
}

#[test]
fn a_huge_address_is_refused_before_it_is_converted() {
    let error = normalise(&format!("a@{}.example", "ü".repeat(1 << 20))).unwrap_err();
    assert!(error.ends_with("it is too long") && error.len() < 300, "{error}");
}
