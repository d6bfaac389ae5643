//! Finds what lets one tenant harm the others or the operator's network. Performs no I/O.

use convoy_config::Config;
use convoy_config::model::circuit_breakers::{CircuitBreaker, SubjectKind};
use convoy_message::signal::Harm;
use convoy_proto::admin::DoctorFinding;
use convoy_proto::objects::Tenant;
use convoy_proto::wildcard::matches;
use convoy_state::meta::directory::Directory;

use super::findings::Check;

pub(super) fn judge(config: &Config, directory: &Directory) -> Vec<DoctorFinding> {
    let tenants = directory.page::<Tenant>(None, "", directory.count::<Tenant>());
    if tenants.is_empty() {
        return Vec::new();
    }
    let rules = config.circuit_breakers.iter().filter(|rule| stops_dead_lists(rule));
    let is_exempt = |name: &str| {
        rules.clone().all(|rule| rule.exempt_tenants.iter().any(|it| matches(it, name)))
    };
    let exempt = tenants.iter().filter(|it| is_exempt(&it.value.name)).count();
    let breaker = if exempt < tenants.len() {
        let others = if exempt == 0 { String::new() } else { format!("; {exempt} are exempt") };
        Check::Tenants
            .ok(format!("a circuit breaker pauses a tenant with too many hard bounces{others}"))
    } else if rules.clone().next().is_some() {
        Check::Tenants.warning(
            "all tenants are exempt from the circuit breakers for hard bounces",
            "narrow the patterns of `exempt-tenant`",
        )
    } else {
        Check::Tenants.warning(
            "no circuit breaker pauses a tenant that mails dead addresses",
            "add a `<circuit-breaker dead-addresses>` with `applies-to tenant`, \
             `max-hard-bounce-rate 10%` and `min-recipients 500`",
        )
    };
    // A tenant's own setting is the operator's decision, whichever it is.
    let undecided = tenants.iter().filter(|it| it.value.suppress_hard_bounces.is_none()).count();
    let suppression = (undecided > 0 && !config.learning.defaults.hard_bounces).then(|| {
        Check::Tenants.warning(
            format!("the hard bounces of {undecided} tenant(s) are not suppressed"),
            "add `suppress-hard-bounces yes`, or run `mtactl tenant update NAME \
             --suppress-hard-bounces yes`",
        )
    });
    let internal = (!config.esp.restricts_tenant_delivery).then(|| {
        Check::Tenants.warning(
            "tenants can have mail delivered to loopback and private addresses",
            "add `restrict-tenant-delivery yes`",
        )
    });
    std::iter::once(breaker).chain(suppression).chain(internal).collect()
}

/// A rule for jobs does not suffice, because a tenant chooses its jobs' names.
fn stops_dead_lists(rule: &CircuitBreaker) -> bool {
    rule.subject == SubjectKind::Tenant
        && rule.pauses
        && rule.limits.iter().any(|(harm, _)| *harm == Harm::HardBounce)
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::DoctorStatus;

    use super::*;

    #[test]
    fn tenants_need_a_breaker_that_pauses_them_suppression_and_restricted_delivery() {
        let directory = Directory::default();
        assert!(judge(&Config::from_text("").unwrap(), &directory).is_empty());
        let rule = |lines: &str| {
            format!("<circuit-breaker b>\nmax-hard-bounce-rate 10%\n{lines}</circuit-breaker>\n")
        };
        for (text, suppress_hard_bounces, warnings) in [
            (String::new(), None, 2),
            (rule(""), Some(true), 1),
            (rule("applies-to tenant\ntrip-action notify\n"), Some(true), 1),
            (rule("applies-to tenant\nexempt-tenant *\n"), Some(true), 1),
            (rule("applies-to tenant\nexempt-tenant other\n"), Some(true), 0),
            (rule("applies-to tenant\n"), None, 1),
            (rule("applies-to tenant\n"), Some(false), 0),
            (rule("applies-to tenant\n") + "suppress-hard-bounces yes\n", None, 0),
        ] {
            let acme = Tenant { name: "acme".into(), suppress_hard_bounces, ..Tenant::default() };
            directory.insert(acme, "");
            for (line, more) in [("restrict-tenant-delivery yes\n", 0), ("", 1)] {
                let config = Config::from_text(&format!("{line}{text}")).unwrap();
                let found = judge(&config, &directory);
                let count = found.iter().filter(|it| it.status() == DoctorStatus::Warning).count();
                assert_eq!(count, warnings + more, "{line}{text}");
            }
        }
    }
}
