//! Exhaustive test of the TLS policy decision: invariants are checked for every combination of
//! inputs and events.

use std::fmt::Write as _;

use convoy_message::Status;

use super::*;

const LEVELS: [Level; 5] =
    [Level::None, Level::May, Level::MayVerify, Level::Encrypt, Level::Verify];
const DANES: [Dane; 5] = [Dane::NotAsked, Dane::Absent, Dane::Unusable, Dane::Usable, Dane::Bogus];
const STSES: [Sts; 6] = [
    Sts::None,
    Sts::Failed(ResultType::StsPolicyFetchError),
    Sts::Testing { names: true },
    Sts::Testing { names: false },
    Sts::Enforce { names: true },
    Sts::Enforce { names: false },
];
const TLS_REQUIREMENTS: [RequireTls; 3] =
    [RequireTls::Unasked, RequireTls::Required, RequireTls::NotRequired];
const FALLBACKS: [TlsFallback; 3] =
    [TlsFallback::AtOnce, TlsFallback::AfterDelay, TlsFallback::Never];
const CAUSES: [VerifyFailure; 5] = [
    VerifyFailure::Untrusted,
    VerifyFailure::Expired,
    VerifyFailure::WrongName,
    VerifyFailure::Tlsa,
    VerifyFailure::Other,
];

fn events() -> Vec<Event> {
    let mut all = vec![Event::Offered, Event::NotOffered, Event::Refused, Event::HandshakeFailed];
    all.extend(CAUSES.map(Event::Unverified));
    all.extend([
        Event::Secured(HandshakeResult::Matched),
        Event::Secured(HandshakeResult::Verified),
    ]);
    all.extend(CAUSES.map(|cause| Event::Secured(HandshakeResult::Unverified(cause))));
    all
}

fn situations() -> impl Iterator<Item = PolicyInput> {
    let bits = (0..32u8).map(|bits| [1, 2, 4, 8, 16].map(|bit| bits & bit != 0));
    let flags: Vec<[bool; 5]> = bits.filter(|[.., unused]| !unused).collect();
    let mut all = Vec::new();
    for level in LEVELS {
        for dane in DANES {
            for sts in STSES {
                for require in TLS_REQUIREMENTS {
                    for fallback in FALLBACKS {
                        all.extend(flags.iter().map(|flags| PolicyInput {
                            level,
                            guards_credentials: flags[0],
                            dane,
                            sts,
                            require,
                            sound_route: flags[1],
                            fallback,
                            waited: flags[2],
                            broken: flags[3],
                        }));
                    }
                }
            }
        }
    }
    all.into_iter()
}

/// Calls `check` with every combination.
fn for_each_case(check: impl Fn(&PolicyInput, Event, Decision)) -> usize {
    let (events, mut count) = (events(), 0);
    for input in situations() {
        for event in &events {
            check(&input, *event, input.decide(*event));
            count += 1;
        }
    }
    count
}

const fn is_plaintext(decision: &Decision) -> bool {
    matches!(decision.step, Step::ClearHere(_) | Step::ClearOnNewConnection(_))
}

#[test]
fn the_table_is_complete() {
    let combinations = 5 * 5 * 6 * 3 * 3 * 16 * 16;
    assert_eq!(for_each_case(|_, _, _| {}), combinations);
}

#[test]
fn plaintext_is_never_used_where_tls_is_required() {
    for_each_case(|input, event, decision| {
        let uses_domain_policy = input.heeds_domain();
        let needed = matches!(input.level, Level::Encrypt | Level::Verify)
            || input.require == RequireTls::Required
            || (uses_domain_policy
                && matches!(input.dane, Dane::Usable | Dane::Unusable | Dane::Bogus))
            || (uses_domain_policy && matches!(input.sts, Sts::Enforce { .. }));
        if needed {
            assert!(!is_plaintext(&decision), "{input:?} {event:?} {decision:?}");
        }
    });
}

#[test]
fn with_usable_tlsa_records_only_a_match_is_accepted() {
    for_each_case(|input, event, decision| {
        if input.dane == Dane::Usable && input.heeds_domain() {
            let goes_on = decision.step == Step::GoOn;
            assert_eq!(
                goes_on,
                event == Event::Secured(HandshakeResult::Matched),
                "{input:?} {event:?}"
            );
        }
    });
}

#[test]
fn bogus_dnssec_answers_defer_and_never_downgrade() {
    for_each_case(|input, event, decision| {
        if input.dane == Dane::Bogus && input.heeds_domain() {
            let Step::Leave(leave) = decision.step else {
                panic!("{input:?} {event:?} {decision:?}");
            };
            assert!(!leave.bounces, "a DNSSEC failure may be temporary");
            assert_eq!(decision.told, TlsRptResult::Failure(ResultType::DnssecInvalid));
        }
    });
}

#[test]
fn a_testing_or_unfetchable_sts_policy_blocks_nothing() {
    for_each_case(|input, event, decision| {
        if let Sts::Testing { .. } | Sts::Failed(_) = input.sts {
            let without = PolicyInput { sts: Sts::None, ..*input };
            assert_eq!(decision.step, without.decide(event).step, "{input:?} {event:?}");
        }
    });
}

#[test]
fn an_enforced_sts_policy_requires_a_listed_host_and_a_valid_certificate() {
    for_each_case(|input, event, decision| {
        let Sts::Enforce { names } = input.sts else { return };
        if input.heeds_domain() && !matches!(input.dane, Dane::Usable | Dane::Bogus) {
            let goes_on = decision.step == Step::GoOn;
            let sound = input.require != RequireTls::Required || input.sound_route;
            let good = names && sound && event == Event::Secured(HandshakeResult::Verified);
            assert_eq!(goes_on, good, "{input:?} {event:?} {decision:?}");
        }
    });
}

#[test]
fn tls_required_no_overrides_only_the_domains_policy() {
    for_each_case(|input, event, decision| {
        if input.require == RequireTls::NotRequired {
            let configured = PolicyInput {
                dane: Dane::NotAsked,
                sts: Sts::None,
                require: RequireTls::Unasked,
                ..*input
            };
            assert_eq!(decision.step, configured.decide(event).step, "{input:?} {event:?}");
            assert_eq!(decision.told, TlsRptResult::Nothing);
        }
    });
}

#[test]
fn requiretls_mail_is_sent_securely_or_not_at_all() {
    for_each_case(|input, event, decision| {
        if input.require != RequireTls::Required {
            return;
        }
        match decision.step {
            Step::StartTls => {}
            Step::GoOn => assert!(
                matches!(
                    event,
                    Event::Secured(HandshakeResult::Matched | HandshakeResult::Verified)
                ),
                "{input:?} {event:?}"
            ),
            Step::Leave(SkipHost { bounces: true, status, .. }) => {
                assert_eq!(status, Status(5, 7, 10), "{input:?} {event:?}");
            }
            // Deferral is allowed only for a DNSSEC failure, which may be temporary, and for a host
            // that the domain's policy excludes.
            Step::Leave(_) => assert!(
                input.dane == Dane::Bogus || input.sts == Sts::Enforce { names: false },
                "{input:?} {event:?}"
            ),
            Step::ClearHere(_) | Step::ClearOnNewConnection(_) => {
                panic!("{input:?} {event:?} {decision:?}")
            }
        }
    });
}

#[test]
fn credentials_are_never_exposed_by_a_failure() {
    let failures =
        |event| matches!(event, Event::Refused | Event::HandshakeFailed | Event::Unverified(_));
    for_each_case(|input, event, decision| {
        if input.guards_credentials && failures(event) {
            assert!(!is_plaintext(&decision), "{input:?} {event:?}");
        }
    });
}

#[test]
fn a_connection_is_never_used_after_a_failed_handshake() {
    for_each_case(|input, event, decision| {
        if matches!(event, Event::HandshakeFailed | Event::Unverified(_)) {
            let on = matches!(decision.step, Step::StartTls | Step::GoOn | Step::ClearHere(_));
            assert!(!on, "{input:?} {event:?} {decision:?}");
        }
    });
}

#[test]
fn tls_fallback_controls_when_plaintext_is_allowed() {
    for_each_case(|input, event, decision| {
        let failed =
            matches!(event, Event::Refused | Event::HandshakeFailed | Event::Unverified(_));
        let early = match input.fallback {
            TlsFallback::AtOnce => false,
            TlsFallback::AfterDelay => !(input.waited || input.broken),
            TlsFallback::Never => true,
        };
        if failed && early {
            assert!(!is_plaintext(&decision), "{input:?} {event:?}");
        }
        if early && event == Event::Offered {
            let skips_handshake = decision.step == Step::ClearHere(PlaintextReason::Remembered);
            assert!(!skips_handshake, "{input:?}");
        }
    });
}

#[test]
fn the_failure_text_says_why_there_is_no_plaintext_fallback() {
    for_each_case(|input, event, decision| {
        let Step::Leave(leave) = decision.step else { return };
        let failed = matches!(event, Event::NotOffered | Event::Refused | Event::HandshakeFailed);
        if !failed || input.admits().is_err() {
            return;
        }
        let needed = input.rule().tls == TlsMode::Needed;
        let text = leave.text();
        assert_eq!(text.ends_with("and TLS is required"), needed, "{input:?} {event:?}");
        assert_eq!(text.contains(" and nothing goes") || text.contains(" and a login"), !needed);
    });
}

#[test]
fn the_reported_result_is_consistent_with_the_action() {
    for_each_case(|input, event, decision| match decision.step {
        Step::StartTls => assert_eq!(decision.told, TlsRptResult::Nothing),
        Step::GoOn => assert_eq!(decision.told == TlsRptResult::Nothing, !input.heeds_domain()),
        Step::ClearHere(PlaintextReason::Off) => assert_eq!(decision.told, TlsRptResult::Nothing),
        Step::ClearHere(_) | Step::ClearOnNewConnection(_) | Step::Leave(_) => {
            assert_ne!(decision.told, TlsRptResult::Success, "{input:?} {event:?}");
        }
    });
}

#[test]
fn the_level_follows_from_the_directives() {
    let check = |starttls, require, ca_file, expected| {
        assert_eq!(Level::from_directives(starttls, require, ca_file), expected);
    };
    check(false, false, false, Level::None);
    check(false, true, true, Level::None);
    check(true, false, false, Level::May);
    check(true, false, true, Level::MayVerify);
    check(true, true, false, Level::Encrypt);
    check(true, true, true, Level::Verify);
}

#[test]
fn an_accounting_row_names_the_policy_of_its_own_message() {
    let usual = rows()[1].1;
    let enforced = PolicyInput { sts: Sts::Enforce { names: true }, ..usual };
    let [unasked, required, lenient] = TLS_REQUIREMENTS;
    for (session, message, expected) in [
        (usual, unasked, "may"),
        (usual, required, "requiretls"),
        (usual, lenient, "may"),
        (PolicyInput { require: required, ..usual }, unasked, "may"),
        (enforced, unasked, "sts"),
        (enforced, lenient, "tls-required-no"),
        (usual.set_aside(), lenient, "tls-required-no"),
    ] {
        assert_eq!(session.applied_to(message).word(), expected, "{session:?} {message:?}");
    }
}

#[test]
fn every_policy_has_a_distinct_label() {
    let words: std::collections::BTreeSet<_> = AppliedPolicy::ALL.map(AppliedPolicy::word).into();
    assert_eq!(words.len(), AppliedPolicy::ALL.len());
}

/// The rows of the table in the documentation.
fn rows() -> Vec<(&'static str, PolicyInput)> {
    let usual = PolicyInput {
        level: Level::May,
        guards_credentials: false,
        dane: Dane::NotAsked,
        sts: Sts::None,
        require: RequireTls::Unasked,
        sound_route: true,
        fallback: TlsFallback::AtOnce,
        waited: false,
        broken: false,
    };
    let level = |level| PolicyInput { level, ..usual };
    let dane = |dane| PolicyInput { dane, ..usual };
    let sts = |sts| PolicyInput { sts, ..usual };
    let required = PolicyInput { require: RequireTls::Required, ..usual };
    let waived = |dane, sts| PolicyInput { require: RequireTls::NotRequired, dane, sts, ..usual };
    let enforced = Sts::Enforce { names: true };
    vec![
        ("`use-starttls no`", level(Level::None)),
        ("opportunistic", usual),
        ("opportunistic, host known to have broken TLS", PolicyInput { broken: true, ..usual }),
        (
            "opportunistic, with credentials to protect",
            PolicyInput { guards_credentials: true, ..usual },
        ),
        (
            "opportunistic, `tls-fallback after-delay`, first attempt",
            PolicyInput { fallback: TlsFallback::AfterDelay, ..usual },
        ),
        (
            "opportunistic, `tls-fallback after-delay`, later attempts",
            PolicyInput { fallback: TlsFallback::AfterDelay, waited: true, ..usual },
        ),
        (
            "opportunistic, `tls-fallback never`",
            PolicyInput { fallback: TlsFallback::Never, ..usual },
        ),
        ("opportunistic, `smtp-tls-ca-file`", level(Level::MayVerify)),
        ("`require-starttls yes`", level(Level::Encrypt)),
        ("`require-starttls yes`, `smtp-tls-ca-file`", level(Level::Verify)),
        ("DANE: no records", dane(Dane::Absent)),
        ("DANE: usable records", dane(Dane::Usable)),
        ("DANE: unusable records", dane(Dane::Unusable)),
        ("DANE: DNSSEC validation fails", dane(Dane::Bogus)),
        ("MTA-STS: policy cannot be fetched", sts(STSES[1])),
        ("MTA-STS: testing, host listed", sts(Sts::Testing { names: true })),
        ("MTA-STS: testing, host not listed", sts(Sts::Testing { names: false })),
        ("MTA-STS: enforce, host listed", sts(enforced)),
        ("MTA-STS: enforce, host not listed", sts(Sts::Enforce { names: false })),
        ("DANE usable and MTA-STS enforce", PolicyInput { sts: enforced, ..dane(Dane::Usable) }),
        (
            "DANE unusable and MTA-STS enforce",
            PolicyInput { sts: enforced, ..dane(Dane::Unusable) },
        ),
        ("`REQUIRETLS`", required),
        (
            "`REQUIRETLS`, host name not authenticated",
            PolicyInput { sound_route: false, ..required },
        ),
        ("`REQUIRETLS` and DANE usable", PolicyInput { dane: Dane::Usable, ..required }),
        ("`TLS-Required: no`, DANE usable", waived(Dane::Usable, Sts::None)),
        ("`TLS-Required: no`, DNSSEC validation fails", waived(Dane::Bogus, Sts::None)),
        ("`TLS-Required: no`, MTA-STS enforce", waived(Dane::NotAsked, enforced)),
    ]
}

/// Whether the event can occur with these inputs.
fn is_possible(input: &PolicyInput, event: Event) -> bool {
    let demand = input.rule().demand;
    let is_admitted = input.admits().is_ok();
    let started = input.decide(Event::Offered).step == Step::StartTls;
    match event {
        Event::Offered => true,
        Event::NotOffered => is_admitted,
        Event::Refused | Event::HandshakeFailed => started,
        Event::Secured(HandshakeResult::Matched) => started && demand == RequiredVerification::Tlsa,
        Event::Secured(HandshakeResult::Verified) => {
            started && demand != RequiredVerification::Tlsa
        }
        Event::Secured(HandshakeResult::Unverified(_)) => {
            started && demand == RequiredVerification::Nothing
        }
        Event::Unverified(_) => started && demand != RequiredVerification::Nothing,
    }
}

fn cell(input: &PolicyInput, event: Event) -> String {
    let event = match (event, input.rule().demand) {
        // With TLSA records, the typical verification failure is that none matches.
        (Event::Unverified(_), RequiredVerification::Tlsa) => {
            Event::Unverified(VerifyFailure::Tlsa)
        }
        _ => event,
    };
    if !is_possible(input, event) {
        return "–".to_owned();
    }
    let Decision { step, told } = input.decide(event);
    let step = match step {
        Step::StartTls => "STARTTLS".to_owned(),
        Step::GoOn => "TLS".to_owned(),
        Step::ClearHere(why) => format!("`{why}`"),
        Step::ClearOnNewConnection(why) => format!("`{why}`, new connection"),
        Step::Leave(leave) => format!("next host, {}", leave.status),
    };
    match told {
        TlsRptResult::Nothing => step,
        TlsRptResult::Success => format!("{step}; success"),
        TlsRptResult::Failure(result) => format!("{step}; {result}"),
    }
}

fn table() -> String {
    let columns = [
        ("offered", Event::Offered),
        ("not offered", Event::NotOffered),
        ("refused", Event::Refused),
        ("handshake failed", Event::HandshakeFailed),
        ("TLSA matches", Event::Secured(HandshakeResult::Matched)),
        ("chain and name valid", Event::Secured(HandshakeResult::Verified)),
        (
            "unverified, accepted",
            Event::Secured(HandshakeResult::Unverified(VerifyFailure::Untrusted)),
        ),
        ("unverified, aborted", Event::Unverified(VerifyFailure::Untrusted)),
    ];
    let mut text = "| situation | policy |".to_owned();
    let mut rule = "|---|---|".to_owned();
    for (name, _) in columns {
        write!(text, " {name} |").unwrap();
        rule.push_str("---|");
    }
    writeln!(text, "\n{rule}").unwrap();
    for (name, input) in rows() {
        write!(text, "| {name} | {} |", input.rule().applied).unwrap();
        for (_, event) in columns {
            write!(text, " {} |", cell(&input, event)).unwrap();
        }
        text.push('\n');
    }
    text
}

#[test]
fn the_documented_table_is_up_to_date() {
    let manual = include_str!("../../../../../docs/reference/tls-decisions.md");
    let table = table();
    if !manual.contains(&table) {
        panic!("docs/reference/tls-decisions.md is not up to date; the table is now:\n{table}");
    }
}
