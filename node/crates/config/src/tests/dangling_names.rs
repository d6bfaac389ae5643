//! Tests of the warnings about dangling names, which PowerMTA accepts silently.

use super::*;

#[test]
fn a_source_must_be_a_network_or_be_referenced() {
    check_diagnostics(&[
        (
            "<source 10.0.0.300>\n</source>\n<source ::1/129>\n</source>",
            &[
                "1:9 warning `10.0.0.300` is not an address or network such as 10.1.0/24: no \
                 client can match this source",
                "3:9 warning `::1/129` is not an address or network such as 10.1.0/24: no client \
                 can match this source",
            ],
        ),
        ("<source {pikcup}>\n</source>", &["1:9 warning the source `{pikcup}` is never used"]),
        ("<source customers>\n</source>\n<source {pickup}>\n</source>", &[]),
        (
            "<source 10.1>\n always-allow-relaying yes\n</source>\n\
             <smtp-user u>\n password p\n source 10.1\n</smtp-user>",
            &[],
        ),
        (
            "<source {pickup}>\n default-virtual-mta by-smtp-source-ip\n</source>",
            &["2:22 warning pickup files do not arrive on an IP address: the default virtual \
                 MTA sends their mail"],
        ),
    ]);
    let help = first_help("<source {pikcup}>\n</source>");
    assert_eq!(help.as_deref(), Some("did you mean `{pickup}`?"));
}

#[test]
fn sections_for_unused_rollup_or_braced_queues_are_reported() {
    let section = |name: &str| {
        format!(
            "<mx-rollup-list>\n mx *.yahoodns.net yahoo.rollup\n</mx-rollup-list>\n\
             <domain {name}>\n max-smtp-out 2\n</domain>\n<domain x.example>\n queue-to {{relay}}\n\
             </domain>\n<domain {{relay}}>\n smtp-hosts relay.example\n\
             </domain>"
        )
    };
    for name in ["yahoo.rollup", "Yahoo.rollup", "*.rollup", "{bounceprocessor}", "{relay}"] {
        assert_eq!(diagnostics_of(&section(name)), Vec::<String>::new(), "{name}");
    }
    for (name, help) in
        [("yaho.rollup", Some("did you mean `yahoo.rollup`?")), ("{sparkpost}", None)]
    {
        let expected = format!(
            "4:9 warning no mail is routed to the queue `{name}`: this section has no effect"
        );
        assert_eq!(diagnostics_of(&section(name)), [expected]);
        assert_eq!(first_help(&section(name)).as_deref(), help);
    }
}

#[test]
fn queue_filters_must_name_an_existing_virtual_mta() {
    let with = |list: &str| {
        format!(
            "<acct-file a.csv>\n queue-filter {list}\n</acct-file>\n<virtual-mta news>\n</virtual-mta>\n\
             <virtual-mta-pool all>\n virtual-mta news\n</virtual-mta-pool>"
        )
    };
    let queue = |name: &str, column: u32| {
        format!("2:{column} warning there is no virtual MTA `{name}`: no record matches this queue")
    };
    check_diagnostics(&[
        (&with("!*/News, x.example, */new*, */{default}"), &[]),
        (&with("*/news, !x.example/nwes"), &[&queue("nwes", 23)]),
        (&with("*/all"), &[&queue("all", 15)]),
    ]);
    let help = |name| first_help(&with(&format!("*/{name}")));
    assert_eq!(help("nwes").as_deref(), Some("did you mean `news`?"));
    assert_eq!(
        help("all").as_deref(),
        Some("this is a pool: name its member virtual MTAs instead")
    );
}

#[test]
fn unknown_variables_in_commands_and_destinations_are_reported() {
    let said =
        |name: &str| format!("warning `{name}` is not a message variable and is not expanded");
    check_diagnostics(&[
        (
            "<domain *>\n type pipe\n command /bin/a --to=$rcpt $user\n</domain>",
            &[&format!("3:22 {}", said("$rcpt"))],
        ),
        (
            "<domain *>\n type file\n file-destination /mail/$users/$domain\n</domain>",
            &[&format!("3:25 {}", said("$users"))],
        ),
    ]);
}

#[test]
fn unknown_variables_in_dsn_templates_are_reported() {
    let left = "is not a template variable and is not expanded";
    let host = "dsn-failed-from-template ${host} <post@a.example>";
    check_diagnostics(&[
        (
            "dsn-failed-subject-template \"Failed: ${Subject} ${recipiant}\"",
            &[&format!("1:49 warning `${{recipiant}}` {left}")],
        ),
        (host, &[&format!("1:26 warning `${{host}}` {left}")]),
    ]);
    assert_eq!(first_help(host).as_deref(), Some("did you mean `hostname`?"));
}

#[test]
fn source_address_limits_must_cover_a_configured_address() {
    let limit =
        |network: &str| format!("<domain *>\nsource-ip-max-smtp-out {network} 5\n</domain>");
    let of_vmta = |network: &str| {
        format!(
            "<virtual-mta v>\nsmtp-source-host 10.0.0.7 a.example\n{}\n</virtual-mta>",
            limit(network)
        )
    };
    let nothing = "warning this limit has no effect: no smtp-source-host is in 10.0.1.0/24";
    let of_all = "smtp-source-host 10.0.0.8 b.example\n";
    check_diagnostics(&[
        (&of_vmta("10.0.0.0/24"), &[]),
        (&of_vmta("0/0"), &[]),
        (&of_vmta("10.0.1.0/24"), &[&format!("4:24 {nothing}")]),
        // Without a top-level source address, the operating system chooses one for the default
        // virtual MTA, so there is no warning.
        (&format!("{}\n{}", of_vmta("0/0"), limit("10.0.1.0/24")), &[]),
        (
            &format!("{of_all}{}\n{}", of_vmta("0/0"), limit("10.0.1.0/24")),
            &[&format!("9:24 {nothing}")],
        ),
        (&format!("{of_all}{}\n{}", of_vmta("0/0"), limit("10.0.0.8/32")), &[]),
    ]);
}
