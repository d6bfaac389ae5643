//! Checks the `<domain>` settings for conflicts, such as a line that another one makes ineffective.
//!
//! A queue's settings are merged from several sections, and there are too many possible queues to
//! check them all. Each rule is therefore applied to sample queues, which together cover every
//! combination of the sections that matter to it.

mod relay_limits;
mod rules;
mod samples;

use std::collections::HashSet;

use convoy_base::id::DEFAULT_VMTA;

use self::rules::{Facts, LineEffect, Queue, RULES, Rule};
use self::samples::{ANY_DOMAIN, MAX_COMBINED_SECTIONS, sample_domains, sample_vmtas};
use super::{MAX_LISTED, Verdicts, is_on, report_at_most, warning};
use crate::checker::Checked;
use crate::diagnostic::Diagnostics;
use crate::settings::Config;
use crate::syntax::network::DomainPattern;

pub(super) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    relay_limits::check(config, diagnostics);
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
        let lines = rule.directives.iter().filter_map(|name| settings.written(name));
        for line in lines.filter(|line| is_on(line)) {
            let explain = || {
                let (message, help) = (rule.explain)(&queue, line);
                warning(&line.keyword, message, help)
            };
            // Mail to ordinary domains would leave in plaintext, whatever other domains get.
            let is_broad =
                (domain, vmta) == (ANY_DOMAIN, DEFAULT_VMTA) && line.row.name == "require-starttls";
            match (rule.judge)(&queue, line) {
                LineEffect::TakesEffect => self.verdicts.takes_effect(line),
                LineEffect::Irrelevant => {}
                LineEffect::Defeated if is_broad => {
                    self.verdicts.is_broadly_defeated(line, explain)
                }
                LineEffect::Defeated => self.verdicts.is_defeated(line, explain),
            }
        }
        settings.depth()
    }
}

/// Whether a pattern matches several domains, but not all.
const fn is_wildcard(pattern: &DomainPattern) -> bool {
    !matches!(pattern, DomainPattern::Any | DomainPattern::Exact(_))
}
