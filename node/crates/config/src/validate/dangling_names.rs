//! Detection of dangling names, which PowerMTA accepts silently: sections that apply to no client
//! or mail, patterns that match nothing, and variables that are never expanded.

use std::collections::{BTreeSet, HashSet};

use super::dsn_template_vars;
use super::references::{Target, names, target};
use crate::builder::signature::identity;
use crate::checker::{Checked, Setting};
use crate::diagnostic::{Diagnostic, Diagnostics, did_you_mean};
use crate::lookup::{AUTH_SOURCE, PICKUP_SOURCE};
use crate::model::api::API_SOURCE;
use crate::model::pseudo_queues::sends_nothing;
use crate::model::rollups::is_rollup;
use crate::schema::directive::Scope;
use crate::settings::{BY_SOURCE_IP, Config, Identity, VirtualMta};
use crate::syntax::command_line::{MESSAGE_VARIABLES, unknown_variable};
use crate::syntax::idn;
use crate::syntax::network::{network_contains, parse_network};
use crate::syntax::value::Value;

/// Built-in sources, which are in use even if no directive refers to them.
const BUILTIN_SOURCES: [&str; 3] = [AUTH_SOURCE, PICKUP_SOURCE, API_SOURCE];
/// Directives that name a DKIM signing domain.
const IDENTITIES: [&str; 4] = [
    "dkim-identity",
    "dkim-identity-fallback",
    "second-dkim-identity",
    "second-dkim-identity-fallback",
];
/// Directives that set a limit for each source address in a network.
const SOURCE_LIMITS: [&str; 4] = [
    "source-ip-max-smtp-out",
    "source-ip-max-connect-rate",
    "source-ip-max-msg-rate",
    "source-ip-max-data-volume-rate",
];

/// Warns about each dangling name and suggests the name that was probably meant.
pub(crate) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    let mut all = vec![root];
    let mut next = 0;
    while let Some(section) = all.get(next).copied() {
        all.extend(&section.sections);
        next += 1;
    }
    sources(&all, diagnostics);
    queues(&all, diagnostics);
    queue_filters(&all, config, diagnostics);
    check_message_variables(&all, diagnostics);
    check_dsn_variables(&all, diagnostics);
    identities(&all, config, diagnostics);
    source_limits(root, config, diagnostics);
}

/// All occurrences of a directive in the given sections.
fn lines<'a>(
    all: &'a [&'a Checked],
    directive: &'static str,
) -> impl Iterator<Item = &'a Setting> + 'a {
    all.iter().flat_map(|section| &section.settings).filter(move |s| s.row.name == directive)
}

/// Checks for `<source>` sections that apply to no client. A section whose name is not a network
/// applies only through the listeners and users that refer to it.
fn sources(all: &[&Checked], diagnostics: &mut Diagnostics) {
    let named: HashSet<&str> = all.iter().copied().flat_map(sources_in).collect();
    for section in all.iter().filter(|section| section.scope == Scope::Source) {
        let (name, at) = (section.name.as_str(), &section.argument);
        if name == PICKUP_SOURCE {
            check_pickup_source(section, diagnostics);
        }
        if named.contains(name) || BUILTIN_SOURCES.contains(&name) {
            continue;
        }
        if looks_like_network(name) {
            if let Err(message) = parse_network(name) {
                diagnostics.warning(at, format!("{message}: no client can match this source"));
            }
        } else if let Some(help) = did_you_mean(name, BUILTIN_SOURCES) {
            let message = format!("the source `{name}` is never used");
            diagnostics.push(Diagnostic::warning(at, message).with_help(help));
        }
    }
}

/// The source names that the directives of a section refer to.
fn sources_in(section: &Checked) -> Vec<&str> {
    let is_source = |setting: &&Setting| {
        target(section.scope, setting.row.name) == Some(Target::Section(Scope::Source))
    };
    section.settings.iter().filter(is_source).flat_map(names).collect()
}

/// Whether a name looks like an attempt at a network, as `10.1.0.300`, `10.1` and `::1/129` do, but
/// `customers` and `2024` do not.
fn looks_like_network(name: &str) -> bool {
    let has_digits = name.starts_with(|c: char| c.is_ascii_digit()) || name.contains(':');
    has_digits
        && name.contains(['.', ':', '/'])
        && name.chars().all(|c| c.is_ascii_hexdigit() || ".:/".contains(c))
}

/// Warns if the pickup source selects its virtual MTA by local IP address, which pickup files do
/// not have.
fn check_pickup_source(pickup: &Checked, diagnostics: &mut Diagnostics) {
    let default = pickup.settings.iter().filter(|s| s.row.name == "default-virtual-mta");
    let is_word = |name: &str| name.eq_ignore_ascii_case(BY_SOURCE_IP);
    for setting in default.filter(|setting| setting.text(0).is_some_and(is_word)) {
        let message =
            "pickup files do not arrive on an IP address: the default virtual MTA sends their mail";
        diagnostics.warning(setting.at(0), message);
    }
}

/// Warns about `<domain>` sections for unused queues. No DNS domain has the name of a rollup queue
/// or contains braces, so such a queue exists only if a directive routes mail to it.
fn queues(all: &[&Checked], diagnostics: &mut Diagnostics) {
    let redirected = lines(all, "queue-to").filter_map(|setting| setting.text(0));
    let rolled_up = lines(all, "mx").filter_map(|setting| setting.text(1));
    let known: BTreeSet<String> = redirected.chain(rolled_up).map(idn::key).collect();
    for section in all.iter().filter(|section| section.scope == Scope::Domain) {
        let name = idn::key(&section.name);
        let is_synthetic = is_rollup(&name) || name.starts_with('{');
        // A name with a macro or wildcard stands for several queues, some of which may be in use,
        // so it is not reported.
        let is_single = !name.contains(['$', '*']);
        if !is_synthetic || !is_single || known.contains(&name) || sends_nothing(&name) {
            continue;
        }
        let message =
            format!("no mail is routed to the queue `{name}`: this section has no effect");
        let help = diagnostics.suggest(&name, known.iter().map(String::as_str));
        let warning = Diagnostic::warning(&section.argument, message);
        diagnostics.push(warning.with_optional_help(help));
    }
}

/// Warns about `queue-filter` patterns that name an unknown virtual MTA. A pool name counts as
/// unknown, because the queue in an accounting record names the sending virtual MTA, never its
/// pool.
fn queue_filters(all: &[&Checked], config: &Config, diagnostics: &mut Diagnostics) {
    let vmtas: BTreeSet<&str> = config.vmtas.keys().map(String::as_str).collect();
    for setting in lines(all, "queue-filter") {
        let Some(Value::List(patterns)) = setting.value(0) else { continue };
        for pattern in patterns {
            let Some((_, name)) = pattern.split_once('/') else { continue };
            let is_same_name = |known: &str| known.eq_ignore_ascii_case(name);
            if name.contains('*') || vmtas.iter().any(|vmta| is_same_name(vmta)) {
                continue;
            }
            let message = format!("there is no virtual MTA `{name}`: no record matches this queue");
            let help = match config.pools.keys().any(|pool| is_same_name(pool)) {
                true => Some("this is a pool: name its member virtual MTAs instead".to_owned()),
                false => diagnostics.suggest(name, vmtas.iter().copied()),
            };
            let warning = Diagnostic::warning(&setting.item(pattern), message);
            diagnostics.push(warning.with_optional_help(help));
        }
    }
}

/// Warns about unknown message variables (known ones are `$user` and the like) in `command` and
/// `file-destination`.
fn check_message_variables(all: &[&Checked], diagnostics: &mut Diagnostics) {
    for setting in lines(all, "command").chain(lines(all, "file-destination")) {
        let Some(name) = setting.text(0).and_then(unknown_variable) else { continue };
        let message = format!("`${name}` is not a message variable and is not expanded");
        let warning = Diagnostic::warning(&setting.item(&format!("${name}")), message);
        diagnostics.push(warning.with_optional_help(did_you_mean(name, MESSAGE_VARIABLES)));
    }
}

/// Warns about unknown variables (known ones are `${recipient}` and the like) in the templates of
/// failure DSNs.
fn check_dsn_variables(all: &[&Checked], diagnostics: &mut Diagnostics) {
    let templates = ["dsn-failed-from-template", "dsn-failed-subject-template"];
    for setting in templates.into_iter().flat_map(|template| lines(all, template)) {
        dsn_template_vars::unknown(setting.at(0))
            .into_iter()
            .for_each(|warning| diagnostics.push(warning));
    }
}

/// Warns about DKIM identities whose domain has no key, because their mail would be sent unsigned.
fn identities(all: &[&Checked], config: &Config, diagnostics: &mut Diagnostics) {
    // With `process-x-dkim-key`, messages may supply their own keys. With
    // `sealing-key-file`, there may be replicated keys.
    let is_allowed = |setting: &Setting| setting.value(0) == Some(&Value::Bool(true));
    if lines(all, "process-x-dkim-key").any(is_allowed) || config.sealing.file.is_some() {
        return;
    }
    let has_key = config.domain_keys.any_matches();
    for setting in IDENTITIES.into_iter().flat_map(|directive| lines(all, directive)) {
        // An invalid identity has already been reported.
        let Some(Ok(Identity::Fixed { domain, .. })) = setting.text(0).map(identity) else {
            continue;
        };
        if !has_key(&domain) {
            let message = format!("mail is not signed for `{domain}`: no domain-key matches it");
            let warning = Diagnostic::warning(setting.at(0), message);
            let help = format!("add domain-key SELECTOR,{domain},FILE");
            diagnostics.push(warning.with_help(help));
        }
    }
}

/// Warns about limits per source address whose network contains no configured source address, and
/// which therefore have no effect.
fn source_limits(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    let levels = [Scope::VirtualMta, Scope::VirtualMtaPool];
    let levels = root.sections.iter().filter(|section| levels.contains(&section.scope));
    for level in std::iter::once(root).chain(levels) {
        let domains = level.sections.iter().filter(|section| section.scope == Scope::Domain);
        let settings = domains.flat_map(|domain| &domain.settings);
        let mut limits = settings.filter(|s| SOURCE_LIMITS.contains(&s.row.name)).peekable();
        if limits.peek().is_none() {
            continue;
        }
        let senders = senders(level, config);
        // Without `smtp-source-host`, the operating system picks the source address, which is not
        // known yet.
        if senders.is_empty() || senders.iter().any(|vmta| vmta.source_hosts.is_empty()) {
            continue;
        }
        for limit in limits {
            let Some(Value::Network(network)) = limit.value(0) else { continue };
            let mut sources = senders.iter().flat_map(|vmta| &vmta.source_hosts);
            if !sources.any(|source| network_contains(network, source.address)) {
                let message =
                    format!("this limit has no effect: no smtp-source-host is in {network}");
                diagnostics.warning(limit.at(0), message);
            }
        }
    }
}

/// The virtual MTAs to which the `<domain>` sections of `level` apply. `level` is the top level, a
/// virtual MTA or a pool.
fn senders<'c>(level: &Checked, config: &'c Config) -> Vec<&'c VirtualMta> {
    match level.scope {
        Scope::VirtualMta => config.vmtas.get(&level.name).into_iter().collect(),
        Scope::VirtualMtaPool => {
            let members = config.pools.get(&level.name).map_or(&[][..], |pool| &pool.members);
            members.iter().filter_map(|member| config.vmtas.get(member)).collect()
        }
        _ => config.vmtas.values().collect(),
    }
}
