//! Checks the SPF, DKIM and DMARC records of the sender domains.

use std::collections::{BTreeMap, BTreeSet};

use convoy_config::Config;
use convoy_config::settings::Sign;
use convoy_dns::DnsError;
use convoy_mailauth::auth_results::Verdict;
use convoy_mailauth::dkim::{published_problems, record};
use convoy_mailauth::spf::SpfInput;
use convoy_message::address::ReversePath;
use convoy_proto::admin::{DoctorFinding, DoctorStatus};
use convoy_proto::objects::{DkimKey, DkimKeyState};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};

use super::call::{Call, DOMAINS_MAX, domain};
use super::findings::Check;
use super::outbound::Source;
use super::spf::{of_host_names, of_other_senders};
use crate::diagnose::check_sources::CONCURRENT_LOOKUPS;
use crate::diagnose::preflight::findings::{RETRY_DNS, SpfTerm, publish_txt};
use crate::diagnose::preflight::{dmarc, sources};
use crate::diagnose::{dkim, spf};
use crate::objects::commit;
use crate::objects::signing_keys::verify::signs_reports;

/// Maximum number of keys that are checked per domain.
const KEYS_MAX: usize = 20;
/// Maximum number of replicated keys that are read to find their domains.
const KEYS_READ_MAX: usize = 10_000;

/// A domain that the node sends mail for.
pub(super) struct Domain {
    name: String,
    /// Whether it is known to be the domain of envelope senders, to which SPF applies.
    is_envelope: bool,
}

/// The domains to check, and the findings on that selection.
pub(super) fn select(call: &Call<'_>) -> (Vec<Domain>, Vec<DoctorFinding>) {
    let postmaster = call.config.server.postmaster.iter();
    let postmaster = postmaster.filter_map(|text| domain(text.rsplit_once('@')?.1).ok());
    let (named, mut others): (BTreeSet<_>, _) = match call.domains.is_empty() {
        true => (postmaster.take(1).collect(), signing_domains(call)),
        false => (call.domains.iter().cloned().collect(), BTreeSet::new()),
    };
    others.retain(|name| !named.contains(name));
    let named = named.into_iter().map(|name| Domain { name, is_envelope: true });
    let others = others.into_iter().map(|name| Domain { name, is_envelope: false });
    let mut domains: Vec<_> = named.chain(others).collect();
    let finding = match domains.len() {
        0 => Some(Check::Dkim.warning(
            "neither postmaster nor a DKIM key names a sender domain, so none was checked",
            "add a `domain-key`, or name the domains with --domain",
        )),
        1..=DOMAINS_MAX => None,
        _ => Some(Check::Dkim.not_checked(
            format!("only the first {DOMAINS_MAX} sender domains were checked"),
            "check the others with --domain",
        )),
    };
    domains.truncate(DOMAINS_MAX);
    (domains, Vec::from_iter(finding))
}

/// The domains that the keys of the checked virtual MTAs, and the replicated keys, name.
fn signing_domains(Call { ports, config, vmtas, .. }: &Call<'_>) -> BTreeSet<String> {
    let patterns: BTreeSet<_> = config.domain_keys.all().map(|key| key.domains.as_str()).collect();
    let names = patterns.into_iter().map(|pattern| pattern.trim_start_matches("[*.]"));
    let has_key = |name: &String| {
        distinct(config, vmtas, name).any(|vmta| !config.domain_keys.fitting(vmta, name).is_empty())
    };
    let configured = names.filter_map(|name| domain(name).ok()).filter(has_key);
    let replicated = commit::directory(ports).page::<DkimKey>(None, "", KEYS_READ_MAX);
    let replicated = replicated.iter().filter(|key| key.value.state() != DkimKeyState::Retired);
    let replicated = replicated.map(|key| key.value.domain.clone());
    configured.take(DOMAINS_MAX + 1).chain(replicated).collect()
}

/// Those of the sorted `vmtas` that have their own key for a domain, and one of the others, which
/// all have the same keys for it.
fn distinct<'a>(
    config: &'a Config,
    vmtas: &'a [String],
    domain: &str,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let owners = config.domain_keys.owners(domain);
    let other = vmtas.iter().find(|vmta| !owners.contains(vmta));
    owners.into_iter().filter(|vmta| vmtas.binary_search(vmta).is_ok()).chain(other)
}

pub(super) async fn check_spf(
    call: &Call<'_>,
    domains: &[Domain],
    sources: &[Source],
) -> Vec<DoctorFinding> {
    let checks: Vec<_> = domains.iter().map(|domain| spf_of(call, domain, sources)).collect();
    let names: BTreeSet<_> =
        domains.iter().filter(|it| it.is_envelope).map(|it| it.name.as_str()).collect();
    let (of_domains, of_hosts) = tokio::join!(
        stream::iter(checks).buffered(CONCURRENT_LOOKUPS).concat(),
        Box::pin(of_host_names(&*call.dns, sources, &names))
    );
    [of_domains, of_hosts].concat()
}

async fn spf_of(call: &Call<'_>, domain: &Domain, all: &[Source]) -> Vec<DoctorFinding> {
    let name = &domain.name;
    let Ok(sender) = ReversePath::parse(&format!("postmaster@{name}")) else {
        return vec![Check::Spf.not_checked(format!("{name} is too long"), "check the name")];
    };
    let (mut findings, mut allowed) = (Vec::new(), BTreeSet::new());
    for source in all {
        // Any address shows whether there is a usable record.
        let (helo, address, term) = match source {
            Source::Known { helo, address } => (helo, *address, SpfTerm::Address(*address).text()),
            Source::Unknown { helo, .. } => (helo, [0; 4].into(), format!("a:{helo}")),
            Source::Relayed => (name, [0; 4].into(), SpfTerm::SmartHost.text()),
        };
        let (result, _) =
            spf::evaluate_logged(&*call.dns, SpfInput::new(address, helo, &sender)).await;
        let judged = || sources::spf_finding(address, helo, name, &result, false);
        findings.push(match (result.verdict, source) {
            (Verdict::None, _) => DoctorFinding {
                spf_domain: name.clone(),
                spf_terms: vec![term],
                ..Check::Spf.of_preflight("", judged())
            },
            (Verdict::TempError | Verdict::PermError, _) => Check::Spf.of_preflight("", judged()),
            (Verdict::Pass, Source::Known { .. }) => {
                allowed.insert(address);
                continue;
            }
            (_, Source::Known { .. }) => Check::Spf.of_preflight(&format!("{address}: "), judged()),
            (_, Source::Unknown { .. }) => Check::Spf.not_checked(
                format!("{name} has an SPF record, but the public address of {helo} is not known"),
                "resolve the host-name finding",
            ),
            (_, Source::Relayed) => Check::Spf.warning(
                format!("{name} has an SPF record, but the smart host's addresses are not known"),
                format!("`mtactl check spf ADDRESS HELO postmaster@{name}` checks one of them"),
            ),
        });
    }
    if let Some(too_open) = Box::pin(of_other_senders(&*call.dns, name)).await {
        allowed.retain(|_| too_open.status() != DoctorStatus::Error);
        findings.push(too_open);
    }
    let failures = findings.iter_mut().filter(|one| one.status() == DoctorStatus::Error);
    for failure in failures.filter(|_| !domain.is_envelope) {
        failure.set_status(DoctorStatus::Warning);
        failure.detail += ", which matters if envelope senders use that domain";
    }
    let allowed = allowed.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if !allowed.is_empty() {
        findings.push(Check::Spf.ok(format!("the SPF record of {name} allows {allowed}")));
    }
    findings
}

/// Also returns the names of the DKIM records whose lookups were answered.
pub(super) async fn check_dkim_and_dmarc(
    call: &Call<'_>,
    domains: &[Domain],
) -> (Vec<String>, Vec<DoctorFinding>) {
    let checks: Vec<_> = domains.iter().map(|domain| dkim_and_dmarc(call, &domain.name)).collect();
    let (names, findings): (Vec<_>, Vec<_>) =
        stream::iter(checks).buffered(CONCURRENT_LOOKUPS).unzip().await;
    (names.concat(), findings.concat())
}

async fn dkim_and_dmarc(call: &Call<'_>, domain: &str) -> (Vec<String>, Vec<DoctorFinding>) {
    let (keys, mut findings) = keys(call, domain);
    let lookups = join_all(keys.iter().map(|key| call.dns.texts(key.name.clone())));
    let (published, dmarc) = tokio::join!(lookups, dmarc::check_record(&call.dns, domain));
    let answered =
        keys.iter().zip(&published).filter(|(_, it)| !matches!(it, Err(DnsError::Temporary(_))));
    let names = answered.map(|(key, _)| key.name.clone()).collect();
    findings.extend(keys.iter().zip(published).map(|(key, published)| key.judge(published)));
    findings.push(Check::Dmarc.of_preflight("", dmarc));
    (names, findings)
}

/// A signing key and the DNS record that it needs.
struct Key {
    name: String,
    record: String,
    signs_reports: bool,
    role: Role,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// The key signs the domain's mail.
    Signs,
    /// Another key comes first, so this one signs only if settings or a message select it.
    Alternative,
    /// The replicated key of this name waits for its record.
    Pending(String),
}

/// The keys of a domain, and the findings that need no lookup.
fn keys(
    Call { ports, config, vmtas, probed, .. }: &Call<'_>,
    domain: &str,
) -> (Vec<Key>, Vec<DoctorFinding>) {
    let (mut configured, mut findings) = (BTreeMap::new(), Vec::new());
    let keys_of = |vmta: &String| config.signing_keys(domain, vmta).into_iter().enumerate();
    for (n, key) in distinct(config, vmtas, domain).flat_map(keys_of) {
        let name = format!("{}._domainkey.{}", key.selector, key.domain);
        configured.entry((name, key.file.clone())).or_insert((key, false)).1 |= n == 0;
    }
    let replicated = commit::directory(ports).matching_dkim_keys("", domain, DkimKeyState::Active);
    if are_keys_unused(config, vmtas, (domain, &probed[0]), !replicated.is_empty()) {
        let detail =
            format!("there is a key for {domain}, but mail to {} is not signed", probed[0]);
        findings.push(Check::Dkim.warning(detail, "set `dkim-sign yes` in <domain *>"));
    }
    let mut keys = Vec::new();
    for ((name, _), (key, is_first)) in configured {
        let role = if is_first { Role::Signs } else { Role::Alternative };
        keys.push(Key { name, record: record(&key.key), signs_reports: key.signs_reports, role });
    }
    for key in dkim::replicated(ports, "", domain).iter().map(|entry| &entry.value) {
        if let Err(cause) = config.sealing.keys.check(&key.sealed_with) {
            let detail = format!("the key {} cannot be opened: {cause}", key.name);
            findings.push(Check::Dkim.error(detail, "copy the cluster's sealing key to this node"));
        }
        let is_pending = key.state() == DkimKeyState::Pending;
        keys.push(Key {
            name: format!("{}._domainkey.{}", key.selector, key.domain),
            record: key.dns_record.clone(),
            signs_reports: signs_reports(ports, key),
            role: if is_pending { Role::Pending(key.name.clone()) } else { Role::Signs },
        });
    }
    if keys.is_empty() {
        let fix = format!("add a `domain-key` for {domain}");
        findings.push(Check::Dkim.warning(format!("there is no key for {domain}"), fix));
    } else if keys.len() > KEYS_MAX {
        let detail = format!("only {KEYS_MAX} of the keys for {domain} were checked");
        findings.push(Check::Dkim.not_checked(detail, "check the others with --vmta"));
        keys.sort_by(|a, b| a.role.cmp(&b.role));
        keys.truncate(KEYS_MAX);
    }
    (keys, findings)
}

/// Whether some virtual MTAs have a key for `sender`, but none of those signs mail to `recipient`.
/// A replicated key without a tenant is available to all of them.
fn are_keys_unused(
    config: &Config,
    vmtas: &[String],
    (sender, recipient): (&str, &str),
    has_replicated: bool,
) -> bool {
    let is_for_all = has_replicated || !config.domain_keys.fitting("", sender).is_empty();
    let owners = config.domain_keys.owners(sender);
    let has_key = |vmta: &&String| is_for_all || owners.contains(vmta);
    let may_sign = |vmta: &String| {
        config.queue(recipient, vmta).signatures.iter().any(|one| one.sign != Sign::Never)
    };
    let mut with_key = vmtas.iter().filter(has_key).peekable();
    with_key.peek().is_some() && !with_key.any(may_sign)
}

impl Key {
    fn judge(&self, published: Result<Vec<String>, DnsError>) -> DoctorFinding {
        let Self { name, record, signs_reports, role } = self;
        let published = match published {
            Err(DnsError::Temporary(why)) => {
                let detail = format!("the lookup of {name} failed: {why}");
                return Check::Dkim.not_checked(detail, RETRY_DNS);
            }
            found => found.unwrap_or_default(),
        };
        let problems = published_problems(record, &published, *signs_reports).join("; ");
        let (detail, publish) = (format!("{name}: {problems}"), publish_txt(name, record));
        match (role, problems.is_empty()) {
            (Role::Pending(key), true) => Check::Dkim.warning(
                format!("{name} is published, but its key is not active yet"),
                format!("run `mtactl dkim verify {key}`"),
            ),
            (_, true) => Check::Dkim.ok(format!("{name} is published and matches the key")),
            (Role::Signs, false) => Check::Dkim.error(detail, publish),
            (Role::Alternative, false) => {
                Check::Dkim.warning(format!("{detail} (another key comes first)"), publish)
            }
            (Role::Pending(_), false) => {
                Check::Dkim.warning(format!("{detail} (the key is not active yet)"), publish)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::DoctorStatus::{Error, NotChecked, Ok as Fine, Warning};

    use super::*;

    #[test]
    fn only_a_key_that_signs_makes_a_bad_record_an_error() {
        let record = "v=DKIM1; k=ed25519; p=11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";
        let (own, other) = (vec![record.to_owned()], vec![record.replace("11q", "22q")]);
        let pending = || Role::Pending("a.example/s".to_owned());
        for (role, published, status, fix) in [
            (Role::Signs, Ok(own.clone()), Fine, ""),
            (Role::Signs, Ok(other), Error, record),
            (Role::Signs, Err(DnsError::NoSuchDomain), Error, record),
            (Role::Signs, Err(DnsError::Temporary("timed out".into())), NotChecked, RETRY_DNS),
            (Role::Alternative, Err(DnsError::NoRecords), Warning, record),
            (pending(), Err(DnsError::NoRecords), Warning, record),
            (pending(), Ok(own), Warning, "dkim verify a.example/s"),
        ] {
            let name = "s._domainkey.a.example".to_owned();
            let key = Key { name, record: record.to_owned(), signs_reports: false, role };
            let found = key.judge(published);
            assert!(found.status() == status && found.fix.contains(fix), "{found:?}");
        }
    }

    #[test]
    fn a_key_is_unused_unless_its_own_virtual_mta_signs() {
        let (key, sign) = ("domain-key s,a.example,/k\n", "<domain *>\ndkim-sign yes\n</domain>\n");
        let both = format!("{key}{sign}");
        for (one, two, has_replicated, expected) in [
            ("", "", false, false),
            ("", "", true, true),
            ("", sign, true, false),
            (key, "", false, true),
            (key, sign, false, true),
            (both.as_str(), "", false, false),
        ] {
            let text = format!(
                "<domain *>\ndkim-sign no\n</domain>\n\
                 <virtual-mta one>\n{one}</virtual-mta>\n<virtual-mta two>\n{two}</virtual-mta>\n"
            );
            let (config, vmtas) = (Config::from_text(&text).unwrap(), ["one".into(), "two".into()]);
            let found =
                are_keys_unused(&config, &vmtas, ("a.example", "b.example"), has_replicated);
            assert_eq!(found, expected, "{text}");
        }
    }
}
