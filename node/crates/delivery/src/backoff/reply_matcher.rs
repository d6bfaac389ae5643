//! Reply matcher: checks every SMTP reply against the queue's `smtp-pattern-list`, and counts it
//! for adaptive shaping.
//!
//! Actions that change the queue's mode or disable a source address are applied immediately. An
//! action that affects the session is stored until the session checks for it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::model::smtp_patterns::{ModeAction, QueueAction, ReplyPatterns};
use convoy_config::{Config, DomainSettings};
use convoy_message::reply_urls;
use convoy_message::throttling::{self, Throttling};
use convoy_smtp::client::{Phase, RemoteReply};

use super::{BackoffState, ModeTrigger};
use crate::outcome::classify::MatchedAction;
use crate::route::plan;
use crate::shaping::meter::Meter;

/// Maximum number of characters of a reply that are quoted in a reason, apart from its URLs.
const QUOTED_MAX: usize = 200;
/// If two source addresses of a queue are disabled within this time, the queue is deferred before
/// it tries a further address.
const DISABLE_WINDOW: Duration = Duration::from_secs(3600);

/// Matches the replies of one connection.
pub(crate) struct ReplyMatcher {
    pub(crate) backoff: Arc<BackoffState>,
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) settings: Arc<DomainSettings>,
    pub(crate) queue: QueueName,
    pub(crate) patterns: Option<Arc<ReplyPatterns>>,
    /// Set if the queue uses adaptive shaping.
    pub(crate) meter: Option<Meter>,
    /// The connection's source address.
    pub(crate) source: Option<IpAddr>,
    /// The server, as `name (address)`.
    pub(crate) mta: String,
    /// The first action that matched; later ones are ignored.
    pub(crate) action: Option<MatchedAction>,
}

impl ReplyMatcher {
    pub(crate) fn on_reply(&mut self, phase: Phase, answer: &RemoteReply) {
        if phase == Phase::Quit {
            return;
        }
        let is_negative = answer.is_transient() || answer.is_permanent();
        let is_needed = is_negative || self.patterns.is_some();
        let reply = if is_needed { answer.to_string() } else { String::new() };
        let rule = self.patterns.as_ref().and_then(|patterns| patterns.find(&reply));
        let mut mode = rule.and_then(|rule| rule.actions.mode);
        if let Some(meter) = &mut self.meter {
            let kind = is_negative.then(|| throttling_of(&reply, mode));
            meter.on_reply(phase, answer, kind);
            // Adaptive shaping replaces the limits of back-off mode, but not its rerouting.
            let is_shaped = matches!(kind, Some(Throttling::Rate | Throttling::Connections));
            mode = mode.filter(|_| !is_shaped || self.settings.backoff.reroute_to.is_some());
        }
        let (Some(patterns), Some(rule)) = (&self.patterns, rule) else { return };
        let (list, mta, modes) = (patterns.name(), &self.mta, &self.backoff);
        let quoted = reply_urls::shorten(&reply, QUOTED_MAX);
        let reason = format!(
            "\"{quoted}\" from {mta} matches /{}/ of smtp-pattern-list {list}",
            rule.pattern
        );
        if let Some(action) = mode {
            modes.on_trigger(&self.queue, &self.settings, ModeTrigger::Reply(action), &reason);
        }
        let (mut course, mut why) = (rule.actions.course, "");
        if let (Some(lasting), Some(source)) = (rule.actions.disable_source, self.source) {
            modes.disable(&self.queue, &self.settings, source, lasting, &reason);
            if course != Some(QueueAction::BounceQueue) && self.must_protect_sources() {
                (course, why) =
                    (Some(QueueAction::DeferQueue), ", to spare other source addresses");
            }
        }
        if let (Some(course), None) = (course, &self.action) {
            let by = format!("smtp-pattern-list {list}{why}");
            self.action = Some(MatchedAction { course, answer: answer.clone(), by });
        }
    }

    /// Whether several source addresses were disabled recently while others remain. The server may
    /// then be objecting to the mail itself, and continuing at once would get the remaining
    /// addresses disabled too.
    fn must_protect_sources(&self) -> bool {
        let config = self.config.load();
        let sources = plan::sources(&config, &self.queue.vmta).unwrap_or_default();
        let modes = &self.backoff;
        let lost = sources.iter().map(|one| modes.disabled_since(&self.queue, one.address));
        let lost: Vec<Option<Timestamp>> = lost.collect();
        let now = Timestamp::now();
        let lately =
            lost.iter().flatten().filter(|since| now.since(**since) < DISABLE_WINDOW).count();
        lately > 1 && lost.contains(&None)
    }

    pub(crate) const fn action(&self) -> Option<&MatchedAction> {
        self.action.as_ref()
    }
}

/// Classifies a negative reply. `mode` is the action of the pattern that it matches, through which
/// operators name further throttling replies.
pub(crate) fn throttling_of(reply: &str, mode: Option<ModeAction>) -> Throttling {
    match (throttling::classify(reply), mode) {
        (Throttling::Unknown, Some(ModeAction::Backoff(_))) => Throttling::Rate,
        (kind, _) => kind,
    }
}
