//! Finds the settings under which mail waits longer for healthy receivers than with those of
//! `mtad init`. Performs no I/O.

use std::time::Duration;

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::Config;
use convoy_config::settings::{DeliveryType, Rate};
use convoy_proto::admin::DoctorFinding;

use super::findings::Check;
use super::reply_patterns::ANY_RECEIVER;

/// A longer `connect-timeout` keeps mail from a backup MX host for longer than Postfix does.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The rate of connections that the providers files up to release 0.5.0 allow each provider.
const OLD_CONNECT_RATE: Rate = Rate { events: 100, period: Duration::from_secs(60) };

pub(super) fn judge(config: &Config) -> Vec<DoctorFinding> {
    let vmtas = config.vmtas.keys().map(String::as_str).chain([DEFAULT_VMTA]);
    let lacking = vmtas.map(|vmta| (vmta, lacking_lines(config, vmta)));
    let slow = lacking.filter(|(_, lines)| !lines.is_empty()).min().map(|(vmta, lines)| {
        let detail = format!(
            "mail waits longer than needed for receivers that greylist, throttle or have a silent \
             host, for example in the virtual MTA {vmta}"
        );
        Check::Delays.warning(detail, format!("set `{}` in <domain *>", lines.join("`, `")))
    });
    let provider = "microsoft365.rollup";
    let is_old = config.rollups.named(provider).is_some()
        && config.queue(provider, DEFAULT_VMTA).max_connect_rate == Some(OLD_CONNECT_RATE);
    let old = is_old.then(|| {
        Check::Delays.warning(
            "the providers file is from an earlier release: its `max-connect-rate 100/m` holds all \
             of Microsoft 365 to about 100 messages a minute",
            "replace the file `providers` with this release's; see docs/how-to/upgrade.md",
        )
    });
    slow.into_iter().chain(old).collect()
}

/// Mail that leaves through a smart host does not meet the receivers.
fn lacking_lines(config: &Config, vmta: &str) -> Vec<&'static str> {
    let settings = config.queue(ANY_RECEIVER, vmta);
    if settings.delivery_type != DeliveryType::Smtp || !settings.smtp_hosts.is_empty() {
        return Vec::new();
    }
    let lines = [
        (settings.connect_timeout > CONNECT_TIMEOUT_MAX, "connect-timeout 20s"),
        (settings.adaptive_shaping.is_none(), "adaptive-shaping yes"),
        (settings.retry_after_greylisting.is_empty(), "retry-after-greylisting 3s,1m,5m"),
        (settings.retry_after_throttling.is_empty(), "retry-after-throttling 30s,1m,2m,5m"),
    ];
    lines.into_iter().filter_map(|(is_lacking, line)| is_lacking.then_some(line)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROVIDERS: &str = include_str!("../../../../../../deploy/sample/providers");
    const INIT: &str = include_str!("../../../../../src/init/domains.conf");

    fn fixes(text: &str) -> Vec<String> {
        judge(&Config::from_text(text).unwrap()).into_iter().map(|it| it.fix).collect()
    }

    #[test]
    fn the_advice_is_what_init_writes_and_following_it_ends_the_warning() {
        let [fix] = &fixes("")[..] else { panic!("{:?}", fixes("")) };
        let lines = Vec::from_iter(fix.split('`').skip(1).step_by(2));
        assert!(lines.len() == 4 && lines.iter().all(|line| INIT.contains(line)), "{fix}");
        assert!(fixes(&format!("<domain *>\n{}\n</domain>\n", lines.join("\n"))).is_empty());
        assert!(fixes("<domain *>\nsmtp-hosts relay.example\n</domain>\n").is_empty());
    }

    #[test]
    fn an_old_providers_file_is_named() {
        assert!(fixes(&format!("{PROVIDERS}{INIT}")).is_empty());
        let old = PROVIDERS.replace("max-connect-rate unlimited", "max-connect-rate 100/m");
        let found = fixes(&format!("{old}{INIT}"));
        assert!(matches!(&found[..], [fix] if fix.contains("providers")), "{found:?}");
    }
}
