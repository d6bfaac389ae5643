//! Tests of the controllers of domains, and of the limit on the messages of a connection.

use convoy_proto::shaping::{Flow, Scope};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Mail of which `passed` recipients pass.
fn mail(author: &str, envelope: &str, passed: u64) -> Flow {
    let (author, envelope, recipient) = (author.into(), envelope.into(), "a.example".into());
    Flow { author, envelope, recipient, transactions: 10, passed, ..Flow::default() }
}

impl World {
    /// Lets a node report `sample` for `seconds`, and returns the actions without their evidence.
    fn repeat(&mut self, seconds: u32, sample: &Sample) -> Vec<String> {
        let mut actions = Vec::new();
        for _ in 0..seconds {
            self.now += SECOND;
            let (provider, source) = ("a.example".into(), "192.0.2.1".into());
            let sample = Sample { provider, source, interval_ms: 60_000, ..sample.clone() };
            let report = ReportRequest { node: 1, elapsed_ms: 1000, samples: vec![sample] };
            self.coordinator.report(report, &self.stored, self.now);
            let decisions = self.coordinator.decide(&self.stored, self.now, Timestamp(0));
            actions.extend(store(&mut self.stored, decisions, Timestamp(0)));
        }
        actions.iter().map(|action| action.split(':').next().unwrap().to_owned()).collect()
    }

    fn send(&mut self, seconds: u32, flows: &[Flow]) -> Vec<String> {
        let passed = flows.iter().map(|flow| flow.passed).sum();
        let throttled = flows.iter().map(|flow| flow.unexplained).sum();
        self.repeat(
            seconds,
            &Sample { passed, throttled, flows: flows.into(), ..Sample::default() },
        )
    }

    fn expire(&mut self, time: Timestamp) -> Vec<String> {
        let decisions = expiry::expired(&self.stored, time);
        store(&mut self.stored, decisions, time)
    }

    fn suspects(&self) -> Option<Vec<String>> {
        Some(self.stored.suspects("a.example", SOURCE.into())?.authors.clone())
    }
}

#[test]
fn a_reply_about_an_unnamed_sender_is_charged_to_the_domain_that_fares_worse() {
    for (other, expected) in [
        (mail("other", "envelope", 10), "author"),
        (mail("author", "other", 10), "envelope"),
        (mail("other", "other", 10), "author"),
        (Flow { of_sender: 1, ..mail("other", "envelope", 99) }, "author"),
    ] {
        let throttled = Flow { of_sender: 5, ..mail("author", "envelope", 5) };
        let actions = World::new().send(5, &[throttled, other]);
        assert_eq!(actions, [format!("cut a.example for sender domain {expected} at 16200/h")]);
    }
}

#[test]
fn a_cut_moves_to_its_suspect_only_if_that_is_still_throttled_while_other_mail_passes() {
    let refused = [Flow { unexplained: 10, ..mail("bad", "esp", 0) }];
    for is_still_refused in [true, false] {
        let mut world = World::new();
        assert_eq!(world.send(6, &refused), ["cut a.example from 192.0.2.1 at 1800/h"]);
        assert_eq!(world.suspects().unwrap(), ["bad"]);
        world.send(1, &[mail("good", "esp", 10)]);
        let own = if is_still_refused { refused[0].clone() } else { mail("bad", "esp", 10) };
        world.send(20, &[own, mail("good", "esp", 10)]);
        world.expire(Timestamp(1));
        let limited: Vec<_> = world.stored.all_scoped().map(|row| row.subject.as_str()).collect();
        assert_eq!(limited, ["bad"][..usize::from(is_still_refused)]);
        assert_eq!(world.stored.all().count(), 0);
    }
}

#[test]
fn a_cut_stays_with_the_address_when_other_mail_is_refused_too() {
    let mut world = World::new();
    world.send(6, &[Flow { unexplained: 10, ..mail("bad", "bad", 0) }]);
    assert_eq!(world.send(1, &[Flow { unexplained: 1, ..mail("good", "good", 0) }]), [""; 0]);
    assert_eq!(world.suspects().unwrap(), ["bad", "good"]);
    // A reply outside a transaction is in no flow.
    world.repeat(1, &Sample { throttled: 1, ..Sample::default() });
    assert_eq!((world.suspects(), world.row().limits.unwrap().per_hour), (None, Some(1800)));
}

#[test]
fn a_reply_that_names_the_address_makes_no_suspects() {
    let mut world = World::new();
    let actions = world.send(6, &[naming_address(10, mail_to("busy", 0))]);
    assert_eq!(actions, ["cut a.example from 192.0.2.1 at 1800/h"]);
    assert_eq!(world.suspects(), None);
}

#[test]
fn throttling_that_spreads_is_charged_to_the_address_again() {
    let mut world = World::new();
    let half = |sender| Flow { unexplained: 5, ..mail(sender, sender, 5) };
    let narrow = world.send(10, &[half("bad"), mail("good", "good", 10)]);
    assert_eq!(narrow, ["cut a.example for sender domain bad at 16200/h"]);
    world.send(70, &[mail("bad", "bad", 4), mail("good", "good", 10)]);
    let spread = world.send(30, &[half("bad"), half("good")]);
    assert!(spread[0].starts_with("cut a.example from 192.0.2.1"), "{spread:?}");
    assert!(spread.iter().all(|action| !action.contains("domain")), "{spread:?}");
}

/// Mail of one sender to `recipient`.
fn mail_to(recipient: &str, passed: u64) -> Flow {
    Flow { recipient: recipient.into(), ..mail("shop", "shop", passed) }
}

/// Adds throttled recipients whose reply names the source address.
fn naming_address(count: u64, flow: Flow) -> Flow {
    Flow { unexplained: count, of_address: count, ..flow }
}

#[test]
fn a_cut_of_the_named_address_is_undone_when_only_one_domain_is_throttled() {
    let (mut world, busy) = (World::new(), naming_address(5, mail_to("busy", 5)));
    let wide = world.send(4, std::slice::from_ref(&busy));
    assert_eq!(wide, ["cut a.example from 192.0.2.1 at 16200/h"]);
    let later = world.send(20, &[busy, mail_to("bystander", 10)]);
    assert_eq!(later[0], "restore a.example from 192.0.2.1 at unlimited", "{later:?}");
    assert!(later[1].starts_with("cut a.example for recipient domain busy"), "{later:?}");
    assert_eq!(world.stored.all().count(), 0);
}

#[test]
fn the_named_address_is_cut_although_its_only_sender_has_a_controller() {
    let mut world = World::new();
    world.send(5, &[Flow { of_author: 5, ..mail_to("one", 5) }]);
    let actions = world.send(70, &["one", "two"].map(|to| naming_address(5, mail_to(to, 5))));
    assert!(actions[0].starts_with("cut a.example from 192.0.2.1"), "{actions:?}");
}

#[test]
fn the_cut_of_a_named_domain_moves_to_the_part_of_its_mail_that_is_throttled() {
    let to_busy = [Flow { of_author: 5, ..mail_to("busy", 5) }, mail_to("bystander", 10)];
    let from_bad = [Flow { of_recipient: 5, ..mail("bad", "bad", 5) }, mail("good", "good", 10)];
    let to_all = ["one", "two"].map(|to| Flow { of_author: 5, ..mail_to(to, 5) });
    // The reply is right if the sender's mail to other domains cannot be compared.
    let alone = [Flow { of_recipient: 5, ..mail_to("busy", 5) }, mail("good", "good", 10)];
    for (flows, expected) in
        [(to_busy, "busy"), (from_bad, "bad"), (to_all, "shop"), (alone, "busy")]
    {
        let mut world = World::new();
        let actions = world.send(12, &flows);
        let limited: Vec<_> = world.stored.all_scoped().map(|row| row.subject.as_str()).collect();
        assert_eq!(limited, [expected], "{actions:?}");
    }
}

#[test]
fn a_domain_loses_its_controller_when_the_limit_is_not_needed_unless_it_is_fixed() {
    let mut world = World::new();
    world.send(5, &[Flow { of_recipient: 5, ..mail("good", "good", 5) }]);
    let row = world.stored.scoped("a.example", Scope::RecipientDomain, "a.example");
    let mut fixed = row.unwrap().clone();
    assert_eq!(world.expire(Timestamp(0) + (HOUR - SECOND)), [""; 0]);
    let removed = "forget a.example for recipient domain a.example: the limit has not been needed";
    assert_eq!(world.expire(Timestamp(0) + HOUR), [removed]);

    fixed.state_mut().fixed_until = (Timestamp(0) + HOUR * 2).0;
    fixed.state_mut().phase = Some(proto::controller::Phase::Probes(0));
    world.stored.insert_scoped(fixed);
    assert_eq!(world.send(100, &[Flow { of_recipient: 9, ..mail("good", "good", 1) }]), [""; 0]);
    assert_eq!(world.expire(Timestamp(0) + HOUR), [""; 0]);
    assert!(world.expire(Timestamp(0) + HOUR * 2)[0].starts_with("adapt "));
    assert_eq!(world.expire(Timestamp(0) + HOUR * 2), [""; 0]);
    assert_eq!(world.expire(Timestamp(0) + HOUR * 3), [removed]);
}

#[test]
fn a_limit_on_messages_only_falls_until_it_is_tested_again() {
    let mut world = World::new();
    let mut report = |messages_per_connection| {
        world.repeat(2, &Sample { passed: 20, messages_per_connection, ..Sample::default() })
    };
    assert_eq!(report(20), ["cut a.example at 20 message(s) per connection"]);
    assert_eq!(report(30), [""; 0]);
    assert_eq!(report(10), ["cut a.example at 10 message(s) per connection"]);
    assert_eq!(world.expire(Timestamp(0) + HOUR).len(), 1);
    assert_eq!(world.stored, Controllers::default());
}
