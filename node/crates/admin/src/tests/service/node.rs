//! Tests of the calls about the node: its configuration, credentials and protocol version.

use super::*;

#[tokio::test]
async fn a_standalone_node_can_be_undrained() {
    let mut node = Fixture::start(0).await;
    let standing = proto::MemberStanding::MemberActive.into();
    let request = |node| proto::SetStandingRequest { node, standing, yes: false };
    let refused = node.client.set_standing(request(2)).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(*node.runtime.undrained.lock(), 0);
    node.client.set_standing(request(1)).await.unwrap();
    assert_eq!(*node.runtime.undrained.lock(), 1);
}

#[tokio::test]
async fn configuration_errors_are_returned_with_their_location() {
    let mut node = Fixture::start(0).await;
    let reply = node.client.reload(proto::ReloadRequest {}).await.unwrap().into_inner();
    assert!(reply.applied);
    let (warning, error) =
        (diagnostic(proto::Severity::Warning), diagnostic(proto::Severity::Error));
    *node.runtime.findings.lock() = vec![warning.clone()];
    let reply = node.client.reload(proto::ReloadRequest {}).await.unwrap().into_inner();
    assert!(reply.applied && reply.diagnostics[0].severity() == proto::Severity::Warning);
    *node.runtime.findings.lock() = vec![warning, error];
    let reply = node.client.reload(proto::ReloadRequest {}).await.unwrap().into_inner();
    assert!(!reply.applied);
    assert_eq!((reply.diagnostics[1].line, reply.diagnostics[1].column), (11, 3));

    use proto::config_check_request::What;
    let check = |what| proto::ConfigCheckRequest { what, previews_reload: false };
    for (what, expected) in [
        (None, Some(true)),
        (Some(What::Path(String::new())), Some(true)),
        (Some(What::Text("bad".into())), Some(false)),
        (Some(What::Path("/none".into())), None),
    ] {
        let reply = node.client.config_check(check(what.clone())).await;
        assert_eq!(reply.ok().map(|r| r.into_inner().valid), expected, "{what:?}");
    }
}

#[tokio::test]
async fn settings_never_show_a_password() {
    let mut node = Fixture::start(0).await;
    let request = proto::SettingsRequest { domain: "X.com".into(), vmta: String::new() };
    let reply = node.client.settings(request).await.unwrap().into_inner();
    assert_eq!(reply.queue[0].value, "********");
    assert_eq!(reply.queue[2].value, "\"\"", "an unset password is shown as empty");
    assert_eq!(
        (reply.queue[1].name.as_str(), reply.queue[1].value.as_str()),
        ("max-smtp-out", "20")
    );
    assert_eq!(reply.queue[1].origin, "x.com/{default}");
    let nothing = proto::SettingsRequest::default();
    assert_eq!(node.client.settings(nothing).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn control_commands_are_delegated_and_errors_are_returned() {
    let mut node = Fixture::start(0).await;
    let rotate = |file: &str| proto::RotateAcctRequest { file: file.into() };
    assert_eq!(node.client.rotate_acct(rotate("")).await.unwrap().into_inner().rotated, 2);
    assert_eq!(node.client.rotate_acct(rotate("acct.csv")).await.unwrap().into_inner().rotated, 1);
    let refused = node.client.rotate_acct(rotate("x")).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    node.client.rotate_log(proto::RotateLogRequest {}).await.unwrap();
    let acct = node.client.acct_status(proto::AcctStatusRequest {}).await.unwrap().into_inner();
    assert!(acct.here && acct.files[0].rows == 7 && acct.waiting_rows == 3, "{acct:?}");
    assert_eq!(acct.replicas[0].files, acct.files);
    assert_eq!(acct.replicas[0].lag_entries, Some(0), "it is the collector itself");
    let drained = node.client.drain(proto::DrainRequest {}).await.unwrap().into_inner();
    assert_eq!((drained.handed_over, drained.kept), (0, 1));
}

#[tokio::test]
async fn a_client_of_a_newer_protocol_is_refused() {
    let mut node = Fixture::start(0).await;
    let version = node.client.version(proto::VersionRequest {}).await.unwrap().into_inner();
    for (api, good) in [(version.api, true), (version.api + 1, false)] {
        let mut request = tonic::Request::new(proto::VersionRequest {});
        request.metadata_mut().insert(API_KEY, api.into());
        assert_eq!(node.client.version(request).await.is_ok(), good, "{api}");
    }
}

#[tokio::test]
async fn tokens_and_credentials_are_issued_with_a_limited_lifetime() {
    let mut fixture = Fixture::start(0).await;
    let client = &mut fixture.client;
    let init = proto::ClusterInitRequest { address: String::new() };
    let founded = client.cluster_init(init).await.unwrap().into_inner();
    assert_eq!((founded.node, founded.address.as_str()), (1, "mx1:2526"));
    let ask = |ttl_ms| proto::ClusterTokenRequest { ttl_ms, replaces: 0 };
    let token = client.cluster_token(ask(60_000)).await.unwrap().into_inner();
    assert_eq!((token.expires_ms, token.address.as_str()), (60_000, "mx1:2526"));
    for ttl_ms in [0, u64::MAX] {
        let refused = client.cluster_token(ask(ttl_ms)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
    let ask = |name: &str, role: proto::Role| proto::ClusterOperatorRequest {
        name: name.to_owned(),
        role: role.into(),
        ttl_ms: 60_000,
    };
    let made = client.cluster_operator(ask("anna", proto::Role::Monitor)).await.unwrap();
    assert_eq!(made.into_inner().credentials, "anna monitor");
    for bad in [ask("anna/node", proto::Role::Admin), ask("anna", proto::Role::Unspecified)] {
        let refused = client.cluster_operator(bad).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
    let revoke = |name: &str, serial: &str| proto::OperatorRevokeRequest {
        name: name.to_owned(),
        serial: serial.to_owned(),
    };
    let revoked = client.operator_revoke(revoke("anna", "")).await.unwrap().into_inner();
    assert_eq!(revoked.revoked, 1);
    for (name, serial, code) in [
        ("ben", "", Code::NotFound),
        ("", "3fa2", Code::NotFound),
        ("", "3f a2", Code::InvalidArgument),
        ("", "", Code::InvalidArgument),
    ] {
        let refused = client.operator_revoke(revoke(name, serial)).await.unwrap_err();
        assert_eq!(refused.code(), code, "{name}{serial}");
    }
}

#[tokio::test]
async fn certificates_are_shown_with_the_last_reload_error() {
    let mut node = Fixture::start(0).await;
    let shown = node.client.cert_show(proto::CertShowRequest {}).await.unwrap().into_inner();
    let own = &shown.nodes[0];
    assert_eq!((own.node, own.host_name.as_str()), (1, "mx.example.com"));
    assert_eq!((own.loaded_ms, own.refused_ms, own.refused.as_str()), (1000, 2000, "damaged"));
    let certificate = &own.certificates[0];
    assert_eq!(certificate.uses, ["smtp 0.0.0.0:25"]);
    assert_eq!(certificate.leaf.as_ref().unwrap().until_ms, 5000);
    let tried = node.client.cert_reload(proto::CertReloadRequest {}).await.unwrap().into_inner();
    assert_eq!((tried.nodes[0].node, tried.nodes[0].refused.as_str()), (1, "damaged"));
}
