//! Tests of what clients share at the listeners: connection slots, and the address of a proxy.

use convoy_proto::objects::{ApiKey, Scope, Tenant, User};
use convoy_smtp::sasl;
use convoy_state::meta::directory::token_hash;
use futures_util::future::join_all;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpSocket;

use super::*;

/// `htpasswd -B` of "correct horse".
const HASH: &str = "$2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm";
const SLOTS: usize = 6;
const GIVES_WAY: &str = "421 4.3.2 too many connections";

type Https = Client<tokio_rustls::client::TlsStream<TcpStream>>;

fn token(tenant: &str) -> String {
    format!("cvy_{}", tenant.repeat(40))
}

/// Starts a node on which the tenants a, b and c have a user and a key each. Those of c are
/// revoked. `api` goes into the section of the HTTP listener.
fn start(lines: &str, api: &str, store: Arc<FakeQueue>) -> Fixture {
    let files = tempfile::tempdir().unwrap();
    write_certificate(&files.path().join("api.pem"), "mx.example");
    let config = parse(&format!(
        "{LISTENER}total-max-smtp-in {SLOTS}\n{lines}\n\
         <source 0/0>\nallow-unencrypted-plain-auth yes\n</source>\n\
         <transmissions-api-listener 127.0.0.1:0>\ntls-certificate {}/api.pem\n{api}\n\
         </transmissions-api-listener>\n",
        files.path().display()
    ));
    let deps = IngressDeps::standalone(Arc::<LocalhostResolver>::default());
    let directory = deps.members.borrow().directory.clone();
    for (id, revoked) in [("a", false), ("b", false), ("c", true)] {
        let name = || id.to_owned();
        directory.insert(Tenant { name: name(), weight: 1, ..Tenant::default() }, "");
        directory.insert(User { name: name(), tenant: name(), revoked, ..User::default() }, HASH);
        let scopes = vec![Scope::Send.into()];
        let key = ApiKey { name: name(), tenant: name(), scopes, revoked, ..ApiKey::default() };
        directory.insert(key, token_hash(token(id).as_bytes()));
    }
    let (config, inbox) = (Arc::new(ArcSwap::from_pointee(config)), Arc::clone(&store));
    let arbiters = vec![actix_rt::Arbiter::current()];
    let ingress = Ingress::start(Arc::clone(&config), inbox, Arc::default(), arbiters, deps);
    Fixture { ingress: ingress.unwrap(), config, store }
}

/// Connects from 127.0.0.`host`.
async fn connect(site: &Fixture, listener: usize, host: u8) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    socket.connect(site.ingress.addresses()[listener]).await.unwrap()
}

async fn greeted(site: &Fixture, host: u8) -> Client<TcpStream> {
    let mut client = Client(BufReader::new(connect(site, 0, host).await));
    client.expect("220").await;
    client.command("EHLO client.example", "250").await;
    client
}

async fn logged_in(site: &Fixture, host: u8, user: &str) -> Client<TcpStream> {
    let mut client = greeted(site, host).await;
    let response = sasl::encode(&format!("\0{user}\0correct horse"));
    client.command(&format!("AUTH PLAIN {response}"), "235").await;
    client
}

async fn https(site: &Fixture, host: u8) -> Https {
    encrypt(connect(site, 1, host).await, None).await
}

/// Sends a request and returns the status of its response.
async fn ask(client: &mut Https, request: &str) -> u16 {
    client.send(request).await;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(client.0.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap().parse().unwrap()];
    client.0.read_exact(&mut body).await.unwrap();
    head[9..12].parse().unwrap()
}

async fn post(client: &mut Https, token: &str, headers: &str) -> u16 {
    let json = r#"{"recipients": [{"address": "r@x.example"}],
        "content": {"from": "s@z.example", "subject": "s", "text": "t"}}"#;
    let head = format!("Authorization: {token}\r\n{headers}Content-Length: {}", json.len());
    ask(client, &format!("POST /api/v1/transmissions HTTP/1.1\r\n{head}\r\n\r\n{json}")).await
}

/// Checks that tenant b and a recipient are served at 127.0.0.`host`.
async fn serves_others(site: &Fixture, host: u8) {
    let mut smtp = logged_in(site, host, "b").await;
    let mut api = https(site, host).await;
    assert_eq!(post(&mut api, &token("b"), "").await, 200);
    let link = "GET /unsubscribe/unknown HTTP/1.1\r\n\r\n";
    assert_eq!(ask(&mut https(site, host).await, link).await, 404);
    smtp.message("A: b\r\n", "250").await;
    assert_eq!(site.ingress.counters().figures().top_connections, SLOTS as u64);
}

#[test]
fn the_connection_pool_of_a_tenant_gives_way_even_at_its_own_address() {
    system(async {
        for lines in ["", "smtp-await-slot yes"] {
            let site = start(lines, "", FakeQueue::new(true));
            let mut pool = Vec::new();
            for _ in 0..2 * SLOTS {
                let mut client = https(&site, 5).await;
                assert_eq!(post(&mut client, &token("a"), "").await, 200);
                pool.push(client);
            }
            serves_others(&site, 5).await;
            pool[0].expect_end().await;
            assert_eq!(post(pool.last_mut().unwrap(), &token("a"), "").await, 200);
        }
    });
}

#[test]
fn connections_without_credentials_give_way_to_any_address() {
    system(async {
        // The flood comes from another address, from the same one, and from many.
        for hosts in [[5; SLOTS], [6; SLOTS], [11, 12, 13, 14, 15, 16]] {
            let site = start("", "", FakeQueue::new(true));
            let mut flood = Vec::new();
            for host in hosts {
                flood.push(greeted(&site, host).await);
            }
            serves_others(&site, 6).await;
        }
    });
}

#[test]
fn newcomers_do_not_displace_a_tenant_within_its_share() {
    system(async {
        let site = start("", "", FakeQueue::new(true));
        let mut own = join_all((0..SLOTS / 2).map(|_| logged_in(&site, 6, "b"))).await;
        let mut flood = Vec::new();
        for host in 11..11 + SLOTS as u8 {
            flood.push(greeted(&site, host).await);
        }
        flood[0].expect(GIVES_WAY).await;
        for client in &mut own {
            client.message("A: b\r\n", "250").await;
        }
    });
}

#[test]
fn a_stalled_message_gives_way_and_a_commit_does_not() {
    system(async {
        let site = start("", "", FakeQueue::new(false));
        let mut clients = Vec::new();
        for _ in 0..SLOTS {
            let mut client = logged_in(&site, 5, "a").await;
            client.envelope().await;
            client.command("DATA", "354").await;
            clients.push(client);
        }
        let mut stalled = clients.remove(0);
        for client in &mut clients {
            client.send("A: b\r\n\r\nc\r\n.\r\n").await;
        }
        site.store.arrived.acquire_many(SLOTS as u32 - 1).await.unwrap().forget();
        let ends = async move { stalled.expect(GIVES_WAY).await };
        let (_other, _) = tokio::join!(logged_in(&site, 6, "b"), ends);
        site.store.gate.add_permits(SLOTS);
        for client in &mut clients {
            client.expect("250").await;
        }
        assert_eq!(site.store.count(), SLOTS - 1);
    });
}

#[test]
fn the_slots_beside_a_reservation_are_shared_too() {
    system(async {
        let group = "<source-group own>\nreserved-smtp-in 2\n</source-group>\n\
                     <source 127.0.0.9>\nsource-group own\n</source>";
        let site = start(group, "", FakeQueue::new(true));
        let _pool = join_all((0..SLOTS - 2).map(|_| logged_in(&site, 5, "a"))).await;
        let _reserved = [greeted(&site, 9).await, greeted(&site, 9).await];
        logged_in(&site, 6, "b").await.message("A: b\r\n", "250").await;
    });
}

#[test]
fn failed_logins_lock_out_only_the_keys_that_could_be_guessed() {
    system(async {
        let lines = "<source 0/0>\nsmtp-max-auth-failure-rate 2/h\n</source>\n\
                     <transmissions-api>\napi-key short\n</transmissions-api>";
        let site = &start(lines, "", FakeQueue::new(true));
        let statuses = |tokens: [String; 2]| {
            join_all(
                tokens.map(|key| async move { post(&mut https(site, 5).await, &key, "").await }),
            )
        };
        assert_eq!(statuses([token("c"), token("x")]).await, [403, 403]);
        assert_eq!(statuses([token("b"), "short".to_owned()]).await, [200, 200]);
        assert_eq!(statuses(["one", "two"].map(String::from)).await, [403, 403]);
        assert_eq!(statuses([token("b"), "short".to_owned()]).await, [200, 403]);
        logged_in(site, 5, "b").await.message("A: b\r\n", "250").await;
    });
}

#[test]
fn the_http_listener_takes_the_client_from_trusted_proxies_only() {
    system(async {
        let last_client = |site: &Fixture| {
            let envelope = site.store.stored.lock().pop().unwrap().envelope;
            let Origin::Api { client, .. } = envelope.origin else { panic!("not from the API") };
            client.to_string()
        };
        let trusted = "proxy-trusted-source 127.0.0.5";
        let site = start(trusted, "proxy-header forwarded", FakeQueue::new(true));
        for (host, expected) in [(5, "192.0.2.7"), (6, "127.0.0.6")] {
            let header = "Forwarded: for=192.0.2.1, for=192.0.2.7\r\n";
            assert_eq!(post(&mut https(&site, host).await, &token("b"), header).await, 200);
            assert_eq!(last_client(&site), expected);
        }
        let site = start(trusted, "proxy-protocol yes", FakeQueue::new(true));
        let mut stream = connect(&site, 1, 5).await;
        stream.write_all(PROXY_V2).await.unwrap();
        assert_eq!(post(&mut encrypt(stream, None).await, &token("b"), "").await, 200);
        assert_eq!(last_client(&site), "192.0.2.7");
        Client(BufReader::new(connect(&site, 1, 6).await)).expect_end().await;
    });
}
