//! Credentials that may reach other hosts than those they are meant for, because a queue inherits
//! them or does not verify certificates.

use convoy_base::id::DEFAULT_VMTA;

use super::samples::{ANY_DOMAIN, MAX_COMBINED_SECTIONS, sample_domains, sample_vmtas};
use crate::checker::Setting;
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::resolve::layers::View;
use crate::settings::Config;
use crate::validate::conflicts::{Verdicts, is_on, report, warning};

/// The directives that make a queue present a secret. The first takes precedence.
const SECRETS: [&str; 2] = ["auth-oauth-token-url", "auth-password"];
const ROUTE: &str = "smtp-hosts";
const CA_FILE: &str = "smtp-tls-ca-file";
const INPUTS: [&str; 6] = [SECRETS[0], SECRETS[1], ROUTE, CA_FILE, "type", "queue-to"];

pub(super) fn check(config: &Config, diagnostics: &mut Diagnostics) {
    let levels = &config.rules.domains;
    if !SECRETS.iter().any(|name| levels.has(name)) {
        return;
    }
    let general = sample_domains(levels.global.patterns_that_set(&INPUTS));
    let mut vmtas = sample_vmtas(config, &INPUTS);
    vmtas.sort_by_key(|(vmta, _)| *vmta != DEFAULT_VMTA);
    let (mut verdicts, mut unverified, mut read) = (Verdicts::default(), Verdicts::default(), 0);
    for (vmta, patterns) in vmtas {
        let own = sample_domains(patterns.into_iter());
        let inherited: &[String] = if read <= MAX_COMBINED_SECTIONS { &general } else { &[] };
        let ordinary = levels.view(ANY_DOMAIN, vmta);
        for domain in own.iter().chain(inherited) {
            let queue = levels.view(domain, vmta);
            read += queue.depth();
            let has_mail = config.queue_domain(domain, vmta) == *domain
                || config.rules.queue_targets.contains(domain);
            let Some(line) = secret(&queue).filter(|_| has_mail) else { continue };
            if queue.path(CA_FILE).is_none() {
                unverified.is_broadly_defeated(line, || explain_unverified(line, &queue));
            }
            if leaks(line, &queue, &ordinary) {
                verdicts.is_broadly_defeated(line, || explain(line, &queue, domain, vmta));
            }
        }
    }
    report(verdicts.into_warnings(), diagnostics);
    report(unverified.into_warnings(), diagnostics);
}

/// The line of the secret that `queue` presents.
fn secret<'a>(queue: &View<'a>) -> Option<&'a Setting> {
    if queue.text("type").is_some_and(|kind| kind != "smtp") {
        return None;
    }
    SECRETS.iter().filter_map(|name| queue.last(name)).find(|line| is_on(line))
}

/// Whether `queue` presents the secret to hosts for which it was not set. `ordinary` has the
/// settings of the domains without a section of their own.
fn leaks(line: &Setting, queue: &View<'_>, ordinary: &View<'_>) -> bool {
    let (name, route) = (line.row.name, queue.text(ROUTE));
    let is_other = |meant: Option<String>| meant.is_some() && meant != route;
    let is_for_all =
        ordinary.last(name).is_some_and(|it| it.keyword.position() == line.keyword.position());
    is_other(queue.starting_at(queue.rank(name)).text(ROUTE))
        || (is_for_all && (route.is_none() || is_other(ordinary.text(ROUTE))))
}

fn explain_unverified(line: &Setting, queue: &View<'_>) -> Diagnostic {
    let route = queue.text(ROUTE);
    let (name, hosts) = (line.row.name, route.as_deref().unwrap_or("the MX hosts"));
    let message =
        format!("the credentials of {name} are sent to {hosts}, whose certificate is not verified");
    let help = "add smtp-tls-ca-file, for example with /etc/ssl/certs/ca-certificates.crt";
    warning(&line.keyword, message, help)
}

fn explain(line: &Setting, queue: &View<'_>, domain: &str, vmta: &str) -> Diagnostic {
    let route = queue.text(ROUTE);
    let hosts = route.as_deref().unwrap_or("the MX hosts");
    let whose = if domain == ANY_DOMAIN { "any domain" } else { domain };
    let message = format!(
        "the credentials of {} are sent to {hosts} for {whose} in virtual MTA {vmta}",
        line.row.name
    );
    let help = "set credentials and smtp-hosts only in <domain {relay}>, and route mail there with \
                queue-to {relay}; or give each other route its own credentials, or clear them \
                with \"\"";
    warning(&line.keyword, message, help)
}
