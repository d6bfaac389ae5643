//! Applies the rules for `<domain>` settings to sample queues, which together cover every
//! combination of the sections that matter to a rule.

mod credentials;
mod rules;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use convoy_base::id::DEFAULT_VMTA;

use self::rules::{Facts, Queue, RULES, Rule, Verdict};
use super::{MAX_LISTED, Verdicts, is_on, report_at_most, warning};
use crate::diagnostic::Diagnostics;
use crate::resolve::domain_precedence::DomainTable;
use crate::schema::checker::Checked;
use crate::settings::Config;
use crate::syntax::network::DomainPattern;

/// The maximum number of `<domain>` sections that a rule reads for the combinations of a virtual
/// MTA with a top-level section. There are as many combinations as the product of their numbers.
const MAX_COMBINED_SECTIONS: usize = 100_000;

/// A domain that only `<domain *>` matches.
const ANY_DOMAIN: &str = "any.invalid";

pub(super) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    credentials::check(config, diagnostics);
    let facts = Facts::of(root, config);
    let is_used = |rule: &&Rule| rule.directives.iter().any(|name| config.rules.domains.has(name));
    for rule in RULES.iter().filter(is_used) {
        let mut survey = Survey { config, facts: &facts, rule, verdicts: Verdicts::default() };
        if survey.finds_conflicts() {
            let limit = if rule.is_reported_once { 1 } else { MAX_LISTED };
            report_at_most(limit, survey.verdicts.into_warnings(), diagnostics);
        }
    }
}

/// The application of one rule.
struct Survey<'a> {
    config: &'a Config,
    facts: &'a Facts<'a>,
    rule: &'a Rule,
    verdicts: Verdicts,
}

impl Survey<'_> {
    /// Whether any line is certain to have no effect in any of its queues.
    fn finds_conflicts(&mut self) -> bool {
        let global = &self.config.rules.domains.global;
        let names: Vec<&str> = [self.rule.directives, self.rule.inputs].concat();
        let general = sample_domains(global.patterns_that_set(&names));
        let vmtas = sample_vmtas(self.config, &names);
        for domain in &general {
            self.visit(domain, DEFAULT_VMTA);
        }
        for (vmta, patterns) in &vmtas {
            for domain in sample_domains(patterns.iter().copied()) {
                self.visit(&domain, vmta);
            }
        }
        if !self.verdicts.has_warnings() {
            return false;
        }
        // A line that has had no effect so far may yet take effect in one of the other queues.
        // Domains with the same top-level sections can differ there only through a wildcard.
        let mut seen = HashSet::new();
        let distinct: Vec<String> =
            general.iter().filter(|name| seen.insert(global.matching(name))).cloned().collect();
        let mut read = 0;
        vmtas.iter().all(|(vmta, patterns)| {
            let domains =
                if patterns.iter().copied().any(is_wildcard) { &general } else { &distinct };
            domains.iter().filter(|domain| *domain != ANY_DOMAIN).all(|domain| {
                read += self.visit(domain, vmta);
                read <= MAX_COMBINED_SECTIONS
            })
        })
    }

    /// Judges the effective lines of a queue. Returns the number of sections that apply to it.
    fn visit(&mut self, domain: &str, vmta: &str) -> usize {
        let settings = self.config.rules.domains.view(domain, vmta);
        let queue = Queue { vmta, settings: &settings, config: self.config, facts: self.facts };
        let rule = self.rule;
        let lines = rule.directives.iter().filter_map(|name| settings.last(name));
        for line in lines.filter(|line| is_on(line)) {
            let explain = || {
                let (message, help) = (rule.explain)(&queue, line);
                warning(&line.keyword, message, help)
            };
            // Mail to ordinary domains would leave in plaintext, whatever other domains get.
            let is_broad =
                (domain, vmta) == (ANY_DOMAIN, DEFAULT_VMTA) && line.row.name == "require-starttls";
            match (rule.judge)(&queue, line) {
                Verdict::TakesEffect => self.verdicts.takes_effect(line),
                Verdict::Irrelevant => {}
                Verdict::Defeated if is_broad => self.verdicts.is_broadly_defeated(line, explain),
                Verdict::Defeated => self.verdicts.is_defeated(line, explain),
            }
        }
        settings.depth()
    }
}

/// Domains for each of the patterns, and one that matches none of them.
fn sample_domains<'a>(patterns: impl Iterator<Item = &'a DomainPattern>) -> Vec<String> {
    let names: BTreeSet<String> = patterns.flat_map(samples).chain([ANY_DOMAIN.into()]).collect();
    names.into_iter().collect()
}

/// Domains that a pattern matches. There are two where a more specific pattern may match the first.
fn samples(pattern: &DomainPattern) -> Vec<String> {
    match pattern {
        DomainPattern::Any => Vec::new(),
        DomainPattern::Exact(name) => vec![name.clone()],
        DomainPattern::Subdomains(base) => vec![format!("any.{base}")],
        DomainPattern::DomainAndSubdomains(base) => vec![base.clone(), format!("any.{base}")],
        DomainPattern::Literal(network) => {
            let tag = if network.addr().is_ipv6() { "IPv6:" } else { "" };
            [network.addr(), network.broadcast()].map(|ip| format!("[{tag}{ip}]")).into()
        }
    }
}

/// Whether a pattern matches several domains, but not all.
const fn is_wildcard(pattern: &DomainPattern) -> bool {
    !matches!(pattern, DomainPattern::Any | DomainPattern::Exact(_))
}

/// One virtual MTA of each kind, with the patterns under which it or its pool sets any of the
/// directives. Those that set none themselves differ only in their pool, and in whether they have
/// DKIM keys and source addresses.
fn sample_vmtas<'a>(config: &'a Config, names: &[&str]) -> Vec<(&'a str, Vec<&'a DomainPattern>)> {
    let levels = &config.rules.domains;
    let [own, pools] = [&levels.vmtas, &levels.pools].map(|tables| patterns_by_name(tables, names));
    let mut kinds = BTreeMap::new();
    for (name, vmta) in &config.vmtas {
        let pool = levels.pool_of.get(name).filter(|pool| pools.contains_key(pool));
        let has_keys = config.domain_keys.of(name).next().is_some();
        let kind =
            (pool, own.contains_key(name).then_some(name), has_keys, vmta.source_hosts.is_empty());
        let sample = kinds.entry(kind).or_insert(name);
        *sample = name.min(*sample);
    }
    let mut samples = Vec::new();
    for ((pool, ..), name) in kinds {
        let patterns = own.get(name).into_iter().chain(pool.and_then(|pool| pools.get(pool)));
        samples.push((name.as_str(), patterns.flatten().copied().collect()));
    }
    samples
}

/// For each table that sets any of the directives, the patterns under which it does.
fn patterns_by_name<'a>(
    tables: &'a HashMap<String, DomainTable>,
    names: &[&str],
) -> HashMap<&'a String, Vec<&'a DomainPattern>> {
    let all =
        tables.iter().map(|(name, table)| (name, Vec::from_iter(table.patterns_that_set(names))));
    all.filter(|(_, patterns)| !patterns.is_empty()).collect()
}
