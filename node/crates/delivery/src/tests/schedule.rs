//! Tests for the delivery schedule of a message.

use super::*;

fn scheduled<'a>(spans: &'a [Span], queue_domain: Option<&'a str>) -> Message<'a> {
    Message { spans, queue_domain, ..Message::default() }
}

#[actix_rt::test]
async fn a_message_is_sent_only_within_its_schedule() {
    const HOUR: Duration = Duration::from_secs(3600);
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    let now = Timestamp::now();
    let [past, present, future] = [
        [Span { from: now - HOUR * 2, until: now - HOUR }],
        [Span { from: now - HOUR, until: now + HOUR }],
        [Span { from: now + HOUR, until: now + HOUR * 2 }],
    ];
    // A message whose window has opened moves from the scheduled pseudo-queue to its own queue.
    site.send(scheduled(&present, Some("{scheduled}"))).await;
    assert_eq!(sink.messages().len(), 1);
    for queue in [None, Some("{scheduled}")] {
        site.send(scheduled(&past, queue)).await;
        let last = site.queue.inspect(|state| state.outcomes().pop().unwrap());
        assert_eq!((last.class, last.status), (Class::Bounced, Status(4, 4, 7)), "{queue:?}");
    }
    for queue in [None, Some("{scheduled}")] {
        let locator = site.queue.submit(scheduled(&future, queue));
        let due = site.queue.until(|state| {
            let report = state.reports.iter().find(|report| report.locator == locator)?;
            report.results.first().map(|result| result.next_due)
        });
        assert_eq!(due.await, now + HOUR, "{queue:?}");
    }
    assert_eq!(sink.messages().len(), 1);
}

#[actix_rt::test]
async fn in_an_unreachable_queue_the_end_of_a_schedule_replaces_bounce_after() {
    const HOUR: Duration = Duration::from_secs(3600);
    let port = closed_port().await;
    let text = format!(
        "<domain x.example>\n smtp-hosts [127.0.0.1]:{port}\n bounce-after 1h\n</domain>\n"
    );
    let site = Harness::start(&text);
    let now = Timestamp::now();
    let open = [Span { from: now - HOUR, until: now + HOUR }];
    let over = [Span { from: now - HOUR, until: now }];
    site.queue.submit(Message { age_s: 7200, ..scheduled(&open, None) });
    let late = site.queue.submit(Message { age_s: 60, ..scheduled(&over, None) });
    let report = site.queue.until(|state| state.reports.first().cloned()).await;
    assert_eq!((report.locator, report.results[0].outcome.class), (late, Class::Bounced));
    site.queue_row().await;
    site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 1)));
}
