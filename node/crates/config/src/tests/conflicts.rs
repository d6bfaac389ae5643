//! Warnings about settings that defeat each other, and similar configurations that get none.

use super::*;

const PUBLIC: &str = "smtp-listener 0/0:587\n";
const CERTIFICATE: &str = "smtp-server-tls-certificate /c\n";
const KEY: &str = "domain-key s,example.com,/k\n";

/// A section on as many lines as it has directives, plus two. `;` separates the directives.
fn section(tag: &str, body: &str) -> String {
    let name = tag.split(' ').next().unwrap();
    format!("<{tag}>\n{}\n</{name}>\n", body.replace("; ", "\n"))
}

fn source(name: &str, body: &str) -> String {
    section(&format!("source {name}"), body)
}

fn domain(name: &str, body: &str) -> String {
    section(&format!("domain {name}"), body)
}

fn vmta(name: &str, body: &str) -> String {
    section(&format!("virtual-mta {name}"), body.trim_end())
}

fn user(body: &str) -> String {
    section("smtp-user ann", body)
}

fn hashed_user() -> String {
    let hash = "$2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm";
    user(&format!("password-hash {hash}"))
}

fn relaying(name: &str) -> String {
    source(name, "always-allow-relaying yes")
}

fn starttls(name: &str) -> String {
    source(name, "allow-starttls yes")
}

/// Checks that the parts together get exactly these warnings, each given as the beginning of the
/// line that it points to and a part of its message. Every warning must name a fix.
#[track_caller]
fn check(parts: &[&str], expected: &[(&str, &str)]) {
    let text = format!("{QUIET}{}", parts.concat());
    let loaded = load(Path::new("config"), &MemoryFiles::default().with("config", text.clone()));
    let (found, shown) = (&loaded.diagnostics, printed(&loaded.diagnostics));
    assert!(loaded.config.is_some() && found.len() == expected.len(), "{text}\n{shown}");
    for (warning, (line, message)) in found.iter().zip(expected) {
        let is_at_line = warning.position.as_ref().is_some_and(|p| p.source().starts_with(line));
        assert!(is_at_line && warning.message.contains(message), "{text}\n{shown}");
        assert!(warning.help.is_some(), "{shown}");
    }
}

#[test]
fn a_certificate_must_be_offered() {
    let unoffered = [("smtp-server-tls-certificate", "STARTTLS is not allowed")];
    check(&[CERTIFICATE], &unoffered);
    check(&[CERTIFICATE, &starttls("{auth}")], &unoffered);
    check(&[CERTIFICATE, &starttls("10/8")], &unoffered);
    check(&[CERTIFICATE, &starttls("0/0"), &source("127/8", "allow-starttls no")], &unoffered);
    check(&[CERTIFICATE, "http-access 127.0.0.1 monitor\n"], &unoffered);

    check(&[CERTIFICATE, &starttls("0/0")], &[]);
    check(&[CERTIFICATE, &starttls("127.0.0.9")], &[]);
    check(&[CERTIFICATE, PUBLIC, &starttls("10/8")], &[]);
    check(&[CERTIFICATE, "smtp-listener 0/0:465 tls=yes\n"], &[]);
    check(&[CERTIFICATE, "smtp-listener 0/0:587 source=in\n", &starttls("in")], &[]);
    check(&[CERTIFICATE, "http-access 10/8 monitor\n"], &[]);
    let proxied = "smtp-listener 127.0.0.1:26 proxy-protocol=yes\nproxy-trusted-source 127/8\n";
    check(&[CERTIFICATE, proxied, &starttls("10/8")], &[]);
}

#[test]
fn each_listener_is_judged_by_its_own_certificate() {
    let own = section("smtp-listener 0/0:587", "tls-certificate /own; source in");
    check(&[&own, &starttls("in")], &[]);
    check(&[&own, &source("in", "log-tls yes"), CERTIFICATE, &starttls("127.0.0.1")], &[]);
    check(
        &[&own, &source("in", "allow-starttls no"), &starttls("0/0")],
        &[("tls-certificate", "no listener offers"), ("allow-starttls yes", "has no certificate")],
    );
}

#[test]
fn an_acme_certificate_counts_as_a_certificate() {
    let acme = "host-name mx.example.com\nacme-host-name mx.example.com\n\
                acme-agree-to-terms yes\nacme-listener 0/0:80\n";
    let tls =
        source("0/0", "allow-starttls yes; require-starttls-before-auth yes; require-auth yes");
    check(&[acme, &tls, &hashed_user(), &relaying("{auth}")], &[]);
    check(&[acme, "smtp-listener 0/0:465 tls=yes\n"], &[]);
    check(&[acme], &[("acme-host-name", "no listener offers")]);
}

#[test]
fn a_user_must_be_able_to_relay() {
    let ann = user("password p");
    let at = |message| [("<smtp-user", message)];
    check(&[&ann], &at("user `ann` may not relay"));
    check(&[&ann, &source("0/0", "always-allow-relaying no")], &at("may not relay"));
    check(&[&ann, PUBLIC, &relaying("127.0.0.1")], &at("only from this host"));
    check(&[&ann, PUBLIC, &relaying("10/8")], &at("only where no login is needed"));
    let customer = user("password p; source customers");
    let customers = source("customers", "log-tls yes");
    check(&[&customer, &customers, &relaying("{auth}")], &at("may not relay"));

    check(&[&ann, PUBLIC, &relaying("{auth}")], &[]);
    check(&[&ann, &relaying("127.0.0.1")], &[]);
    check(&[&ann, &source("{auth}", "always-allow-relaying no")], &[]);
    check(&[&customer, PUBLIC, &customers, &relaying("10/8")], &[]);
    let submission = source("in", "require-auth yes; always-allow-relaying yes");
    check(&[&ann, PUBLIC, "smtp-listener 0/0:588 source=in\n", &submission], &[]);
}

#[test]
fn a_user_must_be_able_to_log_in() {
    let (ann, hashed, relay) = (user("password p"), hashed_user(), relaying("{auth}"));
    let by_certificate = user("authentication-method certificate; tls-certificate /u");
    let at = |message| [("<smtp-user", message)];
    let no_auth = source("0/0", "allow-auth no");
    check(&[&ann, &relay, &no_auth], &at("cannot log in: allow-auth is no"));
    check(&[&ann, &relay, &source("0/0", "smtp-service no")], &at("smtp-service is no"));
    check(&[&hashed, &relay], &at("a hashed password needs TLS"));
    check(&[&by_certificate, &relay], &at("a client certificate needs TLS"));
    check(
        &[&ann, &relay, &source("0/0", "require-starttls-before-auth yes")],
        &[("<smtp-user", "cannot log in"), ("require-starttls-before-auth", "not offered")],
    );

    // CRAM-MD5 needs no TLS, and a client certificate needs no AUTH.
    check(&[&ann, &relay], &[]);
    check(&[&by_certificate, &relay, &no_auth, CERTIFICATE, &starttls("0/0")], &[]);
    check(&[&hashed, &relay, &source("0/0", "allow-unencrypted-plain-auth yes")], &[]);
    check(&[&hashed, &relay, CERTIFICATE, "smtp-listener 0/0:465 tls=yes\n"], &[]);
    check(&[&ann, &relay, &no_auth, PUBLIC, &source("2001:db8::/32", "allow-auth yes")], &[]);
}

#[test]
fn require_auth_needs_a_way_to_log_in() {
    let at = |message| [("require-auth", message)];
    check(&[&source("0/0", "require-auth yes; allow-auth no")], &at("allow-auth is no"));
    check(&[&source("0/0", "require-auth yes")], &at("PLAIN and LOGIN need TLS"));
    // Port 465 works, but no client can submit mail on port 587.
    let listeners = [CERTIFICATE, PUBLIC, "smtp-listener 0/0:465 tls=yes\n"].concat();
    check(&[&listeners, &source("0/0", "require-auth yes")], &at("PLAIN and LOGIN need TLS"));
    // The users may be replicated ones.
    check(&[CERTIFICATE, &source("0/0", "require-auth yes; allow-starttls yes")], &[]);
    check(&[&source("0/0", "require-auth yes; allow-unencrypted-plain-auth yes")], &[]);
    // The source of a user applies after the login.
    check(&[&source("{auth}", "require-auth yes; allow-auth no")], &[]);
}

#[test]
fn source_settings_need_the_ones_they_depend_on() {
    let rejects = source("0/0", "reject-spf-check-fail yes");
    check(&[&rejects], &[("reject-spf", "without check-spf-inbound")]);
    check(&[&rejects, &source("10/8", "check-spf-inbound yes")], &[]);
    check(&[&source("0/0", "reject-iprev-check-fail no")], &[]);
    check(&[&source("0/0", "allow-empty-x-virtual-mta yes")], &[("allow-empty", "is ignored")]);
    check(&["proxy-trusted-source 10/8\n"], &[("proxy-trusted", "no listener has proxy")]);
    let large = source("0/0", "max-message-size 300M");
    check(&[&large], &[("max-message-size", "max-bytes-in-flight")]);
    check(&[&large, "max-bytes-in-flight 1G\n"], &[]);
}

#[test]
fn virtual_mtas_must_be_selectable() {
    let plain = vmta("v", "host-name v.example");
    let fallback = "invalid-virtual-mta-fallback v\n";
    check(&[&plain, fallback], &[("invalid-virtual", "never used")]);
    check(&[&plain, fallback, &source("0/0", "reject-invalid-virtual-mta no")], &[]);
    let by_address = source("0/0", "default-virtual-mta by-smtp-source-ip");
    check(&[&plain, &by_address], &[("default-virtual-mta", "source address")]);
    check(&[&vmta("v", "smtp-source-host 192.0.2.1"), &by_address], &[]);

    let list = |name, body| section(&format!("pattern-list {name}"), body);
    let (first, used) = (list("a", "* virtual-mta=v"), source("0/0", "pattern-list a"));
    check(&[&plain, &first], &[("<pattern-list a", "no source uses")]);
    check(&[&plain, &list("a", "* call-to:B"), &list("b", "* virtual-mta=v"), &used], &[]);
    let second = list("a", "rcpt-to /x/ virtual-mta=v");
    check(&[&plain, &first, &second, &used], &[("rcpt-to", "never apply")]);
    check(&[&plain, &second, &first, &used], &[]);
}

#[test]
fn a_key_must_sign_mail() {
    let (sign, unused) = (domain("*", "dkim-sign yes"), [("domain-key", "no mail is signed")]);
    check(&[KEY], &[]);
    check(&[KEY, &domain("*", "dkim-sign no")], &unused);
    check(&[&vmta("v", &(KEY.to_owned() + &domain("*", "dkim-sign no"))), KEY, &sign], &unused);
    let list = section("domain-key-list l", KEY.trim_end());
    check(&[&list, &sign], &[("domain-key", "no message can select it")]);

    check(&[&list, &sign, &source("0/0", "process-x-dkim-options yes")], &[]);
    check(&[KEY, &domain("*", "dkim-sign no"), &domain("a.example", "second-dkim-sign yes")], &[]);
    check(&[KEY, &vmta("v", &sign)], &[]);
    let pool = section("virtual-mta-pool p", &format!("{KEY}virtual-mta v; virtual-mta w"));
    check(&[&vmta("v", &sign), &vmta("w", "host-name w.example"), &pool], &[]);
    check(&[KEY, "host-name example.com\npostmaster p@example.com\ntls-report yes\n"], &[]);
}

#[test]
fn signing_needs_a_key() {
    let (sign, missing) = (domain("*", "dkim-sign yes"), [("dkim-sign", "without a key")]);
    check(&[&sign], &missing);
    check(&[&vmta("v", &sign), &vmta("w", &(KEY.to_owned() + &sign))], &missing);
    check(&[&domain("*", "dkim-hold-unsigned yes")], &[("dkim-hold", "sent unsigned")]);
    let second = domain("*", "second-dkim-identity @example.com");
    check(&[KEY, &sign, &second], &[("second-dkim-identity", "no second signature")]);

    check(&[&sign, "sealing-key-file /s\n"], &[]);
    check(&[&sign, &source("0/0", "process-x-dkim-key yes")], &[]);
    check(&[&domain("a.example", "dkim-sign yes"), &vmta("v", KEY)], &[]);
}

#[test]
fn outbound_tls_settings_are_judged_across_sections() {
    let (off, on) = (domain("*", "use-starttls no"), domain("*", "use-starttls yes"));
    let bank = domain("bank.example", "require-starttls yes");
    let defeated = [("require-starttls", "while use-starttls is no")];
    check(&[&off, &bank], &defeated);
    check(&[&off, &vmta("v", &bank), &domain("x.example", "type discard")], &defeated);
    let everywhere = domain("*", "require-starttls yes");
    check(&[&off, &everywhere, &domain("x.example", "use-starttls yes")], &defeated);
    check(&[&off, &domain("*", "use-dane yes")], &[("use-dane", "while use-starttls is no")]);

    check(&[&domain("*", "require-starttls yes"), &domain("old.example", "use-starttls no")], &[]);
    check(&[&off, &bank, &vmta("v", &on)], &[]);
    check(&[&off, &bank, &domain("bank.example", "smtp-hosts mx.example:465")], &[]);
    // Only one domain of the macro is in the wildcard of the virtual MTA.
    let listed = "domain-macro m a.example, z.b.example\n".to_owned()
        + &domain("$m", "require-starttls yes");
    check(&[&off, &listed, &vmta("v", &domain("*.b.example", "use-starttls yes"))], &[]);
    let subdomains = domain("[*.]a.example", "require-starttls yes");
    check(&[&subdomains, &domain("a.example", "use-starttls no")], &[]);
}

#[test]
fn a_retry_must_come_before_the_expiry() {
    let late = "retry-after is longer than bounce-after";
    check(&[&domain("*", "retry-after 2h; bounce-after 1h")], &[("retry-after", late)]);
    check(&[&domain("*", "retry-after 5d")], &[("retry-after", late)]);
    check(&[&domain("*", "bounce-after 5m")], &[("bounce-after", late)]);
    let hourly = domain("*", "retry-after 1h");
    check(&[&hourly, &domain("a.example", "bounce-after 30m")], &[("bounce-after", late)]);
    let short = domain("*", "retry-after 1m; bounce-after 5m");
    check(&[&short], &[("bounce-after", "retry-recipients-after is longer")]);

    check(&[&domain("*", "retry-after 10m,5d")], &[]);
    check(&[&domain("*", "bounce-after 10m")], &[]);
    check(&[&domain("*", "bounce-after 0s")], &[]);
}

#[test]
fn back_off_settings_need_a_trigger() {
    let limits = domain("*", "backoff-max-smtp-out 1; backoff-retry-after 1h");
    let list = |action| section("smtp-pattern-list l", &format!("reply /^421/ {action}"));
    let uses = domain("a.example", "smtp-pattern-list l");
    let idle = [("backoff-max-smtp-out", "no reply starts back-off mode (also on 1 more line)")];
    check(&[&limits], &idle);
    let unused = ("<smtp-pattern-list l", "nothing refers to it");
    check(&[&limits, &list("mode=backoff")], &[idle[0], unused]);
    check(&[&limits, &list("skip-mx"), &uses], &idle);
    check(&[&limits, &list("mode=backoff"), &uses], &[]);
    check(&[&limits, &domain("*", "backoff-upon-all-sources-disabled yes")], &[]);
}

#[test]
fn domain_settings_need_the_ones_they_depend_on() {
    let command = domain("*", "command /bin/true");
    check(&[&command], &[("command", "without type pipe: the mail is delivered by smtp")]);
    check(&[&command, &domain("a.example", "type pipe")], &[]);
    let spf = domain("*", "check-spf-outbound yes");
    check(&[&spf], &[("check-spf-outbound", "without smtp-source-host")]);
    check(&[&spf, &vmta("v", "smtp-source-host 192.0.2.1")], &[]);
    let during = domain("*", "allow-priority-interruption-during-transfer yes");
    check(&[&during], &[]);
    let never = domain("*", "allow-priority-interruption no");
    check(&[&during, &never], &[("allow-priority-interruption-during", "no connection")]);
}

#[test]
fn a_nodes_part_is_judged_only_together_with_the_shared_part() {
    let node = format!("{QUIET}cluster-listener 127.0.0.1:2526\n{CERTIFICATE}");
    let files = MemoryFiles::default()
        .with("node", node)
        .with("offers", starttls("0/0"))
        .with("lacks", relaying("127.0.0.1"));
    let node = Path::new("node");
    assert_eq!(printed(&load_own(node, &files).diagnostics), "");
    assert_eq!(printed(&load_both(node, Path::new("offers"), &files).diagnostics), "");
    let said = printed(&load_both(node, Path::new("lacks"), &files).diagnostics);
    assert!(said.starts_with("node:4:1: warning: no listener offers this certificate"), "{said}");
}

#[test]
fn many_conflicts_of_one_kind_are_counted() {
    let of_each = |n| {
        section(&format!("smtp-user u{n}"), "password p")
            + &source(&format!("10.{}.{}/24", n / 256, n % 256), "log-tls yes")
            + &domain(&format!("d{n}.example"), "use-starttls no; require-starttls yes")
            + &vmta(&format!("v{n}"), &domain("*", "dkim-sign yes"))
    };
    let found = diagnostics_of(&(0..1_000).map(of_each).collect::<String>());
    let counted = found.iter().filter(|line| line.ends_with("(also on 995 more lines)"));
    assert_eq!((found.len(), counted.count()), (15, 3), "{found:?}");
}

#[test]
fn only_a_wide_network_makes_an_open_relay() {
    let is_open = |sources: &str| {
        let said = diagnostics_of(&format!("{PUBLIC}{sources}"));
        said.iter().any(|line| line.ends_with("this is an open relay"))
    };
    for network in ["192.0.2.1", "192.0.2.0/24", "192/8"] {
        assert!(!is_open(&relaying(network)), "{network}");
    }
    assert!(is_open(&relaying("128.0.0.0/1")));
    assert!(is_open("always-allow-relaying yes\n"));
    assert!(is_open(&(relaying("0/0") + &source("192.0.2.1", "always-allow-relaying no"))));
}

#[test]
fn a_virtual_mta_without_a_key_is_reported_if_another_signs() {
    let (sign, new) = (domain("*", "dkim-sign yes"), vmta("new", "host-name new.example"));
    let keyless = [("<virtual-mta new", "has no DKIM key: unlike `old`")];
    check(&[&sign, &vmta("old", KEY), &new], &keyless);
    check(&[&vmta("old", &(KEY.to_owned() + &sign)), &new], &keyless);

    check(&[&sign, KEY, &new], &[]);
    check(&[&sign, &vmta("old", KEY), &vmta("new", &domain("*", "dkim-sign no"))], &[]);
    check(&[&sign, &vmta("old", KEY), &vmta("new", &domain("*", "type discard"))], &[]);
    check(&[&sign, &vmta("old", KEY), &new, "sealing-key-file /s\n"], &[]);
}

#[test]
fn a_key_behind_a_wider_one_is_reported() {
    let (sign, news) = (domain("*", "dkim-sign yes"), "domain-key n,news.example.com,/n\n");
    check(&[&sign, KEY, news], &[("domain-key n", "comes first")]);
    check(&[&sign, "domain-key all,*,/a\n", KEY], &[("domain-key s", "comes first")]);

    check(&[&sign, news, KEY], &[]);
    check(&[&sign, news, &vmta("v", KEY)], &[]);
    check(&[&sign, KEY, news, &domain("*", "dkim-identity strict-from")], &[]);
    check(&[&sign, KEY, news, &domain("*", "second-dkim-sign yes")], &[]);
}

#[test]
fn options_need_their_features() {
    let oauth = "auth-username u; auth-oauth-token-url https://id.example/t; \
                 auth-oauth-client-id c; auth-oauth-client-secret s; smtp-tls-ca-file /ca";
    for (option, others, repair) in [
        ("tls-fallback after-delay", "require-starttls yes", "require-starttls no"),
        ("tls-fallback never", "use-starttls no", "use-starttls yes"),
        ("smtp-hosts mx.example", "type discard", "type smtp"),
        ("use-unencrypted-plain-auth yes", "log-tls yes", "auth-password p; smtp-tls-ca-file /ca"),
    ] {
        let sections = domain("a.example", option) + &domain("a.example", others);
        check(&[&sections], &[(option, "has no effect")]);
        check(&[&sections, &domain("a.example", repair)], &[]);
    }
    let password = domain("a.example", "auth-password p");
    check(&[&password, &domain("a.example", oauth)], &[("auth-password", "OAuth")]);
    check(&[&domain("*", "hold-warm-up-when-throttled yes")], &[("hold-warm-up", "no quota")]);
    check(&[&domain("*", "max-cold-virtual-mta-msg 9/d")], &[("max-cold", "without cold")]);
    check(&["tls-report-organization O\n"], &[("tls-report-org", "without tls-report")]);
    check(&["tls-report-organization O\ntls-report no\n"], &[]);
    let moved = section("acct-file a.csv", "move-to /done; delete-after 3d");
    check(&[&moved], &[("delete-after", "with move-to")]);
}

#[test]
fn a_named_section_must_be_used() {
    let group = section("source-group g", "max-smtp-in 5");
    check(&[&group], &[("<source-group g", "nothing refers to it")]);
    check(&[&group, &source("10/8", "source-group g")], &[]);
    let list = section("rewrite-list r", "mail-from *@a.example b@b.example");
    check(&[&list], &[("<rewrite-list r", "nothing refers to it")]);
    check(&[&list, &vmta("v", "rewrite-list r")], &[]);
}

#[test]
fn filters_and_address_lists_must_be_used() {
    let list = section("address-list l", "domain a.example");
    check(&[&list], &[("<address-list l", "nothing refers to it")]);
    let other = section("address-list m", "domain b.example");
    check(&[&list, &other, &source("10/8", "suppression-lists m, l")], &[]);
    let filter = section("content-filter f", "milter 127.0.0.1:11332");
    check(&[&filter], &[("<content-filter f", "no source uses it")]);
    check(&[&filter, &source("10/8", "content-filters f")], &[]);
}

#[test]
fn a_default_is_not_cited_as_a_line() {
    let text = format!("{QUIET}{}", domain("*", "retry-after 10s; bounce-after 20s"));
    let loaded = load(Path::new("config"), &MemoryFiles::default().with("config", text));
    let shown = printed(&loaded.diagnostics);
    assert!(shown.contains("add retry-recipients-after with a shorter time"), "{shown}");
}

#[test]
fn mail_from_the_hosts_address_beside_a_pool() {
    let pool =
        vmta("a", "smtp-source-host 192.0.2.1") + &section("virtual-mta-pool p", "virtual-mta a");
    let smtp = source("10.0.0.0/8", "always-allow-relaying yes; default-virtual-mta p");
    let listener = section("transmissions-api-listener 127.0.0.1:443", "tls-certificate /c");
    let http = section("transmissions-api", &format!("api-key k; {listener}"));
    for (more, what) in [
        (String::new(), "HTTP mail and DSNs leave"),
        (source("{transmissions-api}", "default-virtual-mta p"), "default DSNs leave"),
        (source("0/0", "suppress-local-dsn yes"), "HTTP mail leaves"),
    ] {
        check(&[&pool, &smtp, &http, &more], &[("default-virtual-mta", what)]);
    }
    for fix in
        [vmta("{default}", "smtp-source-host 192.0.2.1"), domain("*", "reroute-to-virtual-mta p")]
    {
        check(&[&pool, &smtp, &http, &fix], &[]);
    }
}

#[test]
fn a_trusted_network_must_not_inherit_require_auth() {
    let login = "require-auth yes; allow-unencrypted-plain-auth yes";
    let (all, warned) = (source("0/0", login), [("always-allow-relaying", "gets 530")]);
    for network in ["127.0.0.1", "10/8", "2001:db8::/32"] {
        check(&[&all, &relaying(network)], &warned);
        for own in ["require-auth no", "require-auth yes"] {
            check(&[&all, &relaying(network), &source(network, own)], &[]);
        }
    }
    check(&[&all, &relaying("{auth}")], &[]);
    check(&["smtp-listener 0/0:587 source=in\n", &source("in", login), &relaying("10/8")], &[]);
}

#[test]
fn the_limits_of_a_relay_need_one_queue() {
    let (route, at) = ("smtp-hosts r.example", |limit| [("smtp-hosts", limit)]);
    for pattern in ["*", "*.example", "[*.]a.example"] {
        check(&[&domain(pattern, route)], &at("max-smtp-out applies to each"));
        check(&[&vmta("v", &domain(pattern, route))], &at("max-smtp-out applies to each"));
        check(&[&domain(pattern, "queue-to {relay}"), &domain("{relay}", route)], &[]);
    }
    let local = domain("*", "smtp-hosts [127.0.0.1]:26");
    check(&[&local, &domain("*", "max-smtp-out 2")], &at("max-smtp-out"));
    check(&[&local, &domain("*", "max-msg-rate 9/m")], &at("max-msg-rate"));
    check(&[&local], &[]);
    check(&[&domain("any.example", route)], &[]);
    check(&[&domain("*", route), "mx-connection-limit r.example 2\n"], &[]);
}

#[test]
fn a_small_size_needs_a_unit() {
    check(&[&source("0/0", "max-message-size 25")], &[("max-message-size", "25 bytes")]);
    check(&[&domain("*", "max-data-volume-rate 500/h")], &[("max-data", "500 bytes")]);
    for size in ["25M", "25B", "0", "unlimited", "10240000"] {
        check(&[&source("0/0", &format!("max-message-size {size}"))], &[]);
    }
}
