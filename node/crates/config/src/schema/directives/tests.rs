//! Consistency tests for the directive table.

use std::collections::{HashMap, HashSet};

use super::{SECTIONS, TABLES};
use crate::Config;
use crate::schema::directive::{Applies, ConfigPlacement, Directive, Kind, Scope, Support};

/// `scope name` of every directive in the reference manual and in Convoy, one per line.
const KNOWN: &str = include_str!("known.txt");

/// The allowed values of `since`: versions for which there is evidence.
const VERSIONS: &[&str] = &[
    "3.0",
    "4.5",
    "5.0",
    "5.0r5",
    "5.0r8",
    "convoy 0.1",
    "convoy 0.2",
    "convoy 0.3",
    "convoy 0.4",
    "convoy 0.5",
    "convoy 0.6",
    "convoy 0.7",
];

fn rows() -> impl Iterator<Item = &'static Directive> {
    TABLES.iter().copied().flatten()
}

fn row(scope: Scope, name: &str) -> Option<&'static Directive> {
    rows().find(|r| r.name == name && r.scopes.contains(&scope))
}

fn scope_name(scope: Scope) -> &'static str {
    if scope == Scope::Global { "global" } else { scope.tag() }
}

/// Whether the text is a single paragraph that starts with a capital letter or digit and ends with
/// a full stop.
fn is_paragraph(text: &str) -> bool {
    text.starts_with(|c: char| c.is_uppercase() || c.is_ascii_digit())
        && text.ends_with('.')
        && !text.contains(['\n', '\t'])
        && !text.contains("  ")
        && text.len() >= 20
}

#[test]
fn names_are_unique_within_a_scope() {
    let mut seen = HashSet::new();
    for row in rows() {
        assert!(!row.scopes.is_empty(), "{} has no scope", row.name);
        for scope in row.scopes {
            assert!(seen.insert((*scope, row.name)), "{scope:?} {} is defined twice", row.name);
        }
    }
}

#[test]
fn names_are_lower_case_words() {
    for row in rows() {
        let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
        assert!(row.name == "*" || row.name.chars().all(good), "{}", row.name);
    }
}

#[test]
fn every_directive_of_the_reference_has_a_row() {
    // The reference manual also lists nested sections as directives.
    let sections: HashSet<&str> = SECTIONS.iter().map(|s| s.scope.tag()).collect();
    let have: HashSet<(&str, &str)> =
        rows().flat_map(|r| r.scopes.iter().map(|s| (scope_name(*s), r.name))).collect();
    let mut known = HashSet::new();
    for line in KNOWN.lines() {
        let (scope, name) = line.split_once(' ').expect("scope and name");
        assert!(known.insert((scope, name)), "{line} is listed twice");
        assert!(have.contains(&(scope, name)) || sections.contains(name), "{line} has no row");
    }
    let more: Vec<_> = have.difference(&known).collect();
    assert!(more.is_empty(), "not in the list of known directives: {more:?}");
}

#[test]
fn every_row_is_documented() {
    for row in rows() {
        assert!(is_paragraph(row.doc), "{}: {:?}", row.name, row.doc);
        assert!(VERSIONS.contains(&row.since), "{}: since {:?}", row.name, row.since);
    }
    for section in SECTIONS {
        assert!(is_paragraph(section.doc), "{:?}: {:?}", section.scope, section.doc);
        assert!(VERSIONS.contains(&section.since), "{:?}", section.scope);
    }
}

#[test]
fn different_directives_have_different_descriptions() {
    let mut docs: HashMap<&str, &str> = HashMap::new();
    for row in rows().filter(|r| r.scopes.iter().any(|s| *s != Scope::TransmissionsApi)) {
        if let Some(other) = docs.insert(row.doc, row.name) {
            assert!(other == row.name, "{other} and {} share a text", row.name);
        }
    }
}

#[test]
fn reasons_for_no_effect_are_lower_case_clauses() {
    let reasons = rows().filter_map(|r| match r.support {
        Support::Moot(why) => Some((r.name, why)),
        Support::Active | Support::Alias(_) => None,
    });
    for (name, why) in reasons {
        assert!(!why.is_empty() && !why.ends_with('.') && !why.contains('\n'), "{name}: {why}");
        assert!(why.starts_with(char::is_lowercase), "{name}: {why}");
    }
}

/// Catches a `<domain>` directive that was implemented but is still marked as having no effect,
/// which would give operators a false warning.
#[test]
fn implemented_domain_directives_are_not_marked_as_no_ops() {
    let read = include_str!("../../builder/domain.rs");
    let moot = rows().filter(|row| matches!(row.support, Support::Moot(_)));
    for row in moot.filter(|row| row.scopes.contains(&Scope::Domain)) {
        assert!(
            !read.contains(&format!("\"{}\"", row.name)),
            "{} is marked as having no effect, but is implemented",
            row.name
        );
    }
}

/// The legacy `max-msg-per-hour N` and `backoff-max-msg-per-hour N` are exempt: their arguments
/// differ from their targets', because the checker converts `N` to the rate `N/h`.
#[test]
fn an_alias_targets_an_active_row_with_the_same_arguments() {
    for row in rows() {
        let Support::Alias(target) = row.support else { continue };
        for scope in row.scopes {
            let to = self::row(*scope, target).expect("the alias target is in the same scope");
            assert_eq!(to.support, Support::Active, "{} is an alias of {target}", row.name);
            if !row.name.ends_with("max-msg-per-hour") {
                assert_eq!(format!("{:?}", to.args), format!("{:?}", row.args), "{}", row.name);
                assert_eq!(to.default, row.default, "{}", row.name);
            }
            assert_eq!(to.repeats, row.repeats, "{}", row.name);
        }
    }
}

#[test]
fn optional_and_rest_of_line_arguments_come_last() {
    for row in rows() {
        let Some((last, before)) = row.args.split_last() else { continue };
        for arg in before {
            assert!(!arg.optional || last.optional, "{}", row.name);
            let whole_line = matches!(
                arg.kind,
                Kind::Rest | Kind::List | Kind::Special | Kind::TimeList | Kind::Options(_)
            );
            assert!(!whole_line, "{}: {} consumes the rest of the line", row.name, arg.label);
        }
    }
}

#[test]
fn words_of_choices_are_lower_case() {
    for arg in rows().flat_map(|r| r.args) {
        let (Kind::Choice(words) | Kind::Options(words)) = arg.kind else { continue };
        assert!(!words.is_empty());
        assert!(words.iter().all(|w| *w == w.to_lowercase()), "{words:?}");
    }
}

#[test]
fn examples_have_all_required_arguments() {
    for row in rows() {
        let mut words = row.example.split_ascii_whitespace();
        assert_eq!(words.next(), Some(row.name), "{}", row.example);
        let given = words.count();
        let needed = row.args.iter().filter(|a| !a.optional).count();
        assert!(given >= needed, "{} needs {needed} arguments", row.example);
        assert!(!row.example.contains(['#', '\n']), "{}", row.example);
    }
}

#[test]
fn every_section_is_described_once() {
    let mut seen = HashSet::new();
    for section in SECTIONS {
        assert!(seen.insert(section.scope), "{:?} is described twice", section.scope);
        let tag = format!("<{}", section.scope.tag());
        assert!(section.example.starts_with(&tag) && section.example.ends_with('>'));
        assert!(!matches!(section.support, Support::Alias(_)));
    }
    for scope in rows().flat_map(|r| r.scopes).filter(|s| **s != Scope::Global) {
        assert!(seen.contains(scope), "{scope:?} has rows and no description");
    }
}

#[test]
fn only_the_expected_directives_need_a_restart() {
    let restart: Vec<_> =
        rows().filter(|r| r.applies == Applies::Restart).map(|r| r.name).collect();
    // The expected list consists of the directives for which a reload warns that a restart is
    // needed, plus `cluster-join`, which a member ignores, and `run-as-root`, which has no effect.
    let expected = [
        "spool",
        "min-free-space",
        "spool-min-free-space",
        "spool-max-recipients",
        "admin-socket",
        "health-listener",
        "name-server",
        "edns-udp-length",
        "dnssec-trust-anchors",
        "queue-partitions",
        "worker-threads",
        "max-bytes-in-delivery",
        "acct-directory",
        "cluster-join",
        "run-as-root",
    ];
    assert_eq!(
        restart.iter().collect::<HashSet<_>>(),
        expected.iter().collect::<HashSet<_>>(),
        "{restart:?}"
    );
}

/// Top-level directives that name a file or an address but are deliberately shared by all nodes.
const SHARED_EXCEPTIONS: &[&str] = &[
    "dsn-failed-body-template-from",
    "http-access",
    "http-mgmt-source",
    "include-headers-from",
    "no-http-mgmt-source",
    "ip-connection-limit",
    "smtp-proxy-source-host",
    "webhook-allow-network",
];

#[test]
fn host_specific_directives_are_node_local_or_overridable() {
    let on_a_machine = |row: &&Directive| {
        let place = |kind| {
            use Kind::{Address, Endpoint, Listen, Network, Path, Reach, Socket};
            matches!(kind, Path | Address | Endpoint | Listen | Network | Socket | Reach)
        };
        row.args.iter().any(|arg| place(arg.kind)) || row.name.ends_with("-port")
    };
    let top = rows().filter(|row| row.scopes.contains(&Scope::Global));
    let undecided: Vec<_> = top
        .filter(on_a_machine)
        .filter(|row| row.home == ConfigPlacement::Shared && !SHARED_EXCEPTIONS.contains(&row.name))
        .map(|row| row.name)
        .collect();
    assert!(
        undecided.is_empty(),
        "mark as .node_local() or .overridable(), or add to the list of shared exceptions: \
         {undecided:?}"
    );
}

#[test]
fn directives_needed_before_the_store_opens_are_node_local() {
    let early = [
        "acct-directory",
        "admin-socket",
        "log-auto-rotation",
        "log-file",
        "log-file-world-readable",
        "log-format",
        "log-rotate",
        "queue-partitions",
        "spool",
        "spool-min-free-space",
        "worker-threads",
    ];
    for name in early {
        assert_eq!(
            row(Scope::Global, name).map(|row| row.home),
            Some(ConfigPlacement::NodeLocal),
            "{name}"
        );
    }
    assert_eq!(Scope::Spool.home(), ConfigPlacement::NodeLocal);
}

/// Definitions of the sources, virtual MTAs and lists that the examples refer to.
const PREAMBLE: &str = "
    host-name mail.example.com
    smtp-server-tls-certificate /etc/convoy/mail.pem
    smtp-server-tls-ca-file /etc/convoy/client-ca.pem
    acme-agree-to-terms yes
    proxy-trusted-source 10.0.0.0/24
    domain-macro isp yahoo.example
    <source customers>
    </source>
    <source-group customers>
    </source-group>
    <virtual-mta news>
    </virtual-mta>
    <virtual-mta news-1>
    </virtual-mta>
    <virtual-mta news-new>
    </virtual-mta>
    <virtual-mta other>
    </virtual-mta>
    <virtual-mta-pool default-pool>
        virtual-mta news
    </virtual-mta-pool>
    <virtual-mta-pool last-resort>
        virtual-mta other
    </virtual-mta-pool>
    <address-list unsubscribed>
    </address-list>
    <address-list complained>
    </address-list>
    <pattern-list by-sender>
    </pattern-list>
    <smtp-pattern-list backoff>
    </smtp-pattern-list>
    <rewrite-list brand>
    </rewrite-list>
    <content-filter viruses>
        milter 127.0.0.1:7357
    </content-filter>
    <proxy egress-1>
        server 10.0.0.1:5000
        client 192.0.2.7 news.example.com
    </proxy>
    <proxy egress-2>
        server 10.0.0.2:5000
        client 192.0.2.8 other.example.com
    </proxy>
";

/// Builds a configuration with `line` inside a section of `scope`.
fn configuration(scope: Scope, line: &str) -> String {
    let tag = |scope: Scope| {
        let section = SECTIONS.iter().find(|s| s.scope == scope).expect("every section has a row");
        section.example
    };
    let inner = match scope {
        Scope::Global => return format!("{PREAMBLE}\n{line}\n"),
        // A user needs a password.
        Scope::SmtpUser if !line.starts_with("password") => format!("password s3cret\n{line}"),
        // A content filter needs a server.
        Scope::ContentFilter if !line.starts_with("milter") => {
            format!("hook-url https://filter.example.com/\n{line}")
        }
        // A pool needs a member.
        Scope::VirtualMtaPool => format!("virtual-mta other\n{line}"),
        _ => line.to_owned(),
    };
    let outer = Scope::ALL.into_iter().find(|outer| scope.allowed_in(*outer)).expect("a parent");
    let within = format!("{}\n{inner}\n</{}>", tag(scope), scope.tag());
    match outer {
        Scope::Global => format!("{PREAMBLE}\n{within}\n"),
        outer => format!("{PREAMBLE}\n{}\n{within}\n</{}>\n", tag(outer), outer.tag()),
    }
}

/// Parses `line` inside a section of `scope`. On failure, returns the error messages.
fn read(scope: Scope, line: &str) -> Result<Config, String> {
    Config::from_text(&configuration(scope, line)).map_err(|diagnostics| {
        let errors = diagnostics.iter().filter(|d| d.is_error()).map(ToString::to_string);
        format!("{line}\n{}", errors.collect::<Vec<_>>().join("\n"))
    })
}

#[test]
fn every_example_parses_in_each_of_its_scopes() {
    let mut wrong = Vec::new();
    // These directives name files that are loaded with the configuration.
    let reads_files = [
        "include",
        "address-file",
        "body-pattern-file",
        "include-headers-from",
        "precached-domains-file",
    ];
    let is_indirect = |name| super::INDIRECT.iter().any(|row| row.name == name);
    for row in rows().filter(|r| !reads_files.contains(&r.name) && !is_indirect(r.name)) {
        wrong.extend(row.scopes.iter().filter_map(|scope| read(*scope, row.example).err()));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn every_default_parses_as_a_value() {
    let mut wrong = Vec::new();
    for row in rows().filter(|r| !r.default.is_empty()) {
        let line = format!("{} {}", row.name, row.default);
        wrong.extend(row.scopes.iter().filter_map(|scope| read(*scope, &line).err()));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}
