//! Reply matcher: checks every SMTP reply against the queue's `smtp-pattern-list`, and holds the
//! connection's meter for adaptive shaping.
//!
//! Actions that change the queue's mode or disable a source address are applied immediately. An
//! action that affects the session is stored until the session checks for it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::QueueName;
use convoy_config::model::reply_table::{Cause, Echoes, Reading, Scope, Throttle};
use convoy_config::model::smtp_patterns::{
    ActionDuration, Actions, Match, ModeAction, QueueAction, ReplyPatterns,
};
use convoy_config::{Config, DomainSettings};
use convoy_message::reply_urls;
use convoy_smtp::client::{Phase, RemoteReply};

use super::culprits::Culprit;
use super::{BackoffState, ModeTrigger};
use crate::outcome::classify::MatchedAction;
use crate::route::plan;
use crate::shaping::meter::Meter;

/// Maximum number of characters of a reply that are quoted in a reason, apart from its URLs.
const QUOTED_MAX: usize = 200;
/// If two source addresses of a queue are disabled within this time, the queue is deferred before
/// it tries a further address.
const DISABLE_WINDOW: Duration = Duration::from_secs(3600);

/// What follows from a reply, or from its absence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reaction {
    pub(crate) reading: Reading,
    /// What the reply means for adaptive shaping.
    pub(crate) throttle: Option<Throttle>,
    /// The actions of the matching pattern that apply.
    pub(crate) actions: Actions,
    /// The address that the message has disabled earlier, if the reply would disable a second one.
    pub(crate) disabled_before: Option<IpAddr>,
    /// Whether a throttle without a scope has refused this message on an earlier connection too.
    pub(crate) is_repeated: bool,
    /// Whether even a 5xx reply only defers the recipient.
    pub(crate) defers: bool,
    /// Whether the recipient gets no outcome, and goes out on the next connection.
    pub(crate) stays_due: bool,
}

impl Reaction {
    /// The reaction to a reply that matches a pattern with these actions.
    pub(crate) fn new(reading: Reading, actions: Actions) -> Self {
        // Operators name further throttling replies through `mode=backoff`.
        let is_named = reading.cause == Cause::Unknown
            && reading.is_temporary
            && !reading.is_narrow()
            && matches!(actions.mode, Some(ModeAction::Backoff(_)));
        let throttle = reading.throttling().or(is_named.then_some(Throttle::Rate(None)));
        let defers = actions.course == Some(QueueAction::DeferQueue);
        Self { reading, throttle, actions, defers, ..Self::default() }
    }

    /// Whether the reply says nothing about the host or the source address, and another connection
    /// would get the same one. A limit on a transaction's recipients is met by a smaller one.
    pub(crate) const fn is_confined(&self) -> bool {
        let limits_recipients =
            matches!(self.reading.cause, Cause::TooManyRecipients | Cause::DomainsPerTransaction);
        self.disabled_before.is_some()
            || self.is_repeated
            || (self.reading.is_narrow() && !limits_recipients)
    }

    /// Whether the reply slows the source address, unless evidence narrows its scope.
    const fn throttles_address(&self) -> bool {
        matches!(
            self.throttle,
            Some(Throttle::Rate(None | Some(Scope::SourceAddress)) | Throttle::Connections)
        )
    }
}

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
    /// The server, as `name (address)`.
    pub(crate) mta: String,
    /// The first action that matched; later ones are ignored.
    pub(crate) action: Option<MatchedAction>,
}

impl ReplyMatcher {
    pub(crate) fn on_positive(&mut self, phase: Phase, answer: &RemoteReply) {
        if let (Phase::Mail, Some(meter)) = (phase, &mut self.meter) {
            meter.on_open();
        }
        if self.patterns.is_some() {
            self.apply(answer, &answer.to_string(), Reading::default(), None);
        }
    }

    /// Applies the first pattern that matches `answer`, whose text is `reply`.
    pub(crate) fn apply(
        &mut self,
        answer: &RemoteReply,
        reply: &str,
        reading: Reading,
        culprit: Option<Culprit<'_>>,
    ) -> Reaction {
        let unmatched = || Reaction::new(reading, Actions::default());
        let Some(patterns) = &self.patterns else { return unmatched() };
        let Some(found) = patterns.find_for(reply, reading) else { return unmatched() };
        let mut reaction = Reaction::new(reading, found.rule.actions);
        let (list, mta) = (patterns.name(), &self.mta);
        let quoted = reply_urls::shorten(reply, QUOTED_MAX);
        let reason = format!("\"{quoted}\" from {mta} matches {found} of smtp-pattern-list {list}");
        if let Some(action) = reaction.actions.mode.filter(|_| !self.is_shaped(&reaction, found)) {
            let trigger = ModeTrigger::Reply(action);
            let refused =
                self.source.filter(|_| reaction.throttle.is_none() && !reading.is_narrow());
            self.backoff.on_trigger(&self.queue, &self.settings, trigger, &reason, refused);
        }
        let mut spares_others = false;
        if let (Some(lasting), Some(source)) = (reaction.actions.disable_source, self.source) {
            spares_others = self.disable(&mut reaction, (source, lasting), &reason, culprit);
        }
        let (course, why) = match spares_others {
            true => (Some(QueueAction::DeferQueue), ", to spare other source addresses"),
            false => (reaction.actions.course, ""),
        };
        if let (Some(course), None) = (course, &self.action) {
            let by = format!("smtp-pattern-list {list}{why}");
            self.action = Some(MatchedAction { course, answer: answer.clone(), by });
        }
        reaction
    }

    /// Whether adaptive shaping replaces the change of mode that a pattern asks for.
    fn is_shaped(&self, reaction: &Reaction, found: Match<'_>) -> bool {
        // Adaptive shaping replaces the limits of back-off mode, but not its rerouting.
        let is_wide = reaction.throttles_address() && self.settings.backoff.reroute_to.is_none();
        let is_narrow = reaction.reading.is_narrow()
            || reaction.throttle == Some(Throttle::MessagesPerConnection);
        self.meter.is_some() && (is_wide || (is_narrow && found.yields_to_narrow_shaping))
    }

    /// Disables the source address, unless the message has disabled another one. Returns true if
    /// the queue must wait to protect its remaining addresses.
    fn disable(
        &self,
        reaction: &mut Reaction,
        target: (IpAddr, ActionDuration),
        reason: &str,
        culprit: Option<Culprit<'_>>,
    ) -> bool {
        let course = reaction.actions.course;
        match self.backoff.disable(&self.queue, &self.settings, target, reason, culprit) {
            Ok(()) => course != Some(QueueAction::BounceQueue) && self.must_protect_sources(),
            Err(earlier) => {
                (reaction.disabled_before, reaction.throttle) = (Some(earlier), None);
                reaction.actions.disable_source = None;
                if course == Some(QueueAction::SkipMx) {
                    // `skip-mx` still keeps the recipients from bouncing.
                    (reaction.actions.course, reaction.actions.bounce_rcpt) = (None, false);
                    reaction.defers = true;
                }
                false
            }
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

/// The throttling that a reply outside a transaction asks for, as its session has found it.
pub(crate) fn throttle_of(
    config: &Config,
    settings: &DomainSettings,
    reply: &str,
) -> Option<Throttle> {
    let reading = config.read_reply(reply, &Echoes::default());
    let found = config.patterns_of(settings).and_then(|all| all.find_for(reply, reading));
    Reaction::new(reading, found.map(|found| found.rule.actions).unwrap_or_default()).throttle
}
