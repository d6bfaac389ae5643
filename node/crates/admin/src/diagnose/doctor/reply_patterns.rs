//! Checks of `doctor` for the handling of replies. They find harmful patterns that were copied from
//! an earlier providers file, and virtual MTAs whose mail bounces on a rate limit or a block.

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::Config;
use convoy_config::model::smtp_patterns::REPLACE_PROVIDERS_FILE;
use convoy_config::settings::DeliveryType;
use convoy_proto::admin::DoctorFinding;

use super::findings::Check;

/// A domain that only `<domain *>` applies to.
pub(super) const ANY_RECEIVER: &str = "receiver.invalid";

const DEFER_LIMITS_AND_BLOCKS: &str = "include the current providers file, and set \
    `smtp-pattern-list providers`, `bounce-upon-5xx-greeting no`, `backoff-max-smtp-out 2`, \
    `backoff-max-msg-rate 60/m`, `backoff-retry-after 10m`, `backoff-to-normal-after 10m` and \
    `reenable-source-ip-after 30m` in <domain *>; to keep a list of your own there, copy the cause \
    lines into it";

pub(super) fn judge(config: &Config) -> Vec<DoctorFinding> {
    let harms = config.reply_patterns.values().flat_map(|list| list.harms());
    let harms = harms.map(|harm| Check::ReplyPatterns.warning(harm, REPLACE_PROVIDERS_FILE));
    harms.chain(needless_bounces(config)).collect()
}

/// Mail that leaves through a smart host does not meet the receivers.
fn needless_bounces(config: &Config) -> Option<DoctorFinding> {
    let bounces = |vmta: &&str| {
        let settings = config.queue(ANY_RECEIVER, vmta);
        settings.delivery_type == DeliveryType::Smtp
            && settings.smtp_hosts.is_empty()
            && !config.defers_limits_and_blocks(&settings)
    };
    let vmtas = config.vmtas.keys().map(String::as_str).chain([DEFAULT_VMTA]);
    let example = vmtas.filter(bounces).min()?;
    let detail = format!(
        "mail can bounce when a receiver without settings of its own limits or blocks the source \
         address with a 5xx reply, for example in the virtual MTA {example}"
    );
    Some(Check::ReplyPatterns.warning(detail, DEFER_LIMITS_AND_BLOCKS))
}

/// Finds that a cluster of this many `nodes` leaves mail with a node whose address is refused.
pub(super) fn judge_cluster(config: &Config, nodes: usize) -> Option<DoctorFinding> {
    (nodes > 1 && !config.retries_from_other_node).then(|| {
        Check::ReplyPatterns.warning(
            "mail can bounce when the address of only one node is refused",
            "add `retry-from-other-node yes`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_pattern_is_named_and_the_operators_own_is_not() {
        let list = "<smtp-pattern-list l>\n reply /^5\\d\\d .*\\bBL\\d{6}\\b/ disable-source-ip\n\
            reply /BL\\d+/ disable-source-ip\n</smtp-pattern-list>\n";
        let found = judge(&Config::from_text(list).unwrap());
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].check == "reply-patterns" && found[0].detail.contains(r"BL\d{6}"));
    }

    #[test]
    fn following_the_advice_ends_the_warning_about_limits_and_blocks() {
        let providers = include_str!("../../../../../../deploy/sample/providers");
        let advice = Vec::from_iter(DEFER_LIMITS_AND_BLOCKS.split('`').skip(1).step_by(2));
        let advice = advice.join("\n");
        for (lines, warnings) in [
            ("", 1),
            ("smtp-pattern-list providers", 1),
            ("adaptive-shaping yes\nbounce-upon-5xx-greeting no", 1),
            ("smtp-hosts relay.example", 0),
            (advice.as_str(), 0),
        ] {
            let text = format!("{providers}<domain *>\n{lines}\n</domain>\n");
            assert_eq!(judge(&Config::from_text(&text).unwrap()).len(), warnings, "{lines}");
        }
    }

    #[test]
    fn only_a_cluster_is_told_to_retry_from_another_node() {
        for (text, nodes, warns) in
            [("", 1, false), ("", 3, true), ("retry-from-other-node yes\n", 3, false)]
        {
            assert_eq!(judge_cluster(&Config::from_text(text).unwrap(), nodes).is_some(), warns);
        }
    }
}
