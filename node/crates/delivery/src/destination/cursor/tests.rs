use std::collections::BTreeSet;

use convoy_base::id::Locator;

use super::*;

const GROUP: GroupId = GroupId(2);

/// A queue in memory.
#[derive(Default)]
struct Rows(BTreeSet<Due>);

impl Rows {
    fn add(&mut self, at: u64, index: u64, recipients: u16) {
        let locator = Locator { group: GROUP, index, slot: 0 };
        for recipient in 0..recipients {
            self.0.insert(Due { at: Timestamp(at), locator, recipient, lane: Lane::default() });
        }
    }

    fn finish(&mut self, batch: &Batch) {
        let claim = &batch.claim;
        self.0.retain(|r| r.locator != claim.locator || !claim.recipients.contains(&r.recipient));
    }

    fn page(&self, request: DuePageRequest, now: u64) -> Page {
        let due = |row: &&Due| DueCursor::from(*row) >= request.from && row.at <= Timestamp(now);
        let rows: Vec<_> = self.0.iter().filter(due).take(request.limit).cloned().collect();
        let later = self.0.iter().map(|row| row.at).find(|at| *at > Timestamp(now));
        let later = later.filter(|_| rows.len() < request.limit);
        Page { request, term: Some(7), rows, later }
    }

    fn read(&self, reader: &mut QueueReader, now: u64, in_flight: usize) -> Vec<Batch> {
        let requests = reader.requests(Timestamp(now), PAGE_ROWS + in_flight);
        requests.into_iter().flat_map(|r| reader.take(&self.page(r, now), 100)).collect()
    }
}

fn reader() -> QueueReader {
    QueueReader::new(Arc::new(Claims::default()))
}

fn recipients(batches: &[Batch]) -> usize {
    batches.iter().map(|batch| batch.claim.recipients.len()).sum()
}

#[test]
fn recipients_of_a_message_are_batched_together_and_handed_out_once() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 3);
    rows.add(5, 2, 1);
    rows.add(9, 3, 1);
    reader.add_work(GROUP, Timestamp(5));
    let first = rows.read(&mut reader, 5, 0);
    assert_eq!(first.iter().map(|b| b.claim.recipients.len()).collect::<Vec<_>>(), [3, 1]);
    assert_eq!(first[0].term, 7);
    assert!(rows.read(&mut reader, 5, 4).is_empty());
    assert_eq!(reader.next(), Some(Timestamp(9)));
    assert_eq!(recipients(&rows.read(&mut reader, 9, 4)), 1);
    assert_eq!(reader.next(), None);
}

#[test]
fn batches_are_split_at_the_recipient_limit_of_a_transaction() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 5);
    reader.add_work(GROUP, Timestamp(5));
    let request = reader.requests(Timestamp(5), PAGE_ROWS)[0];
    let batches = reader.take(&rows.page(request, 5), 2);
    assert_eq!(batches.iter().map(|b| b.claim.recipients.len()).collect::<Vec<_>>(), [2, 2, 1]);
}

#[test]
fn a_message_is_not_split_at_a_page_boundary() {
    let check = |messages: &[u16], batch_max, expected: &[usize]| {
        let (mut rows, mut reader) = (Rows::default(), reader());
        for (index, recipients) in (0..).zip(messages) {
            rows.add(5, index, *recipients);
        }
        reader.add_work(GROUP, Timestamp(5));
        let mut held: Vec<Batch> = Vec::new();
        for _ in 0..100 {
            let in_flight = recipients(&held);
            for request in reader.requests(Timestamp(6), PAGE_ROWS + in_flight) {
                held.extend(reader.take(&rows.page(request, 6), batch_max));
            }
        }
        let sizes: Vec<_> = held.iter().map(|batch| batch.claim.recipients.len()).collect();
        assert_eq!(sizes, expected, "{messages:?}");
        assert_eq!(reader.next(), None);
    };
    check(&[900], 1000, &[900]);
    check(&[100, 900, 1], 1000, &[100, 900, 1]);
    check(&[60, 60, 60, 60], 1000, &[60, 60, 60, 60]);
    check(&[2500], 1000, &[1000, 1000, 500]);
    check(&[300], 50, &[50, 50, 50, 50, 50, 50]);
}

#[test]
fn a_long_queue_with_a_single_due_time_is_read_to_its_end() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    for index in 0..1000 {
        rows.add(5, index, 1);
    }
    reader.add_work(GROUP, Timestamp(5));
    let mut done = 0;
    while reader.next().is_some() {
        let batches = rows.read(&mut reader, 6, 0);
        assert!(batches.len() <= PAGE_ROWS);
        for batch in batches {
            rows.finish(&batch);
            done += 1;
        }
    }
    assert_eq!(done, 1000);
}

#[test]
fn rows_in_flight_do_not_hide_later_rows() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    for index in 0..500 {
        rows.add(5, index, 1);
    }
    reader.add_work(GROUP, Timestamp(5));
    let mut held = Vec::new();
    while reader.next().is_some() {
        let in_flight = held.len();
        held.extend(rows.read(&mut reader, 6, in_flight));
    }
    assert_eq!(held.len(), 500);
}

#[test]
fn paused_recipients_are_read_again_after_a_rewind() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 1);
    rows.add(5, 2, 1);
    reader.add_work(GROUP, Timestamp(5));
    let batches = rows.read(&mut reader, 6, 0);
    let key = (batches[0].claim.locator, 0);
    reader.skip_paused(GROUP, Timestamp(5), &[key]);
    rows.finish(&batches[1]);
    drop(batches);
    reader.add_work(GROUP, Timestamp(5));
    assert!(rows.read(&mut reader, 6, 0).is_empty());
    reader.rewind();
    assert_eq!(recipients(&rows.read(&mut reader, 6, 0)), 1);
}

#[test]
fn mail_due_at_the_same_time_as_a_large_paused_job_is_found() {
    const PAUSED: u64 = 9000;
    const LAST: u64 = PAUSED + 299;
    let (mut rows, mut reader) = (Rows::default(), reader());
    for index in 0..=LAST {
        rows.add(5, index, 1);
    }
    reader.add_work(GROUP, Timestamp(5));
    let (mut looks, mut most, mut sent, mut given_back) = (0, 0, 0, 0);
    while reader.next().is_some() {
        let requests = reader.requests(Timestamp(6), PAGE_ROWS);
        most = requests.iter().map(|request| request.limit).fold(most, usize::max);
        let pages = requests.into_iter().map(|request| rows.page(request, 6));
        let batches: Vec<_> = pages.flat_map(|page| reader.take(&page, 100)).collect();
        for batch in batches {
            looks += 1;
            let message = batch.claim.locator;
            if message.index < PAUSED {
                reader.skip_paused(GROUP, batch.due, &[(message, 0)]);
            } else if given_back < 50 && message.index % 2 == 0 {
                // Simulate a connection that closed before the message was started.
                given_back += 1;
                reader.add_work(GROUP, DueCursor { at: batch.due, message: Some(message) });
            } else {
                rows.finish(&batch);
                sent += 1;
            }
        }
    }
    assert_eq!((sent, looks), (300, PAUSED + 350), "each message is handed out once per attempt");
    assert!(most < 300, "{most} rows were requested for a page of 128");
    reader.rewind();
    assert!(!rows.read(&mut reader, 6, 0).is_empty());
}

#[test]
fn the_last_message_before_paused_recipients_is_not_skipped() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    for index in 0..400 {
        rows.add(5, index, 1);
    }
    reader.add_work(GROUP, Timestamp(5));
    for batch in rows.read(&mut reader, 6, 0) {
        reader.skip_paused(GROUP, batch.due, &[(batch.claim.locator, 0)]);
    }
    // Make the next page end among the paused recipients.
    for index in 400..555 {
        rows.add(4, index, 1);
    }
    reader.add_work(GROUP, Timestamp(4));
    assert_eq!(recipients(&rows.read(&mut reader, 6, 0)), 155);
}

#[test]
fn earlier_work_moves_the_cursor_back_and_a_lost_partition_is_dropped() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(50, 1, 1);
    reader.add_work(GROUP, Timestamp(50));
    let _held = rows.read(&mut reader, 60, 0);
    rows.add(20, 2, 1);
    reader.add_work(GROUP, Timestamp(20));
    assert_eq!(recipients(&rows.read(&mut reader, 60, 1)), 1);
    reader.rewind();
    let request = reader.requests(Timestamp(60), PAGE_ROWS)[0];
    let lost = Page { term: None, ..rows.page(request, 60) };
    assert!(reader.take(&lost, 10).is_empty());
    assert!(reader.cursors.is_empty());
}

#[test]
fn work_added_during_a_page_read_is_not_lost() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 1);
    reader.add_work(GROUP, Timestamp(5));
    let request = reader.requests(Timestamp(6), PAGE_ROWS)[0];
    let page = rows.page(request, 6);
    rows.add(6, 2, 1);
    reader.add_work(GROUP, Timestamp(6));
    let first = reader.take(&page, 10);
    assert_eq!(recipients(&first), 1);
    assert_eq!(reader.next(), Some(Timestamp(6)));
    assert_eq!(recipients(&rows.read(&mut reader, 6, 1)), 1);
}

/// A message may commit after later ones that are already being read. If the read cursor moved past
/// it, it would never be delivered.
#[test]
fn a_message_committed_out_of_due_order_is_not_skipped() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 1);
    rows.add(9, 2, 1);
    reader.add_work(GROUP, Timestamp(5));
    let request = reader.requests(Timestamp(9), PAGE_ROWS)[0];
    let page = rows.page(request, 9);
    // This message was received earlier but committed later, for example because it is larger.
    rows.add(7, 3, 1);
    reader.add_work(GROUP, Timestamp(7));
    let first = reader.take(&page, 10);
    assert_eq!(recipients(&first), 2);
    assert_eq!(recipients(&rows.read(&mut reader, 9, 2)), 1);
    assert_eq!(reader.next(), None);
}

/// Guards against losing a partition's work when leadership is lost and regained while a page of
/// the queue is being read.
#[test]
fn work_added_during_a_read_that_finds_no_leadership_is_read_again() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 1);
    reader.add_work(GROUP, Timestamp(5));
    let request = reader.requests(Timestamp(5), PAGE_ROWS)[0];
    let lost = Page { term: None, rows: Vec::new(), ..rows.page(request, 5) };
    // The node becomes leader again and is notified of all queued work.
    reader.add_work(GROUP, Timestamp(5));
    assert!(reader.take(&lost, 100).is_empty());
    assert_eq!(recipients(&rows.read(&mut reader, 5, 0)), 1);
}

#[test]
fn new_arrivals_bypass_the_page_read_unless_earlier_rows_are_pending() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 2);
    let all = |rows: &Rows| Vec::from_iter(rows.0.iter().cloned());
    let taken = reader.claim_arrivals(GROUP, 7, &all(&rows), Timestamp(9), 100).unwrap();
    assert_eq!((taken.len(), recipients(&taken), taken[0].term), (1, 2, 7));
    assert_eq!(reader.next(), None, "there is nothing to read");
    drop(taken);
    let arrive = |reader: &mut QueueReader, at| {
        let mut new = Rows::default();
        new.add(at, 3, 1);
        reader
            .claim_arrivals(GROUP, 7, &all(&new), Timestamp(9), 100)
            .map(|taken| recipients(&taken))
    };
    assert_eq!(arrive(&mut reader, 5), Some(1), "a different message with the same due time");
    assert_eq!(arrive(&mut reader, 5), None, "the row was just handed out");
    assert_eq!(arrive(&mut reader, 10), None, "the row is not due");
    assert_eq!(arrive(&mut reader, 6), Some(1));
    reader.rewind();
    assert_eq!(arrive(&mut reader, 7), None, "earlier rows must be read first");
    assert_eq!(
        recipients(&rows.read(&mut reader, 9, 0)),
        2,
        "the first recipients were never finished"
    );
    assert_eq!(arrive(&mut reader, 6), None, "the row was already handed out");
}

#[test]
fn new_arrivals_claimed_by_another_owner_are_read_from_the_store() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 2);
    let arrivals = Vec::from_iter(rows.0.iter().cloned());
    let held = reader.claims.take(arrivals[0].locator, [0]);
    assert!(reader.claim_arrivals(GROUP, 7, &arrivals, Timestamp(9), 100).is_none());
    drop(held);
    reader.add_work(GROUP, Timestamp(5));
    assert_eq!(recipients(&rows.read(&mut reader, 9, 0)), 2);
}

/// Mail that moves into a rollup's queue may be read there before the mover releases it. It must
/// not wait until the queue is idle, which can take hours for a large provider.
#[test]
fn rows_claimed_by_another_owner_are_reread_while_the_queue_is_busy() {
    let (mut rows, mut reader) = (Rows::default(), reader());
    rows.add(5, 1, 1);
    rows.add(6, 2, 1);
    let moved = Locator { group: GROUP, index: 1, slot: 0 };
    // The task that moved the message into this queue still holds its claim.
    let held = reader.claims.take(moved, [0]);
    reader.add_work(GROUP, Timestamp(5));
    let in_flight = rows.read(&mut reader, 6, 0);
    assert_eq!(in_flight[0].claim.locator.index, 2);
    assert_eq!(reader.next(), None);
    drop(held);
    assert!(reader.has_foreign_claims());
    reader.reread_claimed();
    let again = rows.read(&mut reader, 6, 1);
    assert_eq!((again.len(), again[0].claim.locator), (1, moved));
    // The other message is claimed by this queue's own session, which reports when it finishes.
    assert!(!reader.has_foreign_claims());
}
