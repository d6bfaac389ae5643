//! Tests of reservations on one node, and between the ledgers of several nodes.

use convoy_base::id::GroupId;
use convoy_proto::storage::TenantRow;
use futures_util::FutureExt as _;

use super::*;

const GROUP: GroupId = GroupId::partition(0);
const ONE: Volume = Volume::of_message(1, 10);

fn setup(max: u64) -> (Arc<Ledger>, Tenant) {
    let tenant =
        Tenant { name: "a".to_owned(), max_queued_recipients: Some(max), ..Tenant::default() };
    (Arc::new(Ledger::new(Arc::default(), Directory::default())), tenant)
}

/// The reservations that one of `nodes` nodes grants without asking the others.
fn grants(ledger: &Arc<Ledger>, tenant: &Tenant, nodes: u64) -> Vec<Reservation> {
    let next = || match ledger.reserve(tenant, ONE, nodes) {
        LocalVerdict::Final(Grant::Granted(reservation)) => Some(reservation),
        _ => None,
    };
    std::iter::from_fn(next).collect()
}

fn end(reservation: &Reservation, result: Result<Accepted, SubmitError>) {
    let _same = reservation.charge(ONE, std::future::ready(result)).now_or_never().unwrap();
}

#[test]
fn a_stored_message_counts_once_before_and_after_it_is_applied() {
    let (ledger, tenant) = setup(3);
    let locator = Locator { group: GROUP, index: 7, slot: 0 };
    end(&grants(&ledger, &tenant, 1)[0], Ok(Accepted { locator, repeated: false }));
    assert_eq!(grants(&ledger, &tenant, 1).len(), 2);
    let row = TenantRow { open_recipients: 1, changed_at: 7, ..TenantRow::default() };
    ledger.counters.merge(GROUP, 7, [("a".to_owned(), row)]);
    assert_eq!(grants(&ledger, &tenant, 1).len(), 2);
    assert!(ledger.accounts.lock().is_empty());
}

#[test]
fn failures_and_repetitions_release_their_room_but_doubts_do_not() {
    let (ledger, tenant) = setup(4);
    let all = grants(&ledger, &tenant, 1);
    assert!(matches!(ledger.reserve(&tenant, ONE, 1), LocalVerdict::Final(Grant::Undecided(_))));
    let locator = Locator { group: GROUP, index: 7, slot: 0 };
    end(&all[0], Ok(Accepted { locator, repeated: true }));
    end(&all[1], Err(SubmitError::NoQuorum));
    end(&all[2], Err(SubmitError::Unknown));
    assert!(all[3].charge(ONE, std::future::pending()).now_or_never().is_none());
    drop(all);
    assert_eq!(grants(&ledger, &tenant, 1).len(), 2);
}

#[test]
fn a_sweep_removes_the_accounts_of_idle_and_deleted_tenants_but_no_reservation() {
    let (ledger, tenant) = setup(1);
    let _held = grants(&ledger, &tenant, 1);
    let idle = Tenant { name: "idle".to_owned(), ..tenant.clone() };
    let locator = Locator { group: GROUP, index: 7, slot: 0 };
    end(&grants(&ledger, &idle, 1)[0], Ok(Accepted { locator, repeated: false }));
    ledger.counters.merge(GROUP, 7, [("idle".to_owned(), TenantRow::default())]);
    ledger.answer(&TenantLedgerRequest { tenant: "gone".into(), ticket: 1, exceeds_share: true });
    for (periods, expected) in [(0, "a gone idle"), (2, "a gone"), (4, "a")] {
        ledger.sweep(monotonic() + SWEEP_PERIOD * periods);
        let mut names: Vec<_> = ledger.accounts.lock().keys().cloned().collect();
        names.sort();
        assert_eq!(names.join(" "), expected);
    }
    assert!(grants(&ledger, &tenant, 1).is_empty());
}

/// Reserves recipients on one of two nodes, which must ask the other.
fn begin(
    ledger: &Arc<Ledger>,
    tenant: &Tenant,
    recipients: usize,
) -> (Reservation, TenantLedgerRequest) {
    match ledger.reserve(tenant, Volume::of_message(recipients, 10), 2) {
        LocalVerdict::Unconfirmed(reservation, request) => (reservation, request),
        LocalVerdict::Final(_) => panic!("the node decided alone"),
    }
}

fn ask(ledger: &Arc<Ledger>, other: &Ledger, tenant: &Tenant, recipients: usize) -> Grant {
    let (reservation, request) = begin(ledger, tenant, recipients);
    ledger.confirm(tenant, reservation, &request, vec![other.answer(&request)])
}

#[test]
fn a_node_decides_alone_only_within_its_share() {
    for (max, expected) in [(1200, 50), (11, 0), (0, 0)] {
        let (ledger, tenant) = setup(max);
        assert_eq!(grants(&ledger, &tenant, 3).len(), expected, "{max}");
    }
}

#[test]
fn of_two_simultaneous_reservations_the_later_one_waits() {
    let ((first, tenant), (second, _)) = (setup(100), setup(100));
    second.clock.store(1 << 20, Ordering::Relaxed);
    let (early, late) = (begin(&first, &tenant, 90), begin(&second, &tenant, 90));
    let (to_early, to_late) = (second.answer(&early.1), first.answer(&late.1));
    let late = second.confirm(&tenant, late.0, &late.1, vec![to_late]);
    let early = first.confirm(&tenant, early.0, &early.1, vec![to_early]);
    assert!(matches!((&early, &late), (Grant::Granted(_), Grant::Undecided(_))));
    assert!(matches!(ask(&second, &first, &tenant, 10), Grant::Granted(_)));
    drop(early);
    assert!(matches!(ask(&second, &first, &tenant, 90), Grant::Granted(_)));
}

#[test]
fn another_nodes_message_counts_once_whichever_node_has_applied_it() {
    for applied_at in [vec![], vec![0], vec![1], vec![0, 1]] {
        let (nodes, tenant) = ([setup(3).0, setup(3).0], setup(3).1);
        let Grant::Granted(stored) = ask(&nodes[0], &nodes[1], &tenant, 1) else { panic!() };
        let locator = Locator { group: GROUP, index: 7, slot: 0 };
        end(&stored, Ok(Accepted { locator, repeated: false }));
        for node in applied_at {
            let row = TenantRow { open_recipients: 1, changed_at: 7, ..TenantRow::default() };
            nodes[node].counters.merge(GROUP, 7, [("a".to_owned(), row)]);
        }
        assert!(matches!(ask(&nodes[1], &nodes[0], &tenant, 2), Grant::Granted(_)));
        if nodes[1].check(&tenant, Volume::of_message(3, 10)).is_ok() {
            assert!(matches!(ask(&nodes[1], &nodes[0], &tenant, 3), Grant::Refused(_)));
        }
    }
}

#[test]
fn a_node_has_no_share_while_another_holds_a_large_reservation() {
    let ((first, tenant), (second, _)) = (setup(1000), setup(1000));
    let large = ask(&first, &second, &tenant, 900);
    assert!(matches!(ask(&second, &first, &tenant, 1), Grant::Granted(_)));
    assert!(grants(&second, &tenant, 2).is_empty());
    drop(large);
    assert!(matches!(ask(&second, &first, &tenant, 1), Grant::Granted(_)));
    assert!(!grants(&second, &tenant, 2).is_empty());
}
