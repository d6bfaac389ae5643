//! The table of waits. Each row is a set of circumstances, and the answer that they must get.

use std::sync::Arc;

use convoy_base::id::MessageId;
use convoy_message::schedule::Span;
use convoy_message::{Class, Origin, Schedule};
use convoy_proto::pauses::PauseType;
use convoy_proto::waves::WaveScope;

use super::*;
use crate::model::PauseRules;
use crate::testing::{envelope, outcome};

const NOW: Timestamp = Timestamp(1000);

/// One recipient of the tenant `acme`, which is due and which nothing stops.
struct Case {
    envelope: Envelope,
    open: OpenRecipient,
    rules: PauseRules,
    waves: Vec<Wave>,
    queue: QueueFacts<'static>,
}

impl Case {
    fn new() -> Self {
        let (helo, client, user) = (String::new(), [127, 0, 0, 1].into(), Some("ann".to_owned()));
        let origin = Origin::Smtp { helo, client, local: client, user, tls: None };
        let tenant = Some("acme".to_owned());
        Self {
            envelope: Envelope { origin, tenant, ..envelope(1, &["a@x.example"]) },
            open: OpenRecipient::new(0, NOW, 50),
            rules: PauseRules::default(),
            waves: Vec::new(),
            queue: QueueFacts::default(),
        }
    }

    fn pause(&mut self, kind: PauseType, name: &str) {
        self.rules.put(kind, kind.pause("acme", name, None));
    }

    fn apply(&mut self, circumstance: &str) {
        match circumstance {
            "held" => self.open.held = true,
            "domain-paused" => self.pause(PauseType::Queue, "x.example/*"),
            "job-paused" => self.pause(PauseType::Job, "job*"),
            "tripped" => self.pause(PauseType::TenantJob, "job1"),
            "tenant-paused" => self.rules.held_tenants = Arc::new(["acme".to_owned()].into()),
            "own-pause" => self.pause(PauseType::OwnJob, "job1"),
            "sending-paused" => self.pause(PauseType::OwnTransmission, &MessageId(1).to_string()),
            "user-paused" => self.pause(PauseType::User, "ann"),
            "scheduled" => {
                let span = Span { from: Timestamp(7000), until: Timestamp(8000) };
                self.envelope.schedule = Schedule::new(vec![span]).map(Box::new);
            }
            "archive" => self.envelope.recipients[0].is_archive = true,
            "postponed" => self.open.postponed_for = Some("sender domain s.example".to_owned()),
            "refused" => {
                self.open.last = Some(outcome(Class::Deferred));
                self.open.reason = Some(Reason::WaveHeld);
            }
            "wave" => {
                let scope = WaveScope { provider: "x.example".to_owned(), ..WaveScope::default() };
                self.waves.push(Wave { id: 4, scope: Some(scope), ..Wave::default() });
            }
            "later" => self.open.due = Timestamp(5000),
            "queue-paused" => self.queue.paused_by = Some("*/v1"),
            "stopping" => self.queue.is_stopping = true,
            "sweeping" => self.queue.is_sweeping = true,
            "rerouted" => self.queue.is_rerouted = true,
            "no-source" => self.queue.lacks_source = true,
            "unreachable" => self.queue.retry_at = Some(Timestamp(9000)),
            "rate" => self.queue.refusal = Some(WaitFor::Rate),
            other => panic!("{other}"),
        }
    }

    fn answer(circumstances: &str) -> Option<Blocker> {
        let mut case = Self::new();
        circumstances.split_whitespace().for_each(|one| case.apply(one));
        let Self { envelope, open, rules, waves, queue } = &case;
        let (recipient, pauses) = (&envelope.recipients[0], &PauseMatcher::new(rules));
        let found =
            blocker(Some(&Mail { envelope, recipient, open, pauses, waves, now: NOW }), queue);
        if !open.held && queue.paused_by.is_none() {
            let is_paused = found.as_ref().is_some_and(|it| it.waits_for.is_pause());
            assert_eq!(is_paused, pauses.holds_recipient(envelope, recipient), "sessions differ");
        }
        found
    }
}

#[test]
fn each_wait_takes_precedence_over_all_later_ones() {
    let table = [
        ("held", WaitFor::Release, "", None),
        ("domain-paused", WaitFor::QueuePause, "x.example/*", None),
        ("queue-paused", WaitFor::QueuePause, "*/v1", None),
        ("job-paused", WaitFor::JobPause, "job*", None),
        ("tripped", WaitFor::TenantJobPause, "job1", None),
        ("tenant-paused", WaitFor::TenantPause, "acme", None),
        ("own-pause", WaitFor::OwnPause, "job1", None),
        ("user-paused", WaitFor::UserPause, "ann", None),
        ("scheduled", WaitFor::Schedule, "", Some(7000)),
        ("later postponed", WaitFor::Shaping, "sender domain s.example", None),
        ("later refused wave", WaitFor::Wave, "4", None),
        ("later", WaitFor::Retry, "", Some(5000)),
        ("stopping", WaitFor::Shutdown, "", None),
        ("sweeping", WaitFor::Sweep, "", None),
        ("rerouted", WaitFor::Reroute, "", Some(9000)),
        ("no-source", WaitFor::Source, "", None),
        ("unreachable", WaitFor::Hosts, "", Some(9000)),
        ("rate", WaitFor::Rate, "", None),
    ];
    assert!(table.is_sorted_by_key(|row| row.1));
    for (index, (_, waits_for, subject, until)) in table.into_iter().enumerate() {
        let all = table[index..].iter().map(|row| row.0).collect::<Vec<_>>().join(" ");
        let (subject, until) = (subject.to_owned(), until.map(Timestamp));
        assert_eq!(Case::answer(&all), Some(Blocker { waits_for, subject, until }), "{all}");
    }
}

#[test]
fn only_what_applies_to_the_recipient_now_is_a_wait() {
    for (circumstances, expected) in [
        ("", None),
        ("postponed", None),
        ("refused wave", None),
        ("later refused", Some(WaitFor::Retry)),
        ("later wave", Some(WaitFor::Retry)),
        ("sending-paused", Some(WaitFor::OwnPause)),
        ("archive scheduled tenant-paused tripped own-pause", None),
        ("archive tenant-paused user-paused", Some(WaitFor::UserPause)),
    ] {
        assert_eq!(Case::answer(circumstances).map(|it| it.waits_for), expected, "{circumstances}");
    }
}
