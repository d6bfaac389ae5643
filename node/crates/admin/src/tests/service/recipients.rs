//! Tests of the calls that list, change and delete queued recipients.

use super::*;

#[tokio::test]
async fn list_scans_all_pages_and_stops_at_max_items() {
    let mut node = Fixture::start(200).await;
    let request = |max_items| proto::ListRequest {
        filter: of_queue("yahoo.com/vm1"),
        max_items,
        action: proto::ListAction::Show.into(),
        ..proto::ListRequest::default()
    };
    let (rows, done) = node.list(request(0)).await;
    assert_eq!((rows.len(), done.recipients, done.more), (200, 200, false));
    assert_eq!(rows[199].rcpt, "c@yahoo.com");
    let (rows, done) = node.list(request(150)).await;
    assert_eq!((rows.len(), done.recipients, done.more), (150, 150, true));
    let (rows, done) = node.list(request(200)).await;
    assert_eq!((rows.len(), done.more), (200, false));
}

#[tokio::test]
async fn recipients_are_held_released_and_scheduled() {
    let mut node = Fixture::start(3).await;
    let request = |action: proto::ListAction| proto::ListRequest {
        filter: of_queue("gmail.com"),
        max_items: 2,
        action: action.into(),
        ..proto::ListRequest::default()
    };
    let held = |node: &Fixture| -> usize {
        let messages = node.store.messages.lock();
        messages.values().flat_map(|m| &m.waiting).filter(|w| w.held).count()
    };
    let (rows, done) = node.list(request(proto::ListAction::Hold)).await;
    assert_eq!((rows.len(), done.recipients, done.more, held(&node)), (0, 2, true, 2));
    node.list(request(proto::ListAction::Release)).await;
    assert_eq!(held(&node), 0);
    let (_, done) = node.list(request(proto::ListAction::ScheduleNow)).await;
    assert_eq!(done.recipients, 2);
}

#[tokio::test]
async fn reroute_skips_recipients_in_flight_or_already_on_the_target() {
    let mut node = Fixture::start(100).await;
    let vmtas = "<virtual-mta vm1>\n</virtual-mta>\n<virtual-mta vm2>\n</virtual-mta>\n\
                 <virtual-mta-pool both>\n virtual-mta vm1\n virtual-mta vm2\n\
                 </virtual-mta-pool>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(vmtas).unwrap());
    let request = |queue: &str, to: &str| proto::ListRequest {
        filter: of_queue(queue),
        action: proto::ListAction::Reroute.into(),
        vmta: to.into(),
        ..proto::ListRequest::default()
    };
    // One of each message's three recipients already uses vm1. The first message is in flight.
    let (rows, done) = node.list(request("*/*", "vm1")).await;
    assert_eq!((rows.len(), done.recipients, done.in_work), (0, 198, 2));
    let (_, done) = node.list(request("yahoo.com/vm1", "both")).await;
    assert_eq!((done.recipients, done.in_work), (99, 1));
    let rerouted = node.delivery.rerouted.lock().clone();
    let of_first = |n: usize| (&rerouted[n].1[..], rerouted[n].2.join(" "));
    assert_eq!(of_first(0), (&[0, 1][..], "vm1".to_owned()));
    assert_eq!(of_first(99), (&[2][..], "vm1 vm2".to_owned()));

    for (queue, to, expected_text) in [("*/*", "vm3", "vm3"), ("", "vm1", "--queue or --job;")] {
        let refused = node.client.list(request(queue, to)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(expected_text), "{}", refused.message());
    }
}

#[tokio::test]
async fn deletion_writes_accounting_rows_unless_disabled() {
    let mut node = Fixture::start(150).await;
    let request = proto::DeleteRequest { filter: of_queue("yahoo.com/*"), no_accounting: false };
    let progress = all(node.client.delete(request).await.unwrap().into_inner()).await;
    assert!(progress.len() > 2, "progress comes page by page");
    let last = progress.last().unwrap();
    assert_eq!((last.examined, last.deleted, last.finished), (150, 300, true));
    let rows = node.store.rows();
    assert_eq!(rows.len(), 300);
    assert_eq!(rows[0].rcpt, "a@yahoo.com");
    assert!(rows[0].dsn_diag.contains("deleted by administrator"), "{:?}", rows[0]);
    assert_eq!(rows[0].bounce_cat, "by-hand");
    assert_eq!(rows[0].dsn_action, "failed");

    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: true };
    let progress = all(node.client.delete(request).await.unwrap().into_inner()).await;
    assert_eq!(progress.last().unwrap().deleted, 150);
    assert_eq!(node.store.rows().len(), 300);
    assert!(node.store.messages.lock().is_empty());
}

#[tokio::test]
async fn log_entries_of_a_deletion_are_bounded_in_size() {
    let mut node = Fixture::start(400).await;
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: true };
    all(node.client.delete(request).await.unwrap().into_inner()).await;
    let operations = node.store.operations.lock();
    let sizes = operations.iter().map(|operation| match operation {
        convoy_state::model::Operation::Delete { targets } => targets.len(),
        convoy_state::model::Operation::Schedule { .. }
        | convoy_state::model::Operation::SetPriority { .. }
        | convoy_state::model::Operation::Hold { .. } => panic!("unexpected operation"),
    });
    let sizes: Vec<usize> = sizes.collect();
    assert_eq!(sizes.iter().sum::<usize>(), 1200);
    assert!(sizes.iter().all(|size| *size <= 500), "{sizes:?}");
}

#[tokio::test]
async fn deletion_writes_no_rows_for_queues_that_disable_them() {
    let mut node = Fixture::start(1).await;
    let text = format!("{CONFIG}<domain gmail.com>\n disable-acct-records b\n</domain>\n");
    *node.runtime.config.lock() = Arc::new(Config::from_text(&text).unwrap());
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: false };
    all(node.client.delete(request).await.unwrap().into_inner()).await;
    let rows = node.store.rows();
    let recipients: Vec<&str> = rows.iter().map(|row| row.rcpt.as_str()).collect();
    assert_eq!(recipients, ["a@yahoo.com", "c@yahoo.com"]);
}

#[tokio::test]
async fn deletion_rows_have_the_configured_headers() {
    let mut node = Fixture::start(1).await;
    let text = CONFIG.replace("records b", "records b\n record-fields b *, header_X-Campaign");
    *node.runtime.config.lock() = Arc::new(Config::from_text(&text).unwrap());
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: false };
    all(node.client.delete(request).await.unwrap().into_inner()).await;
    let rows = node.store.rows();
    assert_eq!(rows.len(), 3);
    let expected = [("X-Campaign".to_owned(), "spring".to_owned())];
    assert!(rows.iter().all(|row| row.headers == expected), "{rows:?}");
}

#[tokio::test]
async fn deletion_without_queue_or_job_is_refused() {
    let mut node = Fixture::start(1).await;
    let filter = Some(proto::Filter { rcpt: "*".into(), ..proto::Filter::default() });
    let request = proto::DeleteRequest { filter, no_accounting: false };
    let refused = node.client.delete(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("--queue or --job;"), "{}", refused.message());
}

#[tokio::test]
async fn a_deletion_that_the_queue_refuses_fails_in_the_stream() {
    let mut node = Fixture::start(1).await;
    *node.store.refuses.lock() = Some(ReportError::LostLeadership);
    let request = proto::DeleteRequest { filter: of_queue("*/*"), no_accounting: false };
    let mut items = node.client.delete(request).await.unwrap().into_inner();
    let progress = items.message().await.unwrap().unwrap();
    assert_eq!((progress.deleted, progress.finished), (0, false));
    let failed = items.message().await.unwrap_err();
    assert_eq!(failed.code(), Code::Unavailable);
    assert_eq!(node.store.messages.lock().len(), 1);
}
