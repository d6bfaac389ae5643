//! Tests of erasing an address from open and closed segments.

use convoy_proto::erasure::Place;

use super::*;
use crate::erasure::PLACEHOLDER;
use crate::erasure::tests::{erase, has};

#[test]
fn an_erased_address_is_in_no_row_and_other_timelines_stay() {
    const ANN: &str = "ann@example.org";
    let mut replica = Replica::new(settings());
    let envelope = replica.accept("spring", &[ANN, "joann@example.org.uk"]);
    replica.wait(11);
    replica.attempt(RecordType::Transient, &envelope, "smtp;452 <ann@example.org> is full");
    let hold = delays::report::of_hold(envelope.id, ANN.to_owned(), true, Timestamp(replica.now));
    replica.apply(|events| events.add_delay(hold));
    for (tenant, counts) in [("acme", [0, 0]), ("", [2, 1]), ("", [0, 0])] {
        let places = [Place::History, Place::Delays];
        assert_eq!(places.map(|place| erase(&mut replica.state, ANN, tenant, place)), counts);
    }
    assert!(!has(&replica.state, "<ann@") && !has(&replica.state, "/ann@"));
    assert_eq!(replica.find(|it| it.rcpt = ANN.into()), [""; 0]);
    let erased = format!("{PLACEHOLDER}: accepted deferred");
    assert_eq!(replica.find(|it| it.rcpt = PLACEHOLDER.into()), [erased.as_str()]);
    let mut job = replica.find(|it| it.job = "spring".into());
    job.sort();
    assert_eq!(job, [erased.as_str(), "joann@example.org.uk: accepted"]);
}

#[test]
fn a_longer_address_is_masked_only_in_the_persons_own_message() {
    let mut replica = Replica::new(settings());
    // Each Message-ID, `m<n>@example.com`, ends in the address `<n>@example.com`.
    replica.accept("own", &["bob@example.org", "1@example.com"]);
    replica.accept("other", &["m1@example.com"]);
    assert_eq!(erase(&mut replica.state, "2@example.com", "", Place::History), 0);
    assert_eq!(erase(&mut replica.state, "1@example.com", "", Place::History), 2);
    let page = replica.page(request(|it| it.job = "own".into())).unwrap();
    let ids: Vec<_> = page.timelines.iter().map(|it| it.message_id.as_str()).collect();
    assert_eq!(ids, ["merased@erased.invalid"; 2]);
    assert_eq!(replica.find(|it| it.job = "other".into()), ["m1@example.com: accepted"]);
}
