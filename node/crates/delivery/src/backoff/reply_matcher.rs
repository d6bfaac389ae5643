//! Reply matcher: takes the actions of the queue's `smtp-pattern-list` for a connection, and holds
//! the connection's meter for adaptive shaping.
//!
//! Actions that change the queue's mode or disable a source address are applied immediately. An
//! action that affects the session is stored until the session checks for it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::QueueName;
use convoy_config::model::reply_table::Reading;
use convoy_config::model::smtp_patterns::{ActionDuration, QueueAction, ReplyPatterns};
use convoy_config::{Config, DomainSettings};
use convoy_message::{Class, Outcome, reply_urls};
use convoy_smtp::client::{Phase, RemoteReply};

use super::culprits::Culprit;
use super::{BackoffState, ModeTrigger};
use crate::outcome::classify;
use crate::outcome::judge::{Pattern, Verdict};
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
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
    /// The number of messages per connection that adaptive shaping has learned.
    pub(crate) message_limit: Option<u32>,
    /// When the queue began to use the connection.
    pub(crate) since: Instant,
    /// The connection's source address.
    pub(crate) source: Option<IpAddr>,
    pub(crate) server: SocketAddr,
    /// The server, as `name (address)`.
    pub(crate) mta: String,
    /// The failure of the host or queue that the first matching pattern has asked for.
    pub(crate) action: Option<QueueFailure>,
}

impl ReplyMatcher {
    pub(crate) fn on_positive(&mut self, phase: Phase, answer: &RemoteReply) {
        if let (Phase::Mail, Some(meter)) = (phase, &mut self.meter) {
            meter.on_open();
        }
        let Some(patterns) = &self.patterns else { return };
        if let Some(found) = patterns.find_for(&answer.to_string(), Reading::default()) {
            let outcome = classify::from_reply(Class::Delivered, answer);
            let mut verdict = Verdict::from(Outcome { mta: self.mta.clone(), ..outcome });
            verdict.pattern = Some(Pattern::of(found, Reading::default(), &self.settings));
            let _has_no_culprit = self.apply(&verdict, answer, None);
        }
    }

    /// Takes the actions of the pattern that `answer` has matched according to its `verdict`.
    ///
    /// # Errors
    ///
    /// Returns the address that the message has disabled earlier, if it would disable a second one.
    pub(crate) fn apply(
        &mut self,
        verdict: &Verdict,
        answer: &RemoteReply,
        culprit: Option<Culprit<'_>>,
    ) -> Result<(), IpAddr> {
        let Some(pattern) = &verdict.pattern else { return Ok(()) };
        let (Pattern { actions, text, list, .. }, mta) = (&**pattern, &self.mta);
        let quoted = reply_urls::shorten(&verdict.outcome.reply, QUOTED_MAX);
        let reason = format!("\"{quoted}\" from {mta} matches {text} of smtp-pattern-list {list}");
        if let Some(action) =
            actions.mode.filter(|_| self.meter.is_none() || !pattern.is_left_to_shaping)
        {
            let trigger = ModeTrigger::Reply(action);
            let refused =
                self.source.filter(|_| verdict.throttle.is_none() && !verdict.reading.is_narrow());
            self.backoff.on_trigger(&self.queue, &self.settings, trigger, &reason, refused);
        }
        let disable = |target: (IpAddr, ActionDuration)| {
            self.backoff.disable(&self.queue, &self.settings, target, &reason, culprit)
        };
        let disabled = self.source.zip(actions.disable_source).map(disable).transpose();
        let (kind, class, what, why) = match (actions.course, disabled) {
            (Some(QueueAction::BounceQueue), _) => {
                (FailureKind::BounceQueue, Class::Bounced, "queue bounced", "")
            }
            (_, Ok(Some(()))) if self.must_protect_sources() => (
                FailureKind::Defer,
                Class::Deferred,
                "queue deferred",
                ", to spare other source addresses",
            ),
            (Some(QueueAction::DeferQueue), _) => {
                (FailureKind::Defer, Class::Deferred, "queue deferred", "")
            }
            (Some(QueueAction::SkipMx), Ok(_)) => {
                (FailureKind::Retry, Class::Deferred, "skip of MX requested", "")
            }
            (Some(QueueAction::SkipMx) | None, _) => return disabled.map(drop),
        };
        let mut verdict = verdict.clone();
        verdict.by_pattern(class, answer, what, &format!("{list}{why}"));
        self.action.get_or_insert(QueueFailure::new(kind, verdict));
        disabled.map(drop)
    }

    /// Whether several source addresses were disabled recently while others remain. The server may
    /// then be objecting to the mail itself, and continuing at once would get the remaining
    /// addresses disabled too.
    fn must_protect_sources(&self) -> bool {
        let config = self.config.load();
        let sources = config.source_hosts(&self.queue.vmta);
        let modes = &self.backoff;
        let lost = sources.iter().map(|one| modes.disabled_since(&self.queue, one.address));
        let lost: Vec<Option<Timestamp>> = lost.collect();
        let now = Timestamp::now();
        let lately =
            lost.iter().flatten().filter(|since| now.since(**since) < DISABLE_WINDOW).count();
        lately > 1 && lost.contains(&None)
    }
}
