//! Judges the result of an attempt. [`judge`] turns a server's reply, or a failure without one,
//! into a [`Verdict`]. It is pure, and no other part of delivery reads the reply table. Accounting,
//! retries, failover, shaping, back-off, warm-up, breakers and suppression all take the verdict.
//!
//! A result is judged in four steps:
//!
//! 1. The code gives the outcome. In a transaction, 2xx delivers, 4xx defers and 5xx bounces. A
//!    refused or broken connection defers, unless a setting such as `bounce-upon-5xx-greeting` says
//!    otherwise.
//! 2. The reply table gives the cause, and the scope, which is whose mail the reply means. A scope
//!    is narrow if that is a message, a mailbox, or a sender's or recipient's domain. Cause and
//!    scope give any throttling. The first matching line of the `smtp-pattern-list`, or else of the
//!    built-in rules, gives the actions.
//! 3. They decide where the mail may be tried at once: first from another node ([`NodeFault`]), and
//!    then at the next host ([`Verdict::tries_next_host`]). If neither applies or
//!    succeeds, a deferred recipient waits for `retry-after`, and bounces after `bounce-after`.
//!    [`Greylisting`] says whether that retry keeps its source address.
//! 4. The outcome is overruled if a pattern says so, if a 5xx reply is about our route, or if its
//!    cause is temporary, as a rate limit is. In doubt Convoy defers, since a bounce is final.
//!
//! For example, `451 4.3.0 Local error` defers, and its cause is unknown. One such reply slows,
//! holds and suppresses nothing, and breakers count it as harmless. Its status blames the server or
//! the path. So unless it names a mail address, a cluster with `retry-from-other-node` repeats the
//! attempt once from another node. The rest depends on the command:
//!
//! - The greeting or EHLO: the next hosts are tried, and then the whole queue waits for
//!   `retry-after`.
//! - MAIL: up to two more hosts are tried, and then the recipient waits for `retry-after`.
//! - RCPT or DATA: the recipient waits for `retry-after`.
//! - The final dot: nothing is repeated at once. It is the retry that goes to the other node.
//!
//! Any other retry keeps the address of the last attempt, in case the reply was greylisting after
//! all.
//!
//! Some conclusions need more than one result, and amend the verdict before it is committed:
//!
//! - The transaction's other replies, and a series of unexplained 421s, deferrals of MAIL or
//!   disconnects, can show a limit or throttling (`session::send::reactions`).
//! - A 5xx reply that only one node has got is deferred (`session::send::other_node`), and so is
//!   one that belongs to a wave of refusals (`session::record::waves`). Both call
//!   [`Verdict::defer`].
//! - A recipient that is greylisted, throttled or deferred for an unknown cause may be retried
//!   before `retry-after` (`session::record::early_retry`).
//!
//! `tests/decisions/table.txt` lists what follows for every example reply.

pub(crate) mod route_fault;

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::model::reply_table::{Cause, Echoes, Reading, Scope, Throttle};
use convoy_config::model::smtp_patterns::{
    ActionDuration, Actions, Match, QueueAction, ReplyPatterns,
};
use convoy_config::{Config, DomainSettings};
use convoy_message::outcome::Stage;
use convoy_message::{Class, Outcome, Reason, Status};
use convoy_smtp::client::{Failure, MissingCapability, Phase, RcptResult, RemoteReply};

use self::route_fault::Route;
use super::classify;

/// How long the built-in rules disable an address under `reenable-source-ip-after never`.
const LONGEST_REST: Duration = Duration::from_mins(30);

/// Everything besides the result on which a verdict depends.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) config: &'a Config,
    pub(crate) settings: &'a DomainSettings,
    /// The domain or rollup of the queue.
    pub(crate) provider: &'a str,
    /// The server, as `name (address)`.
    pub(crate) mta: &'a str,
    /// The text of the message that the reply may repeat.
    pub(crate) echoes: &'a Echoes,
    /// Whether the recipient, or the queue's connection, has failed before and is past its probes.
    pub(crate) is_retry: bool,
    /// The address that an earlier reply to the message has disabled, if this one would disable
    /// another.
    pub(crate) disabled_before: Option<IpAddr>,
    /// `None` if the result decides no recipient, as that of a connection does.
    pub(crate) transaction: Option<Transaction>,
}

/// The circumstances of a recipient's transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) route: Route,
    /// Whether the server may have the message.
    pub(crate) has_sent_dot: bool,
    /// Whether our side broke the connection.
    pub(crate) is_interrupted: bool,
    pub(crate) is_behind_pix: bool,
    pub(crate) skips_ehlo: bool,
}

/// What follows from the result of an attempt, or from a decision that Convoy makes without one.
#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    pub(crate) outcome: Outcome,
    pub(crate) reason: Option<Reason>,
    pub(crate) effect: Effect,
    /// The command that was refused or has failed; `Idle` if there is none.
    pub(crate) phase: Phase,
    /// The cause and scope of a negative reply.
    pub(crate) reading: Reading,
    /// Whether a block is taken for the policy of one customer of a shared provider. The scope is
    /// then the recipient's domain.
    pub(crate) is_by_customer: bool,
    pub(crate) pattern: Option<Box<Pattern>>,
    /// What the result means for adaptive shaping.
    pub(crate) throttle: Option<Throttle>,
    /// Whether the reply says nothing about the host or the source address, so that another
    /// connection would get the same one.
    pub(crate) is_confined: bool,
    /// Whether the reply means "too many recipients".
    pub(crate) is_excess: bool,
    /// Whether the server has refused the connection because of this node's other ones. The mail
    /// then only waits for a slot under the limit that has been learned from that.
    pub(crate) is_at_server_limit: bool,
    /// Whether step 1 of [`judge`] bounces. It stays true if the outcome is later deferred.
    pub(crate) is_permanent: bool,
    pub(crate) node_fault: Option<NodeFault>,
    may_fail_over: bool,
    /// The time of the retry, if it does not follow `retry-after`.
    pub(crate) due: Option<Timestamp>,
    /// The wait for the retry, if the server will accept it sooner than `retry-after`.
    pub(crate) early_retry: Option<Duration>,
}

/// What becomes of a verdict's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It is recorded as an attempt, so the recipient's next interval of `retry-after` applies.
    Attempt,
    /// The same interval applies, but no transaction was tried, as when the route has failed.
    Untried,
    /// It is recorded, but Convoy has decided it alone, and the interval does not advance.
    NoAttempt,
    /// Our side broke the connection after the final dot. The recipient is due again at once.
    Interrupted,
    /// It is not recorded, and the recipient stays due for another transaction.
    NextTransaction,
    /// The same, for another connection: this one has met a limit, or another recipient's 421.
    NextConnection,
    /// The same, for another host or source address (`skip-mx`).
    NextHost,
}

/// The line of an `smtp-pattern-list` that a reply has matched.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    pub(crate) actions: Actions,
    /// The condition, as operators have written it.
    pub(crate) text: String,
    /// The name of its list.
    pub(crate) list: String,
    /// See [`Reading::is_left_to_shaping`].
    pub(crate) is_left_to_shaping: bool,
}

/// A failure that another node might not have, in the order of precedence within a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeFault {
    /// No server has refused anything.
    NoReply,
    /// A server, or something in its place, has refused without a reason that concerns the mail.
    Refusal,
    /// The server refuses the source address.
    Block,
    /// The server asks for less mail or for a later attempt. Another address would evade that.
    Throttling,
}

/// How likely a reply is greylisting. Many servers greylist with a 450 or 451 that does not say so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Greylisting {
    No,
    /// The status blames the server, the network or the protocol (4.3.x to 4.5.x). The retry keeps
    /// its address for four attempts.
    Possible,
    /// Any other 450 or 451. The retry keeps its address likewise, and the first attempt is not
    /// repeated from another node.
    Likely,
    /// The reply table knows it. No attempt changes the address.
    Stated,
}

/// Why a server may accept a retry soon. Each kind has a delay of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Deferral {
    Greylisting,
    Unknown,
}

/// Judges the result of a recipient, or the failure of a connection.
pub(crate) fn judge(result: &RcptResult, facts: &Facts<'_>) -> Verdict {
    let outcome = Outcome { mta: facts.mta.to_owned(), ..by_code(result, facts) };
    let mut verdict = Verdict::from(outcome).attempted();
    if verdict.outcome.class == Class::Delivered {
        return Verdict { node_fault: None, ..verdict };
    }
    verdict.phase = classify::phase(result);
    verdict.is_permanent = verdict.outcome.class == Class::Bounced;
    let answer = classify::refusal(result);
    if let Some(answer) = answer {
        read(&mut verdict, answer, facts);
    }
    verdict.node_fault = node_fault(&verdict, facts);
    let defers = verdict.is_permanent && answer.is_some() && only_defers(&verdict, facts);
    match facts.transaction {
        Some(transaction) => {
            // A receiver's other MX hosts have the same limit, and shaping finds the pace for all.
            let DomainSettings { adaptive_shaping, smtp_hosts, .. } = facts.settings;
            let is_shaped = adaptive_shaping.is_some() && smtp_hosts.is_empty();
            verdict.may_fail_over = !(is_shaped && verdict.throttle.is_some())
                && may_fail_over(result, &verdict, defers, transaction);
            overrule(&mut verdict, result, defers, (facts, transaction));
        }
        None if defers => verdict.keep_waiting(),
        None => {}
    }
    verdict
}

/// Step 1: the outcome that the code and the queue's settings give.
fn by_code(result: &RcptResult, facts: &Facts<'_>) -> Outcome {
    let Facts { config, settings, provider, transaction, .. } = *facts;
    match result {
        RcptResult::Accepted(answer) => classify::from_reply(Class::Delivered, answer),
        RcptResult::Refused { phase, answer } => classify::refused(*phase, answer),
        RcptResult::Lacks(lack) => classify::unsupported(*lack),
        // A server that the operator chose says nothing about any recipient in its greeting.
        RcptResult::Broken(Failure::Greeting(answer))
            if answer.is_permanent()
                && (!settings.smtp_hosts.is_empty() || config.is_queue_target(provider)) =>
        {
            let reason = "the smart host refuses the connection".to_owned();
            Outcome { reason, ..classify::service_closed(answer) }
        }
        RcptResult::Broken(failure) => {
            let bounces_transfer = transaction.is_some_and(|it| {
                let is_by_pix = settings.bounce_upon_pix_transfer_failure && it.is_behind_pix;
                !it.is_interrupted && (settings.bounce_upon_transfer_failure || is_by_pix)
            });
            classify::broken(failure, settings, bounces_transfer)
        }
    }
}

/// Step 2: looks a negative reply up in the reply table and in the queue's patterns.
fn read(verdict: &mut Verdict, answer: &RemoteReply, facts: &Facts<'_>) {
    let (config, reply) = (facts.config, &verdict.outcome.reply);
    let mut reading = config.read_reply(reply, facts.echoes);
    verdict.is_by_customer = config.is_block_by_customer(facts.provider, reply, reading);
    if verdict.is_by_customer {
        reading.scope = Some(Scope::RecipientDomain);
    }
    let written = config.patterns_of(facts.settings).and_then(|list| list.find_for(reply, reading));
    let found = written.or_else(|| facts.built_in(verdict.phase)?.find_for(reply, reading));
    verdict.reading = reading;
    verdict.pattern = found.map(|found| Pattern::of(found, reading, facts.settings));
    if let (None, None, Some(pattern)) =
        (written, facts.settings.reenable_source_ip_after, &mut verdict.pattern)
    {
        pattern.actions.disable_source = Some(ActionDuration::For(LONGEST_REST));
    }
    let names_mailbox = matches!(reading.cause, Cause::Unknown | Cause::BadMailbox);
    if (answer.code, answer.enhanced, verdict.phase) == (553, None, Phase::Rcpt)
        && facts.settings.smtp_553_means_invalid_mailbox.unwrap_or(names_mailbox)
    {
        verdict.outcome.status = Status(5, 1, 1);
    }
    verdict.throttle = reading.throttling_with(found).filter(|_| facts.disabled_before.is_none());

    // A limit on recipients is met by a smaller transaction. The status x.5.3 means one in any
    // class. Without a status, 452 does, and 552 from older servers (RFC 5321 4.5.3.1.10).
    let names_limit =
        matches!(reading.cause, Cause::TooManyRecipients | Cause::DomainsPerTransaction);
    let has_code = matches!(answer.code, 452 | 552);
    let has_status = answer.enhanced.map_or(has_code, |it| (it.1, it.2) == (5, 3));
    verdict.is_excess =
        verdict.phase == Phase::Rcpt && !answer.closes_service() && (names_limit || has_status);
    verdict.is_confined = facts.disabled_before.is_some() || (reading.is_narrow() && !names_limit);
}

/// Step 3: any failure may depend on the node, unless the server has answered about the recipient,
/// the sender or the message.
fn node_fault(verdict: &Verdict, facts: &Facts<'_>) -> Option<NodeFault> {
    let Verdict { outcome: Outcome { reply, status, .. }, reading, .. } = verdict;
    if reply.is_empty() {
        return Some(NodeFault::NoReply);
    }
    let has_seen_mail = facts.transaction.is_some();
    if has_seen_mail && (reading.is_narrow() || actions(verdict, facts).bounce_rcpt) {
        return None;
    }
    let is_general = matches!(
        reading.cause,
        Cause::Unknown | Cause::Policy | Cause::Tls | Cause::Blocked | Cause::ReverseDns
    );
    // RFC 3463: addresses, mailboxes, content, the size, and the number of recipients.
    let names_mail = matches!(status, Status(_, 1 | 2 | 6, _) | Status(_, 3, 4) | Status(_, 5, 3))
        || reply.contains('@');
    let rejects_content = verdict.phase == Phase::End && verdict.is_permanent;
    let greylisting = verdict.greylisting();
    let fault = if reading.throttling().is_some() || greylisting == Greylisting::Stated {
        NodeFault::Throttling
    } else if reading.scope == Some(Scope::SourceAddress) || verdict.is_by_customer {
        NodeFault::Block
    } else if has_seen_mail && (!is_general || names_mail || rejects_content) {
        return None;
    } else if greylisting == Greylisting::Likely && !facts.is_retry {
        NodeFault::Throttling
    } else {
        NodeFault::Refusal
    };
    Some(if verdict.throttle.is_some() { NodeFault::Throttling } else { fault })
}

/// Step 3: whether another host may succeed without duplicating the message (RFC 5321 5.1).
fn may_fail_over(result: &RcptResult, verdict: &Verdict, defers: bool, of: Transaction) -> bool {
    match result {
        RcptResult::Broken(Failure::ServiceClosed { .. }) => !verdict.is_confined,
        RcptResult::Broken(_) => !of.has_sent_dot,
        RcptResult::Lacks(_) => true,
        // This matters only if a fault of the route or of this node defers the reply later.
        RcptResult::Refused { .. } if verdict.is_permanent && !defers => true,
        RcptResult::Refused { phase, .. } => {
            // Another host may succeed in resolving the sender's domain.
            let is_lookup = verdict.reading.cause == Cause::InvalidSender;
            *phase == Phase::Mail && (is_lookup || !verdict.is_confined)
        }
        RcptResult::Accepted(_) => false,
    }
}

/// The pattern's actions that apply. A message that has disabled one source address must not be
/// tried from all the others too, so `skip-mx` is dropped for it, together with `bounce-rcpt`.
fn actions(verdict: &Verdict, facts: &Facts<'_>) -> Actions {
    let actions = verdict.actions();
    let stays = facts.disabled_before.is_some() && actions.course == Some(QueueAction::SkipMx);
    if stays { Actions { course: None, bounce_rcpt: false, ..actions } } else { actions }
}

/// Whether a 5xx reply only defers: a pattern says so, or its cause is temporary and the
/// built-in rules apply, or the queue's own lines react to causes.
fn only_defers(verdict: &Verdict, facts: &Facts<'_>) -> bool {
    let actions = verdict.actions();
    // A line that only changes the mode says nothing about the mail, so a known block still defers.
    let is_block = actions == Actions { mode: actions.mode, ..Actions::default() }
        && (facts.built_in(verdict.phase))
            .is_some_and(|it| it.find_for(&verdict.outcome.reply, verdict.reading).is_some());
    let passes = verdict.reading.is_temporary || verdict.is_by_customer || is_block;
    match actions.course {
        Some(QueueAction::DeferQueue) => true,
        Some(QueueAction::SkipMx) if facts.disabled_before.is_some() => true,
        Some(QueueAction::SkipMx | QueueAction::BounceQueue) | None => {
            passes
                && (facts.built_in(verdict.phase).is_some()
                    || facts.settings.shaping_replaces_backoff
                    || facts.config.patterns_of(facts.settings).is_some_and(|it| it.uses_causes()))
        }
    }
}

/// Step 4, for a recipient.
fn overrule(
    verdict: &mut Verdict,
    result: &RcptResult,
    defers: bool,
    (facts, transaction): (&Facts<'_>, Transaction),
) {
    let Actions { course, bounce_rcpt, .. } = actions(verdict, facts);
    let fault = match result {
        RcptResult::Broken(Failure::Closed { phase, .. }) if transaction.is_interrupted => {
            // Status 4.4.2 would make the next attempt avoid the host.
            verdict.outcome.status = Status(4, 4, 0);
            let is_sent = *phase == Phase::End;
            verdict.effect = if is_sent { Effect::Interrupted } else { Effect::NextTransaction };
            return;
        }
        _ if course == Some(QueueAction::SkipMx) => return verdict.effect = Effect::NextHost,
        RcptResult::Refused { answer, .. }
        | RcptResult::Broken(Failure::ServiceClosed { answer, .. })
            if course == Some(QueueAction::BounceQueue) =>
        {
            return verdict.by_pattern(Class::Bounced, answer, "queue bounced", facts.list());
        }
        RcptResult::Refused { phase: Phase::Rcpt, answer }
            if bounce_rcpt && answer.is_transient() =>
        {
            return verdict.by_pattern(Class::Bounced, answer, "bounced", facts.list());
        }
        RcptResult::Refused { phase, answer } => {
            route_fault::find(transaction.route, *phase, answer, verdict.reading.cause)
        }
        RcptResult::Lacks(MissingCapability::SmtpUtf8) => {
            transaction.skips_ehlo.then_some(Reason::NeedsEhlo)
        }
        RcptResult::Accepted(_) | RcptResult::Lacks(_) | RcptResult::Broken(_) => None,
    };
    let disabled = facts.disabled_before.map(Reason::HasDisabled);
    let usual = if verdict.reading.is_temporary { Reason::Temporary } else { Reason::MayPass };
    match (fault, disabled) {
        (Some(fault), _) => verdict.defer(fault),
        _ if defers => verdict.defer(disabled.unwrap_or(usual)),
        (None, Some(disabled)) if !verdict.is_permanent => verdict.explain(disabled),
        (None, _) => {}
    }
}

impl Facts<'_> {
    /// The built-in actions for replies, which yield to `bounce-upon-5xx-greeting yes`.
    fn built_in(&self, phase: Phase) -> Option<&ReplyPatterns> {
        let bounces = phase == Phase::Greeting && self.settings.bounce_upon_5xx_greeting;
        self.config.built_in_patterns().filter(|_| !bounces)
    }

    /// The name of the queue's `smtp-pattern-list`.
    fn list(&self) -> &str {
        self.config.patterns_of(self.settings).map_or("", |list| list.name())
    }
}

impl Pattern {
    pub(crate) fn of(found: Match<'_>, reading: Reading, settings: &DomainSettings) -> Box<Self> {
        let is_left_to_shaping = reading.is_left_to_shaping(found, settings);
        let (text, list) = (found.to_string(), found.list.to_owned());
        Box::new(Self { actions: found.rule.actions, text, list, is_left_to_shaping })
    }
}

impl NodeFault {
    /// Whether the mail may change its address. `is_enabled` is `retry-from-other-node`.
    pub(crate) const fn allows_other_node(self, is_enabled: bool) -> bool {
        match self {
            Self::NoReply => true,
            Self::Refusal | Self::Block => is_enabled,
            Self::Throttling => false,
        }
    }
}

/// The verdict for an outcome that Convoy has decided without an attempt.
impl From<Outcome> for Verdict {
    fn from(outcome: Outcome) -> Self {
        let fault = if outcome.reply.is_empty() { NodeFault::NoReply } else { NodeFault::Refusal };
        Self {
            outcome,
            reason: None,
            effect: Effect::NoAttempt,
            phase: Phase::Idle,
            reading: Reading::default(),
            is_by_customer: false,
            pattern: None,
            throttle: None,
            is_confined: false,
            is_excess: false,
            is_at_server_limit: false,
            is_permanent: false,
            node_fault: Some(fault),
            may_fail_over: false,
            due: None,
            early_retry: None,
        }
    }
}

impl Verdict {
    /// A verdict without an attempt or a reply.
    pub(crate) fn local(class: Class, status: Status, text: impl Into<String>) -> Self {
        classify::local_outcome(class, status, text).into()
    }

    /// The verdict for an outcome that no session has just got, such as a stored one. The queue
    /// does not store readings, so the reply is looked up.
    pub(crate) fn recalled(config: &Config, outcome: Outcome, echoes: &Echoes) -> Self {
        Self { reading: config.read_reply(&outcome.reply, echoes), ..outcome.into() }
    }

    pub(crate) fn attempted(self) -> Self {
        Self { effect: Effect::Attempt, ..self }
    }

    pub(crate) fn untried(self) -> Self {
        Self { effect: Effect::Untried, ..self }
    }

    pub(crate) fn because(self, reason: impl Into<Option<Reason>>) -> Self {
        Self { reason: reason.into(), ..self }
    }

    /// The reply, or else Convoy's own sentence.
    pub(crate) fn text(&self) -> &str {
        if self.outcome.reply.is_empty() { &self.outcome.reason } else { &self.outcome.reply }
    }

    /// The reading, if there is a negative reply.
    pub(crate) fn of_reply(&self) -> Option<Reading> {
        let Outcome { class, reply, .. } = &self.outcome;
        (*class != Class::Delivered && !reply.is_empty()).then_some(self.reading)
    }

    pub(crate) fn actions(&self) -> Actions {
        self.pattern.as_ref().map(|pattern| pattern.actions).unwrap_or_default()
    }

    /// What the server knew of the message when it replied.
    pub(crate) const fn stage(&self) -> Stage {
        classify::stage(self.phase)
    }

    pub(crate) const fn is_recorded(&self) -> bool {
        !matches!(self.effect, Effect::NextTransaction | Effect::NextConnection | Effect::NextHost)
    }

    /// Whether the recipient's next interval of `retry-after` applies.
    pub(crate) const fn advances_retries(&self) -> bool {
        matches!(self.effect, Effect::Attempt | Effect::Untried)
    }

    /// Whether a recipient's deferral waits for the answer of the next host, if there is one. After
    /// a failed connection, `session::route` always tries that host.
    pub(crate) fn tries_next_host(&self) -> bool {
        self.may_fail_over && self.is_recorded() && self.outcome.class == Class::Deferred
    }

    pub(crate) fn greylisting(&self) -> Greylisting {
        let Outcome { reply, status, .. } = &self.outcome;
        let has_usual_code = reply.starts_with("450") || reply.starts_with("451");
        match self.reading.cause {
            Cause::Greylisting => Greylisting::Stated,
            // Before MAIL, a server cannot mean a mailbox.
            Cause::MailboxFull if !matches!(self.phase, Phase::Greeting | Phase::Hello) => {
                Greylisting::No
            }
            // These name something that waiting does not change.
            Cause::Blocked | Cause::ReverseDns | Cause::Tls => Greylisting::No,
            _ if !has_usual_code => Greylisting::No,
            _ if matches!(status.1, 3..=5) => Greylisting::Possible,
            _ => Greylisting::Likely,
        }
    }

    /// The kind of a deferral after which a probe finds out when the server accepts mail again.
    pub(crate) fn probed_as(&self, settings: &DomainSettings) -> Option<Deferral> {
        let is_undecided =
            self.throttle.is_none() && self.pattern.is_none() && self.reason.is_none();
        let is_probed = settings.probes_unknown_deferrals && self.outcome.reply.starts_with('4');
        match self.reading.cause {
            _ if self.outcome.class != Class::Deferred => None,
            _ if settings.retry_after_greylisting.is_empty() => None,
            Cause::Greylisting => Some(Deferral::Greylisting),
            Cause::Unknown if is_undecided && is_probed => Some(Deferral::Unknown),
            _ => None,
        }
    }

    /// Whether only its code makes the reply look like greylisting.
    pub(crate) fn is_vague_deferral(&self) -> bool {
        let is_throttling = self.throttle.is_some() || self.reading.throttling().is_some();
        self.node_fault == Some(NodeFault::Throttling)
            && self.greylisting() == Greylisting::Likely
            && !is_throttling
    }

    /// Whether the reply is a 421, or a 4xx reply to MAIL, that does not say whose mail it means.
    pub(crate) fn is_unexplained_deferral(&self) -> bool {
        let reply = &self.outcome.reply;
        (reply.starts_with("421") || (self.phase == Phase::Mail && reply.starts_with('4')))
            && matches!(self.reading.cause, Cause::Unknown | Cause::Rate)
            && self.reading.scope.is_none()
            && !self.is_confined
    }

    /// Whether the server has closed the connection without a greeting.
    pub(crate) fn is_dropped_greeting(&self) -> bool {
        let Outcome { reply, status, .. } = &self.outcome;
        self.phase == Phase::Greeting && reply.is_empty() && *status == Status(4, 4, 2)
    }

    /// Turns a recipient's bounce into a deferral, for `reason`.
    pub(crate) fn defer(&mut self, reason: Reason) {
        self.outcome.status = match self.outcome.status {
            // A fault of the receiving mail system (RFC 3463 3.4).
            _ if reason.is_wave() => Status(4, 3, 0),
            _ if reason == Reason::UnknownSenderRefusal => Status(4, 0, 0),
            // A status about the mailbox, such as the one assumed for a bare 553, would mislead.
            Status(_, 0, 0) | Status(_, 1, 1) => Status(4, 7, 0),
            Status(_, subject, detail) => Status(4, subject, detail),
        };
        self.outcome.class = Class::Deferred;
        self.explain(reason);
    }

    pub(crate) fn explain(&mut self, reason: Reason) {
        (self.reason, self.outcome.reason) = (Some(reason), reason.to_string());
    }

    /// Makes the failure of a connection or a route temporary.
    pub(crate) const fn keep_waiting(&mut self) {
        (self.outcome.class, self.outcome.status.0) = (Class::Deferred, 4);
    }

    /// Gives the `answer` the class that a pattern of `list` asks for. `what` names the action.
    pub(crate) fn by_pattern(
        &mut self,
        class: Class,
        answer: &RemoteReply,
        what: &str,
        list: &str,
    ) {
        let bounces_queue = self.actions().course == Some(QueueAction::BounceQueue);
        self.reason = Some(if bounces_queue { Reason::QueueBounced } else { Reason::Pattern });
        self.outcome = Outcome {
            reason: format!("{what} {} {list}", Reason::Pattern),
            mta: std::mem::take(&mut self.outcome.mta),
            ..classify::from_reply(class, answer)
        };
    }

    /// Leaves the recipient to the next connection, unless a pattern has bounced it. The result
    /// then says nothing about the node.
    pub(crate) const fn leave_due(&mut self) {
        if !matches!(self.reason, Some(Reason::Pattern | Reason::QueueBounced)) {
            (self.effect, self.node_fault) = (Effect::NextConnection, None);
        }
    }

    /// Takes note that the same message has got this reply on an earlier connection too.
    pub(crate) const fn confine(&mut self) {
        (self.is_confined, self.may_fail_over) = (true, false);
    }

    /// Takes note that a series of such results is throttling.
    pub(crate) fn count_as_throttling(&mut self) {
        self.throttle = Some(Throttle::Rate(None));
        if self.of_reply().is_some() {
            self.node_fault = self.node_fault.map(|_| NodeFault::Throttling);
        }
    }

    /// The bounce of a message that has reached `bounce-after`. It keeps the last result and its
    /// 4.x.x status, which says that later mail to the recipient may succeed (RFC 3463 2);
    /// list-cleaning software relies on that.
    pub(crate) fn expired(mut self) -> Self {
        if self.text().is_empty() {
            self.outcome =
                classify::local_outcome(Class::Bounced, Status(4, 4, 7), "message expired");
        }
        (self.outcome.class, self.outcome.status.0) = (Class::Bounced, 4);
        self
    }
}

#[cfg(test)]
pub(crate) mod tests;
