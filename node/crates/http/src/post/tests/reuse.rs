//! Tests of connection reuse, by the number of connections that a server accepts.

use std::collections::VecDeque;

use convoy_tls::testing::{Authority, Files, named};
use parking_lot::Mutex;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::sync::{Barrier, watch};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::pool::Timeouts;

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const NEVER: Duration = Duration::from_secs(3600);
const NO_EXPIRY: Timeouts = Timeouts { idle: NEVER, age: NEVER, stall: NEVER };

/// What the server does with a request.
enum Step {
    Send(&'static str),
    SendAndClose(&'static str),
    /// Sends [`OK`] once all parties have reached the barrier.
    Wait(Arc<Barrier>),
}

#[derive(Clone, Copy, Default)]
struct Counts {
    accepted: usize,
    closed: usize,
    requests: usize,
}

/// An HTTP/1.1 server that follows a script, and then answers every request with [`OK`].
#[derive(Clone)]
struct Server {
    port: u16,
    script: Arc<Mutex<VecDeque<Step>>>,
    counts: watch::Sender<Counts>,
}

enum Mode {
    Concurrent,
    OneAtATime,
    Tls(TlsAcceptor),
}

impl Server {
    async fn start(script: impl IntoIterator<Item = Step>) -> Self {
        Self::start_in(Mode::Concurrent, script).await
    }

    async fn start_in(mode: Mode, script: impl IntoIterator<Item = Step>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let script = Arc::new(Mutex::new(script.into_iter().collect()));
        let server = Self { port, script, counts: watch::Sender::default() };
        tokio::spawn(server.clone().accept(listener, mode));
        server
    }

    async fn accept(self, listener: TcpListener, mode: Mode) {
        while let Ok((stream, _)) = listener.accept().await {
            self.counts.send_modify(|counts| counts.accepted += 1);
            match &mode {
                Mode::Concurrent => drop(tokio::spawn(self.clone().serve(stream))),
                Mode::OneAtATime => self.clone().serve(stream).await,
                Mode::Tls(acceptor) => {
                    if let Ok(stream) = acceptor.accept(stream).await {
                        tokio::spawn(self.clone().serve(stream));
                    }
                }
            }
        }
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut stream = BufReader::new(stream);
        while let Some(mut closes) = read_request(&mut stream).await {
            self.counts.send_modify(|counts| counts.requests += 1);
            let step = self.script.lock().pop_front().unwrap_or(Step::Send(OK));
            closes |= matches!(step, Step::SendAndClose(_));
            let text = match step {
                Step::Send(text) | Step::SendAndClose(text) => text,
                Step::Wait(barrier) => {
                    barrier.wait().await;
                    OK
                }
            };
            if stream.write_all(text.as_bytes()).await.is_err() || closes {
                break;
            }
        }
        drop(stream);
        self.counts.send_modify(|counts| counts.closed += 1);
    }

    fn endpoint(&self) -> Endpoint {
        webhook(&format!("http://hook.test:{}/", self.port), "http-webhook-io-timeout 30s")
    }

    /// The numbers of accepted connections and of requests.
    fn seen(&self) -> (usize, usize) {
        let counts = *self.counts.borrow();
        (counts.accepted, counts.requests)
    }

    async fn until(&self, condition: impl FnMut(&Counts) -> bool) {
        let mut counts = self.counts.subscribe();
        timeout(Duration::from_secs(30), counts.wait_for(condition)).await.unwrap().unwrap();
    }
}

/// Reads one request. Returns whether it has `Connection: close`, or `None` at the end.
async fn read_request(stream: &mut BufReader<impl AsyncRead + Unpin>) -> Option<bool> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.ok().filter(|count| *count > 0)?;
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    stream.read_exact(&mut vec![0; length.unwrap().parse().unwrap()]).await.ok()?;
    Some(head.contains("connection: close"))
}

fn resolver() -> Arc<dyn Resolve> {
    Arc::new(LocalhostResolver::default())
}

fn poster(timeouts: Timeouts) -> Arc<HttpPoster> {
    Arc::new(HttpPoster { pool: Some(Pool::new(timeouts)), ..HttpPoster::new(resolver()) })
}

async fn status(poster: &HttpPoster, to: &Endpoint) -> u16 {
    poster.post(to, post()).await.unwrap().status
}

fn spawn_post(posts: &mut JoinSet<u16>, poster: &Arc<HttpPoster>, to: Endpoint) {
    let poster = Arc::clone(poster);
    posts.spawn(async move { status(&poster, &to).await });
}

#[tokio::test]
async fn posts_and_queries_share_one_connection() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
    let server = Server::start([chunked, "HTTP/1.1 204 No Content\r\n\r\n"].map(Step::Send)).await;
    let (poster, to) = (poster(NO_EXPIRY), server.endpoint());
    for expected in [200, 204, 200] {
        assert_eq!(status(&poster, &to).await, expected);
    }
    assert_eq!(poster.query(&to, post(), &[], 100).await, Ok((200, b"ok".to_vec())));
    assert_eq!(server.seen(), (1, 4));
}

/// Python's `http.server` answers like this if a handler for HTTP/1.1 sends no `Content-Length`.
#[tokio::test]
async fn a_response_without_a_length_is_read_although_the_server_keeps_the_connection() {
    let server = Server::start([Step::Send("HTTP/1.1 200 OK\r\n\r\nok")]).await;
    let (poster, to) = (poster(NO_EXPIRY), server.endpoint());
    for _ in 0..2 {
        assert_eq!(poster.query(&to, post(), &[], 100).await, Ok((200, b"ok".to_vec())));
    }
    assert_eq!(server.seen(), (2, 2));
}

#[tokio::test]
async fn http_delivery_and_a_client_without_reuse_never_repeat_a_request() {
    let server = Server::start([Step::Send(OK), Step::SendAndClose("")]).await;
    let (reusing, to) = (poster(NO_EXPIRY), server.endpoint());
    status(&reusing, &to).await;
    let (connection, ready) = (reusing.open(&to).await.unwrap(), prepare(&to, post()).await);
    let error = connection.send(ready.unwrap(), to.io_timeout).await.unwrap_err();
    assert!(error.starts_with("HTTP failed: "), "{error}");
    assert_eq!(server.seen(), (2, 2));

    let plain = HttpPoster::new(resolver());
    assert_eq!([status(&plain, &to).await, status(&plain, &to).await], [200; 2]);
    assert_eq!(server.seen(), (4, 4));
}

#[tokio::test]
async fn a_connection_is_reused_only_for_the_same_server_and_resolver() {
    let (server, other) = (Server::start([]).await, Server::start([]).await);
    let poster = poster(NO_EXPIRY);
    let alias = webhook(&format!("http://alias.test:{}/", server.port), "");
    for to in [server.endpoint(), other.endpoint(), alias, server.endpoint()] {
        status(&poster, &to).await;
    }
    assert_eq!((server.seen(), other.seen()), ((2, 3), (1, 1)));
    let second = HttpPoster { pool: poster.pool.clone(), ..HttpPoster::new(resolver()) };
    status(&second, &server.endpoint()).await;
    assert_eq!(server.seen(), (3, 4));
}

fn acceptor(pem: &str) -> TlsAcceptor {
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect();
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    TlsAcceptor::from(Arc::new(builder.with_single_cert(chain, key).unwrap()))
}

#[tokio::test]
async fn a_connection_is_reused_only_with_the_same_tls_settings() {
    let (files, ca) = (Files::new(), Authority::new("Web CA"));
    let pem = ca.issue(&named("web", &["hook.test"]));
    let server = Server::start_in(Mode::Tls(acceptor(&pem)), []).await;
    let url = format!("https://hook.test:{}/", server.port);
    let trusting = |name, pem: &str, more: &str| {
        webhook(&url, &format!("http-webhook-ca-file {}\n{more}", files.write(name, pem).display()))
    };
    let (poster, to) = (poster(NO_EXPIRY), trusting("ca.pem", &ca.pem, ""));
    assert_eq!([status(&poster, &to).await, status(&poster, &to).await], [200; 2]);
    assert_eq!(server.seen(), (1, 2));

    let distrusting = trusting("other.pem", &Authority::new("Other CA").pem, "");
    poster.post(&distrusting, post()).await.unwrap_err();
    poster.post(&server.endpoint(), post()).await.unwrap_err();
    assert_eq!(server.seen(), (3, 2));
    let line = format!("http-webhook-certificate {}", files.write("client.pem", &pem).display());
    status(&poster, &trusting("ca.pem", &ca.pem, &line)).await;
    assert_eq!(server.seen(), (4, 3));
}

#[tokio::test]
async fn a_connection_that_the_server_gives_up_does_not_fail_the_post() {
    let timed_out = "HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n";
    for (script, requests) in [
        (vec![Step::SendAndClose(OK)], 2),
        (vec![Step::Send(OK), Step::SendAndClose("")], 3),
        (vec![Step::Send(OK), Step::SendAndClose(timed_out)], 3),
    ] {
        let server = Server::start(script).await;
        let (poster, to) = (poster(NO_EXPIRY), server.endpoint());
        assert_eq!([status(&poster, &to).await, status(&poster, &to).await], [200; 2]);
        assert_eq!(server.seen(), (2, requests));
    }
}

#[tokio::test]
async fn a_request_is_repeated_only_once() {
    let server = Server::start([Step::Send(OK), Step::SendAndClose(""), Step::SendAndClose("")]);
    let (poster, server) = (poster(NO_EXPIRY), server.await);
    status(&poster, &server.endpoint()).await;
    let error = poster.post(&server.endpoint(), post()).await.unwrap_err();
    assert!(error.starts_with("HTTP failed: "), "{error}");
    assert_eq!(server.seen(), (2, 3));
}

#[tokio::test]
async fn only_a_complete_and_successful_exchange_leaves_a_reusable_connection() {
    for response in [
        "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\ntoo large",
        "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\nHTTP/1.1 500 Unsolicited\r\n\r\n",
    ] {
        let server = Server::start([Step::Send(response)]).await;
        let (poster, to) = (poster(NO_EXPIRY), server.endpoint());
        poster.query(&to, post(), &[], 4).await.unwrap();
        assert_eq!(status(&poster, &to).await, 200, "{response}");
        assert_eq!(server.seen(), (2, 2), "{response}");
    }
}

#[tokio::test]
async fn a_timed_out_or_cancelled_exchange_closes_its_connection_and_is_not_repeated() {
    let server = Server::start([OK, "", OK, ""].map(Step::Send)).await;
    let (poster, to) = (poster(NO_EXPIRY), server.endpoint());
    status(&poster, &to).await;
    let hasty = Endpoint { io_timeout: Duration::from_secs(1), ..to.clone() };
    assert_eq!(poster.post(&hasty, post()).await, Err("no answer within 1 s".to_owned()));
    server.until(|counts| counts.closed == 1).await;
    assert_eq!(server.seen(), (1, 2));

    status(&poster, &to).await;
    let mut posts = JoinSet::new();
    spawn_post(&mut posts, &poster, to);
    server.until(|counts| counts.requests == 4).await;
    posts.abort_all();
    server.until(|counts| counts.closed == 2).await;
    assert_eq!(server.seen(), (2, 4));
}

#[tokio::test]
async fn an_idle_or_old_connection_is_closed() {
    let short = Duration::from_millis(20);
    for timeouts in [Timeouts { idle: short, ..NO_EXPIRY }, Timeouts { age: short, ..NO_EXPIRY }] {
        let (server, poster) = (Server::start([]).await, poster(timeouts));
        status(&poster, &server.endpoint()).await;
        server.until(|counts| counts.closed == 1).await;
        status(&poster, &server.endpoint()).await;
        assert_eq!(server.seen(), (2, 2));
    }
}

#[tokio::test]
async fn requests_do_not_wait_for_each_other_and_few_connections_stay_idle() {
    let barrier = Arc::new(Barrier::new(71));
    let slow = Server::start((0..70).map(|_| Step::Wait(Arc::clone(&barrier)))).await;
    let (poster, mut posts) = (poster(NO_EXPIRY), JoinSet::new());
    let to = slow.endpoint();
    (0..70).for_each(|_| spawn_post(&mut posts, &poster, to.clone()));
    slow.until(|counts| counts.requests == 70).await;
    assert_eq!(status(&poster, &Server::start([]).await.endpoint()).await, 200);
    barrier.wait().await;
    assert_eq!(posts.join_all().await, [200; 70]);
    slow.until(|counts| counts.closed == 70 - 64).await;
    status(&poster, &to).await;
    assert_eq!(slow.seen(), (70, 71));
}

#[tokio::test]
async fn a_connection_of_a_stopped_runtime_is_replaced() {
    let (server, poster) = (Server::start([]).await, poster(NO_EXPIRY));
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build().unwrap();
    let (shared, to) = (Arc::clone(&poster), server.endpoint());
    runtime.spawn(async move { status(&shared, &to).await }).await.unwrap();
    status(&poster, &server.endpoint()).await;
    assert_eq!(server.seen(), (1, 2));
    tokio::task::spawn_blocking(move || drop(runtime)).await.unwrap();
    assert_eq!(status(&poster, &server.endpoint()).await, 200);
    assert_eq!(server.seen(), (2, 3));
}

/// Without the closing of idle connections, the steady posts would hold the server for the maximum
/// age of a connection, which is longer than the other client's timeout.
#[tokio::test]
async fn steady_posts_do_not_lock_another_client_out_of_a_single_threaded_server() {
    let server = Server::start_in(Mode::OneAtATime, []).await;
    let (steady, to) = (with_connection_reuse(resolver()), server.endpoint());
    let hasty = Endpoint { io_timeout: Timeouts::DEFAULT.age / 2, ..to.clone() };
    for other in [with_connection_reuse(resolver()), HttpPoster::new(resolver())] {
        status(&steady, &to).await;
        let posting = async { while status(&steady, &to).await == 200 {} };
        tokio::select! {
            status = status(&other, &hasty) => assert_eq!(status, 200),
            () = posting => panic!("a steady post was refused"),
        }
    }
}
