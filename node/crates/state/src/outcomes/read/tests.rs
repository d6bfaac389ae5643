use std::sync::Arc;

use convoy_proto::labels::{self, DELIVERED, LABELS};
use convoy_proto::lookups::{OutcomeGroup, PeriodSum};
use convoy_proto::outcomes::{KeyedBlock, Projection, Step};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::format::FORMAT;
use crate::machine::Memory;
use crate::outcomes::block::{OTHERS, Sums};
use crate::outcomes::layout::Key;
use crate::outcomes::writer::{Batch, Writer};
use crate::statistics::{DAY_MS, HOUR_MS};

const TODAY_MS: u64 = 20_000 * DAY_MS;
const NOW: Timestamp = Timestamp(TODAY_MS + 14 * HOUR_MS + 20_000);
/// When the present tenants were created.
const CREATED_MS: u64 = 1000;

fn delivery(at_ms: u64, (tenant, generation): (&str, u64), job: &str) -> KeyedBlock {
    let (projection, step, mut sums) = (Projection::TenantDetail, Step::Minute, Sums::default());
    let mut values = LABELS.map(|_| "");
    values[Label::Outcome as usize] = DELIVERED;
    values[Label::Tenant as usize] = tenant;
    values[Label::Job as usize] = job;
    sums.add(values, 1, &[[0, 1]]);
    let period = layout::period_of(step, at_ms);
    let key = Key { projection, step, period, tenant, generation, origin: 1 };
    KeyedBlock { key: key.encode().into(), block: Some(sums.encode(projection, generation)) }
}

/// Has each delivery twice: folded, and in the journal.
fn table(blocks: &[KeyedBlock]) -> Memory {
    let (mut state, mut writer) = (Memory::default(), Writer::default());
    for cells in [1 << 20, 1] {
        let batch = Batch { blocks: blocks.to_vec(), cells, ..Batch::default() };
        writer.append(vec![batch], 0, (NOW, 1, FORMAT), &mut state).unwrap();
    }
    state
}

fn request(bounds_ms: &[u64], by: &[Label]) -> OutcomesRequest {
    let by = by.iter().copied().map(i32::from).collect();
    OutcomesRequest { bounds_ms: bounds_ms.to_vec(), by, ..OutcomesRequest::default() }
}

fn answer(state: &Memory, request: &OutcomesRequest) -> OutcomesReply {
    let created: Created = Arc::new(|_| CREATED_MS);
    read(state, request, &created, NOW).unwrap().unwrap()
}

fn delivered(periods: &[PeriodSum]) -> u64 {
    labels::sum(periods).counts.unwrap().delivered
}

/// Times from milliseconds to two years ago.
fn time() -> impl Strategy<Value = u64> {
    (1..1_u64 << 36, 0..24_u32).prop_map(|(age, shift)| NOW.0 - 1 - (age >> shift))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn each_period_has_the_events_between_its_reported_bounds(
        events in vec(time(), 12),
        mut bounds in vec(time(), 2..6),
        label in 0..LABELS.len(),
    ) {
        bounds.sort_unstable();
        let blocks: Vec<_> = events.iter().map(|at| delivery(*at, ("a", CREATED_MS), "")).collect();
        let reply = answer(&table(&blocks), &request(&bounds, &[LABELS[label]]));
        let mut found = vec![0_u64; bounds.len() - 1];
        for sum in &reply.total.unwrap().periods {
            found[sum.period as usize] = sum.counts.unwrap().delivered;
        }
        for (pair, found) in reply.bounds_ms.windows(2).zip(found) {
            let expected = events.iter().filter(|at| (pair[0]..pair[1]).contains(*at)).count();
            prop_assert_eq!(found, 2 * expected as u64);
        }
    }

    #[test]
    fn steps_leave_no_gap_and_only_days_precede_the_upgrade(
        carried_until_ms in time(),
        mut bounds in vec(time(), 2..6),
        kept_days in 1..40_u32,
    ) {
        bounds.sort_unstable();
        let state = TableState { kept_days, carried_until_ms, ..TableState::default() };
        for label in LABELS {
            let plan = plan::choose(&request(&bounds, &[label]), &state, NOW);
            let mut at_ms = plan.bounds_ms[0];
            for (step, number) in plan.steps {
                prop_assert_eq!(u64::from(number) * layout::length_ms(step), at_ms);
                prop_assert!(step == Step::Day || at_ms >= carried_until_ms);
                at_ms += layout::length_ms(step);
            }
            prop_assert!(plan.bounds_ms.is_sorted());
            prop_assert_eq!(at_ms.min(NOW.0), plan.bounds_ms[bounds.len() - 1].min(NOW.0));
        }
    }
}

#[test]
fn bounds_move_only_as_far_as_the_labels_require() {
    let [first, last] = [60_u64, 30].map(|days| TODAY_MS - days * DAY_MS);
    let in_nepal = [first, last].map(|at| at - 23 * HOUR_MS / 4);
    for (by, asked, expected) in [
        (Label::Tenant, in_nepal, in_nepal),
        (Label::Provider, in_nepal, [first, last]),
        (Label::Provider, [first + 1, first + HOUR_MS], [first, first + DAY_MS]),
        (Label::Job, [TODAY_MS, NOW.0 - 5], [TODAY_MS, NOW.0]),
        (Label::Job, [0, u64::MAX], [TODAY_MS - 397 * DAY_MS, NOW.0]),
    ] {
        let reply = answer(&table(&[]), &request(&asked, &[by]));
        assert_eq!((reply.bounds_ms, reply.starts_late), (expected.to_vec(), asked[0] == 0));
    }
}

#[test]
fn a_tenant_reads_neither_its_neighbour_nor_its_predecessor() {
    let state = table(&[
        delivery(NOW.0, ("a", CREATED_MS), "news"),
        delivery(NOW.0, ("a", CREATED_MS), OTHERS),
        delivery(NOW.0, ("a", CREATED_MS - 1), "news"),
        delivery(NOW.0, ("ab", CREATED_MS), OTHERS),
    ]);
    let line = |it: &OutcomeGroup| {
        let name = it.values[0].name.as_deref().unwrap();
        format!("{name} {} {}", it.is_former_tenant, delivered(&it.periods))
    };
    let mut request =
        OutcomesRequest { max_items: 2, ..request(&[TODAY_MS, NOW.0], &[Label::Tenant]) };
    let all = answer(&state, &request);
    assert_eq!(all.groups.iter().map(line).collect::<Vec<_>>(), ["a false 4", "a true 2"]);
    assert_eq!((all.total_groups, delivered(&all.total.unwrap().periods)), (3, 8));

    request.filters.push(labels::filter(Label::Tenant, &["a", "a", "a\0"]));
    request.filters.push(labels::filter(Label::Job, &["news"]));
    let own = answer(&state, &request);
    assert_eq!(own.groups.iter().map(line).collect::<Vec<_>>(), ["a false 2"]);
    assert_eq!(own.undecided, 2);

    request.not_before_ms = CREATED_MS + 1;
    assert_eq!(answer(&state, &request).total_groups, 0);
}

#[test]
fn a_malformed_or_excessive_request_is_refused() {
    let filters = vec![labels::filter(Label::Job, &["x"; MAX_VALUES + 1])];
    for request in [
        request(&[1], &[]),
        request(&[2, 1], &[]),
        request(&[1; MAX_PERIODS + 2], &[]),
        request(&[1, 2], &[Label::Job, Label::Job]),
        OutcomesRequest { by: vec![99], ..request(&[1, 2], &[]) },
        OutcomesRequest { filters, ..request(&[1, 2], &[]) },
    ] {
        assert!(check(&request).is_err(), "{request:?}");
    }
}

#[test]
fn only_a_range_that_begins_before_the_counting_says_so() {
    let mut state = table(&[]);
    Writer::open(&state).unwrap().mark_uncounted(Timestamp(TODAY_MS), &mut state);
    for (since_ms, expected) in [(TODAY_MS - DAY_MS, TODAY_MS), (TODAY_MS, 0)] {
        assert_eq!(answer(&state, &request(&[since_ms, NOW.0], &[])).uncounted_until_ms, expected);
    }
}
