//! Conflicts among the settings that accept a message and select its virtual MTA.

use std::collections::{HashMap, HashSet};

use super::{any_source_enables, is_on, lines, report, sections, source_lines, warning};
use crate::builder::pattern_list::{PatternAction, pattern_actions};
use crate::checker::{Checked, Setting};
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::lookup::PICKUP_SOURCE;
use crate::schema::directive::Scope;
use crate::settings::{BY_SOURCE_IP, Config};
use crate::syntax::value::Value;

/// Directives of `<source>` that depend on another: the directives, the one that they need, and the
/// consequence if no source has it.
const DEPENDENT: [(&[&str], &str, &str); 5] = [
    (
        &["reject-spf-check-fail", "reject-spf-check-temperror", "reject-spf-check-permerror"],
        "check-spf-inbound",
        "no mail is rejected for SPF",
    ),
    (
        &[
            "reject-iprev-check-fail",
            "reject-iprev-check-temperror",
            "reject-iprev-check-permerror",
            "trace-iprev-check",
        ],
        "check-iprev-inbound",
        "reverse DNS is not checked",
    ),
    (&["check-spf-inbound-max-void-lookups"], "check-spf-inbound", "SPF is not checked"),
    (&["trace-dkim-check"], "check-dkim-inbound", "signatures are not checked"),
    (&["allow-empty-x-virtual-mta"], "process-x-virtual-mta", "the header is ignored"),
];

pub(super) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    for (names, needed, consequence) in DEPENDENT {
        if any_source_enables(root, needed) {
            continue;
        }
        let settings = names.iter().flat_map(|name| source_lines(root, name));
        let defeated = |setting: &Setting| {
            let name = setting.row.name;
            let message = format!("{name} has no effect without {needed}: {consequence}");
            warning(&setting.keyword, message, format!("add {needed} yes"))
        };
        report(settings.filter(|setting| is_on(setting)).map(defeated), diagnostics);
    }
    report(unused_proxies(root, config), diagnostics);
    report(unreachable_sizes(root, config), diagnostics);
    report(unused_fallback(root, config), diagnostics);
    report(selection_without_addresses(root, config), diagnostics);
    report(unused_pattern_lists(root), diagnostics);
    report(unreachable_patterns(root), diagnostics);
}

/// Finds trusted proxies on a node where no listener takes addresses from them.
fn unused_proxies(root: &Checked, config: &Config) -> Option<Diagnostic> {
    const TRUSTED: &str = "proxy-trusted-source";
    let mut http = config.api.proxies().iter().chain([config.server.web.access.proxy()]);
    if config.listeners.iter().any(|listener| listener.proxies.is_some())
        || http.any(|proxy| proxy.is_used())
    {
        return None;
    }
    let listeners =
        sections(root, Scope::SmtpListener).chain(sections(root, Scope::TransmissionsApiListener));
    let own = listeners.flat_map(|listener| lines(listener, TRUSTED));
    let setting = lines(root, TRUSTED).chain(own).find(|setting| is_on(setting))?;
    let message = "no listener has proxy-protocol: clients of a proxy get the proxy's permissions";
    Some(warning(&setting.keyword, message, "add proxy-protocol=yes to the proxy's smtp-listener"))
}

/// Finds message sizes that are allowed, but do not fit into the memory for inbound messages.
fn unreachable_sizes(root: &Checked, config: &Config) -> impl Iterator<Item = Diagnostic> {
    let limit = config.server.max_bytes_in_flight;
    let is_larger = move |s: &&Setting| matches!(s.value(0), Some(Value::Size(n)) if *n > limit);
    source_lines(root, "max-message-size").filter(is_larger).map(move |setting| {
        let message =
            format!("messages of this size are rejected: max-bytes-in-flight is {limit} bytes");
        warning(setting.at(0), message, "raise max-bytes-in-flight, or lower max-message-size")
    })
}

/// Finds a fallback for unknown virtual MTAs where every source rejects such mail.
fn unused_fallback(root: &Checked, config: &Config) -> Option<Diagnostic> {
    config.server.invalid_vmta_fallback.as_ref()?;
    let setting = lines(root, "invalid-virtual-mta-fallback").last()?;
    source_lines(root, "reject-invalid-virtual-mta").all(is_on).then(|| {
        let message = "the fallback is never used: mail for an unknown virtual MTA is rejected";
        warning(&setting.keyword, message, "set reject-invalid-virtual-mta no in a <source>")
    })
}

/// Finds selections by source address where no virtual MTA has one.
fn selection_without_addresses(
    root: &Checked,
    config: &Config,
) -> impl Iterator<Item = Diagnostic> {
    let has_addresses = config.vmtas.values().any(|vmta| !vmta.source_hosts.is_empty());
    let is_defeated = move |setting: &&Setting| {
        !has_addresses
            && setting.text(0).is_some_and(|name| name.eq_ignore_ascii_case(BY_SOURCE_IP))
    };
    // The pickup source gets a warning of its own, because its files arrive on no address.
    let sources = sections(root, Scope::Source).filter(|source| source.name != PICKUP_SOURCE);
    sources.flat_map(|source| lines(source, "default-virtual-mta")).filter(is_defeated).map(
        |setting| {
            let message =
                "no virtual MTA has a source address: the default virtual MTA is always used";
            warning(setting.at(0), message, "add smtp-source-host ADDRESS to each <virtual-mta>")
        },
    )
}

/// A pattern list and all lists that are nested in it.
fn with_nested(list: &Checked) -> Vec<&Checked> {
    std::iter::once(list).chain(list.sections.iter().flat_map(with_nested)).collect()
}

/// Finds pattern lists that no source names and no other list calls.
fn unused_pattern_lists(root: &Checked) -> impl Iterator<Item = Diagnostic> {
    let named = source_lines(root, "pattern-list").filter_map(|setting| setting.text(0));
    let mut used: HashSet<String> = named.map(str::to_ascii_lowercase).collect();
    let lists = sections(root, Scope::PatternList).flat_map(with_nested);
    let actions = lists.flat_map(|list| &list.settings).flat_map(pattern_actions).flatten();
    for action in actions {
        if let PatternAction::List(name) = action {
            used.insert(name.as_str().to_ascii_lowercase());
        }
    }
    let is_unused = move |list: &&Checked| {
        !list.settings.is_empty() && !used.contains(&list.name.to_ascii_lowercase())
    };
    sections(root, Scope::PatternList).filter(is_unused).map(|list| {
        let message = "no source uses this pattern list: it selects no virtual MTA";
        warning(&list.argument, message, format!("add pattern-list {} to a <source>", list.name))
    })
}

/// Finds the first line after a `*` line in each list. The first matching line decides.
fn unreachable_patterns(root: &Checked) -> Vec<Diagnostic> {
    let mut named: HashMap<&str, Vec<&Setting>> = HashMap::new();
    let mut nested: Vec<Vec<&Setting>> = Vec::new();
    for list in sections(root, Scope::PatternList) {
        named.entry(&list.name).or_default().extend(&list.settings);
        let inner = list.sections.iter().flat_map(with_nested);
        nested.extend(inner.map(|inner| inner.settings.iter().collect()));
    }
    let unreachable = |list: Vec<&Setting>| {
        let last = list.iter().position(|line| line.row.name == "*")?;
        let (catch_all, next) = (list[last].keyword.position(), list.get(last + 1)?);
        let message = "this line and those below it never apply: a `*` line matches all mail first";
        Some(warning(&next.keyword, message, format!("move {catch_all} to the end of the list")))
    };
    named.into_values().chain(nested).filter_map(unreachable).collect()
}
