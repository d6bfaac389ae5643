//! Tests of the lookup of earlier deliveries.

use std::cell::Cell;

use proptest::prelude::{ProptestConfig, any, proptest};

use super::*;
use crate::machine::{MachineError, Row, View};

/// A record's type, server and diagnostic, and the answer after it, if it changes that.
type Step = (RecordType, &'static str, &'static str, Option<bool>);

const DELIVERED: Step = (RecordType::Delivery, "mx", "smtp;250 ok", Some(true));
const STEPS: [Step; 9] = [
    DELIVERED,
    DELIVERED,
    (RecordType::Bounce, "mx", "smtp;550 5.1.1 unknown", Some(false)),
    (RecordType::Transient, "mx", "smtp;550 5.1.1 unknown", None),
    (RecordType::Delivery, "", "", None),
    (RecordType::Bounce, "", "x-pmta;deleted by administrator", None),
    (RecordType::Bounce, "mx", "x-pmta;connection refused", None),
    (RecordType::Bounce, "mx", "smtp;550 5.7.1 recipient is in suppression list \"a\"", None),
    (RecordType::RemoteBounce, "mx", "smtp;550 5.1.1 unknown", None),
];

fn long(method: Option<Method>) -> HistorySettings {
    let privacy = method.map(|method| wire::Privacy { method: Some(method) });
    HistorySettings { max_age_ms: 1600 * HOUR_MS, privacy, ..settings() }
}

fn names(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|n| format!("r{n}@example.org")).collect()
}

fn add(
    replica: &mut Replica,
    addresses: &[String],
    (kind, server, reply): (RecordType, &str, &str),
) {
    let now = Timestamp(replica.now);
    replica.apply(|events| {
        for address in addresses {
            let (rcpt, dsn_mta, dsn_diag) = (address.to_uppercase(), server.into(), reply.into());
            events.add_record(&Record { rcpt, dsn_mta, dsn_diag, ..Record::new(kind, now) });
        }
    });
}

/// Counts the reads of a state.
struct Counted<'a>(&'a Memory, Cell<usize>);

impl View for Counted<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, MachineError> {
        self.1.set(self.1.get() + 1);
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, MachineError> {
        self.1.set(self.1.get() + 1);
        self.0.scan(table, from, to, limit)
    }
}

/// The answers, and the number of reads that they took.
fn ask(lookup: &mut DeliveryLookup, replica: &Replica, addresses: &[String]) -> (Vec<bool>, usize) {
    let view = Counted(&replica.state, Cell::new(0));
    let answers = lookup.were_delivered(&view, addresses, Timestamp(replica.now));
    (answers.unwrap().unwrap(), view.1.get())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn the_latest_outcome_from_a_server_within_35_days_decides(
        steps in proptest::collection::vec((0..5_usize, 0..STEPS.len(), 0..120_u64), 1..50),
        is_hashed in any::<bool>(),
    ) {
        let mut replica = Replica::new(long(is_hashed.then(|| Method::HmacSha256Key("k".into()))));
        let (mut lookup, all) = (DeliveryLookup::default(), names(0..6));
        let mut latest = [(false, 0_u64); 6];
        for (who, step, hours) in steps {
            let (kind, server, reply, answer) = STEPS[step];
            add(&mut replica, &all[who..=who], (kind, server, reply));
            if let Some(answer) = answer {
                latest[who] = (answer, replica.now);
            }
            replica.wait(hours);
            let expected = latest.map(|(answer, at)| answer && replica.now - at <= 840 * HOUR_MS);
            assert_eq!(ask(&mut lookup, &replica, &all).0, expected);
        }
    }
}

#[test]
fn summaries_change_no_answer_and_save_the_reads_for_unknown_addresses() {
    let (mut replica, reply) = (Replica::new(long(None)), "2".repeat(1000));
    // The last segment stays open. One address summarises only a part of it.
    for (segment, count) in [100, 100, 100, 100, 1300, 1300].into_iter().enumerate() {
        replica.wait(101);
        for some in names(segment * 2000..segment * 2000 + count).chunks(16) {
            add(&mut replica, some, (RecordType::Delivery, "mx", &reply));
        }
    }
    let mut lookup = DeliveryLookup::default();
    assert_eq!(ask(&mut DeliveryLookup::default(), &replica, &names(0..1)).0, [true]);
    for n in [11_299, 9299, 8000, 10_000, 0] {
        assert_eq!(ask(&mut lookup, &replica, &names(n..n + 1)).0, [true], "{n}");
    }
    assert_eq!(ask(&mut lookup, &replica, &names(0..100)).0, [true; 100]);
    let (answers, reads) = ask(&mut lookup, &replica, &names(20_000..21_000));
    assert_eq!(answers, [false; 1000]);
    assert!(reads < 100, "{reads}");
}

#[test]
fn a_lookup_follows_the_settings_of_the_history() {
    let (mut replica, mut lookup) = (Replica::new(long(None)), DeliveryLookup::default());
    for (settings, expected) in [
        (Some(long(None)), true),
        (Some(long(Some(Method::HmacSha256Key("k".into())))), true),
        (Some(long(Some(Method::Text("X".into())))), false),
        (None, false),
    ] {
        replica.set(settings);
        add(&mut replica, &names(0..1), (RecordType::Delivery, "mx", ""));
        replica.wait(101);
        assert_eq!(ask(&mut lookup, &replica, &names(0..2)).0, [expected, false]);
    }
}
