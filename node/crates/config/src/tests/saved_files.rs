//! Configuration files in other encodings, with typographic characters, and with wrapped lines.

use convoy_message::RecordType;

use super::*;
use crate::settings::UserMethod;

#[test]
fn encodings_line_ends_and_invisible_characters_do_not_change_the_meaning() {
    let clean = format!("# für\n{QUIET}<domain bücher.example>\n  max-smtp-out 7\n</domain>\n");
    let marked = format!("\u{feff}{clean}");
    let wide = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
    let edited = [
        clean.replace('\n', "\r"),
        clean.replace(' ', "\u{a0}"),
        clean.replace('\n', "\u{200b}\n\u{feff}"),
        clean.replace("max-", "max\u{ad}-") + "\x1a",
        clean.replace("bücher.example", "\"bücher.example\""),
    ];
    let all = edited.map(String::into_bytes).into_iter();
    for bytes in all.chain([wide(u16::to_le_bytes), wide(u16::to_be_bytes)]) {
        let files = MemoryFiles::default().with("c", "include d").with("d", bytes);
        let loaded = load(Path::new("c"), &files);
        assert_eq!(printed(&loaded.diagnostics), "");
        let settings = loaded.config.unwrap().queue("bücher.example", "v");
        assert_eq!(settings.max_smtp_out, Some(7));
    }
}

#[test]
fn typographic_quotes_are_read_as_plain_quotes() {
    for (open, close) in [('“', '”'), ('„', '“'), ('‘', '’'), ('"', '”'), ('“', '"'), ('«', '»')]
    {
        let text = format!("<domain {open}a.example{close}>\nqueue-to {open}b.q{close}\n</domain>");
        assert_eq!(parse_valid(&text).queue_domain("a.example", "v"), "b.q", "{text}");
        let warning = "1:1 warning typographic quotes are read as plain quotes (\")";
        assert_eq!(diagnostics_of(&text)[0], warning);
    }
}

#[test]
fn lookalike_characters_are_named() {
    for (text, expected) in [
        ("relay-domain t–online.example", "the typographic dash – (U+2013) is not a hyphen"),
        ("relay-address /a\u{a0}b/", "the invisible character U+00A0 is part of this rule"),
        ("relay-domain “a.example", "the typographic quote “ is part of the value"),
        ("<domain *>\nqueue-to 'b.q'\n</domain>", "the single quotes are part of the value"),
    ] {
        let said = diagnostics_of(text);
        assert!(said.iter().any(|line| line.contains(expected)), "{said:?}");
    }
}

#[test]
fn secrets_and_free_text_stay_as_written() {
    for password in ["“hunter2”", "hunter2\u{200b}"] {
        let text = format!("<smtp-user u>\n\u{200b}password\u{a0}{password}\n</smtp-user>");
        let loaded = load(Path::new("c"), &MemoryFiles::default().with("c", text));
        let said = printed(&loaded.diagnostics);
        assert!(said.contains("this secret") && !said.contains("hunter2"), "{said}");
        let method = &loaded.config.unwrap().users["u"].method;
        assert!(matches!(method, UserMethod::Password(it) if it == password));
    }
    let config = parse_valid("dsn-failed-subject-template Not sent: “${subject}”");
    assert_eq!(config.server.failure_notice.subject.unwrap(), "Not sent: “${subject}”");
}

#[test]
fn a_wrapped_pattern_is_joined() {
    for rule in [
        "/box (is +)?(full|not wor\nking)/ hit",
        "/box (is +)?(full|not\n    working)/ hit",
        "/box (is +)?(full|not\nworking)/ hit",
        "/box (is\n  +)?(full|\n  not working)/ hit",
        "/box\n  (is +)?(full|not working)\n  / hit",
        "/box (is +)?(full|not working)/\n  hit",
    ] {
        let text =
            format!("<bounce-category-patterns>\n{rule}\n// other\n</bounce-category-patterns>");
        let config = parse_valid(&text);
        assert_eq!(config.bounce_category("box is  not working"), "hit", "{rule}");
        assert_eq!(config.bounce_category("box is fine"), "other", "{rule}");
        assert!(diagnostics_of(&text)[0].starts_with("2:1 warning this line is joined"), "{rule}");
    }
    let replies = "<smtp-pattern-list l>\nreply /too ma\nny/ mode=backoff\n</smtp-pattern-list>\n\
                   <domain *>\nsmtp-pattern-list l\n</domain>";
    check_diagnostics(&[
        (replies, &["2:1 warning this line is joined with the next line"]),
        (
            "<bounce-category-patterns>\n/a b\n/c/ d\n</bounce-category-patterns>",
            &["2:1 error the pattern's closing slash is missing"],
        ),
    ]);
}

#[test]
fn a_macro_list_may_begin_on_the_next_line() {
    let text = "domain-macro m \n\na.example,b.example\n, c.example\nrelay-domain $m\n";
    let config = parse_valid(text);
    assert!(["a.example", "c.example"].iter().all(|domain| config.relay_allowed("x", domain)));
    check_diagnostics(&[
        (text, &["1:14 warning the list is read from the next line"]),
        (
            "domain-macro m\nlog-rotate 3",
            &["1:1 error argument missing: domain-macro NAME DOMAIN, ... is expected"],
        ),
    ]);
    let files = MemoryFiles::default().with("/c", text.replace('\n', "\r"));
    let parts = split::split(Path::new("/c"), &files).unwrap().files;
    assert!(parts[1].1.contains("domain-macro m\n\na.example,b.example\n, c.example\n"));
}

#[test]
fn repeated_records_are_combined() {
    let config = parse_valid("<acct-file a>\nrecords r\nrecords rb, r\n</acct-file>");
    let kinds: Vec<_> = config.acct_files[0].records.iter().map(|columns| columns.kind).collect();
    assert_eq!(kinds, [RecordType::Receipt, RecordType::RemoteBounce]);
}

#[test]
fn a_flattened_bundle_keeps_what_was_repaired() {
    let files = [
        ("main", "<address-list l>\raddress-file “a b”\r</address-list>\r\u{200b}include i\r"),
        ("a b", "email,n\rann@example.org,1\r"),
        ("i", "<source 0/0>\nsuppression-lists l\n</source>"),
    ];
    let bundle = Bundle::new(files.map(|(name, text)| (name.into(), text.into())).into()).unwrap();
    let config = parse_valid(&bundle.flattened().unwrap());
    let source = config.source([10, 0, 0, 1].into(), None, None);
    assert_eq!(config.suppressed_by(&source, "ann", "example.org"), Some("l"));
}
