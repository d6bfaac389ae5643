use super::*;

const GOOD: &str =
    "version: STSv1\nmode: enforce\nmx: mail.example.com\nmx: *.example.net\nmax_age: 604800\n";

#[test]
fn the_rfc_example_is_parsed() {
    let policy = Policy::parse(&GOOD.replace('\n', "\r\n")).unwrap();
    assert_eq!(policy, Policy::parse(GOOD).unwrap());
    assert_eq!(policy.mode, Mode::Enforce);
    assert_eq!(policy.max_age, Duration::from_secs(604_800));
    let patterns: Vec<_> = policy.mx.iter().map(ToString::to_string).collect();
    assert_eq!(patterns, ["mail.example.com", "*.example.net"]);
}

#[test]
fn a_formatted_policy_parses_back() {
    let policy = Policy::parse(GOOD).unwrap();
    assert_eq!(Policy::parse(&policy.lines().join("\n")).unwrap(), policy);
}

#[test]
fn valid_and_invalid_policies() {
    let check = |text: &str, expected: Result<(Mode, u64, usize), PolicyError>| {
        let found = Policy::parse(text).map(|p| (p.mode, p.max_age.as_secs(), p.mx.len()));
        assert_eq!(found, expected, "{text:?}");
    };
    let with = |more: &str| format!("version: STSv1\nmode: enforce\nmx: a.b\nmax_age: 60\n{more}");
    check(&with(""), Ok((Mode::Enforce, 60, 1)));
    check(&with("mode: none\nmax_age: 1\nversion: x"), Ok((Mode::Enforce, 60, 1)));
    check(&with("future-field: some value: more"), Ok((Mode::Enforce, 60, 1)));
    check(&with("\r\n  \n"), Ok((Mode::Enforce, 60, 1)));
    check("mode:testing\nmx:a.b\nmax_age:0\nversion:STSv1", Ok((Mode::Testing, 0, 1)));
    check("version: STSv1\nmode: none\nmax_age: 60", Ok((Mode::None, 60, 0)));
    check(
        "version: STSv1\nmode: testing\nmx: a.b\nmax_age: 9999999999",
        Ok((Mode::Testing, 31_557_600, 1)),
    );
    check("", Err(PolicyError::Version));
    check("version: STSv2\nmode: none\nmax_age: 60", Err(PolicyError::Version));
    check("Version: STSv1\nmode: none\nmax_age: 60", Err(PolicyError::Version));
    check("version: STSv1\nmode: Enforce\nmax_age: 60", Err(PolicyError::Mode));
    check("version: STSv1\nmax_age: 60", Err(PolicyError::Mode));
    check("version: STSv1\nmode: none", Err(PolicyError::MaxAge));
    check("version: STSv1\nmode: none\nmax_age: -1", Err(PolicyError::MaxAge));
    check("version: STSv1\nmode: none\nmax_age: 12345678901", Err(PolicyError::MaxAge));
    check("version: STSv1\nmode: enforce\nmax_age: 60", Err(PolicyError::Count(0)));
    check(&with("mx: *"), Err(PolicyError::Mx("*".to_owned())));
    check(&with("mx: a.*.b"), Err(PolicyError::Mx("a.*.b".to_owned())));
    check(&with("mx: "), Err(PolicyError::Mx(String::new())));
    check(&with("no colon"), Err(PolicyError::Line(5)));
    check(&with("<html>: x"), Err(PolicyError::Line(5)));
    check(&with(&"mx: a.b\n".repeat(256)), Err(PolicyError::Count(257)));
    check(&"x".repeat(POLICY_MAX_BYTES + 1), Err(PolicyError::TooLong));
}

#[test]
fn a_wildcard_covers_exactly_one_label() {
    let check = |pattern: &str, host: &str, expected: bool| {
        assert_eq!(Pattern::parse(pattern).unwrap().matches(host), expected, "{pattern} {host}");
    };
    check("mail.example.com", "mail.example.com", true);
    check("mail.example.com", "MAIL.Example.COM.", true);
    check("MAIL.example.com.", "mail.example.com", true);
    check("mail.example.com", "x.mail.example.com", false);
    check("*.example.com", "mail.example.com", true);
    check("*.example.com", "example.com", false);
    check("*.example.com", "a.b.example.com", false);
    check("*.example.com", ".example.com", false);
    check("*.example.com", "mailexample.com", false);
    check("bücher.example", "xn--bcher-kva.example", true);
    check("*.example.com", "", false);
}

#[test]
fn random_policies_are_rejected_or_round_trip() {
    use proptest::prelude::*;
    let line = prop_oneof![
        Just("version: STSv1".to_owned()),
        "mode: (none|testing|enforce|x)",
        "max_age: [0-9]{0,12}",
        "mx: (\\*\\.)?[a-zA-Z0-9.*_-]{0,12}",
        "[ -~]{0,20}",
        ".{0,20}",
    ];
    let texts = (prop::collection::vec(line, 0..8), prop_oneof![Just("\n"), Just("\r\n")]);
    proptest!(ProptestConfig::with_cases(2000), |((lines, end) in texts)| {
        if let Ok(policy) = Policy::parse(&lines.join(end)) {
            prop_assert_eq!(Policy::parse(&policy.lines().join("\n")).unwrap(), policy);
        }
    });
}
