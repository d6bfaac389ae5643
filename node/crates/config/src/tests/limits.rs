//! The limits on includes and macros.

use super::*;

fn first_error(files: &dyn Files, main: &Path) -> String {
    let loaded = load(main, files);
    assert!(loaded.config.is_none());
    loaded.diagnostics.into_iter().find(Diagnostic::is_error).unwrap().message
}

fn numbered_lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|n| line(n) + "\n").collect()
}

#[test]
fn macros_are_refused_before_they_are_expanded() {
    let chain = |count, item: &str| {
        let line =
            |n: usize| format!("domain-macro m{} {}", n + 1, item.replace('N', &n.to_string()));
        format!("domain-macro m0 a\n{}relay-domain $m{count}\n", numbered_lines(count, line))
    };
    let long = format!("domain-macro l {}\nrelay-domain $l$m17\n", "a".repeat(1000));
    for (text, expected) in [
        (chain(40, "$mN$mN"), "this expands to a name of more than 1024 bytes"),
        (chain(40, "$mN,$mN"), "this expands to more than 200000 domains"),
        (chain(20_000, "$mN"), "macros are nested more than 64 deep"),
        (chain(17, "$mN,$mN") + &long, "more than 2000000 domains or 64 MiB in total"),
    ] {
        let error = first_error(&MemoryFiles::default().with("c", text), Path::new("c"));
        assert!(error.contains(expected), "{error}");
    }
    assert!(parse_valid(&chain(63, "$mN")).relay_allowed("x", "a"));
}

#[test]
fn unused_macros_are_not_expanded() {
    let digits = "domain-macro d 0,1,2,3,4,5,6,7,8,9\n";
    let many = numbered_lines(10_000, |n| format!("domain-macro m{n} $d$d$d$d$d.example"));
    let config = parse_valid(&format!("{digits}{many}relay-domain x$d$d.example"));
    assert!(config.relay_allowed("a", "x42.example"));
}

#[test]
fn includes_that_multiply_are_refused() {
    let level = |files: MemoryFiles, n: usize| {
        files.with(n.to_string(), format!("include {}\n", n + 1).repeat(10))
    };
    for (last, expected) in [
        (String::new(), "includes files more than 100000 times"),
        ("\n".repeat(5_000_001), "more than 5000000 lines in total"),
        (format!("#{}\n", "x".repeat(60_000)), "larger than 256 MiB in total"),
    ] {
        let files = (0..12).fold(MemoryFiles::default(), level).with("12", last);
        let error = first_error(&files, Path::new("0"));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_section_may_be_included_many_times() {
    let files = MemoryFiles::default()
        .with("c", "include d\n".repeat(100) + "<domain *>\nmax-smtp-out 3\n</domain>")
        .with("d", "<domain *>\nmax-smtp-out 2\n</domain>\n".repeat(100));
    let config = load(Path::new("c"), &files).config.unwrap();
    assert_eq!(config.queue("a.example", "v").max_smtp_out, Some(3));
}

#[test]
fn endless_files_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let main = directory.path().join("c");
    std::fs::write(&main, "include /dev/null\ninclude /dev/zero\n").unwrap();
    assert_eq!(
        first_error(&SystemFiles, &main),
        "/dev/zero cannot be read: it is not a regular file"
    );
    assert_eq!(
        first_error(&SystemFiles, Path::new("/dev/zero")),
        "cannot be read: larger than 64 MiB"
    );
}

#[test]
fn only_virtual_mtas_with_their_own_tls_settings_are_sampled_for_tls() {
    let vmta = |name: &str, line: &str| {
        format!("<virtual-mta {name}>\n<domain *>\n{line}\n</domain>\n</virtual-mta>\n")
    };
    let text = [
        vmta("plain", "max-smtp-out 3"),
        vmta("own", "smtp-client-certificate /c"),
        vmta("member", "max-smtp-out 3"),
        "<virtual-mta-pool p>\nvirtual-mta member\n<domain *>\nsmtp-tls-ca-file /ca\n</domain>\n\
         </virtual-mta-pool>\n"
            .to_owned(),
    ];
    let queues = Config::from_text(&text.concat()).unwrap().representative_tls_queues();
    assert_eq!(
        Vec::from_iter(queues.iter().map(|it| it.1.as_str())),
        ["member", "own", "{default}"]
    );
}
