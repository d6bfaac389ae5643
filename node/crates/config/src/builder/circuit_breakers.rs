//! Builds the rules of `<circuit-breaker>`.

use std::ops::RangeInclusive;
use std::time::Duration;

use convoy_message::address::Address;
use convoy_message::signal::Harm;

use super::{
    Checked, Diagnostic, Diagnostics, Scope, Setting, Settings, View, merged, sections, view,
};
use crate::model::circuit_breakers::{CircuitBreaker, Share, SubjectKind};

/// Every result is counted once for each rule, and each rule has its own counters.
const MAX_RULES: usize = 20;
const MAX_NAME_BYTES: usize = 64;
const WINDOWS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(7 * 86_400);
const LIMITS: [(&str, Harm); 3] = [
    ("max-hard-bounce-rate", Harm::HardBounce),
    ("max-block-rate", Harm::Block),
    ("max-complaint-rate", Harm::Complaint),
];
const DEFERRALS: &str = "max-deferral-rate";

/// The name of the built-in rule, which pauses a tenant that mails a list of dead addresses.
const BUILT_IN: &str = "dead-addresses";

/// The rules that have a limit, in file order. The built-in one follows, unless a section has its
/// name or its job.
pub(super) fn rules(root: &Checked, diagnostics: &mut Diagnostics) -> Vec<CircuitBreaker> {
    let all = merged(root, Scope::CircuitBreaker);
    if let Some((section, _)) = all.get(MAX_RULES) {
        let message = format!("there can be at most {MAX_RULES} circuit breakers");
        diagnostics.push(Diagnostic::error(&section.argument, message));
    }
    let has_feedback = sections(root, Scope::FeedbackLoopProcessor).next().is_some();
    let mut rules = Vec::new();
    for (section, settings) in &all {
        let own = view(Scope::CircuitBreaker, settings);
        if let Some(setting) = own.last("max-complaint-rate").filter(|_| !has_feedback) {
            let message = "max-complaint-rate has no effect without a <feedback-loop-processor>";
            diagnostics.push(Diagnostic::warning(&setting.keyword, message));
        }
        check(section, &own, diagnostics);
        rules.push(rule(section.name.clone(), &own, diagnostics));
    }
    let replaces = |rule: &CircuitBreaker| {
        let counts_bounces = rule.limits.iter().any(|(harm, _)| *harm == Harm::HardBounce);
        rule.name == BUILT_IN || rule.subject == SubjectKind::Tenant && counts_bounces
    };
    if !rules.iter().any(replaces) {
        let defaults = Settings::default();
        let own = view(Scope::CircuitBreaker, &defaults);
        rules.push(CircuitBreaker {
            subject: SubjectKind::Tenant,
            limits: vec![(Harm::HardBounce, Share::of(10, 100))],
            min_recipients: 500,
            ..rule(BUILT_IN.to_owned(), &own, diagnostics)
        });
    }
    rules.retain(|rule| !rule.limits.is_empty() || rule.max_deferrals.is_some());
    rules
}

fn rule(name: String, own: &View<'_>, diagnostics: &mut Diagnostics) -> CircuitBreaker {
    let mut share = |directive: &str| {
        let setting = own.last(directive)?;
        let share = setting.text(0).unwrap_or_default().parse::<Share>();
        diagnostics.keep(share.map_err(|why| Diagnostic::error(setting.at(0), why)))
    };
    let exempt_job = |setting: &Setting| {
        // An omitted tenant means any, and `""` means none.
        let tenant = if setting.values.len() > 1 { setting.text(1) } else { Some("*") };
        (setting.text(0).unwrap_or_default().to_owned(), tenant.unwrap_or_default().to_owned())
    };
    CircuitBreaker {
        name,
        subject: if is_for_tenants(own) { SubjectKind::Tenant } else { SubjectKind::Job },
        limits: LIMITS.into_iter().filter_map(|(name, harm)| Some((harm, share(name)?))).collect(),
        max_deferrals: share(DEFERRALS),
        window: own.time("window"),
        min_recipients: own.number("min-recipients"),
        pauses: own.text("trip-action").as_deref() == Some("pause"),
        notify: own.list("trip-notify"),
        exempt_jobs: own.all("exempt-job").iter().map(exempt_job).collect(),
        exempt_tenants: own.texts("exempt-tenant"),
    }
}

fn is_for_tenants(own: &View<'_>) -> bool {
    own.text("applies-to").as_deref() == Some("tenant")
}

fn check(section: &Checked, own: &View<'_>, diagnostics: &mut Diagnostics) {
    // The name appears in the subject of the notification.
    let is_plain = |c: u8| c.is_ascii_alphanumeric() || b"-_.".contains(&c);
    if !(1..=MAX_NAME_BYTES).contains(&section.name.len()) || !section.name.bytes().all(is_plain) {
        let message = format!(
            "the name of a circuit breaker has up to {MAX_NAME_BYTES} ASCII letters, digits, \
             hyphens, underscores and dots"
        );
        diagnostics.push(Diagnostic::error(&section.argument, message));
    }
    let mut limits = LIMITS.into_iter().map(|(directive, _)| directive).chain([DEFERRALS]);
    if section.name != BUILT_IN && limits.all(|directive| own.last(directive).is_none()) {
        let message = format!("<circuit-breaker {}> has no effect without a limit", section.name);
        let help =
            "add max-hard-bounce-rate, max-block-rate, max-complaint-rate or max-deferral-rate";
        diagnostics.push(Diagnostic::warning(&section.argument, message).with_help(help));
    }
    if let Some(setting) = own.last("window").filter(|_| !WINDOWS.contains(&own.time("window"))) {
        diagnostics.push(Diagnostic::error(setting.at(0), "a window is from 10s to 7d"));
    }
    if let Some(setting) = own.last("exempt-job").filter(|_| is_for_tenants(own)) {
        let message = "exempt-job has no effect with applies-to tenant";
        diagnostics.push(Diagnostic::warning(&setting.keyword, message));
    }
    let Some(setting) = own.last("trip-notify") else { return };
    for to in own.list("trip-notify") {
        let full = if to.contains('@') { to.clone() } else { format!("{to}@host.example") };
        if Address::parse(&full).is_err() {
            let message = format!("`{to}` is not a mail address");
            diagnostics.push(Diagnostic::error(&setting.item(&to), message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn section(name: &str, lines: &str) -> String {
        format!("<circuit-breaker {name}>\n{lines}\n</circuit-breaker>\n")
    }

    #[test]
    fn a_rule_has_defaults_and_merges_with_sections_of_its_name() {
        let text = section("lists", "max-hard-bounce-rate 5 % # too many\nexempt-job a-*")
            + &section("idle", "window 1d")
            + &section("lists", "exempt-job \"b c\" acme\nexempt-job d \"\"\ntrip-notify ops");
        let exempt_jobs = [("a-*", "*"), ("b c", "acme"), ("d", "")];
        let expected = CircuitBreaker {
            name: "lists".into(),
            subject: SubjectKind::Job,
            limits: vec![(Harm::HardBounce, "5%".parse().unwrap())],
            max_deferrals: None,
            window: Duration::from_secs(3600),
            min_recipients: 1000,
            pauses: true,
            notify: vec!["ops".into()],
            exempt_jobs: exempt_jobs.map(|(job, tenant)| (job.into(), tenant.into())).into(),
            exempt_tenants: Vec::new(),
        };
        let rules = |text: &str| Config::from_text(text).unwrap().circuit_breakers;
        assert_eq!(rules(&(text + &section(BUILT_IN, ""))), [expected]);
        assert_eq!(rules("")[0].limits, [(Harm::HardBounce, "10%".parse().unwrap())]);
        let own = rules(&section("own", "applies-to tenant\nmax-hard-bounce-rate 30%"));
        assert_eq!(Vec::from_iter(own.iter().map(|it| &*it.name)), ["own"]);
    }

    #[test]
    fn mistakes_are_errors_that_say_what_is_expected() {
        let many = (0..=MAX_RULES).map(|n| section(&format!("r{n}"), "max-block-rate 1%"));
        for (text, expected) in [
            (section("a", "max-block-rate 0.05"), "such as 5%"),
            (section("a", "max-deferral-rate 100%"), "such as 5%"),
            (section("a", "window 8d"), "10s to 7d"),
            (section("a", "trip-notify ops@example.com, no one@"), "not a mail address"),
            (section("a/b", "max-block-rate 1%"), "ASCII letters"),
            (many.collect(), "at most 20"),
        ] {
            let error = format!("{:?}", Config::from_text(&text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
