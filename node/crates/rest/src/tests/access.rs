//! Tests of authentication, and of the confinement of a tenant's key.

use convoy_admin::web::Client;
use convoy_base::id::Role;
use convoy_state::meta::directory::LapsedKey;

use super::{LOCAL, Site, request};

#[tokio::test]
async fn a_call_needs_a_valid_key_even_from_an_administrators_address() {
    let (site, client) = (Site::new(), Client { role: Some(Role::Admin), ..LOCAL });
    let wrong =
        ["Bearer other", "Bearer revoked", "Bearer expired", "Bearer ", "admin", "Basic admin"];
    let wrong = wrong.map(|value| ("authorization", value));
    for header in wrong.into_iter().chain([("x-api-key", "admin"), ("cookie", "admin")]) {
        let reply = site.send(request("POST /tenants/a/suspend", &[header]), client).await;
        assert_eq!(reply.error(), (401, "unauthenticated"), "{header:?}");
        assert_eq!(reply.headers["www-authenticate"], "Bearer");
    }
    assert!(site.call().is_none());
    let valid = request("GET /status", &[("authorization", "bearer  admin")]);
    assert_eq!(site.send(valid, client).await.status, 200);
}

#[tokio::test]
async fn a_client_that_has_failed_too_often_can_still_use_a_valid_key() {
    let (site, client) = (Site::new(), Client { has_failed_too_often: true, ..LOCAL });
    let with = |token| request("GET /status", &[("authorization", token)]);
    assert_eq!(site.send(with("Bearer other"), client).await.error(), (429, "too_many_failures"));
    assert_eq!(site.send(with("Bearer admin"), client).await.status, 200);
}

#[tokio::test]
async fn another_host_needs_tls_unless_its_address_has_the_level_admin() {
    let site = Site::new();
    for (encrypted, role, is_accepted) in [
        (false, None, false),
        (false, Some(Role::Operator), false),
        (false, Some(Role::Admin), true),
        (true, None, true),
    ] {
        let client = Client { address: [192, 0, 2, 1].into(), encrypted, role, ..LOCAL };
        let request = request("GET /status", &[("authorization", "Bearer admin")]);
        let reply = site.send(request, client).await;
        assert_eq!(site.call().is_some(), is_accepted, "{client:?}");
        if !is_accepted {
            assert_eq!(reply.error(), (403, "tls_required"));
        }
    }
}

#[tokio::test]
async fn the_description_needs_a_key_or_access_to_the_monitor() {
    let (site, line) = (Site::new(), "GET /openapi.json");
    assert_eq!(site.send(request(line, &[]), LOCAL).await.status, 401);
    let reader = Client { role: Some(Role::Monitor), ..LOCAL };
    let description = serde_json::to_value(crate::description()).unwrap();
    assert_eq!(site.send(request(line, &[]), reader).await.body, description);
    assert_eq!(site.ask("send", line).await.body, description);
}

#[tokio::test]
async fn a_tenants_key_reaches_only_its_own_list() {
    let site = Site::new();
    for line in [
        r#"POST /suppressions? {"entries":[{"address":"a@b"}]}"#,
        r#"POST /suppressions/import? {"entries":[{"address":"a@b"}]}"#,
        r#"POST /suppressions/remove? {"addresses":["a@b"]}"#,
        r#"POST /suppressions/remove-matching? {"source":"api"}"#,
        "GET /suppressions?",
        "GET /suppressions/a@b?",
        "DELETE /suppressions/a@b?",
    ] {
        for (token, query, list) in [
            ("acme", "?", Some("acme")),
            ("acme", "?tenant=acme", Some("acme")),
            ("acme", "?tenant=other", None),
            ("acme", "?tenant=", None),
            ("acme", "?tenant=acme&tenant=other", None),
            ("suppress", "?", Some("")),
            ("suppress", "?tenant=other", Some("other")),
        ] {
            let reply = site.ask(token, &line.replace('?', query)).await;
            let request = site.call().map(|call| call.request);
            let used = request.as_ref().and_then(|request| request.split('"').nth(1));
            assert_eq!(
                (used, reply.status == 200),
                (list, list.is_some()),
                "{token} {line} {query}"
            );
        }
    }
}

#[tokio::test]
async fn a_tenants_key_reaches_only_its_own_webhooks() {
    let site = Site::new();
    let lines =
        ["GET /webhooks?", "GET /webhooks/w?", "PATCH /webhooks/w? {}", "POST /webhooks/w/retry?"];
    for line in lines.into_iter().chain(["DELETE /webhooks/w?", "POST /webhooks/w/test?"]) {
        for (query, is_own) in
            [("?", true), ("?tenant=acme", true), ("?tenant=other", false), ("?tenant=", false)]
        {
            site.ask("acme-webhooks", &line.replace('?', query)).await;
            let tenant = site.call().map(|call| call.request.split('"').nth(1).unwrap().to_owned());
            assert_eq!(tenant.as_deref(), is_own.then_some("acme"), "{line} {query}");
        }
    }
    site.ask("acme-webhooks", r#"POST /webhooks {"name":"w","url":"u"}"#).await;
    assert!(site.call().unwrap().request.contains(r#"tenant: "acme""#));
    let foreign = r#"POST /webhooks {"name":"w","url":"u","tenant":"other"}"#;
    assert_eq!(site.ask("acme-webhooks", foreign).await.error(), (403, "permission_denied"));
}

#[tokio::test]
async fn a_tenants_key_reaches_only_its_own_mail_and_limits() {
    let site = Site::new();
    for (tenant, used) in [(None, Some("acme")), (Some("acme"), Some("acme")), (Some("b"), None)] {
        let query = tenant.map(|name| format!("tenant={name}")).unwrap_or_default();
        let body = serde_json::json!({"tenant": tenant, "job_id": "j"});
        let reads = ["mail", "limits"].map(|path| ("acme-read", format!("GET /{path}?{query}")));
        let changes = ["pause", "resume", "cancel"]
            .map(|action| ("acme-control", format!("POST /mail/{action} {body}")));
        for (token, line) in reads.into_iter().chain(changes) {
            let status = site.ask(token, &line).await.status;
            let request = site.call().map(|call| call.request);
            assert_eq!(request.as_ref().and_then(|it| it.split('"').nth(1)), used, "{line}");
            assert_eq!(status, if used.is_some() { 200 } else { 403 }, "{line}");
        }
    }
    assert_eq!(site.ask("read", "GET /limits").await.error(), (400, "invalid_request"));
}

#[tokio::test]
async fn a_tenants_key_is_not_shown_global_entries() {
    let site = Site::new();
    let own = site.ask("acme", "GET /suppressions/a@b").await.body;
    assert_eq!(own["suppressed"], true);
    assert_eq!(own["entries"].as_array().unwrap().len(), 1);
    assert_eq!(own["entries"][0]["tenant"], "acme");
    let all = site.ask("suppress", "GET /suppressions/a@b?tenant=acme").await.body;
    assert_eq!(all["entries"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn the_listener_learns_which_key_is_revoked_or_has_expired() {
    let site = Site::new();
    for (name, is_revoked) in [("revoked", Some(true)), ("expired", Some(false)), ("other", None)] {
        let bearer = format!("Bearer {name}");
        let asked = request("GET /status", &[("authorization", bearer.as_str())]);
        let response = site.respond(asked, LOCAL).await;
        let expected = is_revoked.map(|is_revoked| LapsedKey { name: name.to_owned(), is_revoked });
        assert_eq!(response.extensions().get::<LapsedKey>(), expected.as_ref());
    }
}
