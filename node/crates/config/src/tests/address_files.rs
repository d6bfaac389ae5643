//! Address and domain lists as programs export them and people type them.

use std::net::IpAddr;

use super::*;

const LIST: &str = "<address-list l>\naddress-file list\n</address-list>\n\
                    <source 0/0>\nsuppression-lists l\n</source>\n";
const CANDIDATES: [&str; 7] = [
    "ann@example.org",
    "bob@bücher.example",
    "carl@example.org",
    "news@example.com",
    "email@example.com",
    "abuse@sub.example.net",
    "josé@example.com",
];
const ANN_AND_BOB: [&str; 2] = ["ann@example.org", "bob@bücher.example"];

fn loaded(config: &str, list: &[u8]) -> Loaded {
    let files = MemoryFiles::default().with("c", format!("{QUIET}{config}")).with("list", list);
    load(Path::new("c"), &files)
}

/// The candidates that a list suppresses, and its diagnostics.
fn read(list: impl AsRef<[u8]>) -> (Vec<&'static str>, String) {
    let Loaded { config, diagnostics } = loaded(LIST, list.as_ref());
    let is_suppressed = |address: &&str| {
        let (local, domain) = address.split_once('@').unwrap();
        config.as_ref().is_some_and(|config| {
            let source = config.source(IpAddr::from([10, 0, 0, 1]), None, None);
            config.suppressed_by(&source, local, domain).is_some()
        })
    };
    (CANDIDATES.into_iter().filter(is_suppressed).collect(), printed(&diagnostics))
}

/// Fills in two listed addresses for `{A}` and `{B}`, and one that is not listed for `{N}`.
fn filled(list: &str) -> String {
    let list = list.replace("{A}", "Ann@example.org").replace("{N}", "news@example.com");
    list.replace("{B}", "bob@XN--bcher-kva.example")
}

#[test]
fn exported_lists_give_the_same_addresses_without_warnings() {
    for list in [
        "{A}\n{B}",
        "{A},2024-01-05,unsubscribed\r\n{B},2024-01-06,bounced\r\n",
        "\"{A}\"\r\"{B}\"\r",
        "'{A}'\n'{B}\n",
        "'{A}',\n'{B}',\n",
        "“{A}”\n‘{B}’\n",
        "{A},\n{B};\n,,\n",
        "{A}; {B}",
        "{A} {B}",
        "[\"{A}\",\"{B}\"]",
        "Smith, Ann <{A}>, \"Doe, Bob\" <{B}>",
        "<{A}>\nMAILTO:{B}?subject=stop",
        "=\"{A}\"\n- {B}.",
        "{A} # asked by a friend, {N}\n2024-01-05 {B} bounced",
        "\u{feff}\u{200b}{A}\u{a0}\n\u{feff}\u{202a}{B}\u{202c}\0\n\x1a",
        "sep=;\nName;E-Mail\n\"Smith; Ann\";{A}\nBob;{B}\n",
        "1|{A}\n2|{B}\n",
        "Unsubscribes\n\nid\tSender email\tEmail Address\n1\t{N}\t{A}\n2\t{N}\t{B}\n",
        "type,orig,rcpt,dsnDiag\nb,{N},{A},ask carl@example.org\nb,{N},{B},\n",
        "email,note\n{A},\"two\nlines from carl@example.org\"\n{B},5\" disk\n",
        "{A},\"open\n{B},x\n",
        "Email Address\n{A}\n{B}",
        "ID,Email\n#1001,{A}\n#2 fan,{B}\n# gone,{N}\n#{N},x\n",
        "#,Referrer,Email\n1,{N},{A}\n2,{N},{B}\n",
        "```\n{A}\nbob@BU\u{308}CHER.example\n```",
    ] {
        assert_eq!(read(filled(list)), (ANN_AND_BOB.to_vec(), String::new()), "{list:?}");
    }
    let wide = filled("\u{feff}email\tn\r\n{A}\t1\r\nbob@bücher.example\t2\r\n");
    let wide: Vec<u8> = wide.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(wide), (ANN_AND_BOB.to_vec(), String::new()));
}

#[test]
fn doubtful_rows_are_reported_and_the_others_take_effect() {
    for (list, expected) in [
        ("email\n{A}\n{B}", "list:1:1: warning: `email` is read as the name of the column"),
        ("Kunde;Datum\n{A};1\n{B};2", "list:1:1: warning: this row has no address"),
        ("{A}\ncarl@@example.org\n{B}", "list:2:1: warning: `carl@@example.org` is neither"),
        ("{A}\ncarl @example.org\n{B}", "list:2:1: warning: `carl @example.org` is neither"),
        ("email,by\n{A},x\n,{N}\n{B},x", "list:3:1: warning: `,news@example.com` is neither"),
        ("{A},1,{N}\n{B},2,", "list:1:1: warning: this row has several addresses"),
        ("Made by,{N}\nid,email,n\n1,{A},1\n2,{B},2", "list:1:1: warning: this row is above"),
        ("{A}\n{B}\nexample.com", "`example.com` is read as a local part, not as a domain"),
        ("{A}\n{B}\n0123456789abcdef0123456789abcdef", "not as the hash of an address"),
        ("{A}\n{B}\nca*@example.org", "the * in `ca*@example.org` is not a wildcard"),
    ] {
        let (found, said) = read(filled(list));
        assert!(found == ANN_AND_BOB && said.contains(expected), "{list:?}: {found:?} {said}");
    }
}

#[test]
fn invalid_bytes_are_an_error_only_in_an_entry() {
    let load = |list: &[u8]| {
        let text = format!("{QUIET}<address-list l>\n address-file list\n</address-list>\n");
        let files = MemoryFiles::default().with("c", text).with("list", list.to_vec());
        printed(&load(Path::new("c"), &files).diagnostics)
    };
    for list in [
        &b"ann@example.org\nbob@b\xfccher.example\n"[..],
        b"name,email\nBob,b\xf6b@example.org\n",
        b"ann@example.org\nb\xf6b\n",
    ] {
        let said = load(list);
        assert!(said.contains("list:2:1: error: this line is not UTF-8"), "{said}");
        assert!(said.contains("save the file as UTF-8"), "{said}");
    }
    for list in [
        &b"# f\xfcr\nann@example.org # \xe4\n"[..],
        b"name,email,by\nJ\xf6rg,ann@example.org,b\xf6b@example.org\n",
        b"J\xf6rg <ann@example.org>\n",
    ] {
        assert!(!load(list).contains("UTF-8"), "{}", list.escape_ascii());
    }
}

#[test]
fn domains_and_local_parts_can_be_listed() {
    for (list, expected) in [
        ("*@example.org", &["ann@example.org", "carl@example.org"][..]),
        ("\"@xn--bcher-kva.example\",x", &["bob@bücher.example"]),
        ("*@*.example.net", &["abuse@sub.example.net"]),
        ("abuse,\nemail@*", &["email@example.com", "abuse@sub.example.net"]),
        ("JOSE\u{301}@example.com", &["josé@example.com"]),
    ] {
        assert_eq!(read(list), (expected.to_vec(), String::new()), "{list}");
    }
}

#[test]
fn a_list_without_addresses_never_loads_silently() {
    for (list, expected) in [
        (&b""[..], "warning: list is empty"),
        (b"# none\n", "warning: list contains no addresses"),
        (b"email,date\n", "warning: list contains no addresses"),
        (b"Ann Smith,1\nBob Doe,2\n", "error: list contains no addresses"),
        (b"*@*\n", "warning: list contains no addresses"),
        (b"PK\x03\x04", "error: list cannot be read: the file is a ZIP archive"),
    ] {
        let (found, said) = read(list);
        assert!(found.is_empty() && said.contains(expected), "{list:?}: {said}");
    }
}

#[test]
fn many_bad_rows_are_counted() {
    let (found, said) = read(format!("ann@example.org\n{}", "a@@b\n".repeat(600)));
    assert_eq!((found.len(), said.matches("is neither").count()), (1, 10));
    assert!(said.contains("600 rows of list are skipped"), "{said}");
}

#[test]
fn a_domain_list_may_be_a_table() {
    for list in [
        "a.example\rBücher.example\r",
        "Domain\n\"a.example\",\n\u{200b}xn--bcher-kva.example\n",
        "rank;domain;seen\n1;a.example;31.01.2024\n2;bücher.example;01.02.2024\n",
    ] {
        let loaded = loaded("<dns>\nprecached-domains-file list\n</dns>", list.as_bytes());
        let domains = loaded.config.unwrap().precached.domains;
        assert_eq!(domains, ["a.example", "xn--bcher-kva.example"], "{list}");
    }
}

#[test]
fn an_export_without_rows_loads_with_a_warning() {
    for list in ["Email Address\n", "\"Email Address\"\r\n", "email\n"] {
        let Loaded { config, diagnostics } = loaded(LIST, list.as_bytes());
        let printed = printed(&diagnostics);
        assert!(config.is_some() && printed.contains("contains no addresses"), "{printed}");
    }
}
