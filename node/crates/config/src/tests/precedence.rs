//! Tests of precedence between sections and levels.

use convoy_base::id::DEFAULT_VMTA;

use super::*;
use crate::settings::{self, Interruption, Priority};

/// Checks the effective `max-smtp-out` for each case of domain and virtual MTA.
fn check_out(text: &str, cases: &[(&str, &str, u32)]) {
    let config = parse_valid(text);
    for (domain, vmta, expected) in cases {
        let out = config.queue(domain, vmta).max_smtp_out;
        assert_eq!(out, Some(*expected), "{domain}/{vmta}");
    }
}

/// A section that sets `max-smtp-out`.
fn section(domain: &str, out: u32) -> String {
    format!("<domain {domain}>\n max-smtp-out {out}\n</domain>\n")
}

#[test]
fn the_most_specific_domain_wins_regardless_of_file_order() {
    let mut sections = [
        section("*", 1),
        section("*.com", 2),
        section("[*.]com", 3),
        section("*.example.com", 4),
        section("[*.]example.com", 5),
        section("mail.example.com", 6),
        section("*.deep.example.org", 7),
        section("[10/8]", 8),
        section("[10.1/16]", 9),
    ];
    let cases = [
        ("other.net", DEFAULT_VMTA, 1),
        ("other.com", DEFAULT_VMTA, 3),
        ("example.com", DEFAULT_VMTA, 5),
        ("www.example.com", DEFAULT_VMTA, 5),
        ("MAIL.example.com", DEFAULT_VMTA, 6),
        ("mail.example.com.", DEFAULT_VMTA, 6),
        ("a.mail.example.com", DEFAULT_VMTA, 5),
        ("deep.example.org", DEFAULT_VMTA, 1),
        ("x.deep.example.org", DEFAULT_VMTA, 7),
        ("notexample.com", DEFAULT_VMTA, 3),
        ("[10.2.3.4]", DEFAULT_VMTA, 8),
        ("[10.1.3.4]", DEFAULT_VMTA, 9),
        ("[192.0.2.1]", DEFAULT_VMTA, 1),
    ];
    check_out(&sections.concat(), &cases);
    sections.reverse();
    check_out(&sections.concat(), &cases);
}

#[test]
fn sections_are_merged_value_by_value() {
    let config = parse_valid(
        "<domain *>\n retry-after 1m\n bounce-after 1d\n use-starttls no\n</domain>\n\
         <domain *.com>\n bounce-after 2d\n smtp-hosts relay.example\n</domain>\n\
         <domain a.com>\n use-starttls yes\n smtp-hosts \"\"\n</domain>\n",
    );
    let settings = config.queue("a.com", DEFAULT_VMTA);
    assert_eq!(settings.retry_after[0].as_secs(), 60);
    assert_eq!(settings.bounce_after.as_secs(), 2 * 86_400);
    assert!(settings.use_starttls);
    assert!(settings.smtp_hosts.is_empty(), "an empty string clears what was inherited");
    assert_eq!(config.queue("b.com", DEFAULT_VMTA).smtp_hosts.len(), 1);
}

#[test]
fn a_repeated_section_is_merged_and_the_later_value_wins() {
    let text = "<domain *>\n max-smtp-out 1\n retry-after 7m\n</domain>\n\
                <domain *>\n max-smtp-out 2\n</domain>\n";
    check_out(text, &[("a.com", DEFAULT_VMTA, 2)]);
    assert_eq!(parse_valid(text).queue("a.com", DEFAULT_VMTA).retry_after[0].as_secs(), 420);
}

#[test]
fn a_virtual_mta_overrides_its_pool_which_overrides_the_top_level() {
    let text = format!(
        "{}{}<virtual-mta v>\n{}</virtual-mta>\n<virtual-mta w>\n</virtual-mta>\n\
         <virtual-mta-pool p>\n virtual-mta v\n virtual-mta w\n{}{}</virtual-mta-pool>\n",
        section("*", 1),
        section("exact.example", 2),
        section("own.example", 3),
        section("own.example", 4),
        section("*.pool.example", 5),
    );
    check_out(
        &text,
        &[
            ("a.example", DEFAULT_VMTA, 1),
            ("exact.example", "v", 2),
            ("own.example", "v", 3),
            ("own.example", "w", 4),
            ("own.example", DEFAULT_VMTA, 1),
            ("x.pool.example", "v", 5),
            ("x.pool.example", DEFAULT_VMTA, 1),
        ],
    );
    // Each level is searched completely before the next one, so a virtual MTA's `<domain *>` takes
    // precedence over an exact domain at the top level.
    let text = format!(
        "{}<virtual-mta v>\n{}</virtual-mta>\n",
        section("exact.example", 2),
        section("*", 9)
    );
    check_out(&text, &[("exact.example", "v", 9), ("exact.example", DEFAULT_VMTA, 2)]);
}

#[test]
fn an_explicit_domain_overrides_one_from_a_macro() {
    let text = format!(
        "domain-macro big yahoo.example, aol.example\n{}{}",
        section("aol.example", 1),
        section("$big", 2)
    );
    check_out(&text, &[("aol.example", DEFAULT_VMTA, 1), ("yahoo.example", DEFAULT_VMTA, 2)]);
}

#[test]
fn macros_combine_nest_and_continue_on_the_next_line() {
    let text = format!(
        "domain-macro isp yahoo,\n   # a comment between\n   ymail, # and one behind\n\n \
         rocketmail\ndomain-macro tld com, co.uk\ndomain-macro all $isp.$tld, *.$isp.test\n{}\
         relay-domain $all\n",
        section("$all", 7)
    );
    check_out(
        &text,
        &[
            ("yahoo.com", DEFAULT_VMTA, 7),
            ("rocketmail.co.uk", DEFAULT_VMTA, 7),
            ("x.ymail.test", DEFAULT_VMTA, 7),
            ("ymail.test", DEFAULT_VMTA, 20),
            ("yahoo.org", DEFAULT_VMTA, 20),
        ],
    );
    assert!(parse_valid(&text).relay_allowed("x", "ymail.co.uk"));
}

#[test]
fn sources_merge_from_wide_to_narrow_and_named_sources_override_them() {
    let config = parse_valid(
        "<source 10.1.0/24>\n max-message-size 3M\n</source>\n\
         <source 0/0>\n max-message-size 1M\n log-commands yes\n smtp-service no\n</source>\n\
         <source 10/8>\n max-message-size 2M\n smtp-service yes\n</source>\n\
         <source {auth}>\n require-auth yes\n</source>\n\
         <source inside>\n max-message-size 9M\n</source>\n\
         <source mine>\n max-message-size 8M\n</source>\n\
         <smtp-user u>\n password p\n</smtp-user>\n\
         <smtp-user own>\n password p\n source mine\n</smtp-user>\n",
    );
    let user = |name: &str| Some(&config.users[name]);
    for (client, listener, user, megabytes, service, name) in [
        ("192.0.2.1", None, None, 1, false, "0.0.0.0/0"),
        ("::1", None, None, 1, false, "0.0.0.0/0"),
        ("10.9.0.1", None, None, 2, true, "10.0.0.0/8"),
        ("10.1.0.1", None, None, 3, true, "10.1.0.0/24"),
        ("::ffff:10.1.0.1", None, None, 3, true, "10.1.0.0/24"),
        ("10.1.0.1", Some("inside"), None, 9, true, "inside"),
        ("192.0.2.1", Some("inside"), user("own"), 8, false, "mine"),
        ("10.1.0.1", None, user("u"), 3, true, "{auth}"),
    ] {
        let source = config.source(client.parse().unwrap(), listener, user);
        assert_eq!(source.max_message_size_bytes, Some(megabytes << 20), "{client} {listener:?}");
        assert_eq!(source.smtp_service, service, "{client}");
        assert_eq!(source.name, name);
        assert!(source.log_commands);
        let auth_source = user.is_some_and(|u| u.source.is_none());
        assert_eq!(source.require_auth, auth_source, "{{auth}} is for users without a source");
    }
    let networks = config.rules.sources.networks.iter().map(|(network, _)| network.to_string());
    let networks: Vec<_> = networks.collect();
    assert_eq!(networks, ["0.0.0.0/0", "10.0.0.0/8", "10.1.0.0/24"]);
}

#[test]
fn network_sources_do_not_apply_to_pickup_files() {
    let config = parse_valid(
        "<source 0/0>\n max-message-size 1M\n log-commands yes\n</source>\n\
         <source {pickup}>\n max-message-size 2M\n</source>\n",
    );
    let source = config.pickup_source();
    assert_eq!((source.name.as_str(), source.log_commands), ("{pickup}", false));
    assert_eq!(source.max_message_size_bytes, Some(2 << 20));
    assert_eq!(parse_valid("").pickup_source().max_message_size_bytes, None);
}

#[test]
fn local_stands_for_all_names_of_this_host() {
    let config = parse_valid(
        "host-name MX.example\nhost-name mail.example\n<domain mail.example>\n max-smtp-out 3\n\
         </domain>\n<domain local>\n max-smtp-out 2\n retry-after 7s\n</domain>\n",
    );
    for (domain, expected, retried) in [
        ("mx.example", Some(2), 7),
        ("mail.example", Some(3), 7),
        ("sub.mx.example", Some(20), 600),
    ] {
        let settings = config.queue(domain, DEFAULT_VMTA);
        assert_eq!(settings.max_smtp_out, expected, "{domain}");
        assert_eq!(settings.retry_after[0].as_secs(), retried, "{domain}");
    }
}

#[test]
fn queue_to_names_the_queue() {
    let config = parse_valid(
        "<domain *.yahoo.example>\n queue-to Yahoo.rollup\n</domain>\n\
         <virtual-mta v>\n <domain b.yahoo.example>\n  queue-to \"\"\n </domain>\n</virtual-mta>\n",
    );
    for (domain, vmta, expected) in [
        ("A.yahoo.example", DEFAULT_VMTA, "yahoo.rollup"),
        ("b.yahoo.example", DEFAULT_VMTA, "yahoo.rollup"),
        ("B.yahoo.example", "v", "b.yahoo.example"),
        ("bücher.example", "v", "xn--bcher-kva.example"),
        ("other.example", "v", "other.example"),
    ] {
        assert_eq!(config.queue_domain(domain, vmta), expected);
    }
}

#[test]
fn relaying_is_for_local_names_listed_domains_and_addresses() {
    let config = parse_valid(
        "host-name mx.example\nrelay-domain *.sub.example\nrelay-address Boss@other.example\n\
         relay-address /^team-\\d+@x\\.example$/\n",
    );
    for (address, expected) in [
        ("any@mx.example", false),
        ("PostMaster@mx.example", true),
        ("any@a.sub.example", true),
        ("any@sub.example", false),
        ("boss@OTHER.example", true),
        ("clerk@other.example", false),
        ("Team-7@x.example", true),
        ("team-x@x.example", false),
    ] {
        let (local, domain) = address.split_once('@').unwrap();
        assert_eq!(config.relay_allowed(local, domain), expected, "{address}");
    }
}

#[test]
fn effective_settings_are_listed_with_their_positions() {
    let config = parse_valid(
        "<domain *>\n retry-after 1m,5m\n auth-password secret\n use-starttls TRUE\n</domain>\n\
         <virtual-mta v>\n <domain a.example>\n  max-msg-per-hour 9\n  smtp-hosts \"\"\n \
         </domain>\n</virtual-mta>\n",
    );
    let shown = config.show_settings("a.example", "v");
    assert!(shown.is_sorted_by(|a, b| a.0 < b.0), "sorted, with each name once");
    for (name, value, position) in [
        ("retry-after", "1m,5m", Some("config:2:2")),
        ("auth-password", "********", Some("config:3:2")),
        ("auth-username", "\"\"", None),
        ("use-starttls", "yes", Some("config:4:2")),
        ("max-msg-rate", "9/h", Some("config:8:3")),
        ("smtp-hosts", "\"\"", Some("config:9:3")),
        ("max-smtp-out", "20", None),
        ("require-starttls", "no", None),
    ] {
        let found = shown.iter().find(|(n, _, _)| n == name).expect(name);
        let place = found.2.as_ref().map(ToString::to_string);
        assert_eq!((found.1.as_str(), place.as_deref()), (value, position), "{name}");
    }
    let old = ["route", "include", "max-msg-per-hour", "421-means-mx-unavailable"];
    assert!(!shown.iter().any(|(name, _, _)| old.contains(&name.as_str())));
}

#[test]
fn data_volume_limits_apply_in_backoff_mode_and_to_pool_members() {
    let config = parse_valid(
        "<domain *>\n max-data-volume-rate 10m/h\n</domain>\n\
         <domain slow.example>\n backoff-max-data-volume-rate 1m/h\n</domain>\n\
         <domain free.example>\n max-data-volume-rate 0/h\n</domain>\n\
         <virtual-mta own>\n max-smtp-data-volume-rate 1g/2h\n</virtual-mta>\n\
         <virtual-mta other>\n</virtual-mta>\n\
         <virtual-mta-pool p>\n virtual-mta own\n virtual-mta other\n\
         max-smtp-data-volume-rate 5g/d\n</virtual-mta-pool>\n",
    );
    let bytes =
        |rate: Option<settings::Rate>| rate.map(|rate| (rate.events, rate.period.as_secs()));
    for (domain, normal, backoff) in [
        ("x.example", Some(10 << 20), Some(10 << 20)),
        ("slow.example", Some(10 << 20), Some(1 << 20)),
        ("free.example", None, None),
    ] {
        let settings = config.queue(domain, DEFAULT_VMTA);
        assert_eq!(bytes(settings.max_data_volume_rate), normal.map(|n| (n, 3600)), "{domain}");
        let slow = settings.in_backoff().max_data_volume_rate;
        assert_eq!(bytes(slow), backoff.map(|n| (n, 3600)), "{domain}");
    }
    for (vmta, expected) in
        [("own", Some((1 << 30, 7200))), ("other", Some((5 << 30, 86_400))), (DEFAULT_VMTA, None)]
    {
        assert_eq!(bytes(config.vmtas[vmta].max_smtp_data_volume_rate), expected, "{vmta}");
    }
}

#[test]
fn backoff_mode_uses_normal_limits_unless_its_own_are_set_or_stricter() {
    for (lines, normal, name, max) in [
        ("", "max-smtp-out", "max-smtp-out", Some(20)),
        ("max-smtp-out 7", "max-smtp-out", "max-smtp-out", Some(7)),
        ("max-smtp-out 70", "max-smtp-out", "backoff-max-smtp-out", Some(20)),
        ("max-smtp-out unlimited", "max-smtp-out", "backoff-max-smtp-out", Some(20)),
        ("max-smtp-out 7\nbackoff-max-smtp-out 9", "max-smtp-out", "backoff-max-smtp-out", Some(9)),
        ("backoff-max-smtp-out 0", "max-smtp-out", "backoff-max-smtp-out", None),
        ("max-msg-rate 5/h", "max-msg-rate", "max-msg-rate", Some(20)),
        ("backoff-max-msg-per-hour 5", "max-msg-rate", "backoff-max-msg-rate", Some(20)),
        ("", "smtp-out-rampup-interval", "smtp-out-rampup-interval", Some(20)),
    ] {
        let config = parse_valid(&format!("<domain *>\n{lines}\n</domain>\n"));
        let queue = "x.example".parse().unwrap();
        assert_eq!(config.limit_in_backoff(&queue, normal), name, "{lines}");
        let settings = config.queue("x.example", DEFAULT_VMTA).in_backoff();
        assert_eq!(settings.max_smtp_out, max, "{lines}");
    }
}

#[test]
fn mx_connection_limit_warns_about_address_literals() {
    check_diagnostics(&[(
        "mx-connection-limit [192.0.2.0/24] 5\n",
        &["1:21 warning an MX host name cannot be an address literal: this line has no effect"],
    )]);
}

#[test]
fn priority_and_interruption_follow_the_domain_settings() {
    let (allow, at_once) =
        ("allow-priority-interruption", "allow-priority-interruption-during-transfer");
    let cases = [
        (String::new(), 50, Interruption::AfterMessage),
        ("queue-priority 0".to_owned(), 0, Interruption::AfterMessage),
        ("delivery-priority 100".to_owned(), 100, Interruption::AfterMessage),
        (format!("{at_once} yes"), 50, Interruption::AtOnce),
        (format!("{allow} no"), 50, Interruption::Never),
        (format!("{allow} no\n{at_once} yes"), 50, Interruption::Never),
    ];
    for (lines, level, interruption) in cases {
        let config = parse_valid(&format!("<domain x.example>\n{lines}\n</domain>\n"));
        let priority = config.queue("x.example", DEFAULT_VMTA).priority;
        assert_eq!(priority, Priority { level, interruption }, "{lines}");
    }
}
