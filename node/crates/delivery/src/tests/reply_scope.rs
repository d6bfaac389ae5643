//! Tests that a reply affects only the mail that its cause applies to, with the reply patterns of
//! the providers file.

use super::*;

const PROVIDERS: &str = include_str!("../../../../../deploy/sample/providers");
const SENDER_LIMIT: &str = "421 4.7.28 Gmail has detected an unusual rate of mail originating \
    from your SPF domain [marked.example]. Mail from your domain has been rate limited.";
const BLOCKED: &str =
    "550 5.7.1 Mail from IP 127.0.0.1 was rejected due to listing in Spamhaus SBL.";

/// Starts delivery with mail for `x.example` routed to `sinks` in order. The virtual MTA `three`
/// has the source addresses `out1.example` to `out3.example`.
fn site(sinks: &[&Sink], rest: &str) -> Harness {
    let hosts: Vec<String> =
        sinks.iter().map(|sink| format!("[127.0.0.1]:{}", sink.address.port())).collect();
    let sources = [1, 2, 3].map(|n| format!("smtp-source-host 127.0.0.{n} out{n}.example\n"));
    Harness::start(&format!(
        "{PROVIDERS}\n<virtual-mta three>\n{}</virtual-mta>\n<domain x.example>\n smtp-hosts {}\n \
         smtp-pattern-list providers\n adaptive-shaping yes\n max-smtp-out 1\n{rest}\n</domain>\n",
        sources.concat(),
        hosts.join("; ")
    ))
}

fn from_three<'a>(recipients: &'a [&'a str]) -> Message<'a> {
    Message { vmta: "three", ..to(recipients) }
}

/// Waits for `count` outcomes, and returns the numbers of delivered, deferred and bounced ones.
async fn counts(site: &Harness, count: usize) -> [usize; 3] {
    let classes = [Class::Delivered, Class::Deferred, Class::Bounced];
    let counted = |state: &testing::State| {
        (state.outcomes().len() >= count).then(|| classes.map(|class| state.count(class)))
    };
    site.queue.until(counted).await
}

/// The last bytes of the disabled addresses of the virtual MTA `three`.
fn disabled(site: &Harness) -> Vec<u8> {
    let queue: QueueName = "x.example/three".parse().unwrap();
    let is_disabled =
        |last: &u8| site.delivery.shared.backoff.is_disabled(&queue, [127, 0, 0, *last].into());
    (1..=3).filter(is_disabled).collect()
}

/// Checks that neither the queue, a host nor an address has been held responsible.
fn assert_unaffected(site: &Harness) {
    let queue: QueueName = "x.example/three".parse().unwrap();
    let (shared, config) = (&site.delivery.shared, site.config.load());
    assert!(!shared.backoff.effective_settings(&config, &queue, Timestamp::now()).in_backoff);
    assert!(disabled(site).is_empty());
    site.queue.inspect(|state| assert!(state.records.is_empty(), "{:?}", state.records));
    let samples = shared.shaping.meters.take();
    assert!(!samples.is_empty() && samples.iter().all(|it| it.throttled == 0), "{samples:?}");
}

#[actix_rt::test]
async fn a_421_about_a_sender_defers_only_its_mail() {
    let usual = Behaviour::default;
    for behaviour in [
        Behaviour { replies: &[("MAIL FROM:<news@marked", SENDER_LIMIT)], ..usual() },
        Behaviour { replies: &[("RCPT TO:<marked", SENDER_LIMIT)], ..usual() },
        Behaviour { by_content: vec![("marked", SENDER_LIMIT)], ..usual() },
    ] {
        for rest in ["", "smtp-421-means-mx-unavailable yes"] {
            let (first, backup) =
                (Sink::start(behaviour.clone()).await, Sink::start(usual()).await);
            let site = site(&[&first, &backup], rest);
            let (from, body) = ("news@marked.example", "Subject: a\r\n\r\nmarked\r\n");
            // Some of the sender's messages are first on their connection, and some are pipelined.
            for is_marked in [true, false, false, true, true, false, true, false] {
                site.queue.submit(match is_marked {
                    true => Message { from, body, ..from_three(&["marked@x.example"]) },
                    false => from_three(&["other@x.example"]),
                });
            }
            assert_eq!(counts(&site, 8).await, [4, 4, 0], "{rest}");
            assert_eq!((first.messages().len(), backup.connections()), (4, 0), "{rest}");
            assert_unaffected(&site);
        }
    }
}

#[actix_rt::test]
async fn a_421_about_a_mailbox_does_not_defer_the_other_recipients() {
    let replies = &[("RCPT TO:<b@", "421 4.2.2 mailbox full")];
    let sink = Sink::start(Behaviour { replies, ..Behaviour::default() }).await;
    let site = site(&[&sink], "");
    site.queue.submit(from_three(&["a@x.example", "b@x.example", "c@x.example"]));
    assert_eq!(counts(&site, 3).await, [2, 1, 0]);
    assert_eq!(sink.messages()[0].recipients, ["a@x.example", "c@x.example"]);
    assert_unaffected(&site);
}

#[actix_rt::test]
async fn text_that_a_reply_echoes_has_no_effect() {
    let rcpt = vec![
        ("bl120385@", "550 5.1.1 <bl120385@x.example>: user does not exist"),
        ("bl000000@", "550 bl000000: no such user"),
        ("rl120385@", "452 4.1.1 <rl120385@x.example> user over quota"),
        ("throttled@", "451 throttled: lookup failed"),
    ];
    let by_content = vec![
        ("Subject: Banned", "550 5.7.1 Not wanted: Banned sending IP of the week"),
        ("Subject: Rate", "451 4.3.0 Cannot scan Rate limit exceeded again"),
    ];
    let sink = Sink::start(Behaviour { rcpt, by_content, ..Behaviour::default() }).await;
    let site = site(&[&sink], "");
    for name in ["bl120385", "bl000000", "rl120385", "throttled", "other"] {
        site.queue.submit(from_three(&[&format!("{name}@x.example")]));
    }
    for subject in ["Banned sending IP of the week", "Rate limit exceeded again", "Hello"] {
        let body = format!("Subject: {subject}\r\n\r\nhello\r\n");
        site.queue.submit(Message { body: &body, ..from_three(&["other@x.example"]) });
    }
    assert_eq!(counts(&site, 8).await, [2, 3, 3]);
    assert_unaffected(&site);
}

#[actix_rt::test]
async fn a_block_of_the_address_bounces_nothing_at_any_stage() {
    for reply in [
        BLOCKED,
        "550 5.7.511 Access denied, banned sender[127.0.0.1].",
        "550 5.7.1 This message is likely suspicious due to the very low reputation of the \
         sending IP address.",
    ] {
        for command in ["MAIL", "RCPT", "."] {
            let blocks = Some(("out1.example", command, reply));
            let sink = Sink::start(Behaviour { blocks, ..Behaviour::default() }).await;
            let site = site(&[&sink], "max-msg-per-connection 2");
            for _ in 0..8 {
                site.queue.submit(from_three(&["a@x.example", "b@x.example"]));
            }
            assert_eq!(counts(&site, 16).await, [16, 0, 0], "{command}: {reply}");
            assert_eq!(disabled(&site), [1], "{command}: {reply}");
        }
    }
    let sink = Sink::start(Behaviour { first_greetings: &[BLOCKED], ..Behaviour::default() }).await;
    let site = site(&[&sink], "");
    site.queue.submit(from_three(&["a@x.example"]));
    assert_eq!((counts(&site, 1).await, disabled(&site).len()), ([1, 0, 0], 1));
}

#[actix_rt::test]
async fn one_message_never_disables_a_second_address() {
    const OWN_LIST: &str = "smtp-pattern-list own\n</domain>\n<smtp-pattern-list own>\n \
        reply /go away/ disable-source-ip,skip-mx\n</smtp-pattern-list>\n<domain y.example>";
    for (reply, rest) in [(BLOCKED, ""), ("550 go away", OWN_LIST), ("421 go away", OWN_LIST)] {
        let by_content = vec![("poison", reply)];
        let sink = Sink::start(Behaviour { by_content, ..Behaviour::default() }).await;
        let rest = format!("retry-after 1s\n retry-recipients-after 1s\n{rest}");
        let site = site(&[&sink], &rest);
        let body = "Subject: a\r\n\r\npoison\r\n";
        site.queue.submit(Message { body, ..from_three(&["a@x.example"]) });
        let [delivered, _, bounced] = site.across_retries(counts(&site, 3)).await;
        assert_eq!((delivered, bounced, disabled(&site).len()), (0, 0, 1), "{reply}");
        site.queue.submit(from_three(&["b@x.example"]));
        site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
        site.queue.inspect(|state| {
            assert_eq!(state.records.len(), 1, "the queue never waits: {:?}", state.records);
            let reason = state.outcomes().remove(0).reason;
            assert!(reason.starts_with("this message has already taken 127.0.0."), "{reason}");
        });
    }
}

#[actix_rt::test]
async fn a_5xx_throttle_defers_only_in_a_queue_that_reacts_to_causes() {
    let final_answer = "550 Ip frequency limited.";
    let sink = Sink::start(Behaviour { final_answer, ..Behaviour::default() }).await;
    for (site, expected) in [
        (site(&[&sink], ""), [0, 1, 0]),
        (site(&[&sink], "adaptive-shaping no"), [0, 1, 0]),
        (Harness::start(&domain("x.example", &sink, "adaptive-shaping yes")), [0, 1, 0]),
        (Harness::start(&domain("x.example", &sink, "")), [0, 1, 0]),
        (Harness::start(&(domain("x.example", &sink, "") + "provider-rules no\n")), [0, 0, 1]),
    ] {
        site.queue.submit(Message::default());
        assert_eq!(counts(&site, 1).await, expected);
    }
}

#[actix_rt::test]
async fn a_pattern_of_the_operator_also_applies_to_a_narrow_reply() {
    let replies = &[("MAIL", SENDER_LIMIT)];
    let sink = Sink::start(Behaviour { replies, ..Behaviour::default() }).await;
    let list = "<smtp-pattern-list own>\n reply /SPF domain/ mode=backoff\n</smtp-pattern-list>\n";
    let section = domain("x.example", &sink, "smtp-pattern-list own\n adaptive-shaping yes");
    let site = Harness::start(&format!("{list}{section}"));
    site.queue.submit(Message::default());
    assert_eq!(counts(&site, 1).await, [0, 1, 0]);
    let (backoff, queue) = (&site.delivery.shared.backoff, "x.example".parse().unwrap());
    assert!(backoff.effective_settings(&site.config.load(), &queue, Timestamp::now()).in_backoff);
}
