//! Tests of how the lessee applies a coordinator's responses.

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_delivery::limits::{LimitKey, LimitSpec};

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
