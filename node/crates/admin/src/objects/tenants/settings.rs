//! Validates the settings of a tenant, and brings them into the form in which they are stored.

use convoy_config::Config;
use convoy_message::address::check_domain;
use convoy_proto::objects::{Rate, Tenant, TenantOptions};
use convoy_proto::tenant_lists::{NONE, is_all, is_none};
use tonic::Status;

use crate::rpc::reply::refused;

const DEFAULT_WEIGHT: u32 = 10;
const MAX_WEIGHT: u32 = 1000;
/// The maximum number of sender domains, of bounce domains and of virtual MTAs.
const MAX_LIST_ITEMS: usize = 1000;
const MAX_FILTERS: usize = 16;
const MAX_DOMAIN_BYTES: usize = 253;
/// With a tenant's name, such a domain still fits into a path (RFC 5321 4.5.3.1.3).
const MAX_RETURN_PATH_DOMAIN_BYTES: usize = 180;
const MAX_LABEL_BYTES: usize = 63;
const MAX_RATE_COUNT: u64 = 1_000_000_000;
/// The periods of a rate, in seconds.
const PERIODS: [u64; 4] = [1, 60, 3600, 86_400];

/// Checks the settings that do not depend on the configuration.
pub(super) fn normalise(mut tenant: Tenant) -> Result<Tenant, Status> {
    if tenant.sender_domains.len().max(tenant.vmtas.len()) > MAX_LIST_ITEMS {
        return Err(refused(format!(
            "a tenant can have at most {MAX_LIST_ITEMS} sender domains and as many virtual MTAs"
        )));
    }
    if !is_all(&tenant.sender_domains) {
        tenant.sender_domains = domains(&tenant.sender_domains)?;
    }
    // The order of the virtual MTAs matters, because the first one is the tenant's default.
    let mut seen = std::collections::BTreeSet::new();
    tenant.vmtas.retain(|name| seen.insert(name.clone()));
    if tenant.content_filters.len() > MAX_FILTERS {
        return Err(refused(format!("a tenant can have at most {MAX_FILTERS} content filters")));
    }
    seen.clear();
    tenant.content_filters.retain(|name| seen.insert(name.clone()));
    sort_rates(&mut tenant.max_message_rates)?;
    sort_rates(&mut tenant.max_recipient_rates)?;
    tenant.weight = match tenant.weight {
        0 => DEFAULT_WEIGHT,
        weight if weight <= MAX_WEIGHT => weight,
        _ => return Err(refused(format!("the weight must be between 1 and {MAX_WEIGHT}"))),
    };
    Ok(tenant)
}

/// Checks a tenant's options.
pub(super) fn normalise_options(mut options: TenantOptions) -> Result<TenantOptions, Status> {
    if options.bounce_domains.len() > MAX_LIST_ITEMS {
        return Err(refused(format!("a tenant can have at most {MAX_LIST_ITEMS} bounce domains")));
    }
    options.bounce_domains = domains(&options.bounce_domains)?;
    options.bounce_domains.retain(|domain| domain != NONE);
    options.return_path_domain = return_path_domain(&options.return_path_domain)?;
    Ok(options)
}

/// The stored form of a return-path domain, which is empty for none.
fn return_path_domain(text: &str) -> Result<String, Status> {
    if text.is_empty() || text.eq_ignore_ascii_case(NONE) {
        return Ok(String::new());
    }
    let fits = |name: &String| {
        name.len() <= MAX_RETURN_PATH_DOMAIN_BYTES
            && name.contains('.')
            && check_domain(name).is_ok()
    };
    sender_domain(text).ok().filter(|name| !name.starts_with('*')).filter(fits).ok_or_else(|| {
        refused(format!(
            "{:?} is not a return-path domain: use one domain such as bounces.example.com, of at \
             most {MAX_RETURN_PATH_DOMAIN_BYTES} characters",
            shortened(text)
        ))
    })
}

/// The stored form of a list of domains. [`NONE`] stays only if it is the only item.
fn domains(texts: &[String]) -> Result<Vec<String>, Status> {
    let mut domains: Vec<_> = texts.iter().map(|it| sender_domain(it)).collect::<Result<_, _>>()?;
    domains.sort_unstable();
    domains.dedup();
    if domains.len() > 1 {
        domains.retain(|domain| domain != NONE);
    }
    Ok(domains)
}

/// Checks that the virtual MTAs and pools exist. Those in `kept` may have left the configuration
/// since they were set, which must not block other changes.
pub(super) fn check_vmtas(
    config: &Config,
    names: &[String],
    kept: &[String],
) -> Result<(), Status> {
    if is_none(names) || is_all(names) {
        return Ok(());
    }
    let exists = |name: &String| config.vmtas.contains_key(name) || config.pools.contains_key(name);
    match names.iter().find(|name| !exists(name) && !kept.contains(name)) {
        Some(name) => Err(Status::failed_precondition(format!(
            "the configuration has no virtual MTA or pool {:?}{}",
            shortened(name),
            config.vmta_hint(shortened(name))
        ))),
        None => Ok(()),
    }
}

/// Like [`check_vmtas`], for content filters.
pub(super) fn check_filters(
    config: &Config,
    names: &[String],
    kept: &[String],
) -> Result<(), Status> {
    let is_unknown = |name: &&String| !config.content_filters.contains_key(*name);
    match names.iter().filter(is_unknown).find(|name| !kept.contains(name)) {
        Some(name) => Err(Status::failed_precondition(format!(
            "the configuration has no content filter {:?}",
            shortened(name)
        ))),
        None => Ok(()),
    }
}

/// Converts a domain, or `*.` and a domain, to lower-case ASCII.
pub(super) fn sender_domain(text: &str) -> Result<String, Status> {
    let invalid = || {
        let text = shortened(text);
        refused(format!("{text:?} is not a sender domain: use example.com or *.example.com"))
    };
    let name = text.trim();
    let name = name.strip_suffix('.').unwrap_or(name);
    let (wildcard, name) = name.strip_prefix("*.").map_or(("", name), |rest| ("*.", rest));
    if name.len() > 4 * MAX_DOMAIN_BYTES {
        return Err(invalid());
    }
    let name = idna::domain_to_ascii(name).map_err(|_| invalid())?;
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if name.len() > MAX_DOMAIN_BYTES || !name.split('.').all(is_label) {
        return Err(invalid());
    }
    Ok(format!("{wildcard}{name}"))
}

fn sort_rates(rates: &mut [Rate]) -> Result<(), Status> {
    if rates.iter().any(|rate| !PERIODS.contains(&rate.period_seconds)) {
        return Err(refused("the period of a rate must be a second, a minute, an hour or a day"));
    }
    if rates.iter().any(|rate| !(1..=MAX_RATE_COUNT).contains(&rate.count)) {
        return Err(refused(format!(
            "a rate must be between 1 and {MAX_RATE_COUNT}; to stop a tenant, suspend it"
        )));
    }
    rates.sort_by_key(|rate| rate.period_seconds);
    if rates.windows(2).any(|pair| pair[0].period_seconds == pair[1].period_seconds) {
        return Err(refused("two rates have the same period"));
    }
    Ok(())
}

/// The start of a caller's text, for an error message.
fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_DOMAIN_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sender_domains_are_stored_in_lower_case_ascii() {
        for (given, stored) in [
            ("Example.COM.", "example.com"),
            (" *.Example.com", "*.example.com"),
            ("bücher.example", "xn--bcher-kva.example"),
        ] {
            assert_eq!(sender_domain(given).unwrap(), stored);
        }
        let long = "a.".repeat(200) + "example";
        for bad in ["", "*", "*.", "a..b", "ann@example.com", "a b.example", "a.*.b", &long] {
            assert!(sender_domain(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_return_path_domain_is_one_domain_or_none() {
        for (given, stored) in [("B.Example.", "b.example"), ("none", ""), ("", "")] {
            assert_eq!(return_path_domain(given).unwrap(), stored);
        }
        let long = "a.".repeat(90) + "example";
        for bad in ["*.b.example", "a@b.example", "a.example,b.example", "yes", " ", &long] {
            assert!(return_path_domain(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_list_that_allows_nothing_never_becomes_empty() {
        for (given, stored) in [("None", "none"), ("none,none", "none"), ("none,a.b", "a.b")] {
            let given: Vec<_> = given.split(',').map(str::to_owned).collect();
            assert_eq!(domains(&given).unwrap(), [stored]);
        }
        let config = Config::from_text("").unwrap();
        assert!(check_vmtas(&config, &[NONE.to_owned()], &[]).is_ok());
        assert!(check_vmtas(&config, &["typo".to_owned()], &[]).is_err());
    }

    #[test]
    fn equal_settings_have_one_stored_form() {
        let rate = |count, period_seconds| Rate { count, period_seconds };
        let list = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect();
        let given = Tenant {
            sender_domains: list(&["b.example", "A.example", "a.example"]),
            vmtas: list(&["z", "a", "z"]),
            max_message_rates: vec![rate(1000, 3600), rate(5, 1)],
            ..Tenant::default()
        };
        let stored = Tenant {
            sender_domains: list(&["a.example", "b.example"]),
            vmtas: list(&["z", "a"]),
            max_message_rates: vec![rate(5, 1), rate(1000, 3600)],
            weight: DEFAULT_WEIGHT,
            ..Tenant::default()
        };
        assert_eq!(normalise(given).unwrap(), stored);
        for rates in [vec![rate(0, 1)], vec![rate(1, 7)], vec![rate(1, 60), rate(2, 60)]] {
            assert!(normalise(Tenant { max_recipient_rates: rates, ..Tenant::default() }).is_err());
        }
        assert!(normalise(Tenant { weight: MAX_WEIGHT + 1, ..Tenant::default() }).is_err());
    }
}
