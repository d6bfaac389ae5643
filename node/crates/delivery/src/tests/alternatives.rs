//! Tests for what is tried after a failure: the next host, HELO, fewer recipients, and the same
//! source address after greylisting.

use super::*;

const SOON: &str = "retry-after 1s\n retry-recipients-after 1s";
const FIVE: &[&str] = &["a@x.example", "b@x.example", "c@x.example", "d@x.example", "e@x.example"];

/// Starts delivery with all domains routed to the hosts on `ports`, in order. The virtual MTA
/// `four` has four source addresses.
fn site(ports: &[u16], rest: &str) -> Harness {
    let hosts: Vec<String> = ports.iter().map(|port| format!("[127.0.0.1]:{port}")).collect();
    let sources = [1, 2, 3, 4].map(|n| format!("smtp-source-host 127.0.0.{n} out{n}.example\n"));
    Harness::start(&format!(
        "<virtual-mta four>\n{}</virtual-mta>\n<domain *>\n smtp-hosts {}\n{rest}\n</domain>\n",
        sources.concat(),
        hosts.join("; ")
    ))
}

fn port(sink: &Sink) -> u16 {
    sink.address.port()
}

async fn replying(replies: &'static [(&'static str, &'static str)]) -> Sink {
    Sink::start(Behaviour { replies, ..Behaviour::default() }).await
}

fn recipients(sink: &Sink) -> Vec<String> {
    let mut all: Vec<_> = sink.messages().into_iter().flat_map(|one| one.recipients).collect();
    all.sort();
    all
}

/// The numbers of delivered, deferred and bounced results.
fn counts(site: &Harness) -> [usize; 3] {
    let classes = [Class::Delivered, Class::Deferred, Class::Bounced];
    site.queue.inspect(|state| classes.map(|class| state.count(class)))
}

async fn until_outcomes(site: &Harness, count: usize) {
    site.queue.until(|state| (state.outcomes().len() >= count).then_some(())).await;
}

#[actix_rt::test]
async fn a_refusal_of_bdat_without_a_cause_gets_one_attempt_with_data() {
    let vague: &'static [(&str, &str)] = &[("BDAT", "554 Transaction failed")];
    let explained: &'static [(&str, &str)] = &[("BDAT", "554 Письмо похоже на спам")];
    for (replies, final_answer, expected, sent_by_data) in [
        (vague, "250 ok", [1, 1, 0], 1),
        (vague, "554 Transaction failed", [0, 1, 1], 1),
        (explained, "250 ok", [0, 0, 1], 0),
    ] {
        let extensions = "250-CHUNKING\r\n";
        let behaviour = Behaviour { replies, final_answer, extensions, ..Behaviour::default() };
        let sink = Sink::start(behaviour).await;
        let site = site(&[port(&sink)], &format!("{SOON}\n ignore-chunking no"));
        site.queue.submit(to(&["a@x.example"]));
        until_outcomes(&site, 1 + sent_by_data).await;
        assert_eq!((counts(&site), sink.arrivals()), (expected, sent_by_data), "{replies:?}");
    }
}

#[actix_rt::test]
async fn the_next_host_is_tried_in_the_same_attempt() {
    let usual = Behaviour::default;
    for behaviour in [
        Behaviour { drops_after: Some("EHLO"), ..usual() },
        Behaviour { replies: &[("MAIL", "")], ..usual() },
        Behaviour { replies: &[("RCPT", "")], ..usual() },
        Behaviour { replies: &[("DATA", "")], ..usual() },
        Behaviour { replies: &[("MAIL", "451 4.3.0 later")], ..usual() },
        Behaviour { replies: &[("MAIL", "421 4.3.2 bye")], ..usual() },
        Behaviour { replies: &[("RCPT", "421 4.3.2 bye")], ..usual() },
        Behaviour { replies: &[("MAIL", "530 5.7.0 Authentication required")], ..usual() },
        Behaviour { final_answer: "421 4.3.2 bye", ..usual() },
    ] {
        let (bad, worse) = (Sink::start(behaviour.clone()).await, Sink::start(behaviour).await);
        let good = replying(&[]).await;
        let site = site(&[port(&bad), port(&worse), port(&good)], "max-smtp-out 2");
        for _ in 0..25 {
            site.queue.submit(Message::default());
        }
        site.queue.until_empty().await;
        assert_eq!((good.messages().len(), counts(&site)), (25, [25, 0, 0]));
    }
}

#[actix_rt::test]
async fn a_recipient_that_was_rejected_before_a_drop_is_not_offered_to_the_next_host() {
    let first = replying(&[("RCPT TO:<a@", "550 5.1.1 no such user"), ("DATA", "")]).await;
    let second = replying(&[]).await;
    let site = site(&[port(&first), port(&second)], "");
    site.send(to(&FIVE[..2])).await;
    assert_eq!((recipients(&second), counts(&site)), (vec![FIVE[1].to_owned()], [1, 0, 1]));
}

#[actix_rt::test]
async fn a_deferred_sender_does_not_block_or_divert_other_mail() {
    const REPLIES: &[(&str, &str)] = &[("MAIL FROM:<slow@", "451 4.1.8 later")];
    let (good, same) = (replying(&[]).await, replying(REPLIES).await);
    let cases =
        [(closed_port().await, [1, 1, 0]), (port(&same), [1, 1, 0]), (port(&good), [2, 0, 0])];
    for (backup, expected) in cases {
        let primary = replying(REPLIES).await;
        let site = site(&[port(&primary), backup], "max-smtp-out 1");
        site.queue.submit(Message { from: "slow@client.example", ..Message::default() });
        site.queue.submit(Message::default());
        until_outcomes(&site, 2).await;
        assert_eq!((primary.messages().len(), counts(&site)), (1, expected));
        let outcomes = site.queue.inspect(testing::State::outcomes);
        let mut deferred = outcomes.iter().filter(|outcome| outcome.class == Class::Deferred);
        assert!(deferred.all(|outcome| outcome.reply == "451 4.1.8 later"), "{outcomes:?}");
    }
}

#[actix_rt::test]
async fn at_most_three_hosts_refuse_a_message_in_one_attempt() {
    let mut sinks = Vec::new();
    for _ in 0..5 {
        sinks.push(replying(&[("MAIL", "451 4.7.0 slow down")]).await);
    }
    let site = site(&sinks.iter().map(port).collect::<Vec<_>>(), "adaptive-shaping no");
    site.queue.submit(Message::default());
    until_outcomes(&site, 1).await;
    assert_eq!(sinks.iter().map(Sink::connections).collect::<Vec<_>>(), [1, 1, 1, 0, 0]);
}

#[actix_rt::test]
async fn after_a_drop_at_the_final_dot_only_the_retry_goes_to_the_next_host() {
    let (first, second) = (replying(&[(".", "")]).await, replying(&[]).await);
    let site = site(&[port(&first), port(&second)], SOON);
    site.queue.submit(Message::default());
    until_outcomes(&site, 1).await;
    assert_eq!((counts(&site), second.connections()), ([0, 1, 0], 0));
    site.across_retries(site.queue.until_empty()).await;
    assert_eq!((first.arrivals(), second.arrivals()), (1, 1));
}

#[actix_rt::test]
async fn helo_is_used_after_ehlo_fails_unless_tls_is_required() {
    for sink in [replying(&[("EHLO", "")]).await, replying(&[("EHLO", "451 what")]).await] {
        let strict = site(&[port(&sink)], "require-starttls yes");
        strict.queue.submit(Message::default());
        assert_eq!(strict.queue_row().await.kind, RecordType::TransientQueue);
        assert_eq!(sink.connections(), 1);
        let site = site(&[port(&sink)], "");
        site.send(Message::default()).await;
        assert_eq!(
            (sink.sessions()[2][0].as_str(), counts(&site)),
            ("HELO mta.example", [1, 0, 0])
        );
    }
}

#[actix_rt::test]
async fn fewer_recipients_are_sent_after_a_421_at_the_nth() {
    for rest in ["", "ignore-pipelining yes", "smtp-421-means-mx-unavailable yes"] {
        let too_many = Some((2, "421 4.7.0 too many recipients"));
        let sink = Sink::start(Behaviour { too_many, ..Behaviour::default() }).await;
        let site = site(&[port(&sink)], rest);
        site.send(to(FIVE)).await;
        assert_eq!(recipients(&sink), FIVE, "{rest}");
        assert_eq!(counts(&site), [5, 0, 0], "{rest}");
    }
}

#[actix_rt::test]
async fn the_recipient_limit_is_kept_for_the_retry_if_reconnecting_fails() {
    let (too_many, first_greetings) = (Some((2, "421 enough")), &["220 hello", "421 too soon"]);
    let sink = Sink::start(Behaviour { too_many, first_greetings, ..Behaviour::default() }).await;
    let site = site(&[port(&sink)], &format!("{SOON}\n max-smtp-out 1"));
    site.across_retries(site.send(to(FIVE))).await;
    assert_eq!(recipients(&sink), FIVE);
    assert_eq!(sink.connections(), 3);
}

#[actix_rt::test]
async fn a_recipient_that_always_gets_a_421_does_not_block_the_others() {
    let sink = replying(&[("RCPT TO:<c@", "421 4.3.0 lookup failed")]).await;
    let site = site(&[port(&sink)], SOON);
    site.queue.submit(to(FIVE));
    let others = site.queue.until(|state| (state.count(Class::Delivered) == 4).then_some(()));
    site.across_retries(others).await;
    assert_eq!(recipients(&sink), [FIVE[0], FIVE[1], FIVE[3], FIVE[4]]);
}

#[actix_rt::test]
async fn each_retry_after_greylisting_comes_from_the_same_source_address() {
    let greylists = Some("451 4.7.1 try again later");
    let sink = Sink::start(Behaviour { greylists, ..Behaviour::default() }).await;
    let site = site(&[port(&sink)], &format!("{SOON}\n max-msg-per-connection 2"));
    for n in 0..24 {
        site.queue.submit(Message { vmta: "four", ..to(&[&format!("u{n}@x.example")]) });
    }
    site.across_retries(site.queue.until_empty()).await;
    assert_eq!(counts(&site), [24, 24, 0]);
    let names: std::collections::BTreeSet<_> =
        sink.messages().into_iter().map(|message| message.helo).collect();
    assert_eq!(names.len(), 4, "new mail still uses all addresses");
}

#[actix_rt::test]
async fn a_queue_that_is_greylisted_in_the_greeting_keeps_its_source_address() {
    let first_greetings = &["421 4.7.0 greylisted"];
    let sink = Sink::start(Behaviour { first_greetings, ..Behaviour::default() }).await;
    let site = site(&[port(&sink)], SOON);
    site.across_retries(site.send(Message { vmta: "four", ..Message::default() })).await;
    let delivered = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!(delivered.dlv_source_ip, site.queue_row().await.dlv_source_ip);
}

#[actix_rt::test]
async fn a_greylisted_message_gives_up_a_source_address_that_cannot_connect() {
    let (greylists, first_greetings) = (Some("451 4.7.1 later"), &["220 a", "220 b", "421 no"]);
    let sink = Sink::start(Behaviour { greylists, first_greetings, ..Behaviour::default() }).await;
    let site = site(&[port(&sink)], &format!("{SOON}\n max-smtp-out 1\n max-msg-per-connection 1"));
    site.queue.submit(Message { vmta: "four", ..Message::default() });
    site.across_retries(until_outcomes(&site, 2)).await;
    let sessions = sink.sessions();
    assert_ne!(sessions[1][0], sessions[0][0], "the retry begins with another address");
    assert_eq!(sessions[3][0], sessions[1][0], "and returns to it");
    assert!(sessions[3][1].starts_with("MAIL"), "{sessions:?}");
}
