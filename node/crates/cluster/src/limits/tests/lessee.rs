//! Tests of how the lessee applies a coordinator's responses.

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_outbound::limits::{LimitKey, LimitSpec, Usage};

use crate::limits::lessee::{Lessee, State};
use crate::limits::protocol::{Grant, LEASE, LeaseResponse};

/// The number of leased limits, as when a newsletter goes to very many domains.
const LEASES: usize = 20_000;

#[test]
fn many_leases_are_applied_before_they_expire() {
    let (group, start) = (GroupId::partition(0), monotonic());
    let mut lessee = Lessee::new(NodeId(1), 7, 1, vec![NodeId(1), NodeId(2)]);
    let ask = lessee.ask(group, start).unwrap();
    let grant = |n: usize| Grant {
        bound: LimitSpec::connections(
            LimitKey::from_text(&format!("max-smtp-out d{n:05}.example/v")),
            2,
        ),
        serial: n as u64 + 1,
        amount: Some(1),
        keep: true,
        wait: None,
    };
    let answer = LeaseResponse {
        number: ask.number,
        epoch: 1,
        learning: false,
        settled: false,
        right: None,
        grants: (0..LEASES).map(grant).collect(),
    };
    let began = monotonic();
    assert!(lessee.answer(group, &answer, start, start));
    // Applying a response must be fast, because deliveries wait for it. A quadratic algorithm would
    // take far longer than `LEASE`.
    let took = began.elapsed();
    assert!(took < LEASE, "{took:?}");
    let sights = lessee.sights(start);
    assert_eq!(sights.iter().filter(|sight| sight.state == State::Granted).count(), LEASES);
}

#[test]
fn limits_within_their_safe_shares_cause_no_requests_or_wake_ups() {
    let (group, now) = (GroupId::partition(0), monotonic());
    let members = vec![NodeId(1), NodeId(2), NodeId(3)];
    let mut lessee = Lessee::new(NodeId(1), 7, 1, members.clone());
    let exchange = |lessee: &mut Lessee| {
        let ask = lessee.ask(group, now).unwrap();
        let answer = LeaseResponse {
            number: ask.number,
            epoch: 1,
            learning: false,
            settled: true,
            right: Some(members.clone()),
            grants: Vec::new(),
        };
        assert!(lessee.answer(group, &answer, now, now));
        (ask.items.len(), lessee.take_changed())
    };
    assert_eq!(exchange(&mut lessee), (0, true), "the entitlement is a change");
    let usage = Usage { used: 1, wanted: 2, wanted_until: None, busy_until: None };
    for n in 0..2_000 {
        let key = LimitKey::from_text(&format!("max-smtp-out d{n}.example/v"));
        assert!(lessee.share(&LimitSpec::connections(key, 20), usage, now).units >= 6);
    }
    assert!(!lessee.is_urgent());
    assert_eq!(exchange(&mut lessee), (0, false));
}
