//! Tests of the calls that show queues, messages and limits.

use convoy_state::model::PauseRules;

use super::*;

#[tokio::test]
async fn status_combines_the_values_of_all_ports() {
    let mut node = Fixture::start(2).await;
    *node.ingress.tally.lock() = Tally { recipients: 6, messages: 2, bytes: 4096 };
    node.monitor.sample(clock::monotonic(), *node.ingress.tally.lock(), Tally::default());
    let status = node.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.host_name, "mx.example.com");
    assert_eq!(status.state(), proto::RunState::Running);
    assert_eq!(status.inbound.unwrap().maximum, 1200);
    let smtp = status.smtp_queues.unwrap();
    assert_eq!((smtp.recipients, smtp.domains, smtp.bytes), (6, 2, 6 * 2048));
    let inbound = status.traffic.unwrap().inbound.unwrap();
    assert_eq!(inbound.total.unwrap().recipients, 6);
    assert_eq!(inbound.last_minute.unwrap().messages, 2);

    node.ingress.connections.lock().top = 9;
    node.client.reset_counters(proto::ResetCountersRequest {}).await.unwrap();
    let status = node.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    let inbound = status.traffic.unwrap().inbound.unwrap();
    assert_eq!(inbound.total.unwrap().recipients, 0);
    assert_eq!(status.inbound.unwrap().top, 0);
}

#[tokio::test]
async fn a_discard_queue_is_counted_separately_from_smtp_queues() {
    let mut node = Fixture::start(1).await;
    let text = "<domain yahoo.com>\n type discard\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let status = node.client.status(proto::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.smtp_queues.unwrap().recipients, 1);
    assert_eq!(status.other_queues.unwrap().recipients, 2);
}

#[tokio::test]
async fn queues_are_filtered_sorted_and_truncated() {
    let mut node = Fixture::start(2).await;
    let error = Some((Timestamp(5), "421 busy".to_owned()));
    node.activity("gmail.com", Activity { connections: 2, ..Activity::default() });
    node.activity("yahoo.com/vm1", Activity { last_error: error, ..Activity::default() });
    let slow = mode("yahoo.com/vm1", proto::QueueMode::Backoff);
    node.client.set_queue_mode(slow).await.unwrap();
    node.activity("idle.example", Activity { connections: 1, ..Activity::default() });
    *node.store.switches.lock() = PauseRules::of_patterns(vec!["yahoo.com/*".into()], Vec::new());
    let mut one_more = stored(9, 1);
    one_more.waiting.retain(|w| w.recipient == 2);
    node.store.insert(one_more);

    let request = proto::QueuesRequest::default;
    let all = ["gmail.com/{default}", "yahoo.com/vm1", "yahoo.com/{default}"];
    for (request, expected, total) in [
        (request(), &all[..], 3),
        (proto::QueuesRequest { max_items: 1, ..request() }, &all[..1], 3),
        (proto::QueuesRequest { pattern: "yahoo.com/*".into(), ..request() }, &all[1..], 2),
        (proto::QueuesRequest { pattern: "yahoo.com".into(), ..request() }, &all[2..], 1),
        (proto::QueuesRequest { paused: true, ..request() }, &all[1..], 2),
        (proto::QueuesRequest { running: true, ..request() }, &all[..1], 1),
        (proto::QueuesRequest { unconnected: true, ..request() }, &all[1..], 2),
        (proto::QueuesRequest { errors: true, ..request() }, &all[1..2], 1),
        (
            proto::QueuesRequest { mode: proto::QueueMode::Backoff.into(), ..request() },
            &all[1..2],
            1,
        ),
        (
            proto::QueuesRequest { connected: true, ..request() },
            &["gmail.com/{default}", "idle.example/{default}"],
            2,
        ),
        (
            proto::QueuesRequest {
                sort: proto::Sort::Recipients.into(),
                max_items: 1,
                ..request()
            },
            &all[1..2],
            3,
        ),
    ] {
        let got = node.queues(request.clone()).await;
        assert_eq!(
            (got.0.iter().map(String::as_str).collect::<Vec<_>>(), got.1),
            (expected.to_vec(), total),
            "{request:?}"
        );
    }
    let bad = proto::QueuesRequest { pattern: "a b".into(), ..request() };
    assert_eq!(node.client.queues(bad).await.unwrap_err().code(), Code::InvalidArgument);
}

fn change_gmail_recipient(
    node: &Fixture,
    change: impl Fn(&mut convoy_state::model::OpenRecipient),
) {
    node.store.messages.lock().values_mut().for_each(|stored| change(&mut stored.waiting[1]));
}

#[tokio::test]
async fn a_queue_with_deferred_recipients_reports_when_they_are_due() {
    let mut node = Fixture::start(1).await;
    let later = Timestamp(Timestamp::now().0 + 600_000);
    for (next_due, expected) in [
        (None, "for a connection: mtactl trace gmail.com/{default}"),
        (Some(later), "mtactl schedule gmail.com/{default} --retry-recipients"),
    ] {
        node.activity("gmail.com", Activity { next_due, ..Activity::default() });
        change_gmail_recipient(&node, |open| open.due = next_due.unwrap_or(open.due));
        let pattern = "gmail.com".to_owned();
        let request = proto::QueuesRequest { pattern, ..proto::QueuesRequest::default() };
        let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        assert!(row.waiting_for.ends_with(expected), "{row:?}");
        assert_eq!(row.next_due_ms, next_due.map_or(0, Timestamp::as_millis));
    }
}

#[tokio::test]
async fn a_queue_whose_recipients_are_held_waits_for_an_operator() {
    use proto::queue_item::Item;
    let mut node = Fixture::start(1).await;
    node.delivery.on_hold.lock().push("gmail.com".parse().unwrap());
    change_gmail_recipient(&node, |open| open.held = true);
    let request = proto::QueuesRequest { pattern: "*".into(), ..proto::QueuesRequest::default() };
    let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
    let mut shown = Vec::new();
    for item in items {
        if let Some(Item::Row(row)) = item.item {
            let for_whom = row.waiting_for.starts_with("until released");
            shown.push((row.name, row.on_hold, for_whom));
        }
    }
    let expected = [("gmail.com/{default}", true, true), ("yahoo.com/{default}", false, false)];
    assert_eq!(shown, expected.map(|(name, held, shown)| (name.to_owned(), held, shown)));
}

#[tokio::test]
async fn events_of_a_queue_are_filtered_by_kind() {
    let mut node = Fixture::start(1).await;
    let event = |kind, text: &str| Event { kind, at: Timestamp(1), text: text.into() };
    let events = vec![
        event(EventKind::Queue, "q"),
        event(EventKind::Recipient, "r"),
        event(EventKind::Mode, "m"),
    ];
    node.activity("gmail.com", Activity { events, ..Activity::default() });
    for (no_recipient_events, mode_events, expected) in
        [(false, false, "qr"), (true, false, "q"), (false, true, "qrm")]
    {
        let request = proto::QueuesRequest {
            pattern: "gmail.com".into(),
            no_recipient_events,
            mode_events,
            ..proto::QueuesRequest::default()
        };
        let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        let texts: String = row.events.iter().map(|e| e.text.as_str()).collect();
        assert_eq!(texts, expected);
    }
}

#[tokio::test]
async fn domains_virtual_mtas_and_jobs_are_sums_of_queues() {
    let mut node = Fixture::start(2).await;
    let request =
        proto::DomainsRequest { sort: proto::Sort::Recipients.into(), ..Default::default() };
    let items = all(node.client.domains(request).await.unwrap().into_inner()).await;
    let Some(proto::domain_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!((row.name.as_str(), row.recipients, items.len()), ("yahoo.com", 4, 3));

    let items = all(node.client.vmtas(proto::VmtasRequest::default()).await.unwrap().into_inner());
    let items = items.await;
    let Some(proto::vmta_item::Item::Row(row)) = &items[1].item else { panic!("no row") };
    assert_eq!((row.name.as_str(), row.domains, row.recipients), ("{default}", 2, 4));
    assert_eq!(row.all_recipients, 6);

    *node.store.switches.lock() = PauseRules::of_patterns(Vec::new(), vec!["job1".into()]);
    let items = all(node.client.jobs(proto::JobsRequest::default()).await.unwrap().into_inner());
    let items = items.await;
    let Some(proto::job_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!((row.id.as_str(), row.recipients, row.paused), ("job1", 6, true));
}

#[tokio::test]
async fn a_message_reports_what_each_recipient_waits_for() {
    let mut node = Fixture::start(0).await;
    let mut message = stored(1, 1000);
    let id = message.envelope.id.to_string();
    message.waiting.remove(1);
    message.waiting[0].held = true;
    message.waiting[1].attempts = 3;
    message.waiting[1].last = Some(Outcome {
        class: Class::Deferred,
        status: Status(4, 2, 2),
        reply: "452 4.2.2 full".into(),
        reason: String::new(),
        mta: "mx1 (192.0.2.1)".into(),
    });
    node.store.insert(message);
    *node.store.switches.lock() = PauseRules::of_patterns(vec!["*/vm1".into()], Vec::new());
    let row =
        proto::AcctRow { kind: "t".into(), diag: "smtp;421 busy".into(), ..Default::default() };
    node.accounting.rows.lock().insert(id.parse().unwrap(), vec![row]);
    let request = proto::MessageRequest { id: id.to_lowercase(), in_files: false };
    let reply = node.client.message(request).await.unwrap().into_inner();
    assert_eq!(reply.origin, "smtp from client.example (127.0.0.1)");
    let [held, finished, paused] = &reply.recipients[..] else { panic!("{reply:?}") };
    assert!(held.held && held.waiting_for.ends_with("--rcpt a@yahoo.com --release"), "{held:?}");
    assert!(finished.finished);
    assert_eq!((paused.attempts, paused.last_reply.as_str()), (3, "452 4.2.2 full"));
    assert!(paused.waiting_for.contains("resume queue '*/vm1'"), "{paused:?}");
    assert_eq!(reply.outcomes[0].diag, "smtp;421 busy", "earlier attempts are missing");

    for (id, code) in
        [("nonsense", Code::InvalidArgument), ("01K4Z3X5J8Q6W2E9R7T0YBVCNM", Code::NotFound)]
    {
        let request = proto::MessageRequest { id: id.into(), in_files: false };
        assert_eq!(node.client.message(request).await.unwrap_err().code(), code, "{id}");
    }
}

#[tokio::test]
async fn a_message_that_is_not_found_may_be_among_the_waiting_rows() {
    let mut node = Fixture::start(0).await;
    let request =
        proto::MessageRequest { id: "01K4Z3X5J8Q6W2E9R7T0YBVCNM".into(), in_files: false };
    let error = node.client.message(request).await.unwrap_err();
    assert!(error.message().contains("acct.csv; recent events may be missing: "), "{error}");
}

#[tokio::test]
async fn a_queue_waiting_for_a_retry_reports_its_time() {
    let mut node = Fixture::start(1).await;
    let later = Timestamp::now() + Duration::from_secs(600);
    node.activity("gmail.com", Activity { next_due: Some(later), ..Activity::default() });
    change_gmail_recipient(&node, |open| open.due = later);
    let request =
        proto::QueuesRequest { pattern: "gmail.com".into(), ..proto::QueuesRequest::default() };
    let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
    let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
    assert_eq!((row.next_due_ms, row.retry_ms), (later.as_millis(), later.as_millis()));
    assert!(row.waiting_for.starts_with("for the next attempt at "), "{}", row.waiting_for);
}

#[tokio::test]
async fn limits_of_matching_queues_are_shown() {
    let mut node = Fixture::start(0).await;
    let mut ask = async |pattern: &str, max_items| {
        let request = proto::LimitsRequest { pattern: pattern.into(), max_items };
        node.client.limits(request).await.map(tonic::Response::into_inner)
    };
    let reply = ask("*/vm1", 0).await.unwrap();
    let queues: Vec<_> = reply.rows.iter().map(|row| row.queue.as_str()).collect();
    assert_eq!(queues, ["*/vm1", "yahoo.com/vm1"]);
    let row = &reply.rows[1];
    assert_eq!((row.limit, row.granted, row.used, row.coordinator), (20, 7, 2, 3));
    assert_eq!(row.state(), proto::LimitState::Granted);
    let reply = ask("", 1).await.unwrap();
    assert_eq!((reply.rows.len(), reply.end.unwrap().total), (1, 3));
    assert!(ask("a b", 0).await.is_err());
}

#[tokio::test]
async fn a_limit_is_named_after_the_directive_of_the_current_mode() {
    use proto::QueueMode::{Backoff, Normal};
    let mut node = Fixture::start(3).await;
    let text = "<domain yahoo.com>\n backoff-max-smtp-out 2\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    node.activity("yahoo.com/vm1", Activity { connections: 2, ..Activity::default() });
    for (wanted, name, expected) in [
        (Normal, "max-smtp-out", "behind the mail on 2 connection(s): mtactl trace yahoo.com/vm1"),
        (
            Backoff,
            "backoff-max-smtp-out",
            "for a free connection, limited by backoff-max-smtp-out 2: \
             mtactl set queue --mode=normal yahoo.com/vm1",
        ),
    ] {
        let pattern = "*/vm1".to_owned();
        node.client.set_queue_mode(mode(&pattern, wanted)).await.unwrap();
        let request = proto::LimitsRequest { pattern: pattern.clone(), max_items: 0 };
        let rows = node.client.limits(request).await.unwrap().into_inner().rows;
        let mut names: Vec<_> = rows.iter().map(|row| (&*row.queue, &*row.name)).collect();
        names.sort_unstable();
        // Back-off mode does not affect a limit on a whole virtual MTA.
        assert_eq!(names, [("*/vm1", "max-smtp-out"), ("yahoo.com/vm1", name)]);
        let request = proto::QueuesRequest { pattern, ..proto::QueuesRequest::default() };
        let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        assert_eq!(row.waiting_for, expected);
    }
}

#[tokio::test]
async fn a_queue_whose_source_addresses_are_all_disabled_says_so() {
    let mut node = Fixture::start(1).await;
    let text = "<virtual-mta vm1>\n smtp-source-host 192.0.2.1 a.example\n \
                smtp-source-host 192.0.2.2 b.example\n</virtual-mta>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    for (source, expected) in
        [("192.0.2.1", "for a connection: "), ("192.0.2.2", "for a source address, because")]
    {
        let (source, pattern) = (source.to_owned(), "yahoo.com/vm1".to_owned());
        let request =
            proto::DisableSourceRequest { source, pattern: pattern.clone(), reenable_after_ms: 0 };
        node.client.disable_source(request).await.unwrap();
        let request = proto::QueuesRequest { pattern, ..proto::QueuesRequest::default() };
        let items = all(node.client.queues(request).await.unwrap().into_inner()).await;
        let Some(proto::queue_item::Item::Row(row)) = &items[0].item else { panic!("no row") };
        assert!(row.waiting_for.starts_with(expected), "{row:?}");
    }
}
