//! Tests of how the lessee applies a coordinator's responses.

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_delivery::limits::{Bound, Key};

use crate::limits::lessee::{Holder, State};
use crate::limits::protocol::{Answer, Grant, LEASE};

/// The number of leased limits, as when a newsletter goes to very many domains.
const LEASES: usize = 20_000;

#[test]
fn many_leases_are_applied_before_they_expire() {
    let (group, start) = (GroupId::partition(0), monotonic());
    let mut holder = Holder::new(NodeId(1), 7, 1, vec![NodeId(1), NodeId(2)]);
    let ask = holder.ask(group, start).unwrap();
    let grant = |n: usize| Grant {
        bound: Bound::places(Key::from_text(&format!("max-smtp-out d{n:05}.example/v")), 2),
        serial: n as u64 + 1,
        amount: Some(1),
        keep: true,
        wait: None,
    };
    let answer = Answer {
        number: ask.number,
        epoch: 1,
        learning: false,
        settled: false,
        right: None,
        grants: (0..LEASES).map(grant).collect(),
    };
    let began = monotonic();
    assert!(holder.answer(group, &answer, start, start));
    // Deliveries wait while a response is applied. A quadratic algorithm would take far longer than
    // this.
    let took = began.elapsed();
    assert!(took < LEASE, "{took:?}");
    let sights = holder.sights(start);
    assert_eq!(sights.iter().filter(|sight| sight.state == State::Granted).count(), LEASES);
}
