//! Names that nothing has, where that is no error in PowerMTA.

use super::*;

#[test]
fn sources_are_networks_or_named_somewhere() {
    check_said(&[
        (
            "<source 10.0.0.300>\n</source>\n<source ::1/129>\n</source>",
            &[
                "1:9 warning `10.0.0.300` is not an address or network such as 10.1.0/24: no client \
                 comes from there",
                "3:9 warning `::1/129` is not an address or network such as 10.1.0/24: no client \
                 comes from there",
            ],
        ),
        ("<source {pikcup}>\n</source>", &["1:9 warning nobody has the source `{pikcup}`"]),
        ("<source customers>\n</source>\n<source {pickup}>\n</source>", &[]),
        ("<source 10.1>\n</source>\n<smtp-user u>\n password p\n source 10.1\n</smtp-user>", &[]),
        (
            "<source {pickup}>\n default-virtual-mta by-smtp-source-ip\n</source>",
            &["2:22 warning files come in on no address: the default virtual MTA sends their mail"],
        ),
    ]);
    let help = first_help("<source {pikcup}>\n</source>");
    assert_eq!(help.as_deref(), Some("did you mean `{pickup}`?"));
}

#[test]
fn queues_that_are_no_domains_have_mail_put_into_them() {
    let section = |name: &str| {
        format!(
            "<mx-rollup-list>\n mx *.yahoodns.net yahoo.rollup\n</mx-rollup-list>\n\
             <domain {name}>\n max-smtp-out 2\n</domain>\n<domain x.example>\n queue-to {{relay}}\n\
             </domain>\n<domain {{relay}}>\n smtp-hosts relay.example\n\
             </domain>"
        )
    };
    for name in ["yahoo.rollup", "Yahoo.rollup", "*.rollup", "{bounceprocessor}", "{relay}"] {
        assert_eq!(said(&section(name)), Vec::<String>::new(), "{name}");
    }
    for (name, help) in
        [("yaho.rollup", Some("did you mean `yahoo.rollup`?")), ("{sparkpost}", None)]
    {
        let told =
            format!("4:9 warning no mail is in a queue `{name}`: this section has no effect");
        assert_eq!(said(&section(name)), [told]);
        assert_eq!(first_help(&section(name)).as_deref(), help);
    }
}

#[test]
fn filters_of_accounting_files_name_who_sends() {
    let with = |list: &str| {
        format!(
            "<acct-file a.csv>\n queue-filter {list}\n</acct-file>\n<virtual-mta news>\n</virtual-mta>\n\
             <virtual-mta-pool all>\n virtual-mta news\n</virtual-mta-pool>"
        )
    };
    let queue = |name: &str, column: u32| {
        format!("2:{column} warning there is no virtual MTA `{name}`: no row is about this queue")
    };
    check_said(&[
        (&with("!*/News, x.example, */new*, */{default}"), &[]),
        (&with("*/news, !x.example/nwes"), &[&queue("nwes", 23)]),
        (&with("*/all"), &[&queue("all", 15)]),
    ]);
    let help = |name| first_help(&with(&format!("*/{name}")));
    assert_eq!(help("nwes").as_deref(), Some("did you mean `news`?"));
    assert_eq!(help("all").as_deref(), Some("this is a pool: name the members that send"));
}

#[test]
fn names_in_commands_and_destinations_say_something_of_the_message() {
    let said = |name: &str| {
        format!("warning `{name}` says nothing of a message, and is left as it stands")
    };
    check_said(&[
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
fn names_in_notices_of_failure_stand_for_something() {
    let left = "stands for nothing, and is left as it is";
    let host = "dsn-failed-from-template ${host} <post@a.example>";
    check_said(&[
        (
            "dsn-failed-subject-template \"Failed: ${Subject} ${recipiant}\"",
            &[&format!("1:49 warning `${{recipiant}}` {left}")],
        ),
        (host, &[&format!("1:26 warning `${{host}}` {left}")]),
    ]);
    assert_eq!(first_help(host).as_deref(), Some("did you mean `hostname`?"));
}

#[test]
fn limits_on_source_addresses_are_about_some() {
    let limit =
        |network: &str| format!("<domain *>\nsource-ip-max-smtp-out {network} 5\n</domain>");
    let of_vmta = |network: &str| {
        format!(
            "<virtual-mta v>\nsmtp-source-host 10.0.0.7 a.example\n{}\n</virtual-mta>",
            limit(network)
        )
    };
    let nothing = "warning this limits nothing: no smtp-source-host is in 10.0.1.0/24";
    let of_all = "smtp-source-host 10.0.0.8 b.example\n";
    check_said(&[
        (&of_vmta("10.0.0.0/24"), &[]),
        (&of_vmta("0/0"), &[]),
        (&of_vmta("10.0.1.0/24"), &[&format!("4:24 {nothing}")]),
        // The default virtual MTA sends from where the system chooses, unless it has an address, too.
        (&format!("{}\n{}", of_vmta("0/0"), limit("10.0.1.0/24")), &[]),
        (
            &format!("{of_all}{}\n{}", of_vmta("0/0"), limit("10.0.1.0/24")),
            &[&format!("9:24 {nothing}")],
        ),
        (&format!("{of_all}{}\n{}", of_vmta("0/0"), limit("10.0.0.8/32")), &[]),
    ]);
}
