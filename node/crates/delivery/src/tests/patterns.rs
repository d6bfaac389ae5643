//! Tests for the effect of reply patterns on a queue's mail.

use convoy_base::clock::Timestamp;
use convoy_message::{Class, Record};

use super::{Harness, to};
use crate::testing::{self, Behaviour, Sink};
use crate::*;

/// Starts delivery with the given reply patterns, routing mail to `sinks` in order.
fn site(rules: &str, sinks: &[&Sink], rest: &str) -> Harness {
    let hosts: Vec<String> =
        sinks.iter().map(|sink| format!("[127.0.0.1]:{}", sink.address.port())).collect();
    let rules: String = rules.lines().map(|rule| format!("reply {rule}\n")).collect();
    Harness::start(&format!(
        "<smtp-pattern-list rules>\n{rules}</smtp-pattern-list>\n\
         <virtual-mta two>\n smtp-source-host 127.0.0.1 one.example\n\
         smtp-source-host 127.0.0.2 two.example\n</virtual-mta>\n\
         <virtual-mta three>\n smtp-source-host 127.0.0.1 one.example\n\
         smtp-source-host 127.0.0.2 two.example\n\
         smtp-source-host 127.0.0.3 three.example\n</virtual-mta>\n\
         <domain *>\n smtp-hosts {}\n smtp-pattern-list rules\n{rest}\n</domain>\n",
        hosts.join("; ")
    ))
}

async fn answering(rcpt: &[(&'static str, &'static str)]) -> Sink {
    Sink::start(Behaviour { rcpt: rcpt.to_vec(), ..Behaviour::default() }).await
}

async fn greeting(greeting: &'static str) -> Sink {
    Sink::start(Behaviour { greeting, ..Behaviour::default() }).await
}

fn name(vmta: &str) -> QueueName {
    QueueName { domain: "x.example".to_owned(), vmta: vmta.to_owned() }
}

fn retry_at(site: &Harness) -> Option<Timestamp> {
    site.delivery.activity().remove(&name("{default}"))?.retry_at
}

/// Waits for at least `count` `tq` accounting records and returns them.
async fn queue_rows(site: &Harness, count: usize) -> Vec<Record> {
    site.queue.until(|state| (state.records.len() >= count).then(|| state.records.clone())).await
}

#[actix_rt::test]
async fn skip_mx_retries_the_recipient_on_the_next_host() {
    let full = answering(&[("a@", "552 5.2.2 disk full")]).await;
    let other = Sink::start(Behaviour::default()).await;
    let site = site("/disk full/ skip-mx", &[&full, &other], "max-smtp-out 1");
    site.send(to(&["a@x.example", "b@x.example"])).await;
    let recipients = |sink: &Sink| -> Vec<String> {
        sink.messages().into_iter().flat_map(|message| message.recipients).collect()
    };
    assert_eq!(recipients(&full), ["b@x.example"]);
    assert_eq!(recipients(&other), ["a@x.example"]);
    site.queue.inspect(|state| assert_eq!(state.count(Class::Delivered), state.outcomes().len()));
}

#[actix_rt::test]
async fn bounce_rcpt_turns_a_deferral_into_a_bounce() {
    let sink = answering(&[("a@", "452 4.2.2 over quota")]).await;
    let site = site("/over quota/ bounce-rcpt", &[&sink], "");
    site.send(to(&["a@x.example", "b@x.example"])).await;
    let rows = site.queue.inspect(|state| state.rows());
    let bounced = rows.iter().find(|row| row.rcpt == "a@x.example").unwrap();
    let diag = "smtp;452 4.2.2 over quota (bounced by smtp-pattern-list rules)";
    assert_eq!((bounced.dsn_diag.as_str(), &bounced.dsn_status[..5]), (diag, "5.2.2"));
}

#[actix_rt::test]
async fn bounce_queue_also_bounces_messages_that_are_not_yet_due() {
    let sink = answering(&[("later@", "450 4.2.1 later"), ("a@", "550 5.7.1 banned")]).await;
    let site = site("/banned/ bounce-queue", &[&sink], "max-smtp-out 1");
    site.queue.submit(to(&["later@x.example"]));
    site.queue.until(|state| (state.outcomes().len() == 1).then_some(())).await;
    site.queue.submit(to(&["a@x.example"]));
    site.queue.until_empty().await;
    site.queue.inspect(|state| {
        assert_eq!((state.count(Class::Bounced), state.count(Class::Deferred)), (2, 1));
        let rows = state.rows();
        let last = rows.iter().rfind(|row| row.rcpt == "later@x.example").unwrap();
        assert_eq!(last.dsn_diag, "x-pmta;bounce-queue;reply:550 5.7.1 banned");
    });
    // Mail that arrives afterwards gets its own attempt.
    site.send(to(&["b@x.example"])).await;
    assert_eq!(sink.messages().len(), 1);
}

#[actix_rt::test]
async fn defer_queue_defers_the_queue_although_the_server_is_reachable() {
    let sink = answering(&[("a@", "450 4.7.1 slow down")]).await;
    let rest = "max-smtp-out 1\n retry-after 2h";
    let site = site("/slow down/ defer-queue", &[&sink], rest);
    site.queue.submit(to(&["a@x.example"]));
    site.queue.submit(to(&["b@x.example"]));
    let rows = queue_rows(&site, 1).await;
    assert!(rows[0].dsn_diag.contains("queue deferred by smtp-pattern-list rules"), "{rows:?}");
    assert!(retry_at(&site).unwrap() > Timestamp::now() + Duration::from_secs(3600));
    assert!(sink.messages().is_empty());
}

#[actix_rt::test]
async fn defer_queue_keeps_only_the_recipient_whose_reply_matches() {
    let sink = answering(&[("a@", "550 5.7.1 not here"), ("b@", "550 5.1.1 no such user")]).await;
    let site = site("/not here/ defer-queue", &[&sink], "retry-after 2h");
    site.queue.submit(to(&["a@x.example", "b@x.example", "c@x.example"]));
    site.queue.until(|state| (state.outcomes().len() >= 3).then_some(())).await;
    for class in [Class::Deferred, Class::Bounced, Class::Delivered] {
        site.queue.inspect(|state| assert_eq!(state.count(class), 1, "{class:?}"));
    }
}

#[actix_rt::test]
async fn a_queue_in_back_off_mode_uses_the_back_off_settings() {
    let sink = greeting("421 4.7.0 too many connections").await;
    let rest = "retry-after 10m\n backoff-retry-after 5h\n backoff-to-normal-after 3h";
    let site = site("/too many/ mode=backoff", &[&sink], rest);
    site.queue.submit(to(&["a@x.example"]));
    queue_rows(&site, 1).await;
    // The back-off retry interval is cut short by the end of back-off mode.
    let (wait, hour) =
        (retry_at(&site).unwrap().since(Timestamp::now()), Duration::from_secs(3600));
    assert!(wait > 2 * hour && wait <= 3 * hour, "{wait:?}");
}

#[actix_rt::test]
async fn a_source_address_that_is_blocked_is_not_used_again() {
    let sink = greeting("421 4.7.0 your address is blocked").await;
    let rest = "backoff-upon-all-sources-disabled yes\n backoff-retry-after 5h\n \
        backoff-to-normal-after never\n reenable-source-ip-after never";
    let site = site("/blocked/ disable-source-ip", &[&sink], rest);
    site.queue.submit(testing::Message { vmta: "two", ..to(&["a@x.example"]) });
    queue_rows(&site, 1).await;
    assert_eq!(sink.connections(), 2, "each address is tried once");
    site.delivery.wake(name("two"));
    let rows = queue_rows(&site, 2).await;
    assert!(rows[1].dsn_diag.contains("All SMTP sources for queue x.example/two are now"));
    assert_eq!(sink.connections(), 2);
    let activity = site.delivery.activity().remove(&name("two")).unwrap();
    assert!(activity.retry_at.unwrap() > Timestamp::now() + Duration::from_secs(4 * 3600));
}

#[actix_rt::test]
async fn mail_is_retried_at_once_from_an_address_that_is_not_blocked() {
    let first_greetings = &["554 5.7.1 blocked"];
    let sink = Sink::start(Behaviour { first_greetings, ..Behaviour::default() }).await;
    let site = site("/blocked/ disable-source-ip,skip-mx", &[&sink], "max-smtp-out 1");
    site.send(testing::Message { vmta: "two", ..to(&["a@x.example"]) }).await;
    assert_eq!((sink.connections(), sink.messages().len()), (2, 1));
}

#[actix_rt::test]
async fn each_source_address_is_tried_before_a_host_is_skipped() {
    let sink = answering(&[("a@", "550 5.7.1 blocked")]).await;
    let site = site("/blocked/ disable-source-ip,skip-mx", &[&sink], "max-smtp-out 1");
    // One message disables only one address.
    for _ in 0..2 {
        site.queue.submit(testing::Message { vmta: "two", ..to(&["a@x.example"]) });
    }
    let rows = queue_rows(&site, 2).await;
    let mut sources = [&rows[0], &rows[1]].map(|row| row.dlv_source_ip.as_str());
    sources.sort_unstable();
    assert_eq!(sources, ["127.0.0.1", "127.0.0.2"], "{rows:?}");
}

#[actix_rt::test]
async fn a_queue_is_deferred_after_a_second_address_is_disabled_to_protect_the_third() {
    let by_greeting = || greeting("421 4.7.1 blocked");
    let by_rcpt = || answering(&[("a@", "550 5.7.1 blocked")]);
    for (sink, rule) in [
        (by_greeting().await, "/blocked/ disable-source-ip"),
        (by_greeting().await, "/blocked/ disable-source-ip,skip-mx"),
        (by_rcpt().await, "/blocked/ disable-source-ip"),
        (by_rcpt().await, "/blocked/ disable-source-ip,skip-mx"),
    ] {
        let site = site(rule, &[&sink], "max-smtp-out 1");
        for _ in 0..3 {
            site.queue.submit(testing::Message { vmta: "three", ..to(&["a@x.example"]) });
        }
        let spared = |row: &&Record| row.dsn_diag.contains("to spare other source addresses");
        site.queue.until(|state| state.records.iter().find(spared).map(|_| ())).await;
        let activity = site.delivery.activity().remove(&name("three")).unwrap();
        assert!(activity.retry_at.is_some(), "{rule}");
        assert_eq!(sink.connections(), 2, "{rule}");
    }
}

#[actix_rt::test]
async fn back_off_mode_reroutes_mail_to_another_virtual_mta() {
    let sink = answering(&[("a@", "450 4.2.1 later"), ("b@", "421 4.7.0 too many")]).await;
    let rest = "max-smtp-out 1\n backoff-reroute-to-virtual-mta two";
    let site = site("/too many/ mode=backoff", &[&sink], rest);
    for address in ["a@x.example", "b@x.example"] {
        site.queue.submit(to(&[address]));
    }
    // Deferred messages move too, and the new virtual MTA tries them immediately.
    let moved = site.queue.until(|state| {
        let queues =
            state.messages.values().map(|(stored, _)| &stored.envelope.recipients[0].queue);
        let moved: Vec<String> = queues.map(ToString::to_string).collect();
        moved.iter().all(|queue| queue == "x.example/two").then_some(moved)
    });
    assert_eq!(moved.await.len(), 2);
}
