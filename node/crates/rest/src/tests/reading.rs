//! Tests of the routes with which a tenant reads what became of its mail.

use serde_json::json;

use super::{ACME_CREATED_MS, Site};

#[tokio::test]
async fn a_tenants_key_asks_only_for_its_own_mail_since_the_tenant_was_created() {
    let site = Site::new();
    for line in ["GET /history?", "GET /statistics?", "GET /messages/m?"] {
        for (token, query, expected) in [
            ("acme-read", "", Some(("acme", ACME_CREATED_MS))),
            ("acme-read", "tenant=acme", Some(("acme", ACME_CREATED_MS))),
            ("acme-read", "tenant=other", None),
            ("acme-read", "tenant=", None),
            ("acme-read", "tenant=acme&tenant=other", None),
            ("acme-webhooks", "", None),
            ("read", "", Some(("", 0))),
            ("operator", "tenant=other", Some(("other", 0))),
        ] {
            let reply = site.ask(token, &format!("{line}{query}")).await;
            assert_eq!(reply.status == 200, expected.is_some(), "{token} {line}{query}");
            let request = site.call().map(|call| call.request);
            assert_eq!(request.is_some(), expected.is_some(), "{token} {line}{query}");
            if let Some((request, (tenant, since))) = request.zip(expected) {
                assert!(request.contains(&format!("tenant: {tenant:?}")), "{request}");
                assert!(request.contains(&format!("not_before_ms: {since}")), "{request}");
            }
        }
    }
}

#[tokio::test]
async fn every_request_for_a_tenants_report_is_confined_to_it() {
    let site = Site::new();
    for (query, count) in [("", 1), ("by=tenant", 1), ("tenant=acme&by=day&compare=true", 2)] {
        let report = site.ask("acme-read", &format!("GET /report?{query}")).await.body;
        assert!(report["notes"].to_string().contains("recent events may be missing"), "{report}");
        let calls = std::mem::take(&mut *site.fake.calls.lock().unwrap());
        assert_eq!(calls.len(), count, "{query}");
        for request in calls.into_iter().map(|call| call.request) {
            assert!(request.contains(r#"label: Tenant, values: ["acme"]"#), "{request}");
            assert!(request.contains("checked: []"), "{request}");
            assert!(request.contains(&format!("not_before_ms: {ACME_CREATED_MS}")), "{request}");
        }
    }
    for query in ["tenant=other", "tenant=acme,other", "by=pool", "pool=p"] {
        let reply = site.ask("acme-read", &format!("GET /report?{query}")).await;
        assert_eq!(reply.error(), (403, "permission_denied"), "{query}");
        assert!(site.call().is_none(), "{query}");
    }
    assert_eq!(site.ask("monitor", "GET /report?pool=p,q&by=hour,source").await.status, 200);
    assert!(site.call().unwrap().request.contains(r#"values: ["p", "q"] }], by: [Source]"#));
}

#[tokio::test]
async fn days_are_dates_and_only_an_operator_learns_why_counts_are_late() {
    let site = Site::new();
    let page = site.ask("acme-read", "GET /statistics?from=1970-01-02&to=2024-10-04").await.body;
    assert!(site.call().unwrap().request.contains("first_day: Some(1), last_day: Some(20000)"));
    assert_eq!(page["items"][0]["name"], "2024-10-04");
    assert_eq!(page["warning"], json!("recent events may be missing"));
    for query in ["from=20241004", "to=2024-02-30", "to=1969-12-31", "from=2024-10-04T00:00"] {
        let reply = site.ask("acme-read", &format!("GET /statistics?{query}")).await;
        assert_eq!(reply.error(), (400, "invalid_request"), "{query}");
    }
    let reversed = site.ask("acme-read", "GET /statistics?from=2024-10-04&to=2024-10-03").await;
    assert_eq!(reversed.error(), (400, "invalid_request"));
    assert_eq!(site.ask("monitor", "GET /statistics").await.body["warning"], "n2 is slow");
}

#[tokio::test]
async fn a_job_with_a_tenant_never_reaches_the_calls_for_all_tenants() {
    let site = Site::new();
    for (line, name, part) in [
        ("GET /jobs?tenant=a", "Jobs.list", r#"tenant: Some("a")"#),
        ("GET /jobs?by_tenant=true", "Jobs.list", "tenant: None"),
        (r#"POST /jobs/pause {"id":"j","tenant":""}"#, "Jobs.pause", r#"tenant: "", id: "j""#),
        (r#"POST /pauses {"kind":"job","name":"j","tenant":"a"}"#, "Jobs.pause", r#"tenant: "a""#),
    ] {
        assert_eq!(site.ask("operator", line).await.status, 200, "{line}");
        let call = site.call().unwrap();
        assert!(call.name == name && call.request.contains(part), "{line}: {}", call.request);
    }
    let queue = r#"POST /pauses {"kind":"queue","name":"*/*","tenant":"a"}"#;
    assert_eq!(site.ask("operator", queue).await.error(), (400, "invalid_request"));
    assert!(site.call().is_none());
}

#[tokio::test]
async fn a_number_out_of_range_is_explained_without_its_type() {
    let refusal = Site::new().ask("monitor", "GET /report?max_items=0").await.body.to_string();
    assert!(refusal.contains("expected a number from 1 to 65535"), "{refusal}");
}
