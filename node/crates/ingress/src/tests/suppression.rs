//! Tests of the check at submission, of learning from reports, and of unsubscribe requests.

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_proto::objects::{Revision, Tenant};
use convoy_secret::recipient_token::{self, Purpose, SentTo};
use convoy_state::testing::lists::{FakeLists, SECRET};
use tokio::io::AsyncReadExt as _;

use super::*;

const PROCESSORS: &str = "<bounce-processor>\n<address-list>\ndomain d.example\n</address-list>\n\
    </bounce-processor>\n<feedback-loop-processor>\n<address-list>\ndomain d.example\n\
    </address-list>\n</feedback-loop-processor>\n";
const ONE_CLICK: &str = "List-Unsubscribe=One-Click";

fn start(config: &str) -> (Fixture, Arc<FakeLists>) {
    let (store, lists) = (FakeQueue::new(true), FakeLists::new());
    let config = Arc::new(ArcSwap::from_pointee(parse(config)));
    let mut deps = IngressDeps::standalone(Arc::<LocalhostResolver>::default());
    deps.suppression = Some(SuppressionDeps { lists: lists.clone(), meta: lists.clone() });
    let (swap, arbiters) = (Arc::clone(&config), vec![actix_rt::Arbiter::current()]);
    let ingress = Ingress::start(swap, store.clone(), Arc::default(), arbiters, deps).unwrap();
    (Fixture { ingress, config, store }, lists)
}

fn sent_to(tenant: &str) -> SentTo {
    SentTo {
        tenant: tenant.to_owned(),
        address: "ann@x.example".to_owned(),
        at: Timestamp::now().0,
        job_hash: 7,
        message: None,
    }
}

fn token(purpose: Purpose, tenant: &str) -> String {
    recipient_token::seal(&SECRET, purpose, &sent_to(tenant)).unwrap()
}

fn report(kind: &str, fields: &str, token: &str) -> String {
    format!(
        "From: mailer-daemon@x.example\r\nContent-Type: multipart/report; report-type={kind}; \
         boundary=b\r\n\r\n--b\r\nContent-Type: message/{kind}\r\n\r\n{fields}\r\n\r\n\
         --b\r\nContent-Type: text/rfc822-headers\r\n\r\nX-Convoy-Ref: {token}\r\n\
         Subject: x\r\n\r\n--b--"
    )
}

fn bounce(address: &str, reply: &str, token: &str) -> String {
    let fields = format!(
        "Reporting-MTA: dns; x.example\r\n\r\nFinal-Recipient: rfc822; {address}\r\n\
         Action: failed\r\nStatus: 5.0.0\r\nDiagnostic-Code: smtp; {reply}"
    );
    report("delivery-status", &fields, token)
}

fn complaint(fields: &str, token: &str) -> String {
    report("feedback-report", &format!("Version: 1\r\nFeedback-Type: {fields}"), token)
}

#[test]
fn a_suppressed_recipient_is_accepted_into_a_pseudo_queue() {
    system(async {
        let (site, lists) = start(LISTENER);
        let mut client = site.greeted().await;
        client.message("A: 1\r\n", "250").await;
        assert_eq!(*lists.lookups.lock(), 0, "empty lists are not read");
        lists.unsubscribe("acme", "c@d.example");
        client.message("A: 2\r\n", "250").await;
        lists.unsubscribe("", "c@d.example");
        client.message("A: 3\r\n", "250").await;
        *lists.fails.lock() = true;
        client.message("A: 4\r\n", "250").await;
        let stored = site.store.stored.lock();
        let queues: Vec<_> =
            stored.iter().map(|s| &s.envelope.recipients[0].queue.domain).collect();
        assert_eq!(queues, ["d.example", "d.example", "{suppressed:global}", "d.example"]);
    });
}

#[test]
fn only_reports_with_a_valid_token_are_learned_from() {
    system(async {
        let options = "suppress-hard-bounces yes\nsuppress-complaints yes\nhistory no\n\
            hold-failing-mail no\n";
        let (site, lists) = start(&format!("{LISTENER}{options}{PROCESSORS}"));
        lists.add_tenant("off", false);
        let (valid, gone) = (token(Purpose::Report, "acme"), "550 no such user");
        let seal = |secret, sent| recipient_token::seal(secret, Purpose::Report, sent).unwrap();
        let (recent, old) = (sent_to("acme"), SentTo { at: 1, ..sent_to("acme") });
        let mut client = site.greeted().await;
        for (text, source) in [
            (bounce("Ann@X.example", gone, &valid), Some("bounce")),
            (bounce("victim@x.example", gone, &valid), None),
            (bounce("ann@x.example", "552 mailbox full", &valid), None),
            (bounce("ann@x.example", gone, ""), None),
            (complaint("abuse", &valid), Some("complaint")),
            (complaint("abuse\r\nOriginal-Rcpt-To: victim@x.example", &valid), Some("complaint")),
            (complaint("not-spam", &valid), None),
            (complaint("abuse", &seal(&[8; 32], &recent)), None),
            (complaint("abuse", &seal(&SECRET, &old)), None),
            (complaint("abuse", &token(Purpose::Unsubscribe, "acme")), None),
            (complaint("abuse", &token(Purpose::Report, "off")), None),
        ] {
            client.message(&text, "250").await;
            // No accounting file records these types.
            let rows = site.store.stored.lock().pop().unwrap().records;
            assert!(rows.iter().all(|row| row.is_unlogged), "{text}");
            let entries = rows.iter().filter_map(|row| row.learned.as_ref());
            let found: Vec<_> = entries.map(|e| (&*e.tenant, &*e.address, &*e.source)).collect();
            let expected = source.map(|source| ("acme", "ann@x.example", source));
            assert_eq!(found, Vec::from_iter(expected), "{text}");
        }
    });
}

/// Sends one request over HTTPS, and returns the response.
async fn request(site: &Fixture, method: &str, token: &str, body: &str) -> String {
    let stream = TcpStream::connect(site.ingress.addresses()[1]).await.unwrap();
    let mut client = encrypt(stream, None).await;
    let head = format!("{method} /a/unsubscribe/{token} HTTP/1.1\r\nHost: h\r\nConnection: close");
    client.send(&format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await;
    let mut response = Vec::new();
    let _closed = client.0.read_to_end(&mut response).await;
    String::from_utf8(response).unwrap()
}

#[test]
fn only_a_one_click_post_with_a_valid_token_unsubscribes() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        let path = files.path().join("api.pem");
        write_certificate(&path, "mx.example");
        let (site, lists) = start(&format!(
            "{LISTENER}<transmissions-api-listener 127.0.0.2:0>\ntls-certificate {}\n\
             </transmissions-api-listener>\n",
            path.display()
        ));
        let valid = token(Purpose::Unsubscribe, "acme");
        let in_query = format!("{valid}/?{ONE_CLICK}");
        let multipart = "--b\r\nContent-Disposition: form-data; name=\"List-Unsubscribe\"\r\n\r\n\
            One-Click\r\n--b--\r\n";
        assert!(request(&site, "GET", &valid, "").await.contains("<form method=\"post\">"));
        for (method, token, body, status, entries) in [
            ("GET", &*valid, ONE_CLICK, "200", 0),
            ("PUT", &valid, ONE_CLICK, "405", 0),
            ("HEAD", &valid, "", "200", 0),
            ("GET", &in_query, "", "200", 0),
            ("POST", &valid, "a=b", "400", 0),
            ("POST", &valid, &"a".repeat(8193), "413", 0),
            ("POST", &valid[..valid.len() - 4], ONE_CLICK, "404", 0),
            ("POST", &token(Purpose::Report, "acme"), ONE_CLICK, "404", 0),
            ("POST", &valid, ONE_CLICK, "200", 1),
            ("POST", &valid, multipart, "200", 2),
            ("POST", &valid, "", "200", 3),
            ("POST", &valid, "\r\n", "200", 4),
            ("POST", &in_query, "a=b", "200", 5),
            ("POST", &valid, "a=b&list%2Dunsubscribe%3DONE%2dCLICK\n", "200", 6),
            ("POST", &valid, r#"{"List-Unsubscribe": "One-Click"}"#, "200", 7),
        ] {
            let response = request(&site, method, token, body).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{method}: {response}");
            assert_eq!(lists.entries.lock().len(), entries, "{method} {status}");
        }
        let change = lists.changes.lock().remove(0);
        let entry = &change.add[0];
        assert_eq!((&*entry.tenant, &*entry.address), ("acme", "ann@x.example"));
        assert!(change.keep_stronger && entry.allows_transactional);
        // The fake refuses an address without `@`. The link is valid nevertheless.
        let sent = SentTo { address: "ann".to_owned(), ..sent_to("acme") };
        let refused = recipient_token::seal(&SECRET, Purpose::Unsubscribe, &sent).unwrap();
        assert!(request(&site, "POST", &refused, ONE_CLICK).await.starts_with("HTTP/1.1 503 "));
        *lists.fails.lock() = true;
        assert!(request(&site, "POST", &valid, ONE_CLICK).await.starts_with("HTTP/1.1 503 "));
    });
}

#[test]
fn the_tokens_of_a_deleted_tenant_tell_its_namesake_nothing() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        let path = files.path().join("api.pem");
        write_certificate(&path, "mx.example");
        let (site, lists) = start(&format!(
            "{LISTENER}suppress-complaints yes\nhistory no\n{PROCESSORS}\
             <transmissions-api-listener 127.0.0.2:0>\ntls-certificate {}\n\
             </transmissions-api-listener>\n",
            path.display()
        ));
        let created_at = Timestamp::now().0 - 1000;
        let revision = Some(Revision { created_at, ..Revision::default() });
        let acme = Tenant { name: "acme".into(), revision, ..Tenant::default() };
        lists.edit_cluster(|cluster| cluster.directory.insert(acme, ""));
        let mut client = site.greeted().await;
        for (at, status, learned) in [(created_at - 1, "404", 0), (created_at, "200", 1)] {
            let sent = SentTo { at, ..sent_to("acme") };
            let seal = |purpose| recipient_token::seal(&SECRET, purpose, &sent).unwrap();
            let response = request(&site, "POST", &seal(Purpose::Unsubscribe), ONE_CLICK).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
            assert_eq!(lists.entries.lock().len(), learned);
            client.message(&complaint("abuse", &seal(Purpose::Report)), "250").await;
            let rows = site.store.stored.lock().pop().unwrap().records;
            assert_eq!(rows.iter().filter(|row| row.tenant == "acme").count(), learned);
        }
    });
}

#[test]
fn a_token_can_name_its_message_with_or_without_a_job() {
    for job_hash in [0, 7] {
        let sent = SentTo { job_hash, message: Some(MessageId(u128::MAX)), ..sent_to("acme") };
        let token = recipient_token::seal(&SECRET, Purpose::Unsubscribe, &sent).unwrap();
        assert_eq!(recipient_token::open(&[SECRET], Purpose::Unsubscribe, &token), Some(sent));
    }
}

#[test]
fn tokens_open_with_any_of_the_secrets_and_are_masked_in_logs() {
    let sent = SentTo { address: "a@b".to_owned(), ..sent_to("") };
    let token = recipient_token::seal(&SECRET, Purpose::Report, &sent).unwrap();
    assert_eq!(recipient_token::open(&[[1; 32], SECRET], Purpose::Report, &token), Some(sent));
    for at in 0..token.len() {
        let mut changed = token.clone();
        changed.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
        assert_eq!(recipient_token::open(&[SECRET], Purpose::Report, &changed), None, "{at}");
    }
    assert_eq!(recipient_token::mask(&format!("cv1-a <u/{token}>")), "cv1-a <u/cv1-***>");
}
