use super::*;

const WEEK: u64 = 7 * 86_400_000;
/// The beginning of an epoch.
const START: u64 = 80_000 * EPOCH_MS;

fn secrets(known: &[(u64, u8)]) -> Arc<TicketSecrets> {
    let secrets = Arc::new(TicketSecrets::default());
    secrets.replace(known.iter().map(|(from, byte)| (Timestamp(*from), [*byte; 32])));
    secrets
}

fn node(known: &[(u64, u8)]) -> Ticketer {
    Ticketer::new(secrets(known), TicketBinding::of([&b"nobody is asked"[..]]))
}

#[test]
fn a_ticket_is_valid_on_other_nodes_until_its_epoch_is_too_old() {
    let (ours, theirs) = (node(&[(START, 1)]), node(&[(START, 1)]));
    let ticket = ours.seal(Timestamp(START), b"a session").expect("sealed");
    let hour = 3_600_000;
    for (after, opens) in [
        (0, true),
        (EPOCH_MS, true),
        (3 * EPOCH_MS - 1, true),
        (3 * EPOCH_MS, false),
        (WEEK, false),
    ] {
        let opened = theirs.open(Timestamp(START + after), &ticket);
        assert_eq!(opened.as_deref(), opens.then_some(&b"a session"[..]), "after {after} ms");
    }
    // The other node's clock is slightly behind and still in the previous epoch.
    assert!(theirs.open(Timestamp(START - hour), &ticket).is_some());
    let life = u64::from(LIFETIME_S) * 1000;
    let late = ours.seal(Timestamp(START + EPOCH_MS - 1), b"s").expect("sealed");
    assert!(theirs.open(Timestamp(START + EPOCH_MS - 1 + life), &late).is_some());
}

#[test]
fn secret_rotation_keeps_old_tickets_valid_and_need_not_be_simultaneous() {
    let old = node(&[(START, 1)]);
    let new = node(&[(START, 1), (START + WEEK, 2)]);
    let just_before = Timestamp(START + WEEK - 1);
    let ticket = old.seal(just_before, b"s").expect("sealed");
    assert!(new.open(just_before, &ticket).is_some());
    assert!(new.open(Timestamp(START + WEEK), &ticket).is_some());
    let ticket = new.seal(Timestamp(START + WEEK), b"s").expect("sealed");
    assert!(old.open(Timestamp(START + WEEK), &ticket).is_none());
    assert!(new.open(Timestamp(START + WEEK), &ticket).is_some());
    // The very first secret is used immediately, even in the middle of an epoch.
    let first = node(&[(START + 1, 3)]);
    assert!(first.seal(Timestamp(START + 1), b"s").is_some());
}

#[test]
fn foreign_damaged_and_truncated_tickets_are_rejected() {
    let ours = node(&[(START, 1)]);
    let ticket = ours.seal(Timestamp(START), b"a session").expect("sealed");
    assert!(node(&[(START, 2)]).open(Timestamp(START), &ticket).is_none(), "another secret");
    for at in 0..ticket.len() {
        let mut damaged = ticket.clone();
        damaged[at] ^= 1;
        assert!(ours.open(Timestamp(START), &damaged).is_none(), "byte {at}");
        assert!(ours.open(Timestamp(START), &ticket[..at]).is_none(), "truncated at {at}");
    }
    assert!(ours.open(Timestamp(0), &ticket).is_none());
}

#[test]
fn tickets_are_bound_to_the_client_certificate_configuration() {
    let secrets = secrets(&[(START, 1)]);
    let of = |parts: &[&[u8]]| {
        Ticketer::new(Arc::clone(&secrets), TicketBinding::of(parts.iter().copied()))
    };
    let asks = of(&[b"asks", b"authority 1"]);
    let ticket = asks.seal(Timestamp(START), b"s").expect("sealed");
    let opens = |parts: &[&[u8]]| of(parts).open(Timestamp(START), &ticket).is_some();
    assert!(opens(&[b"asks", b"authority 1"]));
    assert!(!opens(&[b"asks", b"authority 2"]));
    assert!(!opens(&[b"demands", b"authority 1"]));
    assert!(!opens(&[b"asksa", b"uthority 1"]), "part boundaries affect the hash");
    assert!(!opens(&[b"asks"]));
}

#[test]
fn no_ticket_is_issued_without_a_secret_or_for_an_oversized_session() {
    let none = node(&[]);
    assert!(!none.enabled());
    assert_eq!(none.encrypt(b"s"), None);
    assert_eq!(none.decrypt(&[0; 64]), None);
    let some = node(&[(START, 1)]);
    assert!(some.enabled());
    assert!(some.seal(Timestamp(START), &vec![0; SESSION_MAX_BYTES]).is_some());
    assert!(some.seal(Timestamp(START), &vec![0; SESSION_MAX_BYTES + 1]).is_none());
    assert!(!format!("{some:?}").contains("[1, 1"), "secrets are not printed");
}
