//! Tests that each route makes its call, for exactly the keys that may make it.

use convoy_base::id::{Peer, Role};
use serde_json::json;

use super::Site;

/// For each operation: the lowest scope, with another that stands in for it after `+`, the call, a
/// part of its request, and the HTTP request.
const OPERATIONS: &str = r#"
admin | Tenants.create | count: 5, period_seconds: 60 | POST /tenants {"name":"a","settings":{"max_message_rates":[{"count":5,"per":"minute"}]}}
monitor | Tenants.list | page_token: "a", page_size: 2 | GET /tenants?page_size=2&page_token=a
monitor | Tenants.get | name: "a" | GET /tenants/a
admin | Tenants.update | expected_version: Some(4) | PUT /tenants/a {"version":4,"settings":{}}
admin | Tenants.delete | with_credentials: true | DELETE /tenants/a?with_credentials=true
operator | Tenants.suspend | name: "a" | POST /tenants/a/suspend
operator | Tenants.resume | name: "a" | POST /tenants/a/resume {}
admin | Credentials.create_user | tenant: "a" | POST /users {"name":"u","tenant":"a"}
monitor | Credentials.list_users | tenant: Some("") | GET /users?tenant=
monitor | Credentials.get_user | name: "u/@x" | GET /users/u%2F%40x
admin | Credentials.update_user | generate_password: true | PATCH /users/u {"generate_password":true}
admin | Credentials.delete_user | name: "u" | DELETE /users/u
admin | Credentials.revoke_user | name: "u" | POST /users/u/revoke
admin | Senders.restore_user | name: "u" | POST /users/u/restore
operator | Senders.pause_user | name: "u" | POST /users/u/delivery/pause
operator | Senders.resume_user | name: "u" | POST /users/u/delivery/resume
monitor | Senders.list | kind: ApiKey, max_items: 5 | GET /senders?by=apikey&max_items=5
admin | Credentials.create_api_key | [Suppress], expires_at: Some(1000) | POST /api-keys {"name":"k","scopes":["suppress"],"expires_at":"1970-01-01T01:00:01+01:00"}
monitor | Credentials.list_api_keys | tenant: None | GET /api-keys
monitor | Credentials.get_api_key | name: "k" | GET /api-keys/k
admin | Credentials.delete_api_key | name: "k" | DELETE /api-keys/k
admin | Credentials.revoke_api_key | name: "k" | POST /api-keys/k/revoke
admin+dkim | SigningKeys.create | algorithm: "ed25519" | POST /dkim-keys {"domain":"d","algorithm":"ed25519"}
admin | SigningKeys.import | private_key: b"pem" | POST /dkim-keys/import {"domain":"d","selector":"s","private_key":"pem"}
admin | SigningKeys.rotate | bits: 4096 | POST /dkim-keys/rotate {"domain":"d","bits":4096}
monitor+dkim | SigningKeys.list | tenant: Some("a") | GET /dkim-keys?tenant=a
monitor+dkim | SigningKeys.get | name: "d/s" | GET /dkim-keys/d/s
admin | SigningKeys.delete | name: "d/s" | DELETE /dkim-keys/d/s
operator+dkim | SigningKeys.verify | name: "d/s" | POST /dkim-keys/d/s/verify
suppress | Suppressions.add | source: "api" | POST /suppressions {"entries":[{"address":"a@b"}]}
suppress | SuppressionEntries.import | import_id: "i", replace: false, dry_run: true | POST /suppressions/import?import_id=i&dry_run=true {"entries":[{"address":"a@b"}]}
suppress | SuppressionEntries.select | page_size: 5000 }), filter: Some(EntryFilter { import_id: "i", source: "s", since_ms: Some(1000) | GET /suppressions?page_size=5000&import_id=i&source=s&since=1970-01-01T00:00:01Z
suppress | SuppressionEntries.remove | import_id: "i", source: "", since_ms: None, until_ms: Some(1000) | POST /suppressions/remove-matching {"import_id":"i","until":"1970-01-01T00:00:01Z"}
suppress | Suppressions.remove | ["a@b", "c@d"] | POST /suppressions/remove {"addresses":["a@b","c@d"]}
suppress | Suppressions.check | address: "a+x@b" | GET /suppressions/a+x@b
suppress | Suppressions.remove | ["a@b"] | DELETE /suppressions/a@b
admin+webhooks | Webhooks.create | format: "sparkpost", disabled: true | POST /webhooks {"name":"w","url":"u","format":"sparkpost","enabled":false}
monitor+webhooks | Webhooks.list | tenant: Some("") | GET /webhooks?tenant=
monitor+webhooks | Webhooks.get | tenant: "a", name: "w" | GET /webhooks/w?tenant=a
admin+webhooks | Webhooks.update | expected_version: Some(4) | PATCH /webhooks/w {"version":4,"rotate_secret":true}
admin+webhooks | Webhooks.delete | tenant: "", name: "w" | DELETE /webhooks/w
operator+webhooks | Webhooks.test | name: "w" | POST /webhooks/w/test
operator+webhooks | Webhooks.retry | name: "w" | POST /webhooks/w/retry
monitor | Admin.status | StatusRequest | GET /status
monitor | Machines.list | ListMachinesRequest | GET /machines
monitor | Admin.overview | OverviewRequest | GET /findings
monitor | Addresses.list | ListAddressesRequest | GET /addresses
admin | Addresses.assign | target: "out", node: "n2" | POST /addresses/move {"target":"out","node":2}
admin | Addresses.rebalance | RebalanceRequest | POST /addresses/rebalance
monitor | Admin.queues | running: true | GET /queues?paused=false
monitor | QueueStates.list | pattern: "d/*" | GET /queues/states?pattern=d/*
monitor+read | Admin.jobs | sort: Size | GET /jobs?sort=bytes
monitor | Deferrals.show | provider: "d", max_items: 5 | GET /deferrals?provider=d&max_items=5
monitor+read | Lookups.message | id: "m" | GET /messages/m
operator+read | Lookups.search | rcpt: "r", sender: "s", message_id: "m", job: "j" | GET /history?recipient=r&sender=s&message_id=m&job_id=j
monitor+read | Lookups.statistics | by: BounceCategory | GET /statistics?by=bounce_category
monitor+read | Lookups.outcomes | by: [Job, Tenant] | GET /report?by=job
monitor+read | Lookups.outcomes | by: [Job, Tenant] | GET /report.csv?by=job
monitor+read | Jobs.list_scheduled | tenant: "a", max_items: 3 | GET /mail/scheduled?tenant=a&page_size=2
admin+dkim | Tenants.add_sender_domain | tenant: "a", domain: "d" | POST /sender-domains {"tenant":"a","domain":"d"}
monitor+read | Jobs.show | tenant: "a", job_id: "j" | GET /mail?tenant=a&job_id=j
operator+control | Jobs.control | action: Pause | POST /mail/pause {"tenant":"a","job_id":"j"}
operator+control | Jobs.control | action: Resume | POST /mail/resume {"tenant":"a","job_id":"j"}
operator+control | Jobs.control | action: Cancel | POST /mail/cancel {"tenant":"a","job_id":"j"}
admin+control | Erasures.erase | address: "a@b", tenant: "a" | POST /erasures {"address":"a@b","tenant":"a"}
monitor+read | Tenants.get | name: "a" | GET /limits?tenant=a
operator | Admin.preflight | message: b"m", vmta: "v" | POST /preflight {"message":"m","vmta":"v"}
operator | Admin.pause_queue | pattern: "d/*" | POST /queues/pause {"pattern":"d/*"}
operator | Admin.resume_queue | pattern: "d/*" | POST /queues/resume {"pattern":"d/*"}
operator | Admin.set_queue_mode | mode: Backoff | POST /queues/mode {"pattern":"d","mode":"backoff"}
operator | Admin.schedule | retry_recipients: true | POST /queues/schedule {"pattern":"d","retry_recipients":true}
operator | Admin.pause_job | id: "j" | POST /jobs/pause {"id":"j"}
operator | Admin.resume_job | id: "j" | POST /jobs/resume {"id":"j"}
operator | Admin.pause_tenant | name: "a" | POST /tenants/a/delivery/pause
operator | Admin.resume_tenant | name: "a" | POST /tenants/a/delivery/resume
operator | Admin.pause | Job, name: "j", reason: "r", duration_ms: 2000 | POST /pauses {"kind":"job","name":"j","reason":"r","duration_seconds":2}
monitor | Admin.pauses | PausesRequest | GET /pauses
operator | Admin.actions | Suppressions, max_items: 5, before: 9, since_ms: 1000, author: "a" | GET /actions?suppressions=true&page_size=5&before=9&since=1970-01-01T00:00:01Z&author=a
operator | Admin.events | after: "end", page_size: 5, wait_ms: 2000, follow: false | GET /events?after=end&page_size=5&wait_seconds=2
operator+read | MessageEvents.read | [Delivery, Bounce], after: "end", since_ms: 1000 | GET /events/message?types=delivery,bounce&after=end&since=1970-01-01T00:00:01Z
operator | Admin.disable_source | reenable_after_ms: 2000 | POST /sources/disable {"source":"::1","pattern":"d","reenable_after_seconds":2}
operator | Admin.enable_source | source: "::1" | POST /sources/enable {"source":"::1","pattern":"d"}
operator | Admin.set_diversion | pool: "p", domain: "d", enabled: true | POST /pools/diversion {"pool":"p","domain":"d","enabled":true}
monitor | Admin.config_show | file: "" | GET /config/files
monitor | Admin.config_show | file: "d/a" | GET /config/files/d%2Fa
admin | Admin.config_edit | text: Some("x"), base_version: 2 | PUT /config/files/a {"text":"x","version":2}
admin | Admin.config_edit | text: None, base_version: 0, comment: "", dry_run: true | DELETE /config/files/a?dry_run=true
monitor | Controllers.list | provider: "d", scope: SenderDomain, subject: "s" | GET /shaping?provider=d&scope=sender-domain&subject=s
operator | Controllers.fix | per_hour: Some(60), connections: None }), duration_ms: 2000 | POST /shaping/fix {"provider":"d","per_hour":60,"duration_seconds":2}
operator | Controllers.reset | provider: "d", scope: Connection | POST /shaping/reset {"provider":"d","scope":"connection"}
monitor | Admin.disabled_sources | pattern: "d" | GET /sources/disabled?pattern=d
operator | Admin.list | older_than_ms: 3000 | GET /recipients?page_size=1&older_than_seconds=3
operator | Admin.list | max_items: 2, action: Hold | POST /recipients/hold {"filter":{},"max_recipients":2}
operator | Admin.list | max_items: 0, action: Release | POST /recipients/release {"filter":{}}
operator | Admin.list | action: ScheduleNow | POST /recipients/schedule {"filter":{}}
operator | Admin.list | action: Reroute, vmta: "v" | POST /recipients/reroute {"filter":{"queue":"d"},"vmta":"v"}
operator | Admin.list | priority: Some(90) | POST /recipients/priority {"filter":{},"priority":90}
operator | Admin.delete | tenant: "a", user: "u" | POST /recipients/delete {"filter":{"tenant":"a","user":"u"}}
"#;

fn operations() -> impl Iterator<Item = [&'static str; 4]> {
    OPERATIONS.trim().lines().map(|line| Vec::from_iter(line.split(" | ")).try_into().unwrap())
}

#[tokio::test]
async fn each_route_makes_its_call_for_the_keys_with_its_scope() {
    let site = Site::new();
    for [scope, name, part, line] in operations() {
        let (scope, stand_in) = scope.split_once('+').unwrap_or((scope, ""));
        let allowed: &[&str] = match scope {
            "monitor" => &["monitor", "operator", "admin"],
            "operator" => &["operator", "admin"],
            "suppress" => &["suppress", "acme", "operator", "admin"],
            _ => &["admin"],
        };
        let usual = ["dkim", "send", "suppress", "acme", "monitor", "operator", "admin"];
        let scoped = [
            "read",
            "webhooks",
            "control",
            "acme-read",
            "acme-webhooks",
            "acme-control",
            "acme-dkim",
        ];
        for token in usual.into_iter().chain(scoped) {
            // Other tests check how each route confines the keys of tenants.
            if token.strip_prefix("acme-") == Some(stand_in) {
                continue;
            }
            let (reply, call) = (site.ask(token, line).await, site.call());
            if !allowed.contains(&token) && token != stand_in {
                assert_eq!(reply.error(), (403, "permission_denied"), "{token}: {line}");
                assert!(call.is_none(), "{token}: {line}");
                continue;
            }
            assert!([200, 201, 204].contains(&reply.status), "{token}: {line}: {}", reply.body);
            let call = call.unwrap();
            assert_eq!(call.name, name, "{line}");
            assert!(call.request.contains(part), "{line}: {}", call.request);
            let role = match if token == stand_in { scope } else { token } {
                "monitor" => Role::Monitor,
                "admin" => Role::Admin,
                _ => Role::Operator,
            };
            assert_eq!(call.peer, Peer::Operator { name: format!("API key {token}"), role });
        }
    }
}

#[test]
fn every_operation_is_tested_and_every_call_for_objects_has_a_route() {
    let description = crate::description().to_json().unwrap();
    // `/transmissions` is only described here, and makes no call.
    assert_eq!(description.matches("\"operationId\"").count(), operations().count() + 1);
    for (service, protocol) in [
        ("Tenants", include_str!("../../../../../proto/convoy/tenants.proto")),
        ("Credentials", include_str!("../../../../../proto/convoy/credentials.proto")),
        ("SigningKeys", include_str!("../../../../../proto/convoy/signing_keys.proto")),
        ("Suppressions", include_str!("../../../../../proto/convoy/suppression.proto")),
        (
            "SuppressionEntries",
            include_str!("../../../../../proto/convoy/suppression_entries.proto"),
        ),
    ] {
        for call in protocol.lines().filter_map(|line| line.trim().strip_prefix("rpc ")) {
            let call = format!("{service}.{}", call.split('(').next().unwrap());
            let successor = match &*call {
                "Suppressions.Import" => "SuppressionEntries.Import",
                "Suppressions.List" => "SuppressionEntries.Select",
                call => call,
            };
            let has_route =
                operations().any(|row| row[1].replace('_', "").eq_ignore_ascii_case(successor));
            assert!(has_route, "{call}");
        }
    }
}

#[tokio::test]
async fn a_tenants_settings_can_be_sent_back_as_they_were_read() {
    let site = Site::new();
    let tenant = site.ask("admin", "GET /tenants/acme").await.body;
    assert_eq!(tenant["updated_at"], "1970-01-01T00:00:01.500Z");
    assert_eq!(tenant["settings"]["max_message_rates"], json!([{"count": 5, "per": "hour"}]));
    site.call();
    let update = json!({"version": tenant["version"], "settings": tenant["settings"]});
    assert_eq!(site.ask("admin", &format!("PUT /tenants/acme {update}")).await.status, 200);
    let request = site.call().unwrap().request;
    for part in ["period_seconds: 3600", "weight: 3", "expected_version: Some(7)"] {
        assert!(request.contains(part), "{request}");
    }
}

#[tokio::test]
async fn a_generated_secret_is_in_the_response_that_creates_it() {
    let site = Site::new();
    for (path, field) in [("users", "password"), ("api-keys", "token")] {
        let created = site.ask("admin", &format!(r#"POST /{path} {{"name":"a"}}"#)).await;
        assert_eq!((created.status, &created.body[field]), (201, &json!("generated")));
        assert_eq!(created.headers["cache-control"], "no-store");
        assert_eq!(site.ask("admin", &format!("GET /{path}/a")).await.body.get(field), None);
    }
}

#[tokio::test]
async fn the_pages_of_a_table_have_each_row_once() {
    let site = Site::new();
    for table in ["queues", "jobs", "recipients"] {
        let (mut pages, mut token) = (Vec::new(), Some(String::new()));
        while let Some(next) = token {
            let line = format!("GET /{table}?page_size=2&page_token={next}");
            let page = site.ask("admin", &line).await.body;
            let items = page["items"].as_array().unwrap().iter();
            pages.push(Vec::from_iter(items.map(|item| item["bytes"].as_u64().unwrap())));
            token = page["next_page_token"].as_str().map(str::to_owned);
        }
        assert_eq!(pages, [vec![0, 1], vec![2, 3], vec![4]], "{table}");
    }
}

#[tokio::test]
async fn long_deletions_continue_after_the_response_and_their_number_is_limited() {
    let site = Site::impatient();
    let quick = r#"POST /recipients/delete {"filter":{"queue":"*/*"}}"#;
    let slow = r#"POST /recipients/delete {"filter":{"queue":"*/*"},"dsn":true}"#;
    for _ in 0..4 {
        assert_eq!(site.ask("admin", slow).await.status, 202);
    }
    assert_eq!(site.ask("admin", quick).await.error(), (503, "unavailable"));
    let deletions = std::mem::take(&mut *site.fake.deletions.lock().unwrap());
    assert_eq!(deletions.iter().filter(|sender| !sender.is_closed()).count(), 4);
    drop(deletions);
    assert_eq!(site.ask("admin", quick).await.body["deleted"], 5);
}

#[tokio::test]
async fn controllers_are_listed_in_pages() {
    let site = Site::new();
    let page = site.ask("monitor", "GET /shaping?page_size=1&page_token=3").await.body;
    let item = json!({
        "provider": "", "scope": "sender-domain", "subject": "3.example", "state": "fixed",
        "per_hour": null, "connections": null, "messages_per_connection": null,
        "blocked_since": null, "fixed_until": null, "reply": null, "suspects": null,
        "adjustments": [],
    });
    assert_eq!(page, json!({"items": [item], "next_page_token": "4", "total": 5}));
    let last = site.ask("monitor", "GET /shaping?page_size=1&page_token=4").await.body;
    assert!(last["next_page_token"].is_null(), "{last}");
}

#[tokio::test]
async fn each_floating_address_of_a_range_is_an_item() {
    let list = Site::new().ask("monitor", "GET /addresses").await.body;
    let expected = json!({
        "address": "192.0.2.2", "group": "192.0.2.2", "state": "unowned", "node": null,
        "assigned_node": 2, "since": "1970-01-01T00:00:00.000Z", "manual": false, "problem": null,
    });
    assert_eq!(list["items"][1], expected);
}
