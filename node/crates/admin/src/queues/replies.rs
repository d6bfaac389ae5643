//! The call behind `mtactl resolve --reply`: how the running configuration reads an SMTP reply, and
//! what a queue would do about it.

use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_config::Config;
use convoy_config::model::reply_table::{Echoes, Explanation, Scope, Throttle, is_negative};
use convoy_config::model::smtp_patterns::{Actions, ModeAction, QueueAction};
use convoy_schema::deferrals::{ExplainReplyRequest, ReplyExplanation};
use convoy_state::format::Feature;
use tonic::Status;

use super::selection::one_queue;
use crate::ports::Ports;
use crate::rpc::reply::refused;

/// The longest reply that is read, in bytes.
const MAX_REPLY_BYTES: usize = 4_096;

pub(crate) async fn explain(
    ports: &Ports,
    request: ExplainReplyRequest,
) -> Result<ReplyExplanation, Status> {
    let ExplainReplyRequest { domain, vmta, reply, echoes } = request;
    let reply = reply.trim();
    if !is_negative(reply) || reply.len() > MAX_REPLY_BYTES {
        return Err(refused(format_args!(
            "give a reply that begins with a 4xx or 5xx code, of at most {MAX_REPLY_BYTES} bytes"
        )));
    }
    let vmta = if vmta.is_empty() { DEFAULT_VMTA } else { &vmta };
    let queue = ports.delivery.home(one_queue(&format!("{domain}/{vmta}"))?).await;
    let config = ports.runtime.config();
    let can_shape = Feature::AdaptiveShaping.is_enabled_at(ports.meta.cluster().borrow().level);
    let echoes = Echoes::default().with_addresses(echoes);
    Ok(judge(&config, &queue, can_shape, reply, &echoes))
}

fn judge(
    config: &Config,
    queue: &QueueName,
    can_shape: bool,
    reply: &str,
    echoes: &Echoes,
) -> ReplyExplanation {
    let settings = &*config.queue(&queue.domain, &queue.vmta);
    let Explanation { mut reading, entry, masked } = config.explain_reply(reply, echoes);
    let is_by_customer = config.is_block_by_customer(&queue.domain, reply, reading);
    if is_by_customer {
        reading.scope = Some(Scope::RecipientDomain);
    }
    let list = config.patterns_of(settings);
    let line = list.and_then(|list| list.find_for(reply, reading));
    let is_shaped = can_shape && settings.adaptive_shaping.is_some();
    let trusts_table = config.defers_temporary_refusals(settings);
    let defers = reply.starts_with('4') || (reading.is_temporary || is_by_customer) && trusts_table;
    let throttle = reading.throttling_with(line).filter(|_| is_shaped);
    let mut actions = line.map(|line| line.rule.actions).unwrap_or_default();
    if is_shaped && line.is_some_and(|line| reading.is_left_to_shaping(line, settings)) {
        actions.mode = None;
    }
    let actions = names(actions, defers).chain(throttle.map(shaping));
    ReplyExplanation {
        queue: queue.to_string(),
        cause: reading.cause.name().to_owned(),
        scope: reading.scope_name().to_owned(),
        temporary: reading.is_temporary,
        entry: entry.unwrap_or_default(),
        masked: masked.unwrap_or_default(),
        pattern: line.map(|line| line.to_string()).unwrap_or_default(),
        actions: actions.map(str::to_owned).collect(),
    }
}

/// The fate of the recipient, followed by the other actions.
fn names(actions: Actions, defers: bool) -> impl Iterator<Item = &'static str> {
    let fate = match actions.course {
        Some(QueueAction::SkipMx) => "skip-mx",
        Some(QueueAction::BounceQueue) => "bounce-queue",
        _ if actions.bounce_rcpt && defers => "bounce-rcpt",
        Some(QueueAction::DeferQueue) => "defer",
        _ if defers => "defer",
        _ => "bounce",
    };
    let mode = actions.mode.map(|mode| match mode {
        ModeAction::Normal => "mode=normal",
        ModeAction::Backoff(_) => "mode=backoff",
    });
    let queue = (actions.course == Some(QueueAction::DeferQueue)).then_some("defer-queue");
    let source = actions.disable_source.map(|_| "disable-source-ip");
    [Some(fate), queue, source, mode].into_iter().flatten()
}

const fn shaping(throttle: Throttle) -> &'static str {
    match throttle {
        Throttle::Rate(Some(Scope::SourceAddress)) => "slow-source-address",
        Throttle::Rate(Some(Scope::SenderDomain)) => "slow-sender-domain",
        Throttle::Rate(Some(Scope::RecipientDomain)) => "slow-recipient-domain",
        Throttle::Rate(_) => "slow-by-evidence",
        Throttle::Connections => "fewer-connections",
        Throttle::MessagesPerConnection => "fewer-messages-per-connection",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "<smtp-pattern-list l>\n reply /mine/ mode=backoff\n\
        reply /keep/ defer-queue\n\
        cause blocked scope=source-address disable-source-ip,skip-mx\n\
        cause rate scope=source-address mode=backoff\n</smtp-pattern-list>\n\
        <domain a.example>\n smtp-pattern-list l\n adaptive-shaping yes\n</domain>\n\
        <mx-rollup-list>\n mx *.c.example filter.rollup separate-hosts\n</mx-rollup-list>\n\
        <domain filter.rollup>\n smtp-pattern-list l\n</domain>\n";

    #[test]
    fn the_actions_follow_the_list_and_the_shaping_of_the_queue() {
        let config = Config::from_text(CONFIG).unwrap();
        let (address, sender) = ("550 IP frequency limited", "421 rate limit for your DKIM domain");
        for (domain, can_shape, reply, expected) in [
            ("a.example", true, address, "defer slow-source-address"),
            ("a.example", false, address, "defer mode=backoff"),
            ("b.example", true, address, "bounce"),
            ("a.example", true, sender, "defer slow-sender-domain"),
            (
                "a.example",
                true,
                &format!("{sender}, mine"),
                "defer mode=backoff slow-sender-domain",
            ),
            ("a.example", true, "451 mine", "defer slow-by-evidence"),
            ("a.example", true, "550 your IP is blocked", "skip-mx disable-source-ip"),
            ("a.example", true, "550 no such user", "bounce"),
            ("a.example", true, "550 keep", "defer defer-queue"),
            ("filter.rollup", true, "550 your IP is blocked", "defer"),
            ("filter.rollup", true, "550 IP blocked by Filter", "skip-mx disable-source-ip"),
        ] {
            let Ok(queue) = format!("{domain}/{DEFAULT_VMTA}").parse::<QueueName>();
            let found = judge(&config, &queue, can_shape, reply, &Echoes::default());
            assert_eq!(found.actions.join(" "), expected, "{domain}: {reply}");
        }
    }
}
