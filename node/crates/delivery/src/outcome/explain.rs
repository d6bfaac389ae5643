//! Explains what Convoy would do after a given SMTP reply, without sending anything, for
//! `mtactl resolve --reply` and `mtactl acct replay`.
//!
//! The reply is passed to [`judge`] as if it were the result of a first attempt over TLS.

use std::sync::Arc;

use convoy_config::model::learning::is_domain_bounce;
use convoy_config::model::reply_table::{Echoes, Scope, Throttle};
use convoy_config::model::rollups::is_rollup;
use convoy_config::model::smtp_patterns::{ModeAction, QueueAction};
use convoy_config::{Config, DomainSettings};
use convoy_message::learning::DOMAIN_LIFETIME;
use convoy_message::signal::Harm;
use convoy_message::{Class, Reason};
use convoy_proto::deferrals::{ExplainReplyRequest, ReplyExplanation};
use convoy_smtp::client::{Failure, Phase, RcptResult, RemoteReply};
use convoy_state::meta::model::Cluster;

use super::attempt::Diagnostic;
use super::judge::route_fault::{Encryption, Route};
use super::judge::{Effect, Facts, Transaction, Verdict, judge};
use super::{evidence, record};

/// One explanation for each request, whose domain and virtual MTA must name a queue. It is empty
/// for a text that is no negative reply.
pub(crate) fn all(
    config: &Config,
    cluster: &Cluster,
    requests: &[ExplainReplyRequest],
) -> Vec<ReplyExplanation> {
    // A reply is judged once for all the queues that have equal settings.
    let mut known: Vec<((&String, _), Arc<DomainSettings>, ReplyExplanation)> = Vec::new();
    let mut explanations = Vec::new();
    for request in requests {
        let ExplainReplyRequest { domain, vmta, reply, echoes, sender, rcpt, tenant, .. } = request;
        let settings = config.queue(domain, vmta);
        let shared = (is_rollup(domain) || config.is_queue_target(domain)).then_some(domain);
        let case = (reply, (echoes, sender, rcpt, request.greeting, shared));
        let mut of_reply = known.iter().rev().take_while(|it| it.0.0 == reply);
        let found = of_reply.find(|it| it.0 == case && it.1 == settings).map(|it| it.2.clone());
        let mut found = found.unwrap_or_else(|| {
            let new = one(config, &settings, request).unwrap_or_default();
            known.push((case, settings, new.clone()));
            new
        });
        let learning = cluster.learning(config.learning.options(tenant), tenant);
        found.suppresses = found.hard_bounce && learning.hard_bounces;
        explanations.push(ReplyExplanation { queue: format!("{domain}/{vmta}"), ..found });
    }
    explanations
}

fn one(
    config: &Config,
    settings: &DomainSettings,
    request: &ExplainReplyRequest,
) -> Option<ReplyExplanation> {
    let ExplainReplyRequest { domain: provider, sender, rcpt, greeting, .. } = request;
    let answer = RemoteReply::from_log(&request.reply).filter(|it| it.code >= 400)?;
    let phase = Phase::Rcpt;
    let result = match answer.closes_service() {
        _ if *greeting => RcptResult::Broken(Failure::Greeting(answer)),
        true => RcptResult::Broken(Failure::ServiceClosed { phase, answer }),
        false => RcptResult::Refused { phase, answer },
    };
    let echoes = Echoes::default().with_addresses(request.echoes.iter().chain([sender, rcpt]));
    let facts = Facts {
        config,
        settings,
        provider,
        mta: "",
        echoes: &echoes,
        is_retry: false,
        disabled_before: None,
        transaction: (!greeting).then(|| transaction(config, settings, provider)),
    };
    let verdict = judge(&result, &facts);
    let (reading, reply) = (verdict.reading, verdict.outcome.reply.clone());
    let table = config.explain_reply(&reply, &echoes);
    let text = format!("{};smtp;{reply}", verdict.outcome.status);
    let stage = verdict.stage().for_recipient(&reply, sender, rcpt, false);
    let diagnostic = Diagnostic { text, stage, echoes };
    let bounces = verdict.outcome.class == Class::Bounced && verdict.is_recorded();
    let is_rejection = bounces && evidence::is_rejection(&verdict);
    let is_shaped = settings.adaptive_shaping.is_some();
    Some(ReplyExplanation {
        cause: reading.cause.name().to_owned(),
        scope: reading.scope_name().to_owned(),
        temporary: reading.is_temporary,
        entry: table.entry.unwrap_or_default(),
        masked: table.masked.unwrap_or_default(),
        pattern: verdict.pattern.as_ref().map(|it| it.text.clone()).unwrap_or_default(),
        actions: actions(&verdict, is_shaped).map(str::to_owned).collect(),
        reply,
        bounces,
        category: record::category(config, &verdict, Some(&diagnostic)).to_owned(),
        hard_bounce: is_rejection
            && evidence::harm(&verdict, &diagnostic) == Some(Harm::HardBounce),
        suppression_lifetime_ms: match is_domain_bounce(&diagnostic.text, stage, &diagnostic.echoes)
        {
            true => DOMAIN_LIFETIME.as_millis() as u64,
            false => 0,
        },
        ..ReplyExplanation::default()
    })
}

fn transaction(config: &Config, settings: &DomainSettings, provider: &str) -> Transaction {
    let is_queued_elsewhere = config.is_queue_target(provider) && !is_rollup(provider);
    let route = Route {
        encryption: Encryption::Active,
        is_smart_host: !settings.smtp_hosts.is_empty() || is_queued_elsewhere,
        is_authenticated: settings.auth.is_some() || settings.oauth.is_some(),
        may_offer_auth: false,
        may_retry_tls: false,
        uses_bdat: false,
    };
    let (has_sent_dot, is_interrupted) = (false, false);
    Transaction { route, has_sent_dot, is_interrupted, is_behind_pix: false, skips_ehlo: false }
}

/// The fate of the recipient, followed by the actions that slow other mail or end that.
fn actions(verdict: &Verdict, is_shaped: bool) -> impl Iterator<Item = &'static str> {
    let actions = verdict.actions();
    let fate = match verdict.reason {
        _ if verdict.effect == Effect::NextHost => "skip-mx",
        Some(Reason::QueueBounced) => "bounce-queue",
        Some(Reason::Pattern) => "bounce-rcpt",
        _ if verdict.outcome.class == Class::Bounced => "bounce",
        _ => "defer",
    };
    let is_replaced = is_shaped && verdict.pattern.as_ref().is_some_and(|it| it.is_left_to_shaping);
    let mode = actions.mode.filter(|_| !is_replaced).map(|mode| match mode {
        ModeAction::Normal => "mode=normal",
        ModeAction::Backoff(_) => "mode=backoff",
    });
    let queue = (actions.course == Some(QueueAction::DeferQueue)).then_some("defer-queue");
    let source = actions.disable_source.map(|_| "disable-source-ip");
    let slowing = verdict.throttle.filter(|_| is_shaped).map(shaping);
    [Some(fate), queue, source, mode, slowing].into_iter().flatten()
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
    use convoy_base::id::DEFAULT_VMTA;

    use super::*;

    const CONFIG: &str = "provider-rules no\n<smtp-pattern-list l>\n reply /mine/ mode=backoff\n\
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
        for (domain, reply, expected) in [
            ("a.example", address, "defer slow-source-address"),
            ("b.example", address, "bounce slow-source-address"),
            ("a.example", sender, "defer slow-sender-domain"),
            ("a.example", &format!("{sender}, mine"), "defer mode=backoff slow-sender-domain"),
            ("a.example", "451 mine", "defer slow-by-evidence"),
            ("a.example", "550 your IP is blocked", "skip-mx disable-source-ip"),
            ("a.example", "550 no such user", "bounce"),
            ("a.example", "550 keep", "defer defer-queue"),
            ("filter.rollup", "550 your IP is blocked", "defer"),
            ("filter.rollup", "550 IP blocked by Filter", "skip-mx disable-source-ip"),
        ] {
            let settings = config.queue(domain, DEFAULT_VMTA);
            let found = one(&config, &settings, &request(domain, reply)).unwrap();
            assert_eq!(found.actions.join(" "), expected, "{domain}: {reply}");
        }
    }

    #[test]
    fn a_line_that_only_changes_the_mode_does_not_make_a_block_bounce() {
        let block = "550 5.7.1 client host [192.0.2.1] blocked using zen.spamhaus.org";
        for (action, reply, bounces) in [
            ("mode=backoff", block, false),
            ("mode=backoff", "550 5.1.1 no such user", true),
            ("mode=backoff,disable-source-ip", block, true),
        ] {
            let text = format!(
                "<smtp-pattern-list l>\n reply /550/ {action}\n</smtp-pattern-list>\n\
                 <domain *>\n smtp-pattern-list l\n</domain>"
            );
            let config = Config::from_text(&text).unwrap();
            let settings = config.queue("a.example", DEFAULT_VMTA);
            let found = one(&config, &settings, &request("a.example", reply)).unwrap();
            assert_eq!(found.bounces, bounces, "{action}: {reply}");
            assert!(found.actions.iter().any(|it| it == "mode=backoff"), "{action}: {reply}");
        }
    }

    fn request(domain: &str, reply: &str) -> ExplainReplyRequest {
        let (domain, vmta, reply) = (domain.into(), DEFAULT_VMTA.into(), reply.into());
        ExplainReplyRequest { domain, vmta, reply, ..ExplainReplyRequest::default() }
    }

    #[test]
    fn one_reply_is_judged_again_for_other_settings_another_envelope_or_a_greeting() {
        let (limit, gone) = ("550 IP frequency limited", "550 <s@x.example>: no such user");
        let requests = [
            request("b.example", limit),
            request("a.example", limit),
            request("c.example", limit),
            request("b.example", gone),
            ExplainReplyRequest { sender: "s@x.example".into(), ..request("b.example", gone) },
            ExplainReplyRequest { greeting: true, ..request("b.example", gone) },
            request("b.example", "250 ok"),
        ];
        let found = all(&Config::from_text(CONFIG).unwrap(), &Cluster::default(), &requests);
        let bounces: Vec<_> = found.iter().map(|it| it.bounces).collect();
        assert_eq!(bounces, [true, false, true, true, true, false, false]);
        let hard: Vec<_> = found.iter().map(|it| it.hard_bounce).collect();
        assert_eq!(hard, [false, false, false, true, false, false, false]);
        assert_eq!(found[2].queue, "c.example/{default}");
    }
}
