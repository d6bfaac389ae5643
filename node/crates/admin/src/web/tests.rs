//! Tests of the web monitor over a real socket, with test doubles behind it.

use std::net::SocketAddr;
use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_proto::objects::ApiKey;
use convoy_state::activity::Activity;
use convoy_state::api::Inspect as _;
use convoy_state::meta::directory::token_hash;
use convoy_state::model::PauseRules;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;

use super::*;
use crate::testing::{Delivery, Runtime, Store, ports, stored};

const KEY: &str = "0123456789abcdef0123456789abcdef";

struct Settings(Arc<Config>);

impl WebPort for Settings {
    fn config(&self) -> Arc<Config> {
        Arc::clone(&self.0)
    }

    fn tls(&self) -> Option<Arc<ServerConfig>> {
        None
    }

    fn shook_hands(&self, _: IpAddr, _: Result<&ServerConnection, &io::Error>) {}
}

/// A REST API that describes each request, and refuses all tokens.
async fn echo(
    client: axum::Extension<Client>,
    headers: HeaderMap,
    body: bytes::Bytes,
) -> HttpResponse {
    let (status, text) = match (headers.contains_key("authorization"), client.has_failed_too_often)
    {
        (true, true) => (StatusCode::TOO_MANY_REQUESTS, "true".to_owned()),
        (true, false) => (StatusCode::UNAUTHORIZED, "false".to_owned()),
        _ => (StatusCode::OK, format!("{} {:?} {}", client.address, client.role, body.len())),
    };
    reply(status, PLAIN, text)
}

/// The monitor with [`echo`], and with pages that have only the CSRF token.
fn pages(ports: Ports, config: Config) -> Pages {
    let routes = ["/api/v1", "/api/v1/x"].into_iter();
    let routes = routes.fold(Router::new(), |all, path| all.route(path, axum::routing::any(echo)));
    let templates = Templates {
        page: |_, frame| {
            reply(StatusCode::OK, "text/html", format!("token={}", frame.token.unwrap_or("")))
        },
        result: |status, text| reply(status, "text/html", text.to_owned()),
    };
    Pages::new(Arc::new(ports), Arc::new(Settings(Arc::new(config))), routes, templates)
}

struct Site {
    web: Web,
    store: Arc<Store>,
}

struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Site {
    fn start(lines: &str) -> Self {
        let store = Arc::new(Store::default());
        store.insert(stored(1, 1000));
        let delivery = Arc::new(Delivery::default());
        // No valid recipient has such a domain, but escaping must not rely on that.
        let hostile = QueueName { domain: "<b>x".into(), vmta: "\"v".into() };
        let activity = Activity { connections: 1, ..Activity::default() };
        delivery.activity.lock().insert(hostile, activity);
        let config = Config::from_text(lines).unwrap();
        let runtime = Arc::new(Runtime::new(config.clone()));
        let board = Arc::new(crate::testing::FakeMetaGroup::of(&store));
        let meta = Arc::new(crate::testing::MetaHandle { me: convoy_base::id::NodeId(1), board });
        let ports = Ports { queue: store.clone(), delivery, meta, ..ports(runtime) };
        let pages = pages(ports, config);
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        Self { web: Web::start(socket, &Arc::new(pages)).unwrap(), store }
    }

    async fn get(&self, path: &str) -> Reply {
        self.ask("127.0.0.1", "GET", path, "").await
    }

    /// Sends a request from the address `from`, and returns the response.
    async fn ask(&self, from: &str, method: &str, path: &str, headers: &str) -> Reply {
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: [::1]\r\nConnection: close\r\n{headers}\r\n"
        );
        self.exchange(from, &head).await
    }

    /// Posts a command form with `host` in the `Host` header.
    async fn post(&self, from: &str, host: &str, headers: &str, form: &str) -> Reply {
        let length = form.len();
        let request = format!(
            "POST /command HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\
             Content-Length: {length}\r\n\r\n{form}"
        );
        self.exchange(from, &request).await
    }

    async fn exchange(&self, from: &str, request: &str) -> Reply {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(from.parse().unwrap(), 0)).unwrap();
        let mut stream = socket.connect(self.web.address()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Reply { status, head: head.to_ascii_lowercase(), body: body.to_owned() }
    }
}

#[tokio::test]
async fn the_rest_api_gets_its_own_paths_with_the_role_of_the_address() {
    let site = Site::start(&format!("http-access 127.0.0.1 monitor\nhttp-api-key {KEY}\n"));
    let put = "PUT /api/v1/x HTTP/1.1\r\nConnection: close\r\nContent-Length: 5000\r\n\r\n";
    let reply = site.exchange("127.0.0.1", &format!("{put}{}", "x".repeat(5000))).await;
    assert_eq!(reply.body, "127.0.0.1 Some(Monitor) 5000");
    assert!(reply.head.contains("x-content-type-options: nosniff"), "{}", reply.head);
    let key = format!("X-API-Key: {KEY}\r\n");
    assert_eq!(site.ask("127.0.0.2", "GET", "/api/v1", &key).await.body, "127.0.0.2 None 0");
    assert_eq!(site.get("/api/v10").await.status, 404);
    assert_eq!(site.ask("127.0.0.2", "GET", "/api/v10", "").await.status, 403);
}

#[tokio::test]
async fn tokens_that_the_rest_api_refuses_are_counted_per_address() {
    let source = "<source 0/0>\n smtp-max-auth-failure-rate 2/h\n</source>\n";
    let site = Site::start(&format!("http-access 127.0.0.1 monitor\n{source}"));
    for (host, too_often) in [(1, "false"), (1, "false"), (1, "true"), (2, "false")] {
        let from = format!("127.0.0.{host}");
        let reply = site.ask(&from, "GET", "/api/v1", "Authorization: Bearer x\r\n").await;
        assert_eq!(reply.body, too_often);
        let wait = reply.head.lines().find_map(|line| line.strip_prefix("retry-after: "));
        let is_about_an_hour = wait.map(|s| (3500..=3601).contains(&s.parse::<u64>().unwrap()));
        assert_eq!(is_about_an_hour, (too_often == "true").then_some(true), "{}", reply.head);
    }
}

#[tokio::test]
async fn access_follows_the_address_that_a_trusted_proxy_reports() {
    let lines = "http-access 192.0.2.7 monitor\nhttp-access 127.0.0.1 admin\n\
                 proxy-trusted-source 127.0.0.1\n";
    let site = Site::start(&format!("{lines}http-proxy-header x-forwarded-for\n"));
    for (from, value, expected) in [
        ("127.0.0.1", "192.0.2.7", "192.0.2.7 Some(Monitor) 0"),
        ("127.0.0.1", "192.0.2.7, 192.0.2.8", "192.0.2.8 None 0"),
        ("127.0.0.2", "192.0.2.7", "127.0.0.2 None 0"),
    ] {
        let header = format!("X-Forwarded-For: {value}\r\n");
        assert_eq!(site.ask(from, "GET", "/api/v1", &header).await.body, expected);
    }
    let site = Site::start(&format!("{lines}http-proxy-protocol yes\n"));
    let request = "PROXY TCP4 192.0.2.7 192.0.2.1 1 80\r\n\
                   GET /api/v1 HTTP/1.1\r\nConnection: close\r\n\r\n";
    assert_eq!(site.exchange("127.0.0.1", request).await.body, "192.0.2.7 Some(Monitor) 0");
    assert_eq!(site.ask("127.0.0.2", "GET", "/api/v1", "").await.body, "127.0.0.2 None 0");
}

#[tokio::test]
async fn a_request_counts_against_the_tenant_of_a_valid_key() {
    let config = Config::from_text("").unwrap();
    let ports = ports(Arc::new(Runtime::new(config.clone())));
    let key = ApiKey { name: "k".to_owned(), tenant: "acme".to_owned(), ..ApiKey::default() };
    ports.cluster.cluster().directory.insert(key, token_hash(b"secret"));
    let pages = pages(ports, config);
    for (field, tenant) in [("Bearer secret", Some("acme")), ("Bearer wrong", None)] {
        let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(field))]);
        let expected = tenant.map(|name| Party::Tenant(name.into()));
        assert_eq!(crate::http::Site::party(&pages, &headers), expected);
    }
}

#[tokio::test]
async fn idle_connections_give_way_to_clients_at_any_address() {
    let site = Site::start("http-access 127.0.0.9 monitor\n");
    let mut flood = Vec::new();
    for _ in 0..100 {
        flood.push(tokio::net::TcpStream::connect(site.web.address()).await.unwrap());
    }
    for from in ["127.0.0.2", "127.0.0.1", "127.0.0.9"] {
        assert_eq!(site.ask(from, "GET", "/api/v1", "").await.status, 200, "{from}");
    }
}

#[tokio::test]
async fn only_permitted_clients_can_read() {
    let lines = "http-access 127.0.0.2 none\nhttp-access 127.0.0.1 monitor\n";
    let site = Site::start(&format!("{lines}http-api-key {KEY}\n"));
    let key = format!("X-API-Key: {KEY}\r\n");
    for (from, headers, expected) in [
        ("127.0.0.1", "", 200),
        ("127.0.0.2", "", 403),
        ("127.0.0.3", "", 403),
        ("127.0.0.2", key.as_str(), 200),
        ("127.0.0.2", "X-API-Key: x\r\n", 403),
    ] {
        for path in ["/ui/status", "/status?format=xml", "/queues?format=json"] {
            let reply = site.ask(from, "GET", path, headers).await;
            assert_eq!(reply.status, expected, "{from} {path} {headers}");
            assert_eq!(reply.body.contains("see http-access"), expected == 403, "{}", reply.body);
        }
    }
    // A client without access cannot even find out which pages exist.
    assert_eq!(site.ask("127.0.0.2", "GET", "/nothing", "").await.status, 403);
}

#[tokio::test]
async fn an_announced_length_over_the_limit_is_refused_before_the_body_arrives() {
    let request = "POST /command HTTP/1.1\r\nContent-Length: 4097\r\n\r\n";
    assert_eq!(Site::start("").exchange("127.0.0.1", request).await.status, 413);
}

#[tokio::test]
async fn pages_allow_only_get_and_head() {
    let site = Site::start("http-access 127.0.0.1 admin\n");
    for method in ["POST", "PUT", "DELETE", "OPTIONS"] {
        let reply = site.ask("127.0.0.1", method, "/status?format=json", "").await;
        assert_eq!(reply.status, 405, "{method}");
        assert!(reply.head.contains("allow: get, head"), "{}", reply.head);
    }
    let reply = site.ask("127.0.0.1", "HEAD", "/ui/status", "").await;
    assert_eq!((reply.status, reply.body.as_str()), (200, ""));
}

#[tokio::test]
async fn every_page_is_served_with_security_headers() {
    let site = Site::start("http-access 127.0.0.1 monitor\n");
    for path in [
        "status",
        "queues",
        "queueDetail?queue=yahoo.com/vm1",
        "domains",
        "vmtas",
        "jobs",
        "cluster",
        "tls",
        "certificates",
    ] {
        let reply = site.get(&format!("/ui/{path}")).await;
        assert_eq!(reply.status, 200, "{path}");
        for header in ["default-src 'none'", "nosniff", "no-referrer", "no-store", "text/html"] {
            assert!(reply.head.contains(header), "{path}: no {header} in {}", reply.head);
        }
    }
    let reply = site.get("/").await;
    assert_eq!(reply.status, 307);
    assert!(reply.head.contains("location: ui/status"), "{}", reply.head);
    assert_eq!(site.get("/ui/queues?sort=up").await.status, 400);
    assert_eq!(site.get("/getFile?file=../../etc/passwd").await.status, 404);
}

#[tokio::test]
async fn the_api_returns_json_and_xml() {
    let site = Site::start("http-access 127.0.0.1 monitor\nhttp-default-max-items 1\n");
    let get = async |path: &str| -> Value {
        let reply = site.get(path).await;
        assert_eq!(reply.status, 200, "{}", reply.body);
        serde_json::from_str(&reply.body).unwrap()
    };
    let status = get("/status?format=json").await;
    assert_eq!(status["status"], "success");
    assert_eq!(status["data"]["mta"]["fullHostName"], "mx.example.com");
    assert_eq!(status["data"]["status"]["queue"]["smtp"]["rcp"], 3);

    let queues = get("/queues?format=json").await;
    assert_eq!(queues["data"]["queues"].as_array().unwrap().len(), 1);
    assert_eq!((&queues["data"]["total"], &queues["data"]["totalRcp"]), (&json!(3), &json!(3)));
    let queues = get("/queues?format=json&maxitems=0&sort=name").await;
    assert_eq!(queues["data"]["queues"][2]["name"], "yahoo.com/{default}");

    let wrong = site.get("/queues?format=json&queue=a%20b").await;
    assert_eq!(wrong.status, 400);
    assert_eq!(serde_json::from_str::<Value>(&wrong.body).unwrap()["status"], "fail");
    let text = site.get("/jobs?format=xml").await.body;
    assert!(text.contains("<job><id>job1</id>"), "{text}");
}

#[tokio::test]
async fn a_hostile_queue_name_is_escaped() {
    let site = Site::start("http-access 127.0.0.1 monitor\n");
    let text = site.get("/queues?format=xml&only=connected").await.body;
    assert!(text.contains("<name>&lt;b&gt;x/\"v</name>"), "{text}");
}

#[test]
fn the_log_shows_no_part_of_a_token() {
    let text = format!("{}{KEY}", "x".repeat(DATA_MAX - KEY.len() / 2));
    assert_eq!(logged(text.as_bytes(), KEY).trim_start_matches('x'), "...");
}

/// Extracts the CSRF token, which a page has only for clients that may give commands.
fn token(page: &str) -> Option<&str> {
    page.strip_prefix("token=")
}

#[tokio::test]
async fn commands_need_the_operator_role_and_a_token_or_key() {
    let lines = "http-access 127.0.0.1 operator\nhttp-access 127.0.0.2 monitor\n";
    let site = Site::start(&format!("{lines}http-api-key {KEY}\n"));
    // A page requested under a foreign name (DNS rebinding) must not reveal the token.
    let by_other_name = "GET /ui/queueDetail?queue=x HTTP/1.1\r\nHost: evil.example\r\n\
                         Connection: close\r\n\r\n";
    let page = site.exchange("127.0.0.1", by_other_name).await.body;
    assert_eq!(token(&page), None);
    let page = site.get("/ui/queueDetail?queue=yahoo.com/vm1").await.body;
    let token = token(&page).filter(|token| !token.is_empty()).unwrap();
    let for_readers = site.ask("127.0.0.2", "GET", "/ui/queueDetail?queue=x", "").await.body;
    assert_eq!(for_readers, "token=");

    let key = format!("X-API-Key: {KEY}\r\n");
    let (pause, with_token) = ("command=pause+queue+yahoo.com/vm1", format!("&CSRFToken={token}"));
    for (from, host, proof, expected) in [
        ("127.0.0.1", "127.0.0.1:1", "", "Reload the queue"),
        ("127.0.0.1", "127.0.0.1:1", "&CSRFToken=x", "Reload the queue"),
        // A post from a site that uses DNS rebinding.
        ("127.0.0.1", "evil.example", with_token.as_str(), "Use HTTPS"),
        ("127.0.0.2", "127.0.0.1:1", with_token.as_str(), "level operator"),
        ("127.0.0.3", "127.0.0.1:1", with_token.as_str(), "see http-access"),
    ] {
        let reply = site.post(from, host, "", &format!("{pause}{proof}")).await;
        assert_eq!(reply.status, 403, "{from} {host} {proof}");
        assert!(reply.body.contains(expected), "{}", reply.body);
    }
    assert_eq!(site.store.pause_rules(), PauseRules::default());

    let reply = site.post("127.0.0.1", "127.0.0.1:1", "", &format!("{pause}{with_token}")).await;
    assert_eq!(reply.status, 200, "{}", reply.body);
    assert_ne!(site.store.pause_rules(), PauseRules::default());
    let delete = "command=delete+--queue%3Dyahoo.com/vm1&format=json";
    let reply = site.post("127.0.0.3", "any.example", &key, delete).await;
    let answer: Value = serde_json::from_str(&reply.body).unwrap();
    assert_eq!(
        (&answer["status"], &answer["message"]),
        (&json!("success"), &json!("1 recipient(s) deleted."))
    );
    let reply = site.post("127.0.0.3", "any.example", &key, "command=drain").await;
    assert_eq!(reply.status, 400, "{}", reply.body);
    assert_eq!(site.ask("127.0.0.1", "GET", "/command?command=x", "").await.status, 405);
}

#[tokio::test]
async fn a_job_and_its_recipients_can_be_read() {
    let of_monitor = Site::start("http-access 127.0.0.1 monitor\n");
    assert_eq!(of_monitor.get("/listqueue?format=json").await.status, 403);
    let site = Site::start("http-access 127.0.0.1 admin\n");
    let data = async |path: &str| -> Value {
        serde_json::from_str::<Value>(&site.get(path).await.body).unwrap()["data"].take()
    };
    assert_eq!(data("/jobDetail?format=json&jobid=job1").await["jobs"][0]["rcp"], 3);
    assert_eq!(data("/jobDetail?format=json&jobid=job").await["jobs"], json!([]));
    assert_eq!(site.get("/jobDetail?format=xml").await.status, 400);
    for (query, shown, more) in [
        ("", 3, false),
        ("queue=yahoo.com/*&jobid=job1&envid=env1&rcpt=&orig=", 2, false),
        ("queue=*/*&rcpt=b@gmail.com", 1, false),
        ("orig=other@example.com", 0, false),
        ("envid=env2", 0, false),
        ("jobid=job2", 0, false),
        ("maxitems=2", 2, true),
    ] {
        let found = data(&format!("/listqueue?format=json&{query}")).await;
        let rows = found["recipients"].as_array().unwrap().len();
        assert_eq!((rows, &found["more"]), (shown, &json!(more)), "{query}");
    }
    let text = site.get("/listqueue?format=xml&queue=*/vm1").await.body;
    assert!(text.contains("<rcpt>c@yahoo.com</rcpt>"), "{text}");
    assert_eq!(site.get("/listqueue?format=xml&queue=a%20b").await.status, 400);
    assert_eq!(site.ask("127.0.0.2", "GET", "/listqueue?format=xml", "").await.status, 403);
}

#[tokio::test]
async fn show_commands_are_answered_in_four_formats() {
    let site = Site::start("http-access 127.0.0.1 monitor\n");
    for (command, format, expected) in [
        ("show+status", "json", r#""pipe":{"dom":0,"kb":0.0,"rcp":0}"#),
        ("show+status", "xml", "<pipe><dom>0</dom>"),
        ("show+ver", "json", r#""product":{"name":"Convoy""#),
        ("show+queues+*/vm1", "xml", "<paused>no</paused>"),
        ("show+topdomains", "json", r#""domain":[{"conn":0"#),
        ("show+jobs", "json-text", r#""data":"job-id #rcpt kbytes\n------ ----- ------\njob1 "#),
        ("show+vmtas", "xml-text", "\n\n3 of 3 virtual MTAs.\n</data><succ/>"),
        ("show+queues+--connected", "xml-text", "\n&lt;b&gt;x/"),
        ("show+disabled+sources", "json", r#""source":[]"#),
    ] {
        let form = format!("command={command}&format={format}");
        let reply = site.post("127.0.0.1", "any.example", "", &form).await;
        assert!(reply.status == 200 && reply.body.contains(expected), "{form}: {}", reply.body);
    }
    let wrong = site.post("127.0.0.1", "[::1]", "", "command=show+jobs+<b>&format=xml").await;
    assert!(wrong.status == 400 && wrong.body.contains("`&lt;b&gt;`"), "{}", wrong.body);
}

#[tokio::test]
async fn settings_are_shown_only_to_operators() {
    let site = Site::start(&format!("http-access 127.0.0.1 monitor\nhttp-api-key {KEY}\n"));
    let key = format!("X-API-Key: {KEY}\r\n");
    for (from, headers, command, expected) in [
        ("127.0.0.1", "", "show+settings+a.example", 403),
        ("127.0.0.1", "", "show+vmta-settings+v", 403),
        ("127.0.0.1", "", "delete+--dsn+--jobid=job1", 403),
        ("127.0.0.2", "", "show+status", 403),
        ("127.0.0.2", key.as_str(), "show+settings+a.example", 200),
    ] {
        let reply = site.post(from, "[::1]", headers, &format!("command={command}")).await;
        assert_eq!(reply.status, expected, "{command}: {}", reply.body);
    }
}

#[tokio::test]
async fn a_client_that_guesses_keys_is_locked_out() {
    let site = Site::start(&format!(
        "http-api-key {KEY}\n<source 0/0>\nsmtp-max-auth-failure-rate 2/h\n</source>\n"
    ));
    for (from, key, status) in [
        ("127.0.0.2", "wrong", 403),
        ("127.0.0.2", KEY, 200),
        ("127.0.0.2", "wrong", 403),
        ("127.0.0.2", KEY, 429),
        ("127.0.0.3", KEY, 200),
    ] {
        let reply = site.ask(from, "GET", "/ui/status", &format!("X-API-Key: {key}\r\n")).await;
        assert_eq!(reply.status, status, "{from} {key}");
        assert_eq!(reply.head.contains("retry-after: "), status == 429, "{}", reply.head);
    }
}

#[tokio::test]
async fn a_foreign_host_name_gets_only_counters_without_a_key() {
    let site = Site::start(&format!("http-access 127.0.0.1 admin\nhttp-api-key {KEY}\n"));
    let key = format!("X-API-Key: {KEY}\r\n");
    for (path, headers, status) in [
        ("/listqueue?format=json", "", 403),
        ("/ui/listqueue", "", 403),
        ("/ui/queueDetail?queue=x", "", 403),
        ("/queues?format=json", "", 200),
        ("/listqueue?format=json", key.as_str(), 200),
    ] {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: other.example\r\nConnection: close\r\n{headers}\r\n"
        );
        assert_eq!(site.exchange("127.0.0.1", &request).await.status, status, "{path}");
    }
}
