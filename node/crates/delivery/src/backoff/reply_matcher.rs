//! Listens for the patterns of a queue's `smtp-pattern-list` in all that a server answers.
//!
//! What a reply says about the mode of the queue, or about the source address, is passed on at
//! once. What it asks of the session stays here until the session comes to it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::DomainSettings;
use convoy_config::model::smtp_patterns::{Course, ReplyPatterns};
use convoy_smtp::client::{Answer, Phase};

use super::Occasion;
use crate::context::Environment;
use crate::route::plan;

/// Characters of a reply that a reason quotes.
const QUOTED_MAX: usize = 200;
/// A queue that loses a second source address within this time waits before it tries another one.
const LATELY: Duration = Duration::from_secs(3600);

/// A reply by which the session has to go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) course: Course,
    pub(crate) answer: Answer,
    /// The list whose pattern it matched, and what else there is to say about it.
    pub(crate) by: String,
}

/// Listens to one connection.
pub(crate) struct Ear {
    pub(crate) env: Arc<Environment>,
    pub(crate) settings: Arc<DomainSettings>,
    pub(crate) queue: QueueName,
    pub(crate) patterns: Arc<ReplyPatterns>,
    /// The connection's own address.
    pub(crate) source: Option<IpAddr>,
    /// The server, as `name (address)`.
    pub(crate) mta: String,
    /// The first one counts.
    pub(crate) order: Option<Order>,
}

impl Ear {
    pub(crate) fn hear(&mut self, phase: Phase, answer: &Answer) {
        if phase == Phase::Quit {
            return;
        }
        let reply = answer.to_string();
        let Some(rule) = self.patterns.find(&reply) else { return };
        let (list, mta, modes) = (self.patterns.name(), &self.mta, &self.env.modes);
        let quoted: String = reply.chars().take(QUOTED_MAX).collect();
        let reason = format!(
            "\"{quoted}\" from {mta} matches /{}/ of smtp-pattern-list {list}",
            rule.pattern
        );
        if let Some(action) = rule.actions.mode {
            modes.note(&self.queue, &self.settings, Occasion::Reply(action), &reason);
        }
        let (mut course, mut why) = (rule.actions.course, "");
        if let (Some(lasting), Some(source)) = (rule.actions.disable_source, self.source) {
            modes.disable(&self.queue, &self.settings, source, lasting, &reason);
            if course != Some(Course::BounceQueue) && self.must_spare() {
                (course, why) = (Some(Course::DeferQueue), ", to spare other source addresses");
            }
        }
        if let (Some(course), None) = (course, &self.order) {
            let by = format!("smtp-pattern-list {list}{why}");
            self.order = Some(Order { course, answer: answer.clone(), by });
        }
    }

    /// Has the queue lost several source addresses lately, and others left? Then it may be its mail that
    /// the server does not want, and to go on at once would cost it all of them.
    fn must_spare(&self) -> bool {
        let config = self.env.config.load();
        let sources = plan::sources(&config, &self.queue.vmta).unwrap_or_default();
        let modes = &self.env.modes;
        let lost = sources.iter().map(|one| modes.disabled_since(&self.queue, one.address));
        let lost: Vec<Option<Timestamp>> = lost.collect();
        let now = Timestamp::now();
        let lately = lost.iter().flatten().filter(|since| now.since(**since) < LATELY).count();
        lately > 1 && lost.contains(&None)
    }

    pub(crate) const fn order(&self) -> Option<&Order> {
        self.order.as_ref()
    }
}
