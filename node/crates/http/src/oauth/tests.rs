//! Tests for the token cache, against a token endpoint on loopback.

use std::os::unix::fs::PermissionsExt as _;

use convoy_config::Config;
use convoy_tls::testing::web_server::{LocalhostResolver, WebServer};

use super::*;

const REFRESH: &str = "auth-oauth-refresh-token 1//first";

struct Site {
    endpoint: WebServer,
    spool: tempfile::TempDir,
    tokens: AccessTokens,
}

fn empty_cache() -> AccessTokens {
    AccessTokens::new(Arc::new(LocalhostResolver::default()))
}

impl Site {
    async fn start() -> Self {
        let endpoint = WebServer::start(&["id.example", "127.0.0.1"]).await;
        Self { endpoint, spool: tempfile::tempdir().unwrap(), tokens: empty_cache() }
    }

    fn issues(&self, token: &str, rest: &str) {
        let json = format!(r#"{{"access_token":"{token}","token_type":"Bearer"{rest}}}"#);
        self.endpoint.answers("200 OK", "application/json", &json);
    }

    async fn get(&self, lines: &str, rejected: Option<&Arc<AccessToken>>) -> TokenResult {
        let text = format!(
            "spool {}\nhttps-ca-file {}\n<domain x.example>\nauth-username ann\nauth-oauth-client-id app\n\
             auth-oauth-client-secret a&b=c\nauth-oauth-token-url https://id.example:{}/token\n\
             {lines}\n</domain>\n",
            self.spool.path().display(),
            self.endpoint.authorities.display(),
            self.endpoint.port
        );
        let config = Config::from_text(&text).unwrap();
        let settings = config.queue("x.example", "");
        self.tokens.get(settings.oauth.as_ref().unwrap(), &config.server, rejected).await
    }

    async fn secret(&self, lines: &str) -> String {
        self.get(lines, None).await.unwrap().secret().to_string()
    }

    /// The body of each request.
    fn forms(&self) -> Vec<String> {
        let body = |request: &Vec<u8>| {
            String::from_utf8_lossy(request).split_once("\r\n\r\n").unwrap().1.to_owned()
        };
        self.endpoint.requests.lock().iter().map(body).collect()
    }
}

#[tokio::test]
async fn both_grants_send_their_form() {
    let site = Site::start().await;
    site.issues("one", "");
    assert_eq!(site.secret(REFRESH).await, "one");
    let by_address = format!("auth-oauth-token-url https://127.0.0.1:{}/", site.endpoint.port);
    assert_eq!(site.secret(&format!("auth-oauth-scope a/.default b\n{by_address}")).await, "one");
    let client = "client_id=app&client_secret=a%26b%3Dc";
    let expected = [
        format!("grant_type=refresh_token&{client}&refresh_token=1%2F%2Ffirst"),
        format!("grant_type=client_credentials&{client}&scope=a%2F.default+b"),
    ];
    assert_eq!(site.forms(), expected);
}

#[tokio::test]
async fn concurrent_callers_share_one_request_and_one_replacement() {
    let site = Site::start().await;
    site.issues("one", r#","expires_in":"3599""#);
    let (first, second) = tokio::join!(site.get("", None), site.get("", None));
    let first = first.unwrap();
    assert!(Arc::ptr_eq(&first, &second.unwrap()) && site.forms().len() == 1);
    site.issues("two", "");
    let (second, _) = tokio::join!(site.get("", Some(&first)), site.get("", Some(&first)));
    let second = second.unwrap();
    assert_eq!((second.secret().as_str(), site.forms().len()), ("two", 2));
    // A replacement that has never worked is not replaced at once, but one that has worked is.
    site.issues("three", "");
    assert_eq!(**site.get("", Some(&second)).await.unwrap().secret(), "two");
    second.accepted();
    assert_eq!(**site.get("", Some(&second)).await.unwrap().secret(), "three");
}

#[test]
fn a_token_is_renewed_before_it_expires_and_outlives_a_failed_renewal() {
    let (mut cached, start) = (Cached::default(), monotonic());
    cached.store("one".to_owned().into(), start, Duration::from_secs(3600));
    let at = |seconds| start + Duration::from_secs(seconds);
    let state = |cached: &Cached, seconds| {
        (cached.result(at(seconds)).map(|result| result.is_ok()), cached.is_due(at(seconds)))
    };
    assert_eq!(state(&cached, 3299), (Some(true), false));
    assert_eq!(state(&cached, 3300), (Some(true), true));
    assert_eq!(state(&cached, 3570).0, None);
    cached.failure = Some((at(3572), "down".to_owned()));
    assert_eq!(state(&cached, 3569), (Some(true), false));
    assert_eq!(state(&cached, 3571).0, Some(false));
    assert_eq!(state(&cached, 3572).0, None);
}

#[tokio::test]
async fn the_old_token_is_handed_out_while_its_renewal_runs() {
    let site = Site::start().await;
    site.issues("two", "");
    site.secret("").await;
    let cached =
        site.tokens.authorizations.lock().values().flat_map(|a| a.cached.values()).next().cloned();
    // The token is due for renewal and has 200 seconds left.
    let asked_at = monotonic() - Duration::from_secs(200);
    cached.unwrap().lock().store("one".to_owned().into(), asked_at, Duration::from_secs(400));
    assert_eq!(site.secret("").await, "one");
    let renewed = async {
        while site.secret("").await != "two" {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), renewed).await.unwrap();
    assert_eq!(site.forms().len(), 2);
}

#[tokio::test]
async fn a_replaced_refresh_token_is_used_until_another_is_configured() {
    let mut site = Site::start().await;
    site.issues("a", r#","expires_in":0,"refresh_token":"second""#);
    site.secret(REFRESH).await;
    site.issues("b", r#","expires_in":0,"refresh_token":"third""#);
    site.secret(REFRESH).await;
    site.issues("c", r#","expires_in":0"#);
    // The node restarts, and then gets a new client secret.
    site.tokens = empty_cache();
    site.secret(REFRESH).await;
    site.secret(&format!("{REFRESH}\nauth-oauth-client-secret other")).await;
    site.secret("auth-oauth-refresh-token fresh").await;
    let forms = site.forms();
    let sent: Vec<_> = forms.iter().map(|form| form.rsplit_once('=').unwrap().1).collect();
    assert_eq!(sent, ["1%2F%2Ffirst", "second", "third", "third", "fresh"]);
    let files: Vec<_> = std::fs::read_dir(site.spool.path().join("oauth")).unwrap().collect();
    let [Ok(file)] = &files[..] else { panic!("{files:?}") };
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn a_replacement_that_cannot_be_stored_is_still_used() {
    let site = Site::start().await;
    std::fs::write(site.spool.path().join("oauth"), "not a directory").unwrap();
    site.issues("a", r#","expires_in":0,"refresh_token":"second""#);
    site.secret(REFRESH).await;
    site.secret(REFRESH).await;
    assert!(site.forms()[1].ends_with("=second"));
}

#[tokio::test]
async fn a_failure_names_its_cause_without_secrets_and_is_not_repeated_at_once() {
    let quoting = r#"{"error":"invalid_grant","error_description":"1//first, a%26b%3Dc\r\nTrace"}"#;
    let huge = format!(r#"{{"access_token":"{}"}}"#, "x".repeat(70_000));
    for (status, body, expected) in [
        ("400 Bad Request", quoting, "HTTP status 400, invalid_grant: ****, ****"),
        ("503 Busy", "<html>", "HTTP status 503"),
        ("302 Found", "", "HTTP status 302"),
        ("200 OK", "[]", "not JSON with an access_token"),
        ("200 OK", r#"{"access_token":"a","token_type":"mac"}"#, "type is mac, not Bearer"),
        ("200 OK", r#"{"access_token":"a\u0001b"}"#, "at most 8192 bytes"),
        ("200 OK", &huge, "more than 65536 bytes"),
    ] {
        let site = Site::start().await;
        site.endpoint.answers(status, "application/json", body);
        for _ in 0..2 {
            let reason = site.get(REFRESH, None).await.err().unwrap();
            assert!(reason.contains("id.example") && reason.ends_with(expected), "{reason}");
        }
        assert_eq!(site.forms().len(), 1);
    }
}

#[tokio::test]
async fn nothing_is_sent_to_an_endpoint_with_the_wrong_certificate() {
    let site = Site::start().await;
    let url = format!("auth-oauth-token-url https://other.example:{}/", site.endpoint.port);
    let reason = site.get(&url, None).await.err().unwrap();
    assert!(reason.contains("certificate does not verify") && site.forms().is_empty(), "{reason}");
}
