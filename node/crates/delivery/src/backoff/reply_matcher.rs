//! Reply matcher: checks every SMTP reply against the queue's `smtp-pattern-list`.
//!
//! Actions that change the queue's mode or disable a source address are applied immediately. An
//! action that affects the session is stored until the session checks for it.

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

/// Maximum number of characters of a reply that are quoted in a reason.
const QUOTED_MAX: usize = 200;
/// If a second source address is disabled within this time, the queue is deferred before it tries
/// another one.
const LATELY: Duration = Duration::from_secs(3600);

/// A pattern action that the session must carry out, with the reply that triggered it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) course: Course,
    pub(crate) answer: Answer,
    /// The name of the pattern list that matched, plus any further explanation.
    pub(crate) by: String,
}

/// Matches the replies of one connection.
pub(crate) struct Ear {
    pub(crate) env: Arc<Environment>,
    pub(crate) settings: Arc<DomainSettings>,
    pub(crate) queue: QueueName,
    pub(crate) patterns: Arc<ReplyPatterns>,
    /// The connection's source address.
    pub(crate) source: Option<IpAddr>,
    /// The server, as `name (address)`.
    pub(crate) mta: String,
    /// The first action that matched; later ones are ignored.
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

    /// Whether several source addresses were disabled recently while others remain. The server may
    /// then be objecting to the mail itself, and continuing at once would get the remaining
    /// addresses disabled too.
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
