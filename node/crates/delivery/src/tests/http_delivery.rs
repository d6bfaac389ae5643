//! Tests for `type http-delivery`: the requests that a web server receives and the effect of its
//! responses.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};

use convoy_message::RequireTls;
use convoy_tls::testing::web_server::WebServer;

use super::{Harness, to};
use crate::testing::{FakeResolver, Message, State};

/// Starts delivery with `x.example` routed to the web server under the name `host`.
fn site(server: &WebServer, host: &str) -> Harness {
    let (port, authorities) = (server.port, server.authorities.display());
    let text = format!(
        "<domain x.example>\n type http-delivery\n retry-after 1h\n smtp-tls-ca-file {authorities}\n\
         http-delivery-url https://{host}:{port}/in?key=1\n</domain>\n"
    );
    let hosts = HashMap::from([(host.to_owned(), vec![IpAddr::V4(Ipv4Addr::LOCALHOST)])]);
    Harness::with_resolver(&text, FakeResolver { hosts, ..FakeResolver::default() })
}

#[actix_rt::test]
async fn each_recipient_is_posted_and_gets_an_accounting_record() {
    let server = WebServer::start(&["hook.test"]).await;
    server.answers("202 Accepted", "text/plain", "thanks");
    let site = site(&server, "hook.test");
    site.send(to(&["a@x.example", "b@x.example"])).await;
    let posts: Vec<serde_json::Value> =
        server.requests.lock().iter().map(|post| content(post)).collect();
    let mut recipients: Vec<_> = posts.iter().map(|post| post["rcpt_to"].as_str()).collect();
    recipients.sort_unstable();
    assert_eq!(recipients, [Some("a@x.example"), Some("b@x.example")]);
    assert_eq!(posts[0]["content"]["email_rfc822"], Message::default().body);
    let rows = site.queue.inspect(State::rows);
    assert_eq!(rows.len(), 2);
    let row = &rows[0];
    assert_eq!((row.kind.short(), row.dlv_type.as_str()), ("d", "http-delivery"));
    assert_eq!(row.dsn_mta, "hook.test (127.0.0.1)");
    assert_eq!(row.dsn_diag, "x-pmta;HTTP 202 Accepted: thanks");
    assert_eq!(
        (row.dlv_destination_ip.as_str(), row.dlv_tls_verdict.as_str()),
        ("127.0.0.1", "Verified")
    );
    site.queue.inspect(|state| assert!(state.dots.iter().all(|(_, known)| *known == Some(true))));
}

/// The JSON body of a request.
fn content(request: &[u8]) -> serde_json::Value {
    let end = request.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
    serde_json::from_slice(&request[end + 4..]).unwrap()
}

#[actix_rt::test]
async fn a_trace_shows_the_next_http_request() {
    let server = WebServer::start(&["hook.test"]).await;
    server.answers("202 Accepted", "text/plain", "thanks");
    let site = site(&server, "hook.test");
    let mut trace = site.delivery.trace("x.example".parse().unwrap()).unwrap();
    site.send(to(&["a@x.example"])).await;
    let mut lines = Vec::new();
    while let Some((_, line)) = trace.recv().await {
        lines.push(line);
    }
    assert_eq!(lines[0], "starting x.example/{default}");
    assert!(lines[1].starts_with("connected from 127.0.0.1:"), "{lines:?}");
    let post = format!("<<< POST https://hook.test:{}/in", server.port);
    assert_eq!(lines[2..], [post, ">>> HTTP 202 Accepted: thanks".to_owned()]);
}

#[actix_rt::test]
async fn an_http_error_affects_one_message_or_the_whole_queue() {
    let server = WebServer::start(&["hook.test"]).await;
    server.answers("422 No", "text/plain", "");
    let site = site(&server, "hook.test");
    site.send(to(&["a@x.example"])).await;
    assert_eq!(site.queue.inspect(|state| state.rows().remove(0)).kind.short(), "b");
    // These statuses defer only the message, not its queue.
    for (count, status) in [(2, "500 Oops"), (3, "404 Gone")] {
        server.answers(status, "text/plain", "");
        site.queue.submit(to(&["a@x.example"]));
        site.queue.until(|state| (state.reports.len() == count).then_some(())).await;
    }
    site.queue.inspect(|state| assert!(state.records.is_empty(), "{:?}", state.records));
    server.answers("503 Busy", "text/plain", "");
    site.queue.submit(to(&["a@x.example"]));
    let row = site.queue_row().await;
    assert_eq!((row.kind.short(), row.dlv_type.as_str()), ("tq", "http-delivery"));
    assert_eq!(site.queue.inspect(|state| state.messages.len()), 3);
}

#[actix_rt::test]
async fn a_server_with_an_invalid_certificate_gets_no_request() {
    let server = WebServer::start(&["hook.test"]).await;
    let site = site(&server, "other.test");
    site.queue.submit(to(&["a@x.example"]));
    let row = site.queue_row().await;
    assert!(row.dsn_diag.contains("not for other.test"), "{row:?}");
    assert!(server.requests.lock().is_empty());
    site.queue.inspect(|state| assert!(state.dots.is_empty() && state.messages.len() == 1));
}

#[actix_rt::test]
async fn a_requiretls_message_is_not_posted_in_plaintext() {
    let text = "<domain x.example>\n type http-delivery\n http-delivery-url http://hook.test/in\n\
                </domain>\n";
    let site = Harness::with_resolver(text, FakeResolver::default());
    site.send(Message { require_tls: RequireTls::Required, ..to(&["a@x.example"]) }).await;
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!((row.kind.short(), row.dlv_type.as_str()), ("b", "http-delivery"));
    assert!(row.dsn_status.starts_with("5.7.10"), "{}", row.dsn_status);
}
