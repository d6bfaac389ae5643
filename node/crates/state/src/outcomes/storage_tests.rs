//! Tests of what the table stores: sums, limits, expiry and backups.

use convoy_base::clock::Timestamp;
use convoy_proto::labels::{BOUNCED, DELIVERED, LABELS, OUTCOMES};
use convoy_proto::outcomes::{Block, Blocks, KeyedBlock, Label, Projection, Step};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, proptest};
use prost::Message as _;

use super::block::{self, Cell, OTHERS, Sums, Values};
use super::layout::{self, BLOCKS, Key, PROJECTIONS, length_ms};
use super::writer::{Batch, Writer};
use super::{transfer, trim};
use crate::format::FORMAT;
use crate::machine::{Changes as _, Memory, Table, View as _};

const MINUTE: u64 = length_ms(Step::Minute);
const HOUR: u64 = length_ms(Step::Hour);
const DAY: u64 = length_ms(Step::Day);
const START: u64 = 20_000 * DAY;

fn key(tenant: &str, at_ms: u64) -> Key<'_> {
    let (projection, step) = (Projection::TenantDetail, Step::Minute);
    Key {
        projection,
        step,
        period: layout::period_of(step, at_ms),
        tenant,
        generation: 7,
        origin: 1,
    }
}

fn values<'a>(outcome: &'a str, tenant: &'a str, label: Label, value: &'a str) -> Values<'a> {
    let mut values = ["usual"; 16];
    values[Label::Outcome as usize] = outcome;
    values[Label::Tenant as usize] = tenant;
    values[label as usize] = value;
    values
}

fn batch(key: Key<'_>, outcome: &str, count: u64) -> Batch {
    let mut sums = Sums::default();
    sums.add(values(outcome, key.tenant, Label::Job, "news"), count, &[[count, count]]);
    let block = Some(sums.encode(key.projection, key.start_ms()));
    Batch {
        blocks: vec![KeyedBlock { key: key.encode().into(), block }],
        cells: 1,
        ..Batch::default()
    }
}

/// Applies an entry as after a restart.
fn append(memory: &mut Memory, batches: Vec<Batch>, kept_days: u32, now_ms: u64) {
    let mut writer = Writer::open(memory).unwrap();
    writer.append(batches, kept_days, (Timestamp(now_ms), 1, FORMAT), memory).unwrap();
    assert!(writer.due().unwrap().0 > now_ms);
}

fn restore(memory: &mut Memory, page: &Blocks) {
    Writer::open(memory).unwrap().restore(page, (Timestamp(START), FORMAT), memory).unwrap();
}

/// A table whose journal has five deliveries.
fn table(origin: u64) -> Memory {
    let mut memory = Memory::default();
    append(&mut memory, vec![batch(Key { origin, ..key("shop", START) }, DELIVERED, 5)], 0, START);
    memory
}

fn total(memory: &Memory, projection: Projection, step: Step, of: impl Fn(Cell<'_>) -> u64) -> u64 {
    let [from, to] = [0, u32::MAX].map(|period| layout::period_key(projection, step, period));
    let mut total = 0;
    for row in memory.scan(Table::State, &from, &to, usize::MAX).unwrap() {
        let stored = Block::decode(row.value.as_slice()).unwrap();
        assert!(block::is_valid(&Key::parse(&row.key).unwrap(), &stored, FORMAT));
        total += block::cells(&stored, projection).map(&of).sum::<u64>();
    }
    total
}

fn events(cell: Cell<'_>) -> u64 {
    cell.count
}

fn delays(cell: Cell<'_>) -> u64 {
    cell.delays.iter().map(|delay| delay[1]).sum()
}

fn billed(memory: &Memory) -> u64 {
    total(memory, Projection::TenantTotals, Step::Quarter, events)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn every_projection_and_step_counts_each_event_once(
        entries in vec((0..3_usize, 0..OUTCOMES.len(), 1..50_u64, 0..MINUTE), 1..20),
    ) {
        let (mut memory, mut now, mut all, mut own) = (Memory::default(), START - MINUTE, 0, 0);
        for (tenant, outcome, count, pause) in entries {
            let tenant = ["", "shop", "shop2"][tenant];
            now += pause;
            all += count;
            own += count * u64::from(tenant == "shop");
            append(&mut memory, vec![batch(key(tenant, now), OUTCOMES[outcome], count)], 0, now);
        }
        append(&mut memory, Vec::new(), 0, now + MINUTE);
        assert!(memory.scan(Table::State, b"o/j", b"o/k", 1).unwrap().is_empty());
        let of_shop = |cell: Cell<'_>| cell.count * u64::from(cell.values.contains(&"shop"));
        for projection in PROJECTIONS {
            let timed = if layout::has_delays(projection) { all } else { 0 };
            let own = if layout::is_per_tenant(projection) { own } else { 0 };
            for &step in layout::steps(projection) {
                assert_eq!(total(&memory, projection, step, events), all);
                assert_eq!(total(&memory, projection, step, delays), timed);
                assert_eq!(total(&memory, projection, step, of_shop), own);
            }
        }
    }
}

#[test]
fn the_middle_of_a_bucket_is_close_to_all_its_delays() {
    let mut end = 0;
    for bucket in 0..=block::bucket(u64::MAX) {
        let [above, upto] = block::bucket_bounds(bucket);
        assert_eq!((above, block::bucket(above + 1), block::bucket(upto)), (end, bucket, bucket));
        assert!(above < 100 || above.midpoint(upto) * 100 <= above * 117, "{above}");
        end = upto;
    }
    assert_eq!((block::bucket(0), end), (0, 32 * DAY));
}

#[test]
fn a_range_has_only_the_keys_of_its_tenant_and_period() {
    let own = key("shop", START);
    for tenant in ["", "sho", "shop", "shop2", "über"] {
        for at_ms in [START - 1, START, START + MINUTE] {
            let encoded = key(tenant, at_ms).encode();
            assert_eq!(Key::parse(&encoded), Some(key(tenant, at_ms)));
            for wanted in [None, Some(""), Some("shop")] {
                let [from, to] = layout::range(own.projection, own.step, own.period, wanted);
                let expected = at_ms == START && wanted.is_none_or(|it| it == tenant);
                assert_eq!((from..to).contains(&encoded), expected);
            }
        }
    }
}

#[test]
fn a_full_block_keeps_all_events_and_its_heaviest_cell_in_any_order() {
    let key = key("shop", START);
    let open =
        LABELS[2..].iter().filter(|it| !matches!(it, Label::Transactional | Label::Attempted));
    // Short names exceed the limit of cells, and long ones that of bytes.
    for (&label, width) in open.zip([3_usize, 200].into_iter().cycle()) {
        let mut names: Vec<String> = (0..600).map(|n| format!("{n:0width$}")).collect();
        let heavy = values(BOUNCED, "shop", label, "worst");
        let trimmed = |names: &[String]| {
            let mut sums = Sums::default();
            sums.add(heavy, 1, &[]);
            for name in names {
                sums.add(values(DELIVERED, "shop", label, name), 2, &[[9, 2]]);
            }
            trim::encode(sums, &key, START, 5)
        };
        let stored = trimmed(&names);
        names.reverse();
        assert_eq!(stored, trimmed(&names));
        assert!(block::is_valid(&key, &stored, 5), "{label:?}");
        let cells = || block::cells(&stored, key.projection);
        assert_eq!(cells().map(events).sum::<u64>(), 1201);
        assert_eq!(cells().map(delays).sum::<u64>(), 1200);
        assert!(cells().any(|cell| cell.values == heavy));
        let has_others = |label: Label| cells().any(|cell| cell.values[label as usize] == OTHERS);
        assert!(has_others(label));
        assert_eq!(has_others(Label::Provider), label == Label::Provider);
        assert_eq!(has_others(Label::Sender), label != Label::Job);
    }
}

/// A table of `format` with one event in each of `count` cells, of which two share a value.
fn filled(tenant: &str, label: Label, (count, width): (usize, usize), format: u32) -> Memory {
    let names: Vec<String> = (0..count).map(|n| format!("{:0width$}", n / 2)).collect();
    let (key, mut sums, mut memory) = (key(tenant, START), Sums::default(), Memory::default());
    for (name, outcome) in names.iter().zip([DELIVERED, BOUNCED].into_iter().cycle()) {
        sums.add(values(outcome, tenant, label, name), 1, &[[9, 1]]);
    }
    let block = Some(sums.encode(key.projection, START));
    let blocks = vec![KeyedBlock { key: key.encode().into(), block }];
    let batches = vec![Batch { blocks, cells: 1 << 20, ..Batch::default() }];
    Writer::default().append(batches, 0, (Timestamp(START), 1, format), &mut memory).unwrap();
    memory
}

/// The events that have lost a value, in all projections and steps.
fn merged(memory: &Memory) -> u64 {
    let lost = |cell: Cell<'_>| cell.count * u64::from(cell.values.contains(&OTHERS));
    let of = |it| layout::steps(it).iter().map(move |step| total(memory, it, *step, lost));
    PROJECTIONS.into_iter().flat_map(of).sum()
}

#[test]
fn no_value_is_merged_within_the_documented_limits() {
    for (tenant, label, limit, width) in [
        ("shop", Label::Job, 2048, 255),
        ("shop", Label::Provider, 2048, 60),
        ("shop", Label::Status, 2048, 5),
        ("shop", Label::Source, 2048, 39),
        ("", Label::Status, 32_768, 5),
    ] {
        assert_eq!(merged(&filled(tenant, label, (limit, width), FORMAT)), 0, "{label:?}");
    }
    assert!(merged(&filled("shop", Label::Job, (2049, 5), FORMAT)) > 0);
}

#[test]
fn an_entry_of_format_5_folds_and_restores_within_the_limits_of_that_format() {
    let [older, newer] = [5, 6].map(|format| filled("shop", Label::Job, (1200, 5), format));
    let lost = |cell: Cell<'_>| cell.count * u64::from(cell.values.contains(&OTHERS));
    assert_eq!(total(&older, Projection::TenantJobs, Step::Hour, lost), 1200 - 512);
    assert_eq!(total(&older, Projection::TenantDetail, Step::Minute, lost), 1200 - 256);
    let page = transfer::export(&newer, b"").unwrap().page.unwrap();
    for (format, expected) in [(5, 0), (6, 1200)] {
        let mut memory = table(2);
        let mut writer = Writer::open(&memory).unwrap();
        writer.restore(&page, (Timestamp(START), format), &mut memory).unwrap();
        assert_eq!(total(&memory, Projection::TenantJobs, Step::Hour, events), 5 + expected);
        assert_eq!(transfer::is_valid(&page, format), expected > 0);
    }
}

#[test]
fn the_documented_size_is_the_largest() {
    let shared = layout::max_bytes(0, 0);
    let tenths_of_gb =
        [shared, layout::max_bytes(1, 0) - shared].map(|it| it.div_ceil(100_000_000));
    assert_eq!(tenths_of_gb, [132, 12]);
}

#[test]
fn a_large_journal_is_folded_at_once() {
    let mut memory = table(1);
    assert_eq!(billed(&memory), 0);
    let large = Batch { cells: 40_000, ..batch(key("shop", START), BOUNCED, 1) };
    append(&mut memory, vec![large], 0, START);
    assert_eq!(billed(&memory), 6);
}

#[test]
fn each_step_expires_at_its_own_age() {
    let mut memory = table(1);
    for age in [6 * HOUR, 7 * HOUR].into_iter().chain((1..=21).map(|days| days * DAY)) {
        append(&mut memory, Vec::new(), 20, START + age);
        for (step, kept) in
            [(Step::Minute, 6 * HOUR), (Step::Hour, 15 * DAY), (Step::Day, 20 * DAY)]
        {
            assert_eq!(total(&memory, Projection::Routes, step, events) == 5, age <= kept);
        }
        assert_eq!(billed(&memory) == 5, age <= 20 * DAY);
    }
}

#[test]
fn a_wrong_clock_neither_deletes_totals_nor_stops_their_expiry() {
    for wrong in [0, START + 1000 * DAY] {
        let mut memory = table(1);
        for now in [wrong, wrong + MINUTE, START + DAY, START + 2 * DAY] {
            append(&mut memory, Vec::new(), 2, now);
            assert_eq!(billed(&memory), 5);
        }
        for now in [START + 3 * DAY, START + 3 * DAY + HOUR] {
            append(&mut memory, Vec::new(), 2, now);
        }
        assert_eq!(billed(&memory), 0);
    }
}

#[test]
fn a_restore_counts_no_event_twice() {
    let mut saved = table(1);
    restore(&mut saved, &Blocks::default());
    let page = transfer::export(&saved, b"").unwrap().page.unwrap();
    // The same cluster has the saved events in its journal, and a new one has others.
    for (origin, expected) in [(1, 5), (2, 10)] {
        let mut memory = table(origin);
        for _ in 0..2 {
            restore(&mut memory, &page);
            assert_eq!(billed(&memory), expected);
        }
        assert!(transfer::missing(&memory, &page, Timestamp(START), FORMAT).unwrap().is_empty());
    }
    append(&mut saved, vec![batch(key("shop", START), BOUNCED, 1)], 0, START);
    restore(&mut saved, &page);
    assert_eq!(billed(&saved), 6);
}

#[test]
fn only_imported_mail_from_before_a_restored_backup_is_already_counted() {
    let (mut saved, mut memory) = (table(1), table(2));
    append(&mut saved, Vec::new(), 0, START + MINUTE);
    let page = transfer::export(&saved, b"").unwrap().page.unwrap();
    let is_counted = |state: &Memory, is_imported: bool, at_ms: u64| {
        let mut mail = crate::testing::envelope(1, &["ann@x.example"]);
        (mail.is_imported, mail.received_at) = (is_imported, Timestamp(at_ms));
        Writer::open(state).unwrap().has_restored(&mail)
    };
    assert!(!is_counted(&memory, true, START));
    Writer::open(&memory)
        .unwrap()
        .restore(&page, (Timestamp(START + HOUR), FORMAT), &mut memory)
        .unwrap();
    assert!(is_counted(&memory, true, START + MINUTE));
    assert!(!is_counted(&memory, true, START + MINUTE + 1));
    assert!(!is_counted(&memory, false, START));
}

#[test]
fn an_export_has_each_intact_block_once_and_no_other_row() {
    let mut memory = table(1);
    let value =
        batch(key("shop", START), DELIVERED, 1).blocks.remove(0).block.unwrap().encode_to_vec();
    for minute in 0..4100 {
        memory.put(Table::State, &key("shop", minute * MINUTE).encode(), &value);
    }
    memory.put(Table::State, b"layout", &value);
    memory.put(Table::State, &key("shop", START).encode(), &value[..9]);
    let first = transfer::export(&memory, b"a").unwrap();
    let last = transfer::export(&memory, &first.next_page_token).unwrap();
    assert!(first.warning.is_empty() && !last.warning.is_empty());
    assert!(last.next_page_token.is_empty());
    assert_eq!(first.page.unwrap().blocks.len() + last.page.unwrap().blocks.len(), 4100);
    assert_eq!(transfer::export(&memory, BLOCKS[1]).unwrap().page, Some(Blocks::default()));
}

#[test]
fn malformed_blocks_are_not_restored() {
    let good = batch(key("shop", START), DELIVERED, 1).blocks.remove(0);
    let is_taken = |keyed: KeyedBlock| {
        let page = Blocks { blocks: vec![keyed], ..Blocks::default() };
        let missing =
            transfer::missing(&Memory::default(), &page, Timestamp(START), FORMAT).unwrap();
        assert_eq!(missing.len(), usize::from(transfer::is_valid(&page, FORMAT)));
        !missing.is_empty()
    };
    let no_such_step = Key { step: Step::Quarter, ..key("shop", 0) };
    for key in [b"layout".to_vec(), key("bank", START).encode(), no_such_step.encode()] {
        assert!(!is_taken(KeyedBlock { key: key.into(), block: good.block.clone() }));
    }
    for at in 1..20 {
        let (mut cut, mut huge) = (good.clone(), good.clone());
        cut.block.as_mut().unwrap().cells.truncate(at);
        huge.block.as_mut().unwrap().cells[at] = u64::MAX;
        assert!(!is_taken(cut));
        // Only the two counts may have any value.
        assert_eq!(is_taken(huge), at == 16 || at == 19);
    }
    assert!(is_taken(good));
}
