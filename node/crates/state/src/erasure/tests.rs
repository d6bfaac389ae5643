use convoy_base::clock::Timestamp;
use convoy_message::address::Address;
use convoy_message::verp;
use convoy_proto::accounting::RecipientEvent;
use convoy_proto::admin::{HistoryEvent, HistoryEventKind};
use convoy_proto::objects::{Action, Suppression, SuppressionRow};
use prost::Message as _;

use super::*;
use crate::events::{Retention, Start};
use crate::machine::Memory;
use crate::meta::apply::keys::RECIPIENT_SECRETS;
use crate::meta::suppression;

const ANN: &str = "ann@x.example";

fn person(address: &str, tenant: &str) -> Person {
    let subject = Subject { address: address.into(), tenant: tenant.into(), ..Subject::default() };
    Person::new(&subject).unwrap()
}

/// Erases an address from a place that has one page, as a leader does. Returns the count.
pub(crate) fn erase(state: &mut Memory, address: &str, tenant: &str, place: Place) -> u64 {
    erase_person(state, &person(address, tenant), place)
}

/// An erasure of format 5, by an operator or by the key of `tenant`.
pub(crate) fn list(addresses: &[&str], tenant: &str) -> Person {
    let addresses = addresses.iter().copied().map(str::to_owned).collect();
    let (by_tenant, tenant) = (!tenant.is_empty(), tenant.to_owned());
    Person::new(&Subject { tenant, addresses, by_tenant, ..Subject::default() }).unwrap()
}

pub(crate) fn erase_person(state: &mut Memory, person: &Person, place: Place) -> u64 {
    let Page { commands, count, .. } = find(&*state, person, place, &[]).unwrap();
    assert_eq!(commands.iter().map(|it| apply(it, state).unwrap()).sum::<u64>(), count);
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

#[test]
fn every_verp_sender_loses_its_recipient() {
    let all = [ANN, "Jo-Ann@x.example", "a+b=c@x.example", "JÖRG@bücher.example"];
    let people = list(&all, "acme");
    for from in ["news", "no-reply"] {
        let sender = Address::parse(&format!("{from}@a.example")).unwrap();
        for to in all {
            let mut path = verp::encode(&sender, &Address::parse(to).unwrap()).unwrap().to_string();
            people.mask_sender(&mut path, true);
            assert_eq!(path, format!("{from}-erased=erased.invalid@a.example"));
        }
    }
}

#[test]
fn a_command_has_only_the_addresses_that_its_rows_may_have() {
    let people = list(&[ANN, "b+b@x.example", "cy@x.example"], "");
    let subject = people.subject_for(b"ANN@x.example ?u=b%2Bb%40x.example");
    assert_eq!(subject.addresses, [ANN, "b+b@x.example"]);
}

#[test]
fn the_commands_of_a_long_list_are_short_and_name_each_address_once() {
    for local in ["person", "jörg"] {
        let all = Vec::from_iter((0..450).map(|n| format!("{local}.{n}@x.example")));
        let people = list(&Vec::from_iter(all.iter().map(String::as_str)), "acme");
        let mut state = Memory::default();
        state.put(Table::State, RECIPIENT_SECRETS, &[7; 32]);
        let entries = vec![Suppression::default()];
        let row = SuppressionRow { entries, ..SuppressionRow::default() }.encode_to_vec();
        for address in &all {
            state.put(suppression::TABLE, &suppression::key("acme", address), &row);
        }
        let page = find(&state, &people, Place::Suppressions, &[]).unwrap();
        for commands in [announcements(&people), page.commands] {
            let sizes = commands.into_iter().map(|it| it.subject.unwrap().addresses.len());
            assert_eq!(Vec::from_iter(sizes), [100, 100, 100, 100, 50]);
        }
        assert_eq!(erase_person(&mut state, &people, Place::Suppressions), 450);
        assert!(!has(&state, local));
    }
}

#[test]
fn an_index_is_reused_only_for_the_same_list() {
    let people = list(&[ANN, "cy@x.example"], "acme");
    let other = people.reused_for(list(&["cy@x.example", ANN], "beta").subject()).unwrap();
    assert!(other.is_in(ANN.as_bytes()) && other.covers("beta", 0) && !other.covers("acme", 0));
    assert!(people.reused_for(list(&[ANN], "acme").subject()).is_none());
    assert!(person(ANN, "").reused_for(person("cy@x.example", "").subject()).is_none());
}

#[test]
fn a_record_of_the_stream_loses_its_free_text_and_keeps_its_sender() {
    let record = |rcpt: &str, text: &str| {
        format!(r#"{{"header_X":"{text}","orig":"{ANN}","rcpt":"{rcpt}","tenant":"acme"}}"#)
    };
    for text in ["YW5u", ",", r#"\",\"rcpt\":\""#, r"\\"] {
        let (mut state, other) = (Memory::default(), record("bob@x.example", text));
        let limits = (Timestamp(1), Retention { max_bytes: 1 << 20, max_age: None });
        let records = [record(ANN, text), other.clone()].into_iter();
        events::append(&mut Default::default(), records, limits, &mut state).unwrap();
        let people = list(&[ANN, "cy@x.example"], "acme");
        let (owned, _) = recipients(&state, &people, Place::Events, &[]).unwrap();
        assert_eq!(Vec::from_iter(owned.recipients), [ANN]);
        assert_eq!(erase_person(&mut state, &people, Place::Events), 1);
        assert!(has(&state, &record(PLACEHOLDER, "")) && has(&state, &other), "{text}");
    }
}

#[test]
fn a_tenant_masks_the_dsns_for_its_own_mail_also_after_an_earlier_erasure() {
    let (own, other) = ("no-reply-ann=x.example=0@a.example", "beta-ann=x.example@a.example");
    let all = [("acme", own, ANN), ("beta", other, ANN), ("", "", own), ("", "", other)];
    for is_repeated in [false, true] {
        let mut state = Memory::default();
        let records = all.into_iter().map(|(tenant, orig, rcpt)| {
            format!(r#"{{"orig":"{orig}","rcpt":"{rcpt}","tenant":"{tenant}"}}"#)
        });
        let limits = (Timestamp(1), Retention { max_bytes: 1 << 20, max_age: None });
        events::append(&mut Default::default(), records, limits, &mut state).unwrap();
        let events = Vec::from(all.map(|(tenant, sender, rcpt)| RecipientEvent {
            tenant: tenant.into(),
            sender: sender.into(),
            rcpt: rcpt.into(),
            ..RecipientEvent::default()
        }));
        let Rows { table, from, .. } = history::erasure::EVENTS;
        state.put(table, &[from, &[1]].concat(), &HistoryChunk { events }.encode_to_vec());
        for place in [Place::History, Place::Events] {
            let ann = list(&[ANN], "acme");
            if is_repeated {
                assert_eq!(erase_person(&mut state, &ann, place), 1);
            }
            let (owned, _) = recipients(&state, &ann, place, &[]).unwrap();
            let verp_senders = Vec::from_iter(owned.verp_senders);
            let ann = Person::new(&Subject { verp_senders, ..ann.subject().clone() }).unwrap();
            assert!(recipients(&state, &ann, place, &[]).unwrap().0.recipients.contains(ANN));
            assert_eq!(erase_person(&mut state, &ann, place), 2 - u64::from(is_repeated));
        }
        assert!(!has(&state, own) && !has(&state, "beta-erased"));
    }
}

#[test]
fn format_5_masks_an_address_within_a_url_and_in_any_capitals() {
    let people = list(&[ANN, "b+b@x.example", "jörg@bücher.example"], "");
    for (before, address) in [
        ("?u=mailto%3A", "ann%40x.example"),
        ("?to=cy%40x.example%2C", "ann%40x.example"),
        ("?next=%252Fp%253Fe%253D", "b%252Bb%2540x.example"),
        ("/users/", "b%2Bb@x.example"),
        ("İ ẞ Ü ", "JÖRG@BÜCHER.EXAMPLE"),
    ] {
        let mut text = format!("{before}{address}");
        assert!(people.is_in(text.as_bytes()), "{text}");
        let people = Person::new(&people.subject_for(text.as_bytes())).unwrap();
        assert!(people.mask(&mut text), "{text}");
        assert_eq!(text, format!("{before}{PLACEHOLDER}"));
    }
    for other in ["jo%2Bann%40x.example", "j%C3%B6ann%40x.example", "3aann@x.example"] {
        assert!(!people.is_in(other.as_bytes()), "{other}");
    }
    assert!(!person(ANN, "").is_in(b"mailto%3Aann%40x.example"), "format 4 must not change");
}

#[test]
fn a_command_does_not_grow_with_the_addresses_that_share_a_local_part() {
    let all = Vec::from_iter((0..100).map(|n| format!("info@{n}.example")));
    let mut all = Vec::from_iter(all.iter().map(String::as_str));
    all.push("info@bücher.example");
    let people = list(&all, "");
    let subject = people.subject_for(b"Info@7.example info@y.example n-info=8.example@a.example");
    assert_eq!(subject.addresses, ["info@7.example", "info@8.example"]);
    let subject = people.subject_for("info@BÜCHER.example".as_bytes());
    assert!(Person::new(&subject).unwrap().is("info@BÜCHER.example"));
}

#[test]
fn a_forwarded_bounce_is_the_persons_by_its_verp_sender() {
    const HOME: &str = "private@home.example";
    let (own, other) = ("news-ann=x.example@a.example", "beta-ann=x.example@a.example");
    for tenant in ["acme", ""] {
        let mut state = Memory::default();
        let all = [
            ("d", "acme", own, ANN, "250"),
            ("rb", tenant, own, HOME, "private"),
            ("rb", "", other, "kept@home.example", "550"),
        ];
        let records = all.into_iter().map(|(kind, tenant, orig, rcpt, reply)| {
            let texts = format!(r#""orig":"{orig}","rcpt":"{rcpt}","dsnDiag":"{reply}""#);
            format!(r#"{{"type":"{kind}",{texts},"tenant":"{tenant}"}}"#)
        });
        let limits = (Timestamp(1), Retention { max_bytes: 1 << 20, max_age: None });
        events::append(&mut Default::default(), records, limits, &mut state).unwrap();
        let events = Vec::from(all.map(|(kind, tenant, sender, rcpt, reply)| {
            let kind = match kind {
                "d" => HistoryEventKind::Delivered,
                _ => HistoryEventKind::RemoteBounce,
            };
            let event =
                HistoryEvent { kind: kind.into(), reply: reply.into(), ..HistoryEvent::default() };
            RecipientEvent {
                tenant: tenant.into(),
                sender: sender.into(),
                rcpt: rcpt.into(),
                event: Some(event),
                ..RecipientEvent::default()
            }
        }));
        let Rows { table, from, .. } = history::erasure::EVENTS;
        state.put(table, &[from, &[1]].concat(), &HistoryChunk { events }.encode_to_vec());
        for place in [Place::History, Place::Events] {
            let ann = list(&[ANN], "acme");
            let (owned, _) = recipients(&state, &ann, place, &[]).unwrap();
            let verp_senders = Vec::from_iter(owned.verp_senders);
            let ann = Person::new(&Subject { verp_senders, ..ann.subject().clone() }).unwrap();
            assert_eq!(erase_person(&mut state, &ann, place), 2, "{tenant} {place:?}");
        }
        assert!(!has(&state, own) && !has(&state, "private"), "{tenant}");
        assert!(has(&state, other) && !has(&state, "beta-erased"), "{tenant}");
    }
}
