//! DKIM keys that no mail is signed with, and virtual MTAs that lack a key.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{any_source_enables, is_on, report, sections};
use crate::checker::Checked;
use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::model::domain_keys::{DomainKey, KeyTable};
use crate::position::Position;
use crate::resolve::domain_precedence::DomainTable;
use crate::schema::directive::Scope;
use crate::settings::{Config, DeliveryType};

/// The directives that turn the two signatures on.
pub(super) const SIGN: [&str; 2] = ["dkim-sign", "second-dkim-sign"];

pub(super) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    let keys = &config.domain_keys;
    if keys.all().next().is_none() {
        return;
    }
    let signers = signing_vmtas(config);
    // A key of a pool is in the table of each member, and is used if any of them signs.
    let mut unused: BTreeMap<&Position, &DomainKey> =
        keys.all().map(|key| (&key.position, key)).collect();
    let mut used: Vec<&KeyTable> = signers.iter().filter_map(|v| keys.vmtas.get(*v)).collect();
    if !signers.is_empty() {
        used.push(&keys.global);
        used.extend(keys.lists.values());
        if !any_source_enables(root, "process-x-dkim-options") {
            report(keys.lists.values().filter_map(unselectable), diagnostics);
        }
    }
    let always_used = report_keys(config).into_iter().chain(operator_keys(config));
    for key in used.into_iter().flat_map(KeyTable::keys).chain(always_used) {
        unused.remove(&key.position);
    }
    let message = "no mail is signed with this key: dkim-sign is off wherever the key applies";
    let help = "set dkim-sign yes in <domain *>";
    if unused.is_empty() {
        report(shadowed(root, config), diagnostics);
    }
    report(unused.into_values().map(|key| warning(key, message, help)), diagnostics);
    if config.sealing.file.is_none() {
        report(keyless_vmtas(root, config), diagnostics);
    }
}

/// Finds the virtual MTAs that send unsigned mail while another one signs, unless replicated keys
/// sign for them. The default virtual MTA is left out, because it is often unused.
pub(super) fn keyless_vmtas(root: &Checked, config: &Config) -> Vec<Diagnostic> {
    let (levels, signers) = (&config.rules.domains, signing_vmtas(config));
    let has_key = |vmta: &str| config.domain_keys.of(vmta).next().is_some();
    let Some(other) = signers.iter().copied().filter(|vmta| has_key(vmta)).min() else {
        return Vec::new();
    };
    let has_message_keys =
        !config.domain_keys.lists.is_empty() || any_source_enables(root, "process-x-dkim-key");
    let (mut seen, mut found) = (HashSet::new(), Vec::new());
    for section in sections(root, Scope::VirtualMta) {
        let vmta = section.name.as_str();
        let is_signer = signers.contains(vmta);
        if !seen.insert(vmta) || has_key(vmta) || (is_signer && has_message_keys) {
            continue;
        }
        let [own, pool, _] = levels.tables(vmta).map(|table| signs(table?, SIGN[0]));
        // The rule for `dkim-sign` reports the virtual MTA's own line.
        let is_reported = own == Some(true) && config.sealing.file.is_none();
        let queue = config.queue("any.invalid", vmta);
        let sends = queue.delivery_type == DeliveryType::Smtp && queue.reroute_to.is_none();
        if sends && !is_reported && own.or(pool) != Some(false) {
            let message =
                format!("virtual MTA `{vmta}` has no DKIM key: unlike `{other}`, it cannot sign");
            let switch = if is_signer { "" } else { " and dkim-sign yes" };
            let help = format!(
                "add domain-key SELECTOR,DOMAIN,FILE{switch}, or set dkim-sign no in its <domain *>"
            );
            found.push(super::warning(&section.argument, message, help));
        }
    }
    found
}

/// Finds the keys that an earlier key always precedes. An inline key is left out, because a key
/// file is the way to replace it.
fn shadowed(root: &Checked, config: &Config) -> Vec<Diagnostic> {
    let keys = &config.domain_keys;
    if config.may_choose_later_key() || any_source_enables(root, "process-x-dkim-options") {
        return Vec::new();
    }
    // No virtual MTA has the empty name, so only the top-level keys match it.
    let tables = keys.vmtas.iter().map(|(vmta, table)| (vmta.as_str(), table));
    let mut used: BTreeSet<&Position> = BTreeSet::new();
    let mut found: Vec<(&DomainKey, &DomainKey)> = Vec::new();
    for (vmta, table) in tables.chain([("", &keys.global)]) {
        for key in table.keys().iter().filter(|key| key.inline.is_none()) {
            if used.contains(&key.position) {
                continue;
            }
            let sample = key.domains.to_lowercase().replace("[*.]", "").replace('*', "any");
            let fits = keys.fitting(vmta, &sample);
            // The key does not match the sample if it has a macro.
            if fits.iter().position(|fit| fit.key.position == key.position).unwrap_or(0) == 0 {
                used.insert(&key.position);
            } else {
                found.push((key, fits[0].key));
            }
        }
    }
    found.retain(|(key, _)| !used.contains(&key.position));
    let explain = |(key, first): (&DomainKey, &DomainKey)| {
        let message =
            format!("no mail is signed with this key: the key at {} comes first", first.position);
        warning(key, &message, "move this line above the other one, or remove one of them")
    };
    found.into_iter().map(explain).collect()
}

impl Config {
    /// Whether a `<domain>` setting can select another DKIM key than the first that matches.
    #[must_use]
    pub fn may_choose_later_key(&self) -> bool {
        let levels = &self.rules.domains;
        let mut tables = levels.vmtas.values().chain(levels.pools.values()).chain([&levels.global]);
        let is_strict = |text: &str| text.eq_ignore_ascii_case("strict-from");
        levels.has(SIGN[1]) || tables.any(|table| table.texts("dkim-identity").any(is_strict))
    }
}

/// The virtual MTAs that sign the mail of at least one domain.
fn signing_vmtas(config: &Config) -> HashSet<&str> {
    let levels = &config.rules.domains;
    let mut signers = HashSet::new();
    for name in SIGN {
        let global = signs(&levels.global, name);
        let pools: HashMap<_, _> =
            levels.pools.iter().map(|(pool, table)| (pool, signs(table, name))).collect();
        let is_signer = |vmta: &&String| {
            let own = levels.vmtas.get(*vmta).and_then(|table| signs(table, name));
            let pool = levels.pool_of.get(*vmta).and_then(|pool| *pools.get(pool)?);
            own.or(pool).or(global).unwrap_or(name == SIGN[0])
        };
        signers.extend(config.vmtas.keys().filter(is_signer).map(String::as_str));
    }
    signers
}

/// `true` if a level turns a signature on for any domain, `false` if it turns it off for all
/// domains, and `None` if it leaves some domains to the next level.
fn signs(table: &DomainTable, name: &str) -> Option<bool> {
    let all = table.matching("any.invalid");
    let for_all = all.iter().find_map(|index| table.settings(*index).all(name).last());
    let overridden: HashSet<u32> = all.iter().copied().collect();
    let mut specific = table.sections().filter(|(index, _)| !overridden.contains(index));
    let is_on_for_some = specific.any(|(_, settings)| settings.all(name).iter().any(is_on));
    if is_on_for_some { Some(true) } else { for_all.map(is_on) }
}

/// The keys for TLS reports, which are signed regardless of `dkim-sign`.
fn report_keys(config: &Config) -> Vec<&DomainKey> {
    let author = config.server.tls_report.as_ref().and_then(|r| r.author.rsplit_once('@'));
    let Some((_, domain)) = author else { return Vec::new() };
    let keys = config.domain_keys.fitting(convoy_base::id::DEFAULT_VMTA, &domain.to_lowercase());
    keys.into_iter().map(|fit| fit.key).collect()
}

/// The keys for `operator-dkim-domain`, which sign regardless of `dkim-sign` too.
fn operator_keys(config: &Config) -> Vec<&DomainKey> {
    let Some(domain) = &config.esp.operator_dkim_domain else { return Vec::new() };
    let fits = config.vmtas.keys().flat_map(|vmta| config.domain_keys.fitting(vmta, domain));
    fits.map(|fit| fit.key).collect()
}

/// The warning for a `<domain-key-list>` that no message can select.
fn unselectable(list: &KeyTable) -> Option<Diagnostic> {
    let message = "no mail is signed with the keys of this list: no message can select it";
    Some(warning(list.keys().first()?, message, "set process-x-dkim-options yes in a <source>"))
}

fn warning(key: &DomainKey, message: &str, help: &str) -> Diagnostic {
    Diagnostic {
        severity: Severity::Warning,
        message: message.to_owned(),
        position: Some(key.position.clone()),
        width: 1,
        help: Some(help.to_owned()),
    }
}
