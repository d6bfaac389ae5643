//! Tests of what a meter counts.

use convoy_config::Config;

use super::Phase::{End, Rcpt};
use super::*;

const UNEXPLAINED: Throttle = Throttle::Rate(None);
const OF_ADDRESS: Throttle = Throttle::Rate(Some(Scope::SourceAddress));
const OF_SENDER: Throttle = Throttle::Rate(Some(Scope::SenderDomain));
const OF_RECIPIENT: Throttle = Throttle::Rate(Some(Scope::RecipientDomain));

/// The sample of one connection.
fn count(meters: &Meters, replies: impl FnOnce(&mut Meter)) -> Sample {
    let config = Config::from_text("").unwrap();
    let queue: QueueName = "a.example/v".parse().unwrap();
    let settings = config.queue(&queue.domain, &queue.vmta);
    replies(&mut meters.meter(&queue, [192, 0, 2, 1].into(), &settings, Duration::ZERO).unwrap());
    let sample = meters.take().remove(0);
    assert_eq!(meters.take(), []);
    sample
}

fn throttled(throttle: Throttle) -> Option<Throttled<'static>> {
    Some(Throttled { phase: End, throttle, reply: "451 slow down" })
}

/// Counts a transaction of the message `id`, with one recipient for each of `replies`.
fn send(meter: &Meter, id: u128, is_retry: bool, replies: &[Option<Throttled<'_>>]) {
    let sender = &ReversePath::parse("<bounce@esp.example>").unwrap();
    let recipient = &Address::parse("user@A.example").unwrap();
    let mail =
        Mail { id: MessageId(id), sender, tenant: "", header: b"From: news@shop.example\r\n\r\n" };
    let answers = replies.iter().map(|&throttled| Answer { recipient, is_retry, throttled });
    meter.on_transaction(mail, answers);
}

#[test]
fn each_recipient_is_counted_once() {
    // The recipients that passed and were throttled, and the connections that were refused.
    for (replies, expected) in [
        ([None, None], [2, 0, 0]),
        ([None, throttled(UNEXPLAINED)], [1, 1, 0]),
        ([throttled(UNEXPLAINED); 2], [0, 2, 0]),
        ([throttled(OF_ADDRESS); 2], [0, 2, 0]),
        ([throttled(OF_SENDER), throttled(OF_RECIPIENT)], [0, 0, 0]),
        ([throttled(Throttle::Connections); 2], [0, 0, 1]),
        ([throttled(Throttle::MessagesPerConnection); 2], [0, 0, 0]),
    ] {
        let sample = count(&Meters::default(), |meter| send(meter, 1, false, &replies));
        assert_eq!([sample.passed, sample.throttled, sample.refused], expected);
        assert_eq!(sample.reply.is_empty(), expected[1..] == [0, 0]);
    }
}

#[test]
fn a_connection_is_counted_once_with_what_happens_outside_its_transactions() {
    let sample = count(&Meters::default(), |meter| {
        meter.on_open();
        meter.on_open();
        for throttle in [UNEXPLAINED, OF_SENDER, Throttle::Connections] {
            meter.on_refusal(throttle, "421 no");
        }
        for messages in [30, 20, 0, 25] {
            meter.on_message_limit(messages);
        }
    });
    assert_eq!((sample.opened, sample.peak_connections), (1, 1));
    assert_eq!((sample.throttled, sample.refused, sample.messages_per_connection), (1, 1, 20));
}

#[test]
fn the_peak_of_a_sample_with_refusals_has_only_connections_that_were_open_since_the_first() {
    let (meters, config) = (Meters::default(), Config::from_text("").unwrap());
    let queue: QueueName = "a.example/v".parse().unwrap();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let connect =
        || meters.meter(&queue, [192, 0, 2, 1].into(), &settings, Duration::ZERO).unwrap();
    let mut earlier = [(); 6].map(|()| connect());
    earlier.iter_mut().for_each(Meter::on_open);
    earlier.iter_mut().for_each(Meter::on_close);
    let [mut first, mut slow, _ungreeted, refused] = [(); 4].map(|()| connect());
    first.on_open();
    refused.on_refusal(Throttle::Connections, "421 too many connections");
    slow.on_open();
    let sample = meters.take().remove(0);
    assert_eq!((sample.refused, sample.peak_connections), (1, 2));
}

#[test]
fn a_throttled_sender_is_the_one_that_the_server_names_or_can_know() {
    // The recipients that are charged to the author, the envelope sender and either.
    for (phase, reply, expected) in [
        (End, "421 your DKIM domain [shop.example]", [1, 0, 0]),
        (End, "421 your SPF domain [esp.example]", [0, 1, 0]),
        (Rcpt, "451 your domain", [0, 1, 0]),
        (End, "451 your domain", [0, 0, 1]),
    ] {
        let replies = [Some(Throttled { phase, throttle: OF_SENDER, reply })];
        let flow =
            count(&Meters::default(), |meter| send(meter, 1, false, &replies)).flows.remove(0);
        assert_eq!([flow.of_author, flow.of_envelope, flow.of_sender], expected, "{reply}");
        let texts = [flow.author, flow.envelope, flow.recipient, flow.reply];
        assert_eq!(texts, ["shop.example", "esp.example", "a.example", reply]);
    }
}

#[test]
fn a_reply_that_names_the_address_is_evidence_about_its_domains_too() {
    let replies = [throttled(OF_ADDRESS), throttled(UNEXPLAINED)];
    let sample = count(&Meters::default(), |meter| send(meter, 1, false, &replies));
    let flow = &sample.flows[0];
    assert_eq!((sample.throttled, flow.unexplained, flow.of_address), (2, 2, 1));
}

#[test]
fn retries_of_a_message_count_only_if_it_can_pass_or_the_reply_names_the_address() {
    let meters = Meters::default();
    for (id, is_retry, reply, expected) in [
        (1, false, throttled(UNEXPLAINED), 1),
        (1, false, throttled(UNEXPLAINED), 1),
        (1, true, throttled(UNEXPLAINED), 0),
        (2, true, throttled(UNEXPLAINED), 1),
        (1, true, throttled(UNEXPLAINED), 0),
        (1, true, throttled(OF_ADDRESS), 1),
        (1, true, None, 0),
        (1, true, throttled(UNEXPLAINED), 1),
    ] {
        let sample = count(&meters, |meter| send(meter, id, is_retry, &[reply]));
        assert_eq!(sample.throttled, expected, "{id} {is_retry}");
    }
}

#[test]
fn many_passing_flows_leave_room_for_throttled_ones() {
    let mut tally = Tally::default();
    for n in 0..MAX_FLOWS * 2 {
        tally.add((SenderDomains::default(), n.to_string()), Flow { passed: 1, ..Flow::default() });
    }
    let throttled = Flow { of_sender: 1, reply: "451 no".into(), ..Flow::default() };
    tally.add((SenderDomains::default(), "last".into()), throttled);
    let sample = tally.take();
    assert_eq!((sample.passed, sample.flows.len()), (MAX_FLOWS as u64 * 2, MAX_FLOWS / 2 + 1));
}

#[test]
fn tenants_that_share_their_domains_have_separate_flows() {
    let sender = &ReversePath::parse("<bounce@esp.example>").unwrap();
    let recipient = &Address::parse("user@a.example").unwrap();
    let sample = count(&Meters::default(), |meter| {
        for (tenant, throttled) in [("loud", throttled(OF_SENDER)), ("quiet", None)] {
            let mail = Mail { id: MessageId(1), sender, tenant, header: b"\r\n" };
            meter.on_transaction(mail, [Answer { recipient, is_retry: false, throttled }]);
        }
    });
    let mut flows: Vec<_> =
        sample.flows.iter().map(|it| (it.tenant.as_str(), it.passed, it.of_sender)).collect();
    flows.sort_unstable();
    assert_eq!(flows, [("loud", 0, 1), ("quiet", 1, 0)]);
}
