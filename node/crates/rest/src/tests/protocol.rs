//! Tests of errors, versions and limits.

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use tonic::Code;

use super::{LOCAL, Site, request};

#[tokio::test]
async fn invalid_input_is_refused_by_name_before_any_call() {
    let site = Site::new();
    for (line, cause) in [
        ("POST /tenants {", "EOF"),
        (r#"POST /tenants ["a"]"#, "expected an object"),
        ("POST /tenants {}", "missing field `name`"),
        (r#"POST /tenants {"name":"a","colour":1}"#, "unknown field `colour`"),
        (r#"POST /tenants {"name":"a","settings":[]}"#, "expected an object"),
        (r#"POST /tenants {"name":"a","settings":{"weight":0}}"#, "settings.weight"),
        (r#"POST /api-keys {"name":"a","expires_at":"2030-01-01"}"#, "RFC 3339"),
        (r#"POST /recipients/delete {"filter":{"queue":"*/*","job_id":""}}"#, "filter.job_id"),
        (r#"POST /recipients/delete {"filter":{"queue":"*/*","job":"j"}}"#, "field `job`"),
        (r#"POST /recipients/delete {"filter":{"sender":"a@b"}}"#, "`queue` or `job_id`"),
        (r#"POST /recipients/reroute {"filter":{},"vmta":"v"}"#, "`queue` or `job_id`"),
        (r#"POST /tenants/a/suspend {"version":3}"#, "no request body"),
        ("DELETE /tenants/a?version=3", "parameter `version`"),
        ("GET /tenants?page_size=many", "page_size"),
        ("GET /recipients?older_than_seconds=9223372036854775808", "out of range"),
        ("GET /tenants/%ff", "UTF-8"),
        (r#"POST /recipients/delete {"filter":{"queue":"*/*","submitted":false}}"#, "be true"),
        ("GET /recipients?in_doubt=false", "must be true or absent"),
        ("GET /recipients?queue=", "must not be empty"),
        ("GET /queues?page_size=1001", "at most 1000"),
        ("GET /queues?page_token=x", "page token"),
        ("GET /queues?page_token=4294967295", "paging ends"),
    ] {
        let reply = site.ask("admin", line).await;
        assert_eq!(reply.error(), (400, "invalid_request"), "{line}");
        assert!(reply.body.to_string().contains(cause), "{line}: {}", reply.body);
    }
    assert!(site.call().is_none());
}

#[tokio::test]
async fn unknown_routes_methods_and_media_types_have_the_same_error_format() {
    let site = Site::new();
    for line in ["GET ", "GET /", "GET /tenants/", "GET /nothing", "POST /transmissions"] {
        assert_eq!(site.ask("admin", line).await.error(), (404, "not_found"), "{line}");
    }
    let reply = site.ask("admin", "POST /tenants/a").await;
    assert_eq!(reply.error(), (405, "method_not_allowed"));
    assert_eq!(reply.headers["allow"], "GET,HEAD,PUT,DELETE");
    let form = [("authorization", "Bearer admin"), ("content-type", "text/plain")];
    let reply = site.send(request(r#"POST /tenants {"name":"a"}"#, &form), LOCAL).await;
    assert_eq!(reply.error(), (415, "unsupported_media_type"));
}

#[tokio::test]
async fn a_body_is_limited_in_size_and_time() {
    let site = Site::impatient();
    let padded = |size: usize| format!(r#"POST /tenants {{"name":"a"}}{}"#, " ".repeat(size - 12));
    assert_eq!(site.ask("admin", &padded(4 << 20)).await.status, 201);
    assert_eq!(site.ask("admin", &padded((4 << 20) + 1)).await.error(), (413, "body_too_large"));
    let endless = || stream::repeat(Ok::<_, Infallible>(Bytes::from(vec![b' '; 4096])));
    let stalled = stream::pending::<Result<Bytes, Infallible>>();
    for (token, body, expected) in [
        ("Bearer admin", Body::from_stream(endless()), (413, "body_too_large")),
        ("Bearer admin", Body::from_stream(stalled), (408, "request_timeout")),
        ("Bearer other", Body::from_stream(endless()), (401, "unauthenticated")),
    ] {
        let request = request("POST /tenants", &[("authorization", token)]).map(|_| body);
        let reply = site.send(request, LOCAL).await;
        assert_eq!(reply.error(), expected);
        assert_eq!(reply.headers["connection"], "close");
    }
}

#[tokio::test]
async fn grpc_codes_become_http_statuses() {
    let site = Site::new();
    for (code, expected) in [
        (Code::InvalidArgument, (400, "invalid_request")),
        (Code::NotFound, (404, "not_found")),
        (Code::AlreadyExists, (409, "already_exists")),
        (Code::Aborted, (409, "version_conflict")),
        (Code::FailedPrecondition, (409, "wrong_state")),
        (Code::ResourceExhausted, (409, "limit_reached")),
        (Code::Internal, (500, "internal")),
        (Code::Unavailable, (503, "unavailable")),
    ] {
        *site.fake.failure.lock().unwrap() = Some(code);
        for line in ["DELETE /tenants/a", r#"POST /recipients/hold {"filter":{}}"#] {
            assert_eq!(site.ask("admin", line).await.error(), expected, "{line}");
        }
    }
}

#[tokio::test]
async fn if_match_gives_the_expected_version() {
    let site = Site::new();
    assert_eq!(site.ask("admin", "GET /tenants/a").await.headers["etag"], "\"7\"");
    site.call();
    let put = r#"PUT /tenants/a {"version":7,"settings":{}}"#;
    for (line, tag, version) in [
        ("DELETE /users/a", "\"7\"", Some("Some(7)")),
        ("DELETE /users/a", "*", Some("None")),
        ("DELETE /users/a", "7", None),
        ("DELETE /users/a", "\"0\"", None),
        ("DELETE /users/a", "W/\"7\"", None),
        (put, "\"7\"", Some("Some(7)")),
        (put, "\"8\"", None),
    ] {
        let reply = site.ask_with("admin", line, &[("if-match", tag)]).await;
        match (site.call(), version) {
            (Some(call), Some(version)) => {
                assert!(call.request.contains(&format!("expected_version: {version}")), "{tag}");
            }
            (call, _) => {
                assert!(call.is_none() && version.is_none() && reply.status == 400, "{tag}")
            }
        }
    }
    *site.fake.failure.lock().unwrap() = Some(Code::Aborted);
    let reply = site.ask_with("admin", put, &[("if-match", "\"7\"")]).await;
    assert_eq!(reply.error(), (412, "version_conflict"));
}
