//! What an operator should do about each cause of a refusal.

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::model::reply_table::{Cause, Reading, Scope};
use convoy_proto::admin::{Advice, AdviceKind, AdviceStep, QueueMode, QueueRow};
use convoy_proto::suggestion::mtactl;

/// The advice for a reading in a queue, without the parts that come from the reply.
pub(super) fn for_reading(config: &Config, reading: Reading, row: &QueueRow) -> Advice {
    let kind = super::kind::of(reading);
    let Ok(queue) = row.name.parse::<QueueName>();
    let avoid_retry = avoids_retry(kind);
    let is_shaped = config.queue(&queue.domain, &queue.vmta).adaptive_shaping.is_some();
    let mut steps = steps(kind, reading, &queue, is_shaped);
    if avoid_retry && row.mode() == QueueMode::Backoff && row.mode_until_ms == 0 {
        steps.push(step("back-off mode has no end here; set backoff-to-normal-after", ""));
    }
    let summary = special_summary(reading).unwrap_or(summary(kind)).to_owned();
    Advice { kind: kind.into(), summary, steps, avoid_retry, ..Advice::default() }
}

/// Whether an early retry is useless or harmful.
pub(super) fn avoids_retry(kind: AdviceKind) -> bool {
    kind > AdviceKind::Mailbox
}

/// The summary for a reading that is narrower than its kind of advice.
const fn special_summary(reading: Reading) -> Option<&'static str> {
    Some(match (reading.cause, reading.scope) {
        (Cause::MessagesPerConnection, _) => {
            "Send fewer messages on each connection. The provider closes a connection after a \
             number of messages. This says nothing about your rate or your reputation."
        }
        (Cause::Rate | Cause::Reputation, Some(Scope::RecipientDomain)) => {
            "Wait. The provider limits the mail for one recipient domain. Mail for its other \
             domains is not affected, and another source address does not help."
        }
        (Cause::Blocked | Cause::Listed, Some(Scope::RecipientDomain)) => {
            "Ask the recipient's organisation to lift its block. Its own list has the source \
             address, so retrying does not help. The provider's other domains are not affected."
        }
        _ => return None,
    })
}

const fn summary(kind: AdviceKind) -> &'static str {
    match kind {
        AdviceKind::Unknown => "",
        AdviceKind::Mailbox => {
            "Wait. The recipient's mailbox or server is full or receives too much mail. This says \
             nothing about your reputation, and the mail is retried automatically."
        }
        AdviceKind::Greylisting => {
            "Wait. The server greylists unknown senders and accepts a later attempt, which is made \
             automatically. An earlier attempt would be deferred again."
        }
        AdviceKind::Content => {
            "Fix the message. The provider objects to its format, text, links or attachments, or \
             takes it for spam. Sending it again unchanged harms your reputation."
        }
        AdviceKind::Connections => {
            "Wait, and use fewer connections. The provider limits concurrent connections, and \
             counts further attempts against you."
        }
        AdviceKind::Rate => {
            "Wait. The provider limits your mail because of its volume or your reputation. Sending \
             sooner or faster prolongs the limit, and moving the mail spreads it to other addresses."
        }
        AdviceKind::DomainReputation => {
            "Wait, and send less. The provider distrusts a domain or a mailing, so another source \
             address does not help, and retrying prolongs the limit."
        }
        AdviceKind::Tls => "Use TLS. The provider refuses mail that is sent in plaintext.",
        AdviceKind::Authentication => {
            "Fix authentication. The provider cannot verify the sender by SPF, DKIM, DMARC or the \
             DNS of its domain. Until that is fixed, every attempt fails in the same way."
        }
        AdviceKind::ReverseDns => {
            "Fix reverse DNS. The source address needs a PTR record whose name resolves back to the \
             address. Until it has one, every attempt fails in the same way."
        }
        AdviceKind::DomainListed => {
            "Request delisting of the domain. A domain in the sender, the EHLO name or a link is on \
             a blocklist, so retrying does not help."
        }
        AdviceKind::AddressBlocked => {
            "Request delisting. The provider or a blocklist blocks the source address, so retrying \
             does not help. Stop the mail that caused the block first, or the address is blocked \
             again."
        }
    }
}

fn step(text: &str, command: &str) -> AdviceStep {
    AdviceStep { text: text.to_owned(), command: command.to_owned() }
}

fn steps(
    kind: AdviceKind,
    reading: Reading,
    queue: &QueueName,
    is_shaped: bool,
) -> Vec<AdviceStep> {
    let vmta = &queue.vmta;
    let preflight = |text| step(text, &mtactl("preflight MESSAGE.eml --vmta %", &[vmta]));
    let lower = |directive| match is_shaped {
        true => step(
            "see how adaptive shaping has reacted",
            &format!("mtactl show shaping {} --history", queue.domain),
        ),
        false => {
            step(&format!("if this recurs, lower {directive}"), &mtactl("show limits %", &[queue]))
        }
    };
    let find_job = || step("find the job that causes it, and pause it", "mtactl show jobs");
    let check_rules = || preflight("check that the mail meets the rules for bulk senders");
    let find_sender =
        || step("find the sender and the job", &format!("mtactl show deferrals {}", queue.domain));
    let is_one_domain = reading.scope == Some(Scope::RecipientDomain);
    match kind {
        AdviceKind::Unknown | AdviceKind::Mailbox | AdviceKind::Greylisting => Vec::new(),
        AdviceKind::AddressBlocked if is_one_domain => Vec::new(),
        AdviceKind::Rate if is_one_domain => vec![lower("max-msg-rate")],
        AdviceKind::Connections if reading.cause == Cause::MessagesPerConnection => {
            vec![lower("max-msg-per-connection")]
        }
        AdviceKind::DomainReputation if is_shaped && reading.throttling().is_some() => {
            vec![find_sender(), check_rules(), lower("max-msg-rate")]
        }
        AdviceKind::Content => vec![find_job(), check_rules()],
        AdviceKind::Connections => vec![lower("max-smtp-out")],
        AdviceKind::Rate => vec![check_rules(), lower("max-msg-rate")],
        AdviceKind::DomainReputation => vec![find_sender(), check_rules()],
        AdviceKind::Tls => vec![step(
            "set use-starttls yes, or find out why TLS fails",
            &format!("mtactl show tls {}", queue.domain),
        )],
        AdviceKind::Authentication => vec![preflight("find the record or directive to change")],
        AdviceKind::ReverseDns => vec![step(
            "find the address whose records are wrong",
            &mtactl("check sources %", &[vmta]),
        )],
        AdviceKind::DomainListed => {
            vec![find_job(), step("ask the operator of the list to remove the domain", "")]
        }
        AdviceKind::AddressBlocked => vec![
            step(
                "look the address up, and ask the provider or the list to remove it",
                &mtactl("check sources % --blocklist zen.spamhaus.org", &[vmta]),
            ),
            step(
                "meanwhile, reroute only mail that did not cause the block",
                &mtactl("reroute --queue % --job JOB --to VMTA", &[queue]),
            ),
        ],
    }
}
