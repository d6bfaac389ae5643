use convoy_proto::accounting::{EventDetails, Submitter};
use convoy_proto::senders::Sender;

use super::*;
use crate::machine::Memory;

const MINUTE_MS: u64 = 60_000;
const DAY_MINUTES: u64 = 24 * 60;

struct Replica {
    state: Memory,
    now: u64,
}

impl Replica {
    /// Counting begins an hour before midnight.
    fn new() -> Self {
        let now = (20_000 * DAY_MINUTES - 60) * MINUTE_MS;
        let mut replica = Self { state: Memory::default(), now };
        replica.add(&[]);
        replica
    }

    fn add(&mut self, events: &[RecipientEvent]) {
        count(events, Timestamp(self.now), &mut self.state).unwrap();
    }

    fn event(&self, kind: EventType, tenant: &str, submitter: Submitter) -> RecipientEvent {
        let (r#type, at_ms, submitter) = (kind.into(), self.now, Some(submitter));
        let details = Some(EventDetails { r#type, at_ms, submitter, ..EventDetails::default() });
        RecipientEvent { tenant: tenant.into(), details, ..RecipientEvent::default() }
    }

    /// Lets each user submit a number of recipients in each of the next minutes.
    fn run(&mut self, minutes: u64, users: &[(&str, usize)]) {
        for _ in 0..minutes {
            self.now += MINUTE_MS;
            for (name, recipients) in users {
                self.add(&vec![self.event(EventType::Injection, "", user(name)); *recipients]);
            }
        }
    }

    fn list(&self, kind: SenderKind) -> ListSendersReply {
        let request = ListSendersRequest { kind: kind.into(), max_items: 0 };
        read(&self.state, request, Timestamp(self.now)).unwrap()
    }

    fn outline(&self) -> Vec<String> {
        let line =
            |it: Sender| format!("{} {} {} {}", it.name, it.last_minute, it.usual(), it.state());
        self.list(SenderKind::Unspecified).senders.into_iter().map(line).collect()
    }
}

fn user(name: &str) -> Submitter {
    Submitter { user: name.into(), ..Submitter::default() }
}

#[test]
fn a_burst_comes_first_at_once_and_stays_unusual_beside_a_larger_steady_sender() {
    let (mut replica, steady) = (Replica::new(), ("shop", 500));
    replica.run(50, &[steady, ("app", 2)]);
    assert_eq!(replica.outline(), ["shop 500 499/min ", "app 2 119/h "]);
    replica.run(1, &[steady, ("app", 200)]);
    assert_eq!(replica.outline(), ["app 200 120/h unusual", "shop 500 499/min "]);
    // The burst goes on past midnight, and for longer than the time before it.
    replica.run(70, &[steady, ("app", 200)]);
    assert_eq!(replica.outline()[0], "app 200 119/h unusual");
    replica.run(14, &[steady]);
    assert_eq!(replica.outline()[0], "app 0 119/h unusual");
    replica.run(1, &[steady]);
    assert!(replica.outline().iter().all(|line| !line.contains("unusual")));
    replica.run(60, &[steady]);
    assert_eq!(replica.outline().len(), 1);
}

#[test]
fn nothing_is_unusual_at_the_start_at_a_low_rate_or_if_it_happened_last_week() {
    let mut replica = Replica::new();
    replica.run(1, &[("news", 1000)]);
    assert_eq!(replica.outline(), ["news 1000 unknown "]);
    replica.run(7 * DAY_MINUTES - 1, &[]);
    replica.run(1, &[("news", 1500), ("small", 49), ("new", 50)]);
    let expected = ["new 50 under 1/h unusual", "news 1500 5/h ", "small 49 under 1/h "];
    assert_eq!(replica.outline(), expected);
    replica.run(1, &[("news", 2001)]);
    assert!(replica.outline()[0].ends_with("unusual") && replica.outline()[0].starts_with("news"));
}

#[test]
fn a_steady_sender_on_a_new_cluster_is_no_confirmed_burst_until_its_rate_jumps() {
    for (idle_minutes, rate) in [(2, 120), (13, 120), (600, 120), (4, 300)] {
        let mut replica = Replica::new();
        let state = |replica: &Replica| {
            let sender = replica.list(SenderKind::User).senders.remove(0);
            (sender.is_unusual(), sender.is_unconfirmed)
        };
        replica.run(1, &[("app", 3)]);
        replica.run(idle_minutes, &[]);
        for minute in 0..20 {
            replica.run(1, &[("app", rate)]);
            assert_eq!(state(&replica), (rate > 200, rate > 200), "{idle_minutes} {minute}");
        }
        replica.run(1, &[("app", 10 * rate)]);
        assert_eq!(state(&replica), (true, false), "{idle_minutes}");
        assert_eq!(replica.outline(), [format!("app {} {rate}/min unusual", 10 * rate)]);
    }
}

#[test]
fn repeated_batches_are_not_unusual_on_a_new_cluster() {
    for pause_minutes in [20, 180] {
        let mut replica = Replica::new();
        for _ in 0..5 {
            replica.run(pause_minutes, &[]);
            replica.run(1, &[("crm", 150)]);
            assert!(!replica.list(SenderKind::User).senders[0].is_unusual(), "{pause_minutes}");
        }
    }
}

#[test]
fn an_event_counts_for_each_of_its_senders() {
    let mut replica = Replica::new();
    let api = || Submitter { api_key: "k".into(), client: "::1".into(), ..Submitter::default() };
    let kinds = [EventType::Injection, EventType::OutOfBand, EventType::SpamComplaint];
    replica.add(&kinds.map(|kind| replica.event(kind, "acme", api())));
    let others = [EventType::Bounce, EventType::Delivery, EventType::PolicyRejection];
    replica.add(&others.map(|kind| replica.event(kind, "acme", user("ann"))));
    let senders = replica.list(SenderKind::Unspecified).senders;
    let line = |it: &Sender| {
        format!(
            "{} {} {} {:?} {}",
            it.kind().name(),
            it.name,
            it.last_hour,
            it.bounced,
            it.complaints
        )
    };
    assert_eq!(
        senders.iter().map(line).collect::<Vec<_>>(),
        [
            "apikey k 1 None 1",
            "tenant acme 1 Some(2) 1",
            "client ::1 1 Some(1) 1",
            "user ann 0 Some(1) 0"
        ]
    );
    assert!(senders.iter().all(|it| it.tenant == "acme"));
    assert_eq!(replica.list(SenderKind::Client).total, 1);
}

#[test]
fn many_small_senders_displace_neither_a_large_one_nor_another_kind_and_expire() {
    let mut replica = Replica::new();
    replica.run(1, &[("ann", 1)]);
    let from = |client: String| {
        replica.event(EventType::Injection, "", Submitter { client, ..Submitter::default() })
    };
    let mut events: Vec<_> = (0..2 * MAX_ROWS).map(|n| from(n.to_string())).collect();
    events.extend(vec![from("0".to_owned()); 2]);
    replica.add(&events);
    let clients = replica.list(SenderKind::Client);
    assert_eq!((clients.senders[0].name.as_str(), clients.senders.len()), ("0", 20));
    assert_eq!(replica.list(SenderKind::User).total, 1);
    let stored =
        |state: &Memory| state.scan(Table::State, PREFIX, b"senders0", usize::MAX).unwrap();
    assert!(stored(&replica.state).len() <= MAX_ROWS as usize + 1);
    replica.run(8 * DAY_MINUTES, &[]);
    replica.add(&[]);
    assert!(stored(&replica.state).is_empty());
}
