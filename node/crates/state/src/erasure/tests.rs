use convoy_base::clock::Timestamp;
use convoy_schema::accounting::RecipientEvent;
use convoy_schema::erasure::Subject;
use convoy_schema::objects::{Action, Suppression, SuppressionRow};
use prost::Message as _;

use super::*;
use crate::events::{Retention, Start};
use crate::machine::Memory;
use crate::meta::apply::keys::RECIPIENT_SECRETS;
use crate::meta::suppression;

const ANN: &str = "ann@x.example";

fn person(address: &str, tenant: &str) -> Person {
    let subject = Subject { address: address.into(), tenant: tenant.into(), not_before_ms: 0 };
    Person::new(&subject).unwrap()
}

/// Erases an address from a place that has one page, as a leader does. Returns the count.
pub(crate) fn erase(state: &mut Memory, address: &str, tenant: &str, place: Place) -> u64 {
    let person = person(address, tenant);
    let Page { keys, count, .. } = find(&*state, &person, place, &[]).unwrap();
    let command = EraseRows { subject: Some(person.subject().clone()), place: place.into(), keys };
    assert_eq!(apply(&command, state).unwrap(), count);
    count
}

/// Whether any key or value has the text.
pub(crate) fn has(state: &Memory, text: &str) -> bool {
    let mut all = state.rows.iter().flat_map(|((_, key), value)| [key, value]);
    all.any(|bytes| String::from_utf8_lossy(bytes).contains(text))
}

#[test]
fn an_address_is_masked_in_every_spelling_but_not_within_another() {
    let ann = person("<Ann@Bücher.example>", "");
    for (text, expected) in [
        ("550 <ANN@xn--bcher-kva.example>: no", "550 <erased@erased.invalid>: no"),
        ("'ann@bücher.example'.", "'erased@erased.invalid'."),
        ("\"ann\"@bücher.example", PLACEHOLDER),
        ("?u=ann%40bücher.example&x", "?u=erased@erased.invalid&x"),
        ("news-ann=bücher.example@a.example", "news-erased=erased.invalid@a.example"),
    ] {
        let mut masked = text.to_owned();
        assert!(ann.is_in(text.as_bytes()) && ann.mask(&mut masked), "{text}");
        assert_eq!(masked, expected);
    }
    for other in [
        "joann@bücher.example",
        "jo.ann@bücher.example",
        "o'ann@bücher.example",
        "ann@bücher.example.org",
    ] {
        assert!(!ann.is_in(other.as_bytes()) && !ann.is(other), "{other}");
    }
}

#[test]
fn a_suppression_entry_stays_in_force_without_its_address() {
    let mut state = Memory::default();
    state.put(Table::State, RECIPIENT_SECRETS, &[7; 32]);
    let entry = Suppression { reason: format!("550 {ANN}"), ..Suppression::default() };
    let row = SuppressionRow { entries: vec![entry], ..SuppressionRow::default() }.encode_to_vec();
    for (tenant, address) in [("", ANN), ("acme", ANN), ("acme", "bob@x.example")] {
        state.put(suppression::TABLE, &suppression::key(tenant, address), &row);
    }
    assert_eq!(erase(&mut state, ANN, "acme", Place::Suppressions), 2);
    assert!(has(&state, ANN), "the global list is not the tenant's");
    assert_eq!(erase(&mut state, ANN, "", Place::Suppressions), 1);
    assert!(!has(&state, ANN));
    for (address, count) in [("Ann@x.example", 2), ("bob@x.example", 1), ("cy@x.example", 0)] {
        let found = suppression::entries(&state, "acme", address, Timestamp(1)).unwrap();
        assert_eq!(found.len(), count, "{address}");
    }
}

#[test]
fn a_tenant_reaches_only_its_own_actions_and_records() {
    let mut state = Memory::default();
    for tenant in ["acme", "other"] {
        let command = format!("suppress add {ANN} --tenant {tenant}");
        let action = Action { command, ..Action::default() }.encode_to_vec();
        state.put(Table::State, format!("actions/0000{tenant}").as_bytes(), &action);
    }
    let records = ["acme", "other"].map(|it| format!(r#"{{"rcpt":"{ANN}","tenant":"{it}"}}"#));
    let limits = (Timestamp(1), Retention { max_bytes: 1 << 20, max_age: None });
    events::append(&mut Default::default(), records.into_iter(), limits, &mut state).unwrap();
    for tenant in ["acme", ""] {
        assert!(has(&state, ANN));
        for place in [Place::Actions, Place::Events] {
            assert_eq!(erase(&mut state, ANN, tenant, place), 1, "{tenant} {place:?}");
        }
    }
    assert!(!has(&state, ANN));
    let left = events::read(&state, Start::Oldest, 9).unwrap().unwrap().events;
    let bytes: usize = left.iter().map(|event| event.record.len()).sum();
    assert_eq!((left.len(), events::bounds(&state).unwrap().unwrap().bytes), (2, bytes as u64));
}

#[test]
fn evidence_is_overwritten_and_a_setting_is_only_counted() {
    let mut state = Memory::default();
    for key in ["cluster/word/a", "cluster/version/1"] {
        state.put(Table::State, key.as_bytes(), b"\x0dann@x.example");
    }
    assert_eq!(erase(&mut state, ANN, "acme", Place::Evidence), 0);
    assert_eq!(erase(&mut state, ANN, "", Place::Evidence), 1);
    assert_eq!(state.get(Table::State, b"cluster/word/a").unwrap().unwrap(), b"\x0dxxxxxxxxxxxxx");
    assert_eq!(erase(&mut state, ANN, "", Place::Settings), 1);
    assert!(has(&state, ANN));
}

#[test]
fn a_longer_address_is_masked_only_in_the_persons_own_records() {
    let mut state = Memory::default();
    let records = [(ANN, "order7-"), ("bob@x.example", "jo")]
        .map(|(rcpt, prefix)| format!(r#"{{"rcpt":"{rcpt}","envId":"{prefix}{ANN}"}}"#));
    let limits = (Timestamp(1), Retention { max_bytes: 1 << 20, max_age: None });
    events::append(&mut Default::default(), records.into_iter(), limits, &mut state).unwrap();
    assert_eq!(erase(&mut state, ANN, "acme", Place::Events), 0, "the records name no tenant");
    assert_eq!(erase(&mut state, ANN, "", Place::Events), 1);
    assert!(has(&state, "order7-erased@") && has(&state, "joann@x.example"));
}

fn obstacle_in(state: &Memory, address: &str, place: Place) -> Option<Obstacle> {
    find(state, &person(address, ""), place, &[]).unwrap().obstacle
}

#[test]
fn a_truncated_chunk_that_keeps_the_address_is_reported_and_the_next_is_erased() {
    let event = |rcpt: &str| RecipientEvent { rcpt: rcpt.into(), ..RecipientEvent::default() };
    let row = HistoryChunk { events: vec![event(ANN), event("bob@x.example")] }.encode_to_vec();
    let Rows { table, from, .. } = history::erasure::EVENTS;
    let mut kept = 0;
    for length in 0..=row.len() {
        let mut state = Memory::default();
        state.put(table, &[from, &[1]].concat(), &row[..length]);
        state.put(table, &[from, &[2]].concat(), &row);
        let obstacle = obstacle_in(&state, ANN, Place::History);
        assert!(erase(&mut state, ANN, "", Place::History) > 0, "{length}");
        assert_eq!(obstacle, has(&state, "ann").then_some(Obstacle::Undecodable), "{length}");
        assert_eq!(obstacle_in(&state, "cy@x.example", Place::History), None);
        kept += usize::from(has(&state, ANN));
    }
    assert!(kept > 0);
}

#[test]
fn no_place_passes_over_an_undecodable_row_that_has_the_address() {
    for place in [Place::History, Place::Delays, Place::Events, Place::Suppressions, Place::Actions]
    {
        let (mut state, rows) = (Memory::default(), rows(place).unwrap());
        let key = [rows.from, b"\0a-long-key"].concat();
        // No field has the number 0.
        state.put(rows.table, &key, format!("\0{ANN}").as_bytes());
        let found = find(&state, &person(ANN, ""), place, &[]);
        assert!(!found.is_ok_and(|page| page.obstacle.is_none()), "{place:?}");
    }
}

#[test]
fn a_suppression_entry_that_cannot_be_hashed_is_reported() {
    let mut state = Memory::default();
    let row = SuppressionRow { entries: vec![Suppression::default()], ..SuppressionRow::default() };
    state.put(suppression::TABLE, &suppression::key("", ANN), &row.encode_to_vec());
    assert_eq!(obstacle_in(&state, ANN, Place::Suppressions), Some(Obstacle::NoSecret));
    assert_eq!(obstacle_in(&state, "ann@y.example", Place::Suppressions), None);
    state.put(Table::State, RECIPIENT_SECRETS, &[7; 32]);
    assert_eq!(obstacle_in(&state, ANN, Place::Suppressions), None);
}
