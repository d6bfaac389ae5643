//! MX rollup (`<mx-rollup-list>`): domains with the same MX hosts share one queue, `NAME.rollup`.

use std::collections::{BTreeSet, HashMap};

use crate::syntax::network::{DomainPattern, matches, patterns_of};

/// The suffix of rollup queue names. No DNS domain has it.
pub(crate) const ENDING: &str = ".rollup";

/// Whether `domain` is the name of a rollup queue.
#[must_use]
pub fn is_rollup(domain: &str) -> bool {
    domain.ends_with(ENDING)
}

/// `mx PATTERN NAME.rollup [rollup-by-ip] [multi-domain] [separate-hosts]`.
#[derive(Clone)]
pub(crate) struct RollupRule {
    pub(crate) patterns: Vec<DomainPattern>,
    pub(crate) name: String,
    pub(crate) by_ip: bool,
    pub(crate) is_multi_domain: bool,
    pub(crate) has_separate_hosts: bool,
}

/// One rollup, combined from all `mx` lines with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollup {
    /// The rollup's name, which is the domain of its queues.
    pub name: String,
    /// `rollup-by-ip`: hosts with the same IP address count as one host, regardless of their names.
    pub by_ip: bool,
    /// `multi-domain`: a transaction may have recipients of several domains.
    pub(crate) is_multi_domain: bool,
    /// `separate-hosts`: the failure of one domain's hosts says nothing about the others.
    pub(crate) has_separate_hosts: bool,
    /// Whether the configuration has no `mx` line with this name.
    pub(crate) is_built_in: bool,
    /// MX hosts given by exact name. A domain belongs to the rollup only if it has all of them.
    named: Vec<String>,
    /// Host patterns. If there are any, each MX host of a domain that is not in `named` must match
    /// one of them.
    patterns: Vec<DomainPattern>,
}

impl Rollup {
    /// Whether all domains of the rollup have the same MX hosts.
    #[must_use]
    pub const fn has_same_hosts(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Whether a domain belongs to the rollup, given its most preferred MX hosts.
    fn matches_hosts(&self, mx_hosts: &[&str]) -> bool {
        let is_match = |host: &&str| {
            self.named.iter().any(|named| named == host)
                || self.patterns.iter().any(|pattern| matches(pattern, host))
        };
        self.named.iter().all(|named| mx_hosts.contains(&named.as_str()))
            && (self.patterns.is_empty() || mx_hosts.iter().all(is_match))
    }
}

/// All rollups of the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollups {
    /// The rollups, in order of first appearance.
    all: Vec<Rollup>,
    /// For each pattern, the indices of the rollups that use it.
    by_pattern: HashMap<DomainPattern, BTreeSet<usize>>,
}

impl Rollups {
    /// The `written` rollups come first, and replace the `built_in` ones of the same name.
    pub(crate) fn new(written: &[RollupRule], built_in: &[RollupRule]) -> Self {
        let mut rollups = Self::default();
        let others = built_in.iter().filter(|it| written.iter().all(|own| own.name != it.name));
        for (number, line) in written.iter().chain(others).cloned().enumerate() {
            let RollupRule { patterns, name, by_ip, is_multi_domain, has_separate_hosts } = line;
            let known = rollups.all.iter().position(|rollup| rollup.name == name);
            let index = known.unwrap_or(rollups.all.len());
            if known.is_none() {
                let (named, patterns) = (Vec::new(), Vec::new());
                rollups.all.push(Rollup {
                    name,
                    by_ip,
                    is_multi_domain,
                    has_separate_hosts,
                    is_built_in: number >= written.len(),
                    named,
                    patterns,
                });
            }
            let rollup = &mut rollups.all[index];
            rollup.by_ip |= by_ip;
            rollup.is_multi_domain |= is_multi_domain;
            rollup.has_separate_hosts |= has_separate_hosts;
            for pattern in patterns {
                if let DomainPattern::Exact(host) = &pattern {
                    rollup.named.push(host.clone());
                } else {
                    rollup.patterns.push(pattern.clone());
                }
                rollups.by_pattern.entry(pattern).or_default().insert(index);
            }
        }
        rollups
    }

    /// Whether the configuration has an `mx` line.
    pub(crate) fn has_written(&self) -> bool {
        self.all.first().is_some_and(|rollup| !rollup.is_built_in)
    }

    /// Whether there is no rollup.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The first rollup that matches a domain with these most preferred MX hosts (lower case).
    #[must_use]
    pub fn of(&self, mx_hosts: &[&str]) -> Option<&Rollup> {
        let patterns = mx_hosts.iter().flat_map(|host| patterns_of(host));
        let patterns = patterns.chain([DomainPattern::Any]);
        let candidates: BTreeSet<usize> =
            patterns.filter_map(|p| self.by_pattern.get(&p)).flatten().copied().collect();
        candidates
            .into_iter()
            .map(|index| &self.all[index])
            .find(|rollup| rollup.matches_hosts(mx_hosts))
    }

    /// Looks up a rollup by name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Rollup> {
        self.all.iter().find(|rollup| rollup.name == name)
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::DEFAULT_VMTA;

    use crate::settings::Config;

    const LIST: &str = "<mx-rollup-list>\n\
        mx mx1.domain.example domain.rollup\n mx MX2.domain.example Domain.rollup\n\
        mx mx1.domain2.example domain2.rollup\n</mx-rollup-list>\n\
        <mx-rollup-list >\n mx *.mail.example mail.rollup rollup-by-ip\n\
        mx mx.both.example both.rollup\n mx *.both.example both.rollup\n</mx-rollup-list>\n";

    #[test]
    fn a_domain_needs_all_named_mx_hosts_and_must_match_the_patterns() {
        let config = Config::from_text(LIST).unwrap();
        for (mx_hosts, expected) in [
            ("mx1.domain.example mx2.domain.example", Some("domain.rollup")),
            ("mx1.domain.example", None),
            ("mx1.domain.example mx2.domain.example mx3.domain.example", Some("domain.rollup")),
            ("mx1.domain2.example mx2.domain2.example", Some("domain2.rollup")),
            ("mx1.mail.domain.example", None),
            ("a.mail.example b.mail.example", Some("mail.rollup")),
            ("a.mail.example mx.other.example", None),
            ("mail.example", None),
            ("mx.both.example", Some("both.rollup")),
            ("mx.both.example b.both.example", Some("both.rollup")),
            ("b.both.example", None),
            ("", None),
        ] {
            let hosts: Vec<&str> = mx_hosts.split_whitespace().collect();
            let found = config.rollups.of(&hosts).map(|rollup| rollup.name.as_str());
            assert_eq!(found, expected, "{mx_hosts}");
        }
        let by_ip = |name| config.rollups.named(name).map(|rollup| rollup.by_ip);
        assert_eq!((by_ip("mail.rollup"), by_ip("domain.rollup")), (Some(true), Some(false)));
    }

    #[test]
    fn an_option_of_any_line_applies_to_its_whole_rollup() {
        let list = "<mx-rollup-list>\n mx *.a.example a.rollup separate-hosts\n\
            mx *.b.example b.rollup multi-domain rollup-by-ip\n mx *.c.example b.rollup\n\
            </mx-rollup-list>\n";
        let config = Config::from_text(list).unwrap();
        let mixes = ["a.rollup", "b.rollup", "c.rollup", "a.example"];
        assert_eq!(mixes.map(|it| config.mixes_domains(it)), [false, true, false, true]);
        assert_eq!(mixes.map(|it| config.has_separate_hosts(it)), [true, false, false, false]);
        assert!(config.rollups.named("b.rollup").unwrap().by_ip);
    }

    #[test]
    fn domains_with_their_own_route_are_not_rolled_up() {
        let sections = "<domain own.example>\n disable-mx-rollup yes\n</domain>\n\
            <domain routed.example>\n smtp-hosts mx.example\n</domain>\n\
            <domain gone.example>\n type discard\n</domain>\n\
            <domain routed.rollup>\n smtp-hosts mx.example\n</domain>\n";
        let config = Config::from_text(&format!("{LIST}{sections}")).unwrap();
        for (domain, expected) in [
            ("x.example", true),
            ("own.example", false),
            ("routed.example", false),
            ("gone.example", false),
            ("[192.0.2.1]", false),
            ("domain.rollup", false),
        ] {
            assert_eq!(config.may_roll_up(domain, DEFAULT_VMTA), expected, "{domain}");
        }
        assert!(config.is_shared("routed.rollup", DEFAULT_VMTA));
        assert!(!config.is_shared("x.example", DEFAULT_VMTA));
        let config = Config::from_text(sections).unwrap();
        assert!(config.may_roll_up("x.example", DEFAULT_VMTA));
        assert!(
            !config.is_shared("routed.rollup", DEFAULT_VMTA),
            "the queue has its own smtp-hosts"
        );
        assert!(
            config.is_shared("mail.rollup", DEFAULT_VMTA),
            "its rollup list may have been removed"
        );
    }
}
