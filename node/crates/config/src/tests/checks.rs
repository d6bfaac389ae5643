//! Tests of cross-section validation, and of the directive table against the code that uses it.

use std::collections::BTreeSet;

use super::*;
use crate::model::builtin_categories::BUILTIN;
use crate::schema::directive::{Scope, Support};
use crate::schema::table;
use crate::syntax::{lexer, value};
use crate::{checker, manual, position};

#[test]
fn names_must_exist() {
    check_diagnostics(&[
        (
            "<virtual-mta-pool p>\n virtual-mta mta2\n</virtual-mta-pool>\n<virtual-mta mta1>\n\
          </virtual-mta>",
            &["2:14 error virtual MTA `mta2` does not exist"],
        ),
        (
            "<source 0/0>\n default-virtual-mta x\n</source>",
            &["2:22 error virtual MTA or pool `x` does not exist"],
        ),
        (
            "smtp-source-host 192.0.2.1\n<source 0/0>\n default-virtual-mta by-smtp-source-ip\n</source>",
            &[],
        ),
        ("<source 0/0>\n default-virtual-mta {default}\n</source>", &[]),
        (
            "<smtp-user u>\n password p\n source x\n</smtp-user>",
            &["3:9 error source `x` does not exist"],
        ),
        ("smtp-listener 127.0.0.1:26 source=x", &["1:35 error source `x` does not exist"]),
    ]);
    let near =
        "<virtual-mta mta1>\n</virtual-mta>\n<source 0/0>\n default-virtual-mta mta\n</source>";
    assert_eq!(first_help(near).as_deref(), Some("did you mean `mta1`?"));
}

#[test]
fn only_default_virtual_mta_accepts_by_smtp_source_ip() {
    let wrong = "error virtual MTA or pool `by-smtp-source-ip` does not exist";
    let domain = |directive: &str| format!("<domain *>\n {directive} by-smtp-source-ip\n</domain>");
    let list = "<pattern-list l>\n * virtual-mta=by-smtp-source-ip\n</pattern-list>";
    check_diagnostics(&[
        (&domain("reroute-to-virtual-mta"), &[&format!("2:25 {wrong}")]),
        (&domain("backoff-reroute-to-virtual-mta"), &[&format!("2:33 {wrong}")]),
        (
            "invalid-virtual-mta-fallback By-SMTP-source-IP",
            &[&format!("1:30 {}", wrong.replace("by-smtp-source-ip", "By-SMTP-source-IP"))],
        ),
        (list, &[&format!("2:16 {wrong}")]),
    ]);
    let help = "give a name: by-smtp-source-ip is for default-virtual-mta only";
    assert_eq!(first_help(&domain("reroute-to-virtual-mta")).as_deref(), Some(help));
}

#[test]
fn section_references_are_case_insensitive() {
    let config = parse_valid(
        "<smtp-pattern-list Sbc-errors>\n reply /busy/ mode=backoff\n</smtp-pattern-list>\n\
         <virtual-mta MTA1>\n</virtual-mta>\n<virtual-mta mta2>\n</virtual-mta>\n\
         <virtual-mta Mta2>\n</virtual-mta>\n\
         <virtual-mta-pool p>\n virtual-mta mta1\n virtual-mta Mta2\n</virtual-mta-pool>\n\
         <pattern-list Kinds>\n rcpt-to /x/ virtual-mta=P\n</pattern-list>\n\
         <source Inside>\n pattern-list kinds\n</source>\n\
         smtp-listener 127.0.0.1:2525 source=inside\n\
         <domain *>\n smtp-pattern-list sbc-errors\n</domain>\n",
    );
    assert_eq!(config.pools["p"].members, ["MTA1", "Mta2"], "an exact match takes precedence");
    let settings = config.queue("x.example", convoy_base::id::DEFAULT_VMTA);
    assert_eq!(settings.smtp_pattern_list.as_deref(), Some("Sbc-errors"));
}

#[test]
fn pools_and_virtual_mtas_do_not_clash() {
    check_diagnostics(&[
        (
            "<virtual-mta a>\n</virtual-mta>\n<virtual-mta-pool a>\n virtual-mta a\n\
          </virtual-mta-pool>",
            &["3:19 error `a` is also the name of a virtual MTA"],
        ),
        ("<virtual-mta-pool p>\n</virtual-mta-pool>", &["1:19 error this pool has no members"]),
        (
            "<virtual-mta a>\n</virtual-mta>\n<virtual-mta-pool p>\n virtual-mta a\n<domain *>\n\
          </domain>\n</virtual-mta-pool>\n<virtual-mta-pool q>\n virtual-mta a\n<domain *>\n\
          </domain>\n</virtual-mta-pool>",
            &["9:14 error `a` already has settings from pool `p`"],
        ),
        (
            "<virtual-mta a>\n</virtual-mta>\n<virtual-mta-pool p>\n virtual-mta a\n virtual-mta a\n\
          <domain *>\n</domain>\n</virtual-mta-pool>\n<virtual-mta-pool q>\n virtual-mta a\n\
          </virtual-mta-pool>",
            &[],
        ),
    ]);
}

#[test]
fn a_web_monitor_open_to_no_client_or_all_clients_is_reported() {
    check_diagnostics(&[
        ("http-access 127.0.0.1 monitor", &[]),
        ("http-mgmt-port 0", &[]),
        (
            "http-mgmt-port 8081\nhttp-access 10/8 none",
            &["1:1 warning the web monitor is not started: no client is allowed to access it"],
        ),
        // In a cluster, the access rules are in the shared configuration.
        ("cluster-listener 127.0.0.1:2526\nhttp-mgmt-port 8081", &[]),
        ("http-access 0/0 monitor", &["- warning anyone who can connect may read the web monitor"]),
        (
            "http-access 10/8 admin\nhttp-access 0/0 operator",
            &["- warning anyone who can connect may send commands to the web monitor"],
        ),
        (
            "http-access 10/8 monitor\nhealth-listener 127.0.0.1",
            &["- warning health-listener uses port 8080: the web monitor is not started"],
        ),
    ]);
}

#[test]
fn a_pattern_list_must_be_defined_above_its_source() {
    let list = "<pattern-list l>\n</pattern-list>\n";
    let source = "<source 0/0>\n pattern-list l\n</source>\n";
    let errors = |text: String| -> Vec<String> {
        diagnostics_of(&text).into_iter().filter(|line| line.contains("error")).collect()
    };
    assert_eq!(errors(format!("{list}{source}")), Vec::<String>::new());
    assert_eq!(
        diagnostics_of(&format!("{source}{list}")),
        ["2:15 warning <pattern-list l> is defined below this source",]
    );
    assert_eq!(errors(source.to_owned()), ["2:15 error pattern-list `l` does not exist"]);
}

#[test]
fn listeners_are_checked() {
    check_diagnostics(&[
        ("smtp-listener 127.0.0.1:465 tls=yes", &["1:15 error immediate TLS needs a certificate"]),
        (
            "smtp-listener 127.0.0.1:26\nsmtp-listener 127.0.0.1:26",
            &["2:15 warning 127.0.0.1:26 is given twice"],
        ),
        (
            "smtp-listener 127.0.0.1:26\n<smtp-listener 127.0.0.1:26>\n await-slot yes\n\
             </smtp-listener>",
            &["2:16 error 127.0.0.1:26 is given twice"],
        ),
        (
            "smtp-ip 127.0.0.1\nsmtp-port 26",
            &[
                "1:1 warning smtp-ip has no effect when smtp-listener is used",
                "2:1 warning smtp-port has no effect when smtp-listener is used",
            ],
        ),
        ("smtp-listener 127.0.0.1:0\nsmtp-listener 127.0.0.1:0", &[]),
        (
            "smtp-listener 10/8:25",
            &["1:15 error the only networks that can be listened on are 0/0 and ::/0: give a \
                 single address"],
        ),
        (
            "<source 0/0>\n allow-starttls yes\n</source>",
            &["2:2 warning allow-starttls has no effect without a certificate"],
        ),
        (
            "smtp-server-tls-certificate /x\nsmtp-server-tls-allow-tlsv1.2 no\n\
          smtp-server-tls-allow-tlsv1.3 no",
            &["3:1 error no TLS version is enabled: TLS 1.2 and TLS 1.3 are both turned off"],
        ),
        (
            "smtp-listener 0/0:26\n<source 0/0>\n always-allow-relaying yes\n</source>",
            &["- warning anyone who can connect may send to any domain: this is an open relay"],
        ),
        (
            "smtp-listener 0/0:26\n<source 0/0>\n always-allow-relaying yes\n require-auth yes\n\
          allow-unencrypted-plain-auth yes\n</source>",
            &[],
        ),
    ]);
}

#[test]
fn client_certificate_checks_need_a_ca_file() {
    let needs = "needs CA certificates to verify client certificates against";
    let required = "smtp-server-tls-require-client-certificate";
    let all = format!("smtp-server-tls-certificate /x\n{required} yes");
    let section = |text: &str| {
        format!("<smtp-listener 127.0.0.1:26>\n{text}\nimmediate-tls yes\n</smtp-listener>")
    };
    check_diagnostics(&[
        (&all, &[&format!("2:1 error {required} {needs}")]),
        (&format!("{all}\nsmtp-server-tls-ca-file /y\nsmtp-listener 0/0:465 tls=yes"), &[]),
        // The error is reported once, regardless of the number of listeners.
        (
            &format!("{all}\nsmtp-listener 127.0.0.1:26\nsmtp-listener 127.0.0.1:27"),
            &[&format!("2:1 error {required} {needs}")],
        ),
        (&section("tls-certificate /x\ntls-ca-file /y\ntls-require-client-certificate yes"), &[]),
        (
            &section("tls-certificate /x\ntls-crl-file /z\ntls-require-client-certificate yes"),
            &[
                &format!("3:1 error tls-crl-file {needs}"),
                &format!("4:1 error tls-require-client-certificate {needs}"),
            ],
        ),
        (
            &format!("{required} yes"),
            &[&format!("1:1 warning {required} has no effect without a certificate")],
        ),
        (&format!("{required} no"), &[]),
    ]);
}

#[test]
fn proxy_protocol_listeners_must_trust_some_but_not_all_addresses() {
    let nobody = "error proxy-protocol has no trusted source: no client could connect";
    let everybody = "warning every client is trusted as a proxy and can claim any address";
    let line = "smtp-listener 127.0.0.1:26 proxy-protocol=yes";
    let section = "<smtp-listener 127.0.0.1:26>\n proxy-protocol yes\n</smtp-listener>";
    check_diagnostics(&[
        (line, &[&format!("1:15 {nobody}")]),
        (section, &[&format!("1:16 {nobody}")]),
        (&format!("{line}\nproxy-trusted-source 10/8"), &[]),
        (&format!("{section}\nproxy-trusted-source 10/8"), &[]),
        (&format!("{line}\nproxy-trusted-source 0/0"), &[&format!("1:15 {everybody}")]),
        ("smtp-listener 127.0.0.1:26 proxy-protocol=no", &[]),
        ("smtp-listener 127.0.0.1:26 proxy-protocol=2", &["1:28 error `2` is not yes or no"]),
    ]);
}

#[test]
fn incomplete_or_conflicting_proxy_settings_are_reported() {
    let line = "smtp-proxy-source-host 10.0.0.1 10.0.0.2:5000 192.0.2.1 a.example";
    let beside = "has no effect when smtp-proxy-source-host is used";
    check_diagnostics(&[
        (
            "<proxy p>\n</proxy>",
            &["1:8 error this proxy has no server", "1:8 error this proxy has no client"],
        ),
        (
            "<proxy p>\n server proxy\n client proxy.example a.example\n</proxy>",
            &["2:9 error `proxy` is not HOST:PORT"],
        ),
        (
            "<proxy p>\n server proxy:5000\n client proxy.example a.example\n</proxy>",
            &["3:9 error `proxy.example` is not an address of the proxy, ADDRESS or ADDRESS:PORT"],
        ),
        ("use-proxy p", &["1:11 error proxy `p` does not exist"]),
        (
            &format!("smtp-source-host 10.0.0.1 b.example\n{line}"),
            &[&format!("1:1 warning smtp-source-host {beside}")],
        ),
        (
            &format!(
                "<proxy p>\n server p:5000\n client 192.0.2.1 a.example\n</proxy>\n\
                 <virtual-mta v>\n use-proxy p\n {line}\n</virtual-mta>"
            ),
            &[&format!("6:2 warning use-proxy {beside}")],
        ),
    ]);
}

#[test]
fn a_configuration_without_log_and_listener_is_warned_about() {
    let files = MemoryFiles::default().with("c", "");
    let loaded = load(Path::new("c"), &files);
    let lines: Vec<_> = loaded.diagnostics.iter().map(line_of).collect();
    assert_eq!(
        lines,
        [
            "- warning no smtp-listener: mail is accepted on 127.0.0.1:25 only",
            "- warning no log-file: the log goes to standard error",
        ]
    );
}

#[test]
fn users_that_cannot_authenticate_are_errors() {
    check_diagnostics(&[
        ("<smtp-user u>\n</smtp-user>", &["1:12 error this user has no password"]),
        (
            "<smtp-user u>\n authentication-method certificate\n</smtp-user>",
            &["1:12 error authentication-method certificate needs tls-certificate FILE"],
        ),
        (
            "<smtp-user u>\n authentication-method system\n</smtp-user>",
            &["1:12 error authentication against system accounts is not supported"],
        ),
    ]);
}

#[test]
fn accounting_fields_must_exist() {
    check_diagnostics(&[
        (
            "<acct-file a>\n records d,tq\n record-fields d *, dlvTlsProtokol, !jobid\n \
          record-fields tq rcpt\n record-fields b *\n max-size 10k\n</acct-file>",
            &[
                "3:21 error unknown field `dlvTlsProtokol`",
                "4:19 warning records of type tq have no field rcpt",
                "5:16 warning `records` does not include b: these fields are never written",
                "6:11 error max-size must be at least 1M",
            ],
        ),
        (
            "<acct-file a>\n map-header-to-field d header_X-A recpt\n \
          map-header-to-field d X-A rcpt\n map-header-to-field tq header_X rcpt\n \
          map-header-to-field d header_X-A rcpt\n</acct-file>",
            &[
                "2:35 error unknown field `recpt`",
                "3:24 error a header is expected",
                "4:22 error records of type tq have no message and thus no headers",
            ],
        ),
        (
            "<acct-file a>\n map-header-to-field t header_X-To rcpt\n move-interval 5m\n \
             count-moved-records no\n</acct-file>",
            &[
                "2:22 warning `records` does not include t: these fields are never written",
                "3:2 warning move-interval has no effect without move-to",
            ],
        ),
        ("<acct-file a>\n move-interval 5m\n move-to /done\n</acct-file>", &[]),
        ("<acct-file |>\n</acct-file>", &["1:12 error a command is expected after |"]),
        (
            "<acct-file a>\n records d, z\n</acct-file>",
            &["2:10 error `z` is not a record type: d, b, t, tq, r, rb, rs, f"],
        ),
    ]);
    let misspelt = "<acct-file a>\n record-fields d dlvTlsProtokol\n</acct-file>";
    assert_eq!(first_help(misspelt).as_deref(), Some("did you mean `dlvTlsProtocol`?"));
}

#[test]
fn record_types_accept_all_documented_names() {
    let config = parse_valid(
        "<acct-file a.csv>\n records delivery, bounced, received, F\n\
         map-header-to-field fbl header_X-To rcpt\n</acct-file>\n",
    );
    let file = &config.acct_files[0];
    let kinds: Vec<_> = file.records.iter().map(|columns| columns.kind.short()).collect();
    assert_eq!(kinds, ["d", "b", "r", "f"]);
    assert_eq!(file.header_maps[0].kind.short(), "f");
}

#[test]
fn queue_filter_domains_are_converted_to_punycode() {
    let config = parse_valid(
        "<acct-file a.csv>\n queue-filter [*.]b\u{fc}cher.example/v1, !*.example/*, *\n\
         </acct-file>\n",
    );
    let patterns = config.acct_files[0].queue_filter.iter();
    let patterns: Vec<_> = patterns.map(|p| (p.negated, p.pattern.as_str())).collect();
    let expected = [(false, "[*.]xn--bcher-kva.example/v1"), (true, "*.example/*"), (false, "*")];
    assert_eq!(patterns, expected);
}

#[test]
fn inconsistent_domain_settings_are_reported() {
    check_diagnostics(&[
        (
            "<domain *>\n use-starttls no\n require-starttls yes\n</domain>",
            &["3:2 warning require-starttls has no effect while use-starttls is no"],
        ),
        (
            "<domain *>\n disable-acct-records d,r\n</domain>",
            &["2:23 warning records of type r do not belong to a queue and are still written"],
        ),
        ("<domain *>\n disable-acct-records d,b,t,tq\n</domain>", &[]),
        ("<domain *>\n type file\n</domain>", &["2:7 error type file needs file-destination"]),
        ("<domain *>\n type pipe\n</domain>", &["2:7 error type pipe needs command"]),
        (
            "<domain *>\n type http-delivery\n</domain>",
            &["2:7 error type http-delivery needs http-delivery-url"],
        ),
        (
            "<domain *>\n type http-delivery\n http-delivery-url hooks.example.com\n</domain>",
            &["3:20 error `hooks.example.com` is not a URL such as \
                 https://events.example.com/mail"],
        ),
        (
            "<domain *>\n type pipe\n command /opt/$user/run\n</domain>",
            &["3:10 error the program name cannot depend on the message"],
        ),
        (
            "pickup /in /in",
            &["- error pickup: the directory for invalid files must differ from the pickup \
                 directory"],
        ),
        (
            "<domain *>\n connection-idle-timeout 11m\n</domain>",
            &["2:26 error connection-idle-timeout must be at most 10m"],
        ),
        (
            "<domain *>\n queue-to {Scheduled}\n</domain>",
            &["2:11 error no mail is sent from the queue `{Scheduled}`"],
        ),
        (
            "<domain *>\n queue-to {sparkpost}\n</domain>\n<domain {sparkpost}>\n \
             auth-username SMTP_Injection\n</domain>",
            &["2:11 error `{sparkpost}` is not a domain: all mail routed to it bounces"],
        ),
        (
            "<domain *>\n queue-to {sparkpost}\n</domain>\n<domain {sparkpost}>\n \
             smtp-hosts smtp.sparkpostmail.com:587\n</domain>",
            &[],
        ),
    ]);
}

#[test]
fn the_builtin_categories_cover_all_names() {
    let expected: BTreeSet<_> = [
        "bad-configuration",
        "bad-connection",
        "bad-domain",
        "bad-mailbox",
        "content-related",
        "inactive-mailbox",
        "invalid-sender",
        "message-expired",
        "no-answer-from-host",
        "other",
        "policy-related",
        "protocol-errors",
        "quota-issues",
        "relaying-issues",
        "routing-errors",
        "spam-related",
        "virus-related",
    ]
    .into();
    let patterns = BUILTIN.iter().flat_map(|(_, patterns)| *patterns);
    let have: BTreeSet<_> = patterns.map(|(_, category)| *category).collect();
    assert_eq!(have, expected);
}

#[test]
fn common_replies_get_the_expected_bounce_category() {
    let config = parse_valid("");
    for (text, category) in [
        ("5.1.1;smtp;550 5.1.1 <x@y>: Recipient address rejected: User unknown", "bad-mailbox"),
        (
            "5.1.1;smtp;550-5.1.1 The email account that you tried to reach does not exist",
            "bad-mailbox",
        ),
        ("5.5.0;smtp;550 Requested action not taken: mailbox unavailable", "bad-mailbox"),
        ("5.0.0;smtp;550 no such user here", "bad-mailbox"),
        ("5.2.2;smtp;552 5.2.2 The email account is over quota", "quota-issues"),
        ("4.2.2;smtp;452 mailbox full", "quota-issues"),
        ("5.2.1;smtp;550 5.2.1 The user's account is disabled", "inactive-mailbox"),
        ("5.7.1;smtp;554 5.7.1 Message rejected as spam by content filtering", "spam-related"),
        (
            "5.7.1;smtp;554 Service unavailable; client host [1.2.3.4] blocked using zen.spamhaus.org",
            "spam-related",
        ),
        ("5.7.1;smtp;550 5.7.1 virus detected", "virus-related"),
        ("5.7.1;smtp;550 5.7.1 Relaying denied", "relaying-issues"),
        ("5.7.1;smtp;554 5.7.1 <x@y>: Relay access denied", "relaying-issues"),
        ("5.7.26;smtp;550 5.7.26 This mail is unauthenticated", "policy-related"),
        ("5.7.1;smtp;550 5.7.1 Access denied by policy", "policy-related"),
        ("5.1.8;smtp;553 5.1.8 Domain of sender address does not exist", "invalid-sender"),
        ("5.1.2;smtp;unable to route: no mail hosts for domain", "bad-domain"),
        ("5.1.2;dns;no such domain", "bad-domain"),
        ("5.1.10;", "bad-domain"),
        ("5.4.6;smtp;routing loop detected", "routing-errors"),
        ("4.4.1;smtp;no answer from host", "no-answer-from-host"),
        ("4.4.1;system;ETIMEDOUT connecting to mx.example", "no-answer-from-host"),
        ("4.4.2;system;connection reset by peer", "bad-connection"),
        ("4.4.7;smtp;message expired", "message-expired"),
        ("5.5.2;smtp;500 syntax error", "protocol-errors"),
        ("5.3.4;smtp;552 message size exceeds fixed maximum", "content-related"),
        ("5.3.5;smtp;specified VirtualMTA does not exist", "bad-configuration"),
        ("5.0.0;smtp;554 go away", "other"),
        ("", "other"),
    ] {
        assert_eq!(config.bounce_category(text), category, "{text}");
    }
}

#[test]
fn every_default_and_example_of_the_table_is_accepted() {
    for row in table::all() {
        let fields = row.name == "record-fields";
        for scope in row.scopes {
            let defaults = checker::default(*scope, row.name);
            let of_another = row.args.len() > 1;
            let ok = row.default.is_empty() || fields || of_another || !defaults.is_empty();
            assert!(ok, "{}: default {:?}", row.name, row.default);
        }
        if ["include", "domain-macro"].contains(&row.name) {
            continue;
        }
        let keyword = position::Text::detached("example", row.example);
        let (word, rest) = lexer::split_word(&keyword);
        let taken = value::take_arguments(row.args, &word, &rest, &|_| false);
        let taken = taken.unwrap_or_else(|e| panic!("{}: {}", row.example, e.message));
        assert!(taken.rest.is_empty(), "{}: {:?}", row.example, taken.rest);
    }
}

#[test]
fn every_active_boolean_domain_or_source_directive_has_a_default() {
    for row in table::all().filter(|row| row.support == Support::Active) {
        let asked = row.scopes.iter().any(|s| matches!(s, Scope::Domain | Scope::Source));
        let switch = row.args.first().is_some_and(|arg| arg.label == "BOOLEAN");
        if asked && switch {
            let depends = row.doc.contains("default is yes for");
            assert!(row.default.is_empty() == depends, "the default of {}", row.name);
        }
    }
}

#[test]
fn the_manual_has_every_directive_and_no_stray_roff_request() {
    let page = manual::manual();
    for row in table::all() {
        let name = row.name.replace('-', "\\-");
        assert!(page.contains(&format!(".B {name}")), "{}", row.name);
    }
    // Long cipher lists cannot be justified, so the page is left-aligned.
    assert!(page.contains("\n.ad l\n"), "troff warns of lines that it cannot adjust");
    let requests =
        [".TH", ".ad", ".SH", ".TP", ".B", ".BR", ".br", ".PP", ".nf", ".fi", ".RS", ".RE"];
    for line in page.lines().filter(|line| line.starts_with('.')) {
        let request = line.split(' ').next().unwrap();
        assert!(requests.contains(&request), "{line}");
    }
}

#[test]
fn directives_and_sections_are_described() {
    let text = manual::describe("Use-STARTTLS").unwrap();
    assert!(text.starts_with("use-starttls BOOLEAN\n    (in <domain>)\n"), "{text}");
    assert!(text.contains("Default: yes.") && text.contains("Example: use-starttls yes"), "{text}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    assert!(manual::describe("<domain>").unwrap().contains("retry-after"));
    let error = manual::describe("use-startls").unwrap_err();
    assert_eq!(error, "there is no directive `use-startls`: did you mean `use-starttls`?");
}
