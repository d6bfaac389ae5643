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
const WISHES: [RequireTls; 3] =
    [RequireTls::Unasked, RequireTls::Required, RequireTls::NotRequired];
const FALLBACKS: [TlsFallback; 3] =
    [TlsFallback::AtOnce, TlsFallback::AfterDelay, TlsFallback::Never];
const CAUSES: [Cause; 5] =
    [Cause::Untrusted, Cause::Expired, Cause::WrongName, Cause::Tlsa, Cause::Other];

fn events() -> Vec<Event> {
    let mut all = vec![Event::Offered, Event::NotOffered, Event::Refused, Event::HandshakeFailed];
    all.extend(CAUSES.map(Event::Unverified));
    all.extend([Event::Secured(Seen::Matched), Event::Secured(Seen::Verified)]);
    all.extend(CAUSES.map(|cause| Event::Secured(Seen::Unverified(cause))));
    all
}

fn situations() -> impl Iterator<Item = Situation> {
    let bits = (0..32u8).map(|bits| [1, 2, 4, 8, 16].map(|bit| bits & bit != 0));
    let flags: Vec<[bool; 5]> = bits.filter(|[.., unused]| !unused).collect();
    let mut all = Vec::new();
    for level in LEVELS {
        for dane in DANES {
            for sts in STSES {
                for require in WISHES {
                    for fallback in FALLBACKS {
                        all.extend(flags.iter().map(|flags| Situation {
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
fn every(check: impl Fn(&Situation, Event, Decision)) -> usize {
    let (events, mut count) = (events(), 0);
    for situation in situations() {
        for event in &events {
            check(&situation, *event, situation.decide(*event));
            count += 1;
        }
    }
    count
}

const fn is_clear(decision: &Decision) -> bool {
    matches!(decision.step, Step::ClearHere(_) | Step::ClearOnNewConnection(_))
}

#[test]
fn the_table_is_complete() {
    let combinations = 5 * 5 * 6 * 3 * 3 * 16 * 16;
    assert_eq!(every(|_, _, _| {}), combinations);
}

#[test]
fn plaintext_is_never_used_where_tls_is_required() {
    every(|situation, event, decision| {
        let heeds = situation.heeds_domain();
        let needed = matches!(situation.level, Level::Encrypt | Level::Verify)
            || situation.require == RequireTls::Required
            || (heeds && matches!(situation.dane, Dane::Usable | Dane::Unusable | Dane::Bogus))
            || (heeds && matches!(situation.sts, Sts::Enforce { .. }));
        if needed {
            assert!(!is_clear(&decision), "{situation:?} {event:?} {decision:?}");
        }
    });
}

#[test]
fn with_usable_tlsa_records_only_a_match_is_accepted() {
    every(|situation, event, decision| {
        if situation.dane == Dane::Usable && situation.heeds_domain() {
            let goes_on = decision.step == Step::GoOn;
            assert_eq!(goes_on, event == Event::Secured(Seen::Matched), "{situation:?} {event:?}");
        }
    });
}

#[test]
fn bogus_dnssec_answers_defer_and_never_downgrade() {
    every(|situation, event, decision| {
        if situation.dane == Dane::Bogus && situation.heeds_domain() {
            let Step::Leave(leave) = decision.step else {
                panic!("{situation:?} {event:?} {decision:?}");
            };
            assert!(!leave.bounces, "a DNSSEC failure may be temporary");
            assert_eq!(decision.told, Told::Failure(ResultType::DnssecInvalid));
        }
    });
}

#[test]
fn a_testing_or_unfetchable_sts_policy_blocks_nothing() {
    every(|situation, event, decision| {
        if let Sts::Testing { .. } | Sts::Failed(_) = situation.sts {
            let without = Situation { sts: Sts::None, ..*situation };
            assert_eq!(decision.step, without.decide(event).step, "{situation:?} {event:?}");
        }
    });
}

#[test]
fn an_enforced_sts_policy_requires_a_listed_host_and_a_valid_certificate() {
    every(|situation, event, decision| {
        let Sts::Enforce { names } = situation.sts else { return };
        if situation.heeds_domain() && !matches!(situation.dane, Dane::Usable | Dane::Bogus) {
            let goes_on = decision.step == Step::GoOn;
            let sound = situation.require != RequireTls::Required || situation.sound_route;
            let good = names && sound && event == Event::Secured(Seen::Verified);
            assert_eq!(goes_on, good, "{situation:?} {event:?} {decision:?}");
        }
    });
}

#[test]
fn tls_required_no_overrides_only_the_domains_policy() {
    every(|situation, event, decision| {
        if situation.require == RequireTls::NotRequired {
            let configured = Situation {
                dane: Dane::NotAsked,
                sts: Sts::None,
                require: RequireTls::Unasked,
                ..*situation
            };
            assert_eq!(decision.step, configured.decide(event).step, "{situation:?} {event:?}");
            assert_eq!(decision.told, Told::Nothing);
        }
    });
}

#[test]
fn requiretls_mail_is_sent_securely_or_not_at_all() {
    every(|situation, event, decision| {
        if situation.require != RequireTls::Required {
            return;
        }
        match decision.step {
            Step::StartTls => {}
            Step::GoOn => assert!(
                matches!(event, Event::Secured(Seen::Matched | Seen::Verified)),
                "{situation:?} {event:?}"
            ),
            Step::Leave(Leave { bounces: true, status, .. }) => {
                assert_eq!(status, Status(5, 7, 10), "{situation:?} {event:?}");
            }
            // Deferral is allowed only for a DNSSEC failure, which may be temporary, and for a host
            // that the domain's policy excludes.
            Step::Leave(_) => assert!(
                situation.dane == Dane::Bogus || situation.sts == Sts::Enforce { names: false },
                "{situation:?} {event:?}"
            ),
            Step::ClearHere(_) | Step::ClearOnNewConnection(_) => {
                panic!("{situation:?} {event:?} {decision:?}")
            }
        }
    });
}

#[test]
fn credentials_are_never_exposed_by_a_failure() {
    let failures =
        |event| matches!(event, Event::Refused | Event::HandshakeFailed | Event::Unverified(_));
    every(|situation, event, decision| {
        if situation.guards_credentials && failures(event) {
            assert!(!is_clear(&decision), "{situation:?} {event:?}");
        }
    });
}

#[test]
fn a_connection_is_never_used_after_a_failed_handshake() {
    every(|situation, event, decision| {
        if matches!(event, Event::HandshakeFailed | Event::Unverified(_)) {
            let on = matches!(decision.step, Step::StartTls | Step::GoOn | Step::ClearHere(_));
            assert!(!on, "{situation:?} {event:?} {decision:?}");
        }
    });
}

#[test]
fn tls_fallback_controls_when_plaintext_is_allowed() {
    every(|situation, event, decision| {
        let failed =
            matches!(event, Event::Refused | Event::HandshakeFailed | Event::Unverified(_));
        let early = match situation.fallback {
            TlsFallback::AtOnce => false,
            TlsFallback::AfterDelay => !(situation.waited || situation.broken),
            TlsFallback::Never => true,
        };
        if failed && early {
            assert!(!is_clear(&decision), "{situation:?} {event:?}");
        }
        if early && event == Event::Offered {
            let spared = decision.step == Step::ClearHere(Clear::Remembered);
            assert!(!spared, "{situation:?}");
        }
    });
}

#[test]
fn the_failure_text_says_why_there_is_no_plaintext_fallback() {
    every(|situation, event, decision| {
        let Step::Leave(leave) = decision.step else { return };
        let failed = matches!(event, Event::NotOffered | Event::Refused | Event::HandshakeFailed);
        if !failed || situation.admits().is_err() {
            return;
        }
        let needed = situation.rule().tls == Tls::Needed;
        let text = leave.text();
        assert_eq!(text.ends_with("and TLS is required"), needed, "{situation:?} {event:?}");
        assert_eq!(text.contains(" and nothing goes") || text.contains(" and a login"), !needed);
    });
}

#[test]
fn the_reported_result_is_consistent_with_the_action() {
    every(|situation, event, decision| match decision.step {
        Step::StartTls => assert_eq!(decision.told, Told::Nothing),
        Step::GoOn => assert_eq!(decision.told == Told::Nothing, !situation.heeds_domain()),
        Step::ClearHere(Clear::Off) => assert_eq!(decision.told, Told::Nothing),
        Step::ClearHere(_) | Step::ClearOnNewConnection(_) | Step::Leave(_) => {
            assert_ne!(decision.told, Told::Success, "{situation:?} {event:?}");
        }
    });
}

#[test]
fn the_level_follows_from_the_directives() {
    let check = |starttls, require, ca_file, expected| {
        assert_eq!(Level::from_switches(starttls, require, ca_file), expected);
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
    let enforced = Situation { sts: Sts::Enforce { names: true }, ..usual };
    let [unasked, required, lenient] = WISHES;
    for (session, message, expected) in [
        (usual, unasked, "may"),
        (usual, required, "requiretls"),
        (usual, lenient, "may"),
        (Situation { require: required, ..usual }, unasked, "may"),
        (enforced, unasked, "sts"),
        (enforced, lenient, "tls-required-no"),
        (usual.set_aside(), lenient, "tls-required-no"),
    ] {
        assert_eq!(session.applied_to(message).word(), expected, "{session:?} {message:?}");
    }
}

#[test]
fn every_policy_has_a_distinct_label() {
    let words: std::collections::BTreeSet<_> = Applied::ALL.map(Applied::word).into();
    assert_eq!(words.len(), Applied::ALL.len());
}

/// The rows of the table in the documentation.
fn rows() -> Vec<(&'static str, Situation)> {
    let usual = Situation {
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
    let level = |level| Situation { level, ..usual };
    let dane = |dane| Situation { dane, ..usual };
    let sts = |sts| Situation { sts, ..usual };
    let required = Situation { require: RequireTls::Required, ..usual };
    let waived = |dane, sts| Situation { require: RequireTls::NotRequired, dane, sts, ..usual };
    let enforced = Sts::Enforce { names: true };
    vec![
        ("`use-starttls no`", level(Level::None)),
        ("opportunistic", usual),
        ("opportunistic, host known to have broken TLS", Situation { broken: true, ..usual }),
        (
            "opportunistic, with credentials to protect",
            Situation { guards_credentials: true, ..usual },
        ),
        (
            "opportunistic, `tls-fallback after-delay`, first attempt",
            Situation { fallback: TlsFallback::AfterDelay, ..usual },
        ),
        (
            "opportunistic, `tls-fallback after-delay`, later attempts",
            Situation { fallback: TlsFallback::AfterDelay, waited: true, ..usual },
        ),
        (
            "opportunistic, `tls-fallback never`",
            Situation { fallback: TlsFallback::Never, ..usual },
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
        ("DANE usable and MTA-STS enforce", Situation { sts: enforced, ..dane(Dane::Usable) }),
        ("DANE unusable and MTA-STS enforce", Situation { sts: enforced, ..dane(Dane::Unusable) }),
        ("`REQUIRETLS`", required),
        ("`REQUIRETLS`, host name not authenticated", Situation { sound_route: false, ..required }),
        ("`REQUIRETLS` and DANE usable", Situation { dane: Dane::Usable, ..required }),
        ("`TLS-Required: no`, DANE usable", waived(Dane::Usable, Sts::None)),
        ("`TLS-Required: no`, DNSSEC validation fails", waived(Dane::Bogus, Sts::None)),
        ("`TLS-Required: no`, MTA-STS enforce", waived(Dane::NotAsked, enforced)),
    ]
}

/// Whether the event can occur with these inputs.
fn comes(situation: &Situation, event: Event) -> bool {
    let demand = situation.rule().demand;
    let spoken_to = situation.admits().is_ok();
    let started = situation.decide(Event::Offered).step == Step::StartTls;
    match event {
        Event::Offered => true,
        Event::NotOffered => spoken_to,
        Event::Refused | Event::HandshakeFailed => started,
        Event::Secured(Seen::Matched) => started && demand == Demand::Tlsa,
        Event::Secured(Seen::Verified) => started && demand != Demand::Tlsa,
        Event::Secured(Seen::Unverified(_)) => started && demand == Demand::Nothing,
        Event::Unverified(_) => started && demand != Demand::Nothing,
    }
}

fn cell(situation: &Situation, event: Event) -> String {
    let event = match (event, situation.rule().demand) {
        // With TLSA records, the typical verification failure is that none matches.
        (Event::Unverified(_), Demand::Tlsa) => Event::Unverified(Cause::Tlsa),
        _ => event,
    };
    if !comes(situation, event) {
        return "–".to_owned();
    }
    let Decision { step, told } = situation.decide(event);
    let step = match step {
        Step::StartTls => "STARTTLS".to_owned(),
        Step::GoOn => "TLS".to_owned(),
        Step::ClearHere(why) => format!("`{why}`"),
        Step::ClearOnNewConnection(why) => format!("`{why}`, new connection"),
        Step::Leave(leave) => format!("next host, {}", leave.status),
    };
    match told {
        Told::Nothing => step,
        Told::Success => format!("{step}; success"),
        Told::Failure(result) => format!("{step}; {result}"),
    }
}

fn table() -> String {
    let columns = [
        ("offered", Event::Offered),
        ("not offered", Event::NotOffered),
        ("refused", Event::Refused),
        ("handshake failed", Event::HandshakeFailed),
        ("TLSA matches", Event::Secured(Seen::Matched)),
        ("chain and name valid", Event::Secured(Seen::Verified)),
        ("unverified, accepted", Event::Secured(Seen::Unverified(Cause::Untrusted))),
        ("unverified, aborted", Event::Unverified(Cause::Untrusted)),
    ];
    let mut text = "| situation | policy |".to_owned();
    let mut rule = "|---|---|".to_owned();
    for (name, _) in columns {
        write!(text, " {name} |").unwrap();
        rule.push_str("---|");
    }
    writeln!(text, "\n{rule}").unwrap();
    for (name, situation) in rows() {
        write!(text, "| {name} | {} |", situation.rule().applied).unwrap();
        for (_, event) in columns {
            write!(text, " {} |", cell(&situation, event)).unwrap();
        }
        text.push('\n');
    }
    text
}

#[test]
fn the_documented_table_is_up_to_date() {
    let manual = include_str!("../../../../../docs/tls-decisions.md");
    let table = table();
    if !manual.contains(&table) {
        panic!("docs/tls-decisions.md is not up to date; the table is now:\n{table}");
    }
}
