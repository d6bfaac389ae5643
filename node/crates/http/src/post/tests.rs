mod reuse;

use std::io::Read as _;

use convoy_config::Config;
use convoy_tls::testing::web_server::{LocalhostResolver, WebServer};
use flate2::read::GzDecoder;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

/// Builds a webhook endpoint from a URL and further configuration lines.
fn webhook(url: &str, lines: &str) -> Endpoint {
    let text = format!("<acct-file h.csv>\nhttp-webhook-url {url}\n{lines}\n</acct-file>\n");
    let config = Config::from_text(&text).unwrap();
    config.acct_files[0].webhook.clone().unwrap().endpoint
}

fn post() -> Post {
    let body = "type,rcpt\r\nd,a@b\r\n".repeat(100).into();
    Post { media_type: "text/csv", key: "key-1".to_owned(), body }
}

/// Splits a request into its headers, in lower case, and its body.
fn parts(request: &[u8]) -> (String, &[u8]) {
    let end = request.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
    (String::from_utf8_lossy(&request[..end]).to_ascii_lowercase(), &request[end + 4..])
}

#[tokio::test]
async fn an_https_post_arrives_as_configured() {
    let server = WebServer::start(&["hook.test"]).await;
    server.answers("202 Accepted", "text/plain", "thanks");
    let directory = tempfile::tempdir().unwrap();
    let headers = directory.path().join("headers");
    std::fs::write(&headers, "Authorization: Bearer x\ncontent-type: text/plain\n").unwrap();
    let (authorities, port) = (server.authorities.display(), server.port);
    let url = format!("https://hook.test:{port}/in?key=1");
    let posting = HttpPoster::new(Arc::new(LocalhostResolver::default()));

    let plain = webhook(&url, &format!("http-webhook-ca-file {authorities}"));
    let reply = posting.post(&plain, post()).await.unwrap();
    assert_eq!((reply.status, reply.text.as_str()), (202, "thanks"));
    let lines = format!(
        "http-webhook-ca-file {authorities}\nhttp-webhook-extra-headers {}\n\
         http-webhook-transfer-encoding gzip",
        headers.display()
    );
    server.answers("500 Error", "text/plain", &"x".repeat(2 * MAX_BODY_BYTES));
    let reply = posting.post(&webhook(&url, &lines), post()).await.unwrap();
    assert_eq!(reply.text, "x".repeat(MAX_BODY_BYTES), "a long response body is truncated");

    let requests = server.requests.lock();
    let (head, content) = parts(&requests[0]);
    assert!(head.starts_with("post /in?key=1 http/1.1\r\n"), "{head}");
    let host = format!("host: hook.test:{port}");
    for line in [host.as_str(), "content-type: text/csv", "idempotency-key: key-1"] {
        assert!(head.lines().any(|known| known == line), "{line} is not in {head}");
    }
    assert_eq!(content, &post().body[..]);
    let (head, content) = parts(&requests[1]);
    for line in ["authorization: bearer x", "content-type: text/plain", "content-encoding: gzip"] {
        assert!(head.lines().any(|known| known == line), "{line} is not in {head}");
    }
    assert!(!head.contains("text/csv") && content.len() < 200, "{head}");
    let mut text = Vec::new();
    GzDecoder::new(content).read_to_end(&mut text).unwrap();
    assert_eq!(text, post().body);
}

#[tokio::test]
async fn nothing_is_sent_to_a_server_that_fails_verification() {
    let server = WebServer::start(&["hook.test"]).await;
    let authorities = server.authorities.display();
    let other = WebServer::start(&["hook.test"]).await;
    let posting = HttpPoster::new(Arc::new(LocalhostResolver::default()));
    for (host, port, why) in [
        ("other.test", server.port, "the certificate is not for other.test but for hook.test"),
        // This certificate comes from a CA with the same name but a different key.
        ("hook.test", other.port, "signature cannot be verified"),
        ("gone.test", server.port, "gone.test: "),
    ] {
        let url = format!("https://{host}:{port}/");
        let to = webhook(&url, &format!("http-webhook-ca-file {authorities}"));
        let result = posting.post(&to, post()).await.unwrap_err();
        assert!(result.contains(why), "{result}");
    }
    assert!(server.requests.lock().is_empty() && other.requests.lock().is_empty());
}

#[tokio::test]
async fn a_guarded_post_checks_the_resolved_address_whatever_others_have_opened() {
    let server = WebServer::start(&["hook.test"]).await;
    server.answers("200 OK", "text/plain", "thanks");
    let url = format!("https://hook.test:{}/", server.port);
    let to = webhook(&url, &format!("http-webhook-ca-file {}", server.authorities.display()));
    let posting = with_connection_reuse(Arc::new(LocalhostResolver::default()));
    let credentials = || (WebhookSecret(vec![1; 24]), Some("Basic YTpi".to_owned()));
    posting.post(&to, post()).await.unwrap();

    let public = |address: IpAddr| crate::guard::permits(address, |_| false, |_| false);
    let refusal =
        posting.post_guarded(&to, post(), credentials(), Some(&public)).await.unwrap_err();
    let text = "hook.test has only internal addresses, which are refused";
    assert_eq!(refusal, PostError::Unsent(text.to_owned()));
    assert_eq!(server.requests.lock().len(), 1);

    let loopback = |address: IpAddr| address.is_loopback();
    let reply = posting.post_guarded(&to, post(), credentials(), Some(&loopback)).await.unwrap();
    assert_eq!(reply.status, 200);
    let head = parts(&server.requests.lock()[1]).0;
    assert!(head.contains("authorization: basic ytpi") && head.contains("webhook-signature: v1,"));
}

/// Starts a server that reads one request byte by byte and then sends `answer`, or hangs if there
/// is none.
async fn slow_server(answer: Option<&'static str>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut text = Vec::new();
        while !text.ends_with(b"a@b\r\n") {
            text.push(stream.read_u8().await.unwrap());
        }
        match answer {
            Some(answer) => stream.write_all(answer.as_bytes()).await.unwrap(),
            None => std::future::pending().await,
        }
    });
    port
}

#[tokio::test]
async fn the_timeout_applies_only_to_an_idle_server() {
    let posting = HttpPoster::new(Arc::new(LocalhostResolver::default()));
    let to = async |answer| {
        let port = slow_server(answer).await;
        webhook(&format!("http://127.0.0.1:{port}"), "http-webhook-io-timeout 1s")
    };
    let busy = "HTTP/1.1 503 Busy\r\nRetry-After: 120\r\nContent-Length: 0\r\n\r\n";
    let reply = posting.post(&to(Some(busy)).await, post()).await.unwrap();
    assert_eq!((reply.status, reply.retry_after), (503, Some(Duration::from_secs(120))));
    assert_eq!(reply.phrase, "503 Service Unavailable");
    let result = posting.attempt(&to(None).await, post(), &[]).await;
    assert_eq!(result, Err(PostError::TimedOut("no answer within 1 s".to_owned())));
    let result = posting.attempt(&to(Some("")).await, post(), &[]).await;
    assert!(matches!(result, Err(PostError::Broken(_))), "{result:?}");
}
