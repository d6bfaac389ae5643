use convoy_proto::storage::{AcmeAccount, AcmeOrder};

use super::*;

const NORMAL: Circumstances = Circumstances { is_outdated: false, is_key_lost: false };
const OUTDATED: Circumstances = Circumstances { is_outdated: true, ..NORMAL };
const AT_ONCE: Timestamp = Timestamp(0);

fn minute(n: u64) -> Timestamp {
    Timestamp(1_800_000_000_000 + n * 60_000)
}

fn wanted(name: &str) -> AcmeRequest {
    let directory = "https://ca.example/".to_owned();
    AcmeRequest { directory, names: vec![name.to_owned()], contacts: Vec::new() }
}

fn failure(void: Void) -> Failure {
    Failure::new(void, "no")
}

#[test]
fn a_certificate_is_kept_until_its_renewal_unless_it_no_longer_fits() {
    let same = wanted("a.example");
    let certificate = AcmeCertificate {
        directory: same.directory.clone(),
        names: same.names.clone(),
        renew_at: minute(100).0,
        ..AcmeCertificate::default()
    };
    let state = AcmeState { certificate: Some(certificate), ..AcmeState::default() };
    let other_ca = AcmeRequest { directory: "https://other.example/".to_owned(), ..same.clone() };
    let other_contact = AcmeRequest { contacts: vec!["a@a.example".to_owned()], ..same.clone() };
    for (request, known, expected) in [
        (&same, NORMAL, minute(100)),
        (&other_contact, NORMAL, minute(100)),
        (&other_ca, NORMAL, AT_ONCE),
        (&wanted("b.example"), NORMAL, AT_ONCE),
        (&wanted("b.example"), OUTDATED, minute(100)),
        (&same, Circumstances { is_key_lost: true, ..NORMAL }, AT_ONCE),
    ] {
        assert_eq!(due_at(&state, request, known), expected, "{request:?} {known:?}");
    }
    assert_eq!(due_at(&AcmeState::default(), &same, NORMAL), AT_ONCE);
}

#[test]
fn an_outdated_leader_orders_the_names_that_the_cluster_asked_for_last() {
    let [own, issued, attempted] = ["a.example", "b.example", "c.example"].map(wanted);
    let mut state = AcmeState::default();
    assert_eq!(to_order(&state, own.clone(), OUTDATED), own);
    let AcmeRequest { directory, names, .. } = issued.clone();
    state.certificate = Some(AcmeCertificate { directory, names, ..AcmeCertificate::default() });
    assert_eq!(to_order(&state, own.clone(), OUTDATED), issued);
    begin(&mut state, &attempted, NodeId(1), minute(0));
    assert_eq!(to_order(&state, own.clone(), OUTDATED), attempted);
    assert_eq!(to_order(&state, own.clone(), NORMAL), own);
}

#[test]
fn failures_and_restart_loops_back_off() {
    let request = wanted("a.example");
    for (has_result, expected) in [
        (true, [0, 1, 6, 21, 81, 201, 441, 801, 1161]),
        (false, [0, 0, 5, 20, 80, 200, 440, 800, 1160]),
    ] {
        let (mut state, mut now) = (AcmeState::default(), minute(0));
        for expected in expected {
            now = now.max(due_at(&state, &request, NORMAL));
            assert_eq!(now, minute(expected), "{has_result}");
            begin(&mut state, &request, NodeId(1), now);
            if has_result {
                fail(&mut state, &failure(Void::Order), None, now);
            }
        }
        let corrected = wanted("b.example");
        assert_eq!(due_at(&state, &corrected, NORMAL), AT_ONCE);
        assert!(due_at(&state, &corrected, OUTDATED) > now);
        assert_eq!(status(&state, &corrected).attempts, 0);
    }
}

#[test]
fn an_operator_can_end_the_backoff_but_not_the_wait_that_the_ca_demands() {
    let request = wanted("a.example");
    let mut state = AcmeState::default();
    begin(&mut state, &request, NodeId(1), minute(0));
    assert_eq!(earliest_retry(&state, &request, minute(0)), None, "the attempt is running");
    fail(&mut state, &failure(Void::Nothing), None, minute(0));
    assert_eq!(earliest_retry(&state, &request, minute(0)), Some(minute(0)));
    fail(&mut state, &failure(Void::Nothing), Some(Duration::from_secs(3600)), minute(0));
    assert_eq!(due_at(&state, &request, NORMAL), minute(60));
    assert_eq!(earliest_retry(&state, &request, minute(2)), Some(minute(60)));
}

#[test]
fn the_next_attempt_continues_what_a_failure_has_not_made_void() {
    let request = wanted("a.example");
    for (void, expected) in [
        (Void::Nothing, (true, true)),
        (Void::Order, (true, false)),
        (Void::Account, (false, false)),
    ] {
        let mut state = AcmeState { account: Some(AcmeAccount::default()), ..AcmeState::default() };
        begin(&mut state, &request, NodeId(1), minute(0));
        state.attempt.as_mut().unwrap().order = Some(AcmeOrder::default());
        fail(&mut state, &failure(void), None, minute(0));
        begin(&mut state, &request, NodeId(2), minute(1));
        let has_order = state.attempt.as_ref().unwrap().order.is_some();
        assert_eq!((state.account.is_some(), has_order), expected, "{void:?}");
        let status = status(&state, &request);
        assert_eq!((status.attempts, status.ordering_node, &status.last_error[..]), (2, 2, "no"));
    }
}

#[test]
fn renewal_is_at_two_thirds_and_never_right_after_issuance() {
    assert_eq!(renewal(minute(0), minute(90), minute(1)), minute(60));
    assert_eq!(renewal(minute(0), minute(90), minute(80)), minute(110));
}

#[test]
fn an_order_replaces_only_a_certificate_of_the_same_ca_with_a_common_name() {
    let same = wanted("a.example");
    assert_eq!(replaced(&AcmeState::default(), &same), None);
    let AcmeRequest { directory, names, .. } = same.clone();
    let certificate = Some(AcmeCertificate { directory, names, ..AcmeCertificate::default() });
    let state = AcmeState { certificate, ..AcmeState::default() };
    let names = ["a.example", "b.example"].map(str::to_owned).to_vec();
    for (request, expected) in [
        (AcmeRequest { names, ..same.clone() }, true),
        (AcmeRequest { directory: "https://other.example/".to_owned(), ..same.clone() }, false),
        (wanted("b.example"), false),
        (same, true),
    ] {
        assert_eq!(replaced(&state, &request).is_some(), expected, "{request:?}");
    }
}
