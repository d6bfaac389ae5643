//! Tests of the merging of several servers' configurations.

use convoy_base::id::DEFAULT_VMTA;

use super::*;
use crate::source::MemoryFiles;

/// The shared text, each node's own text and the findings, or else the errors.
fn migrate(texts: &[&str]) -> Result<(String, Vec<String>, Findings), String> {
    let paths: Vec<_> =
        (1..=texts.len()).map(|n| PathBuf::from(format!("/mx{n}/config"))).collect();
    let files = paths.iter().zip(texts).fold(MemoryFiles::default(), |all, (path, text)| {
        let own_key = path.display().to_string();
        all.with(path, *text)
            .with(path.with_file_name("same.pem"), "key")
            .with(path.with_file_name("own.pem"), own_key)
            .with(path.with_file_name("list"), "ann@example.com\n")
    });
    let said = |all: Vec<Diagnostic>| all.iter().map(ToString::to_string).collect::<String>();
    let mut found = Findings::new(Path::new("/new"));
    let servers = paths.iter().map(|path| Server::read(path, &files, &mut found));
    let mut servers = servers.collect::<Result<Vec<_>, _>>().map_err(said)?;
    let shared = Shared::merge(&mut servers, &mut found).map_err(said)?;
    for server in &servers {
        let lacking = server.lacking_in(&shared);
        assert!(lacking.is_empty(), "{lacking:?}");
    }
    Ok((shared.text(), servers.iter().map(|it| it.own_text(&shared)).collect(), found))
}

fn server(n: u8) -> String {
    format!(
        "host-name mx{n}.example\nsmtp-listener 0/0:25\ntotal-max-smtp-in 1{n}\n\
         total-max-smtp-out 77\nrun-as-root no\nlog-file /var/log/pmta/log\n\
         <spool /var/spool/pmta>\n</spool>\n<acct-file /var/log/pmta/acct.csv>\n</acct-file>\n\
         domain-key s1,shop{n}.example,own.pem\ndomain-key s1, *, same.pem\n\
         # Why\n<virtual-mta v{n}> # mine\n</virtual-mta>\n\
         <virtual-mta-pool all>\nvirtual-mta v{n}\n</virtual-mta-pool>\n"
    )
}

#[test]
fn equal_sections_are_merged_and_each_node_keeps_its_own_settings() {
    let first = server(1) + "<domain A.example>\nmax-smtp-out 3\nuse-starttls true\n</domain>\n";
    let second = server(2) + "<Domain a.example>\n use-starttls  yes\n max-smtp-out 3\n</Domain>\n";
    let (shared, own, found) = migrate(&[&first, &second]).unwrap();
    let config = Config::from_text(&shared).unwrap();
    assert_eq!(config.queue("a.example", DEFAULT_VMTA).max_smtp_out, Some(3));
    for part in [
        "<acct-file acct.csv>",
        "# Why\n<virtual-mta v2>  # mine\n",
        "    virtual-mta v1\n    virtual-mta v2\n",
        "total-max-smtp-out 77",
    ] {
        assert_eq!(shared.matches(part).count(), 1, "{part} in {shared}");
    }
    assert!(shared.ends_with("domain-key s1, *,/new/shared/same.pem\n"), "{shared}");
    assert_eq!(found.copies.len(), 3);
    assert_eq!(
        own[1],
        "host-name mx2.example\nsmtp-listener 0/0:25\n# no effect: run-as-root no\n\
         total-max-smtp-in 12\n"
    );
    assert_eq!(Vec::from_iter(found.without_effect.values().flatten()), ["run-as-root"]);
    assert!(found.widened.contains("the members of <virtual-mta-pool all>"));
}

#[test]
fn a_disagreement_names_both_lines_and_no_secret() {
    let domain = |lines| format!("<domain *>\n{lines}</domain>\n");
    let user = |password| format!("<smtp-user ann>\npassword {password}\n</smtp-user>\n");
    let list = |a, b| {
        format!(
            "<smtp-pattern-list l>\nreply /{a}/ skip-mx\nreply /{b}/ skip-mx\n</smtp-pattern-list>"
        )
    };
    let key = "domain-key s1,a.example,own.pem".to_owned();
    for (first, second, expected) in [
        (domain("max-smtp-out 1\n"), domain("max-smtp-out 2\n"), "differs from /mx1/config:2"),
        (domain(""), domain("dkim-sign no\n"), "is missing from /mx1/config:1"),
        (domain("dkim-sign no\n"), domain(""), "is missing from /mx2/config:1"),
        (user("hunter1"), user("hunter2"), "differs from /mx1/config:2"),
        (list("a", "b"), list("b", "a"), "differs from /mx1/config:2"),
        ("hold-failing-mail yes".into(), "hold-failing-mail no".into(), "differs from"),
        (key.clone(), key, "names a file that differs"),
    ] {
        let said = migrate(&[&first, &second]).unwrap_err();
        let names_both = said.contains("/mx1/config:") && said.contains("/mx2/config:");
        assert!(said.contains(expected) && names_both && !said.contains("hunter"), "{said}");
    }
}

#[test]
fn every_line_in_which_a_section_differs_is_named_at_once() {
    let domain = |n| format!("<domain *>\nmax-smtp-out {n}\nretry-after {n}h\n</domain>\n");
    assert_eq!(migrate(&[&domain(1), &domain(2)]).unwrap_err().matches("disagree").count(), 2);
}

#[test]
fn lists_macros_and_nested_patterns_keep_their_meaning() {
    let text = "domain-macro isp a.example,\n b.example\n<domain $isp>\nmax-msg-per-hour 60\n</domain>\n\
        <address-list l>\naddress-file list\n</address-list>\n<virtual-mta v>\n</virtual-mta>\n\
        <pattern-list p>\nmail-from /a/ <pattern-list>\n\
        rcpt-to /b/ virtual-mta=v\n</pattern-list>\n\
        </pattern-list>\n<acct-file /a/x.csv>\n</acct-file>\n<acct-file /b/x.csv>\n</acct-file>\n";
    let (shared, _, found) = migrate(&[text]).unwrap();
    let copies = found.copies.iter().map(|(name, bytes)| (format!("/new/{name}"), bytes.clone()));
    let files =
        copies.fold(MemoryFiles::default().with("c", &*shared), |all, it| all.with(it.0, it.1));
    let loaded = crate::load(Path::new("c"), &files);
    let config = loaded.config.unwrap_or_else(|| panic!("{shared}\n{:?}", loaded.diagnostics));
    assert_eq!(config.queue("b.example", DEFAULT_VMTA).max_msg_rate.unwrap().events, 60);
    assert_eq!(found.copies["shared/list"], b"ann@example.com\n");
    assert_eq!(Vec::from_iter(found.moved.values()), ["x.csv", "b-x.csv"]);
}

#[test]
fn a_new_node_gets_the_ports_and_options_of_the_listeners_at_its_own_addresses() {
    let text = "host-name a.example\nsmtp-listener 0/0:25 source=in\nsmtp-listener 10.0.0.1:26\n\
        smtp-listener 10.0.0.2:26\nhealth-listener 10.0.0.1:80\n\
        <smtp-listener 10.0.0.1:465>\nimmediate-tls yes\ntls-certificate a.pem\n</smtp-listener>\n";
    let place = |it: std::net::IpAddr| if it.is_unspecified() { it } else { [10, 0, 0, 9].into() };
    assert_eq!(
        listeners(Path::new("c"), &MemoryFiles::default().with("c", text), &place),
        "smtp-listener 0/0:25 source=in\nsmtp-listener 10.0.0.9:26\n\
         <smtp-listener 10.0.0.9:465>\n    immediate-tls yes\n</smtp-listener>\n"
    );
}
