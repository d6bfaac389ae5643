//! Tests of `<pattern-list>`: diagnostics for invalid lines, and what valid lines select.

use super::*;
use crate::model::pattern_list::PatternListInput;

const VMTAS: &str = "<virtual-mta news>\n</virtual-mta>\n<virtual-mta other>\n</virtual-mta>\n";
const SOURCE: &str = "<source 0/0>\n pattern-list l\n</source>\n";

/// The virtual MTA that the list `l` selects for a message whose `X-Kind` header is `kind`.
fn chosen(config: &Config, kind: &str, sender: &str, recipient: &str) -> Option<String> {
    let header = |name: &str| (name == "x-kind").then(|| format!(" {kind}"));
    let recipients = [recipient.to_owned()];
    let letter = PatternListInput { sender, recipients: &recipients, header: &header };
    config.pattern_lists.choose("l", &letter).map(str::to_owned)
}

#[test]
fn names_and_results_are_checked() {
    let in_list = |line: &str| {
        diagnostics_of(&format!("<pattern-list l>\n {line}\n</pattern-list>\n{VMTAS}{SOURCE}"))
    };
    for (line, expected) in [
        ("mail-from /x/ virtual-mta=news", &[][..]),
        ("mail-from /x/ virtual-mta={default}", &[]),
        (
            "mail-from /news/ virtual-mta=nwes",
            &["2:31 error virtual MTA or pool `nwes` does not exist"],
        ),
        ("* call-to: m", &["2:13 error pattern-list `m` does not exist"]),
        (
            "rcpt-to /x/ call-to:l",
            &["2:22 error <pattern-list l> calls itself, directly or indirectly"],
        ),
        ("rcpt-to /x/ virtual-mta=news, recipient-priority=90", &[]),
        ("rcpt-to /x/ priority=101", &["2:23 error `101` is not a whole number from 0 to 100"]),
        (
            "rcpt-to /x/ vmta=news",
            &["2:14 error `vmta=news` is not one of virtual-mta=NAME, call-to:PATTERN-LIST, \
               recipient-priority=N"],
        ),
        ("rcpt-to /x/ virtual-mta=", &["2:14 error `virtual-mta=` needs a value"]),
        (
            "* virtual-mta=news,virtual-mta=other",
            &["2:33 error a line may select only one virtual MTA or one list"],
        ),
        (
            "header X-Kind /^news/ virtual-mta=news",
            &["2:16 warning a header value begins with the space after its colon"],
        ),
        ("header X-Kind /^\\s*news/ virtual-mta=news", &[]),
    ] {
        assert_eq!(in_list(line), expected, "{line}");
    }
    let help = first_help(&format!("{VMTAS}<pattern-list l>\n* virtual-mta=nwes\n</pattern-list>"));
    assert_eq!(help.as_deref(), Some("did you mean `news`?"));
}

#[test]
fn lists_that_call_each_other_in_a_cycle_are_rejected() {
    check_diagnostics(&[(
        "<pattern-list a>\n mail-from /x/ call-to: b\n</pattern-list>\n\
         <pattern-list b>\n mail-from /x/ call-to=a\n</pattern-list>\n",
        &["5:24 error <pattern-list a> calls itself, directly or indirectly"],
    )]);
}

#[test]
fn a_nested_list_may_follow_a_pattern() {
    let config = parse_valid(&format!(
        "{VMTAS}<virtual-mta-pool staff>\n virtual-mta other\n</virtual-mta-pool>\n\
         <pattern-list l>\n\
         mail-from /newsletter/ <pattern-list>\n\
           rcpt-to /^staff.*@example\\.com$/ virtual-mta=staff\n\
           header X-Kind: /new/ <pattern-list>\n\
             * virtual-mta=other\n\
           </pattern-list>\n\
           * virtual-mta=news\n\
         </pattern-list>\n\
         rcpt-to /admin/ call-to:admins\n\
         </pattern-list>\n\
         <pattern-list admins>\n mail-from /^$/ virtual-mta=other\n</pattern-list>\n\
         <pattern-list l>\n mail-from /last/ virtual-mta=news\n</pattern-list>\n\
         <source 0/0>\n pattern-list l\n</source>\n"
    ));
    for (kind, sender, recipient, expected) in [
        ("old", "newsletter@a.example", "staff-1@example.com", Some("staff")),
        ("old", "newsletter@a.example", "admin@example.com", Some("news")),
        ("new", "newsletter@a.example", "admin@example.com", Some("other")),
        ("new", "", "admin@example.com", Some("other")),
        ("new", "last@a.example", "admin@example.com", None),
        ("new", "last@a.example", "x@example.com", Some("news")),
        ("new", "x@a.example", "x@example.com", None),
    ] {
        let found = chosen(&config, kind, sender, recipient);
        assert_eq!(found.as_deref(), expected, "{kind} {sender} {recipient}");
    }
}

#[test]
fn list_nesting_depth_is_limited() {
    let nested = |depth: usize| {
        let open = "* <pattern-list>\n".repeat(depth);
        let close = "</pattern-list>\n".repeat(depth);
        diagnostics_of(&format!("<pattern-list l>\n{open}{close}</pattern-list>\n{SOURCE}"))
    };
    assert_eq!(nested(16), Vec::<String>::new());
    assert_eq!(nested(30), ["18:4 error pattern lists are nested more than 16 deep"]);
}
