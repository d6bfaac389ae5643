//! Tests of content filters on every channel, with a fake hook that obeys the message.

use std::sync::atomic::{AtomicUsize, Ordering};

use actix_rt::{Arbiter, ArbiterHandle};
use base64::Engine as _;
use convoy_base::testing::time::fast_forward;
use convoy_config::model::content_filter::Hook;
use convoy_message::headers::Headers;
use convoy_proto::objects::Tenant;
use convoy_proto::submission::SubmitRequest;
use convoy_state::meta::directory::Directory;
use serde_json::Value;

use super::*;
use crate::filter::hook::{HookClient, HookResponse};

const HOLD: &str = r#"{"action":"hold","reason":"why","vmta":"slow",
    "headers":[{"op":"add","name":"X-Scanned","value":"yes"}]}"#;

/// Answers with the subject as the action, except for the subjects that `post` names.
struct FakeHook {
    /// The URL's path and the message of each request.
    requests: Mutex<Vec<(String, String)>>,
    /// A message with the subject `wait` needs a permit.
    gate: Semaphore,
    waiting: AtomicUsize,
}

impl HookClient for FakeHook {
    fn post<'a>(
        &'a self,
        hook: &'a Hook,
        _: MessageId,
        json: Vec<u8>,
    ) -> BoxFuture<'a, Result<HookResponse, String>> {
        let json: Value = serde_json::from_slice(&json).unwrap();
        let text =
            base64::prelude::BASE64_STANDARD.decode(json["message"].as_str().unwrap()).unwrap();
        let subject = Headers::first(&text, "subject").unwrap();
        self.requests
            .lock()
            .push((hook.endpoint.url.path.clone(), String::from_utf8(text).unwrap()));
        async move {
            let body = match subject.as_str() {
                "down" => return Err("connection refused".to_owned()),
                "hold" => HOLD.to_owned(),
                "wait" => {
                    self.waiting.fetch_add(1, Ordering::Relaxed);
                    self.gate.acquire().await.unwrap().forget();
                    r#"{"action":"accept"}"#.to_owned()
                }
                action => format!(r#"{{"action":"{action}"}}"#),
            };
            Ok(HookResponse { status: 200, body: body.into_bytes() })
        }
        .boxed()
    }
}

fn acme(filters: &[&str]) -> Tenant {
    let content_filters = filters.iter().map(|name| (*name).to_owned()).collect();
    Tenant { name: "acme".to_owned(), content_filters, ..Tenant::default() }
}

/// Starts a node whose mail belongs to `acme`, which has the filter `a` with these options.
fn start(options: &str, more: &str) -> (Fixture, Arc<FakeHook>, Directory) {
    start_on(Arbiter::new().handle(), options, more)
}

fn start_on(
    arbiter: ArbiterHandle,
    options: &str,
    more: &str,
) -> (Fixture, Arc<FakeHook>, Directory) {
    let text = format!(
        "{LISTENER}{more}<source 0/0>\n default-tenant acme\n allow-mailmerge yes\n</source>\n\
         <content-filter a>\n hook-url http://127.0.0.1:1/a\n {options}\n</content-filter>\n\
         <content-filter b>\n hook-url http://127.0.0.1:1/b\n</content-filter>\n\
         <virtual-mta slow>\n</virtual-mta>\n<acct-file a.csv>\n records r\n</acct-file>\n"
    );
    let (store, config) = (FakeQueue::new(true), Arc::new(ArcSwap::from_pointee(parse(&text))));
    let (requests, waiting) = Default::default();
    let hook = Arc::new(FakeHook { requests, gate: Semaphore::new(0), waiting });
    let cluster = Cluster::default();
    let directory = cluster.directory.clone();
    directory.insert(acme(&["a"]), "");
    let deps = IngressDeps {
        hooks: Some(hook.clone()),
        members: watch::channel(Arc::new(cluster)).1,
        ..IngressDeps::standalone(Arc::<LocalhostResolver>::default())
    };
    let arbiters = vec![arbiter];
    let ingress =
        Ingress::start(Arc::clone(&config), store.clone(), Arc::default(), arbiters, deps);
    (Fixture { ingress: ingress.unwrap(), config, store }, hook, directory)
}

fn verdicts(site: &Fixture) -> Vec<(&'static str, u64)> {
    let counts = site.ingress.filter_verdicts().into_iter().filter(|(.., count)| *count > 0);
    counts.map(|(_, verdict, count)| (verdict, count)).collect()
}

/// Submits a merge with one recipient for each subject.
async fn merge(client: &mut Client<TcpStream>, subjects: &[&str], reply: &str) {
    client.command("XMRG FROM:<a@b.example>", "250").await;
    for (number, subject) in subjects.iter().enumerate() {
        client.command(&format!("XDFN s=\"{subject}\""), "250").await;
        client.command(&format!("RCPT TO:<r{number}@d.example>"), "250").await;
    }
    client.command("XPRT 1 LAST", "354").await;
    client.command(&format!("Subject: [s]\r\n\r\n{}\r\n.", "text ".repeat(50)), reply).await;
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn every_channel_scans_each_message_once_and_stores_the_verdict() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        let (path, at) = (files.path(), files.path().display());
        write_certificate(&path.join("api.pem"), "mx.example");
        std::fs::create_dir(path.join("in")).unwrap();
        let envelope = "x-sender: a@b.example\nx-receiver: c@d.example\n";
        for subject in ["hold", "reject", "defer"] {
            let text = format!("{envelope}Subject: {subject}\n\nhi\n");
            std::fs::write(path.join("in").join(subject), text).unwrap();
            let text = format!(
                "XMRG FROM:<a@b.example>\nRCPT TO:<c@d.example>\nXPRT 1 LAST\nSubject: {subject}\n\nhi\n.\n"
            );
            std::fs::write(path.join(format!("in/merged-{subject}")), text).unwrap();
        }
        let more = format!(
            "pickup {at}/in {at}/bad\n<source {{pickup}}>\n default-tenant acme\n</source>\n\
             <transmissions-api>\napi-key 0123456789abcdef\n\
             <transmissions-api-listener 127.0.0.2:0>\ntls-certificate {at}/api.pem\n\
             </transmissions-api-listener>\n</transmissions-api>\n"
        );
        let (site, hook, _) = start("", &more);
        let mut client = site.greeted().await;
        for (subject, reply, status) in
            [("hold", "250", 200), ("reject", "550", 400), ("defer", "451", 503)]
        {
            client.message(&format!("Subject: {subject}\r\n\r\nhi"), reply).await;
            merge(&mut client, &[subject], reply).await;
            let json = format!(
                r#"{{"recipients":[{{"address":"c@d.example","substitution_data":{{"s":"{subject}"}}}}],
                "content":{{"from":"a@b.example","subject":"{{{{s}}}}","text":"t"}}}}"#
            );
            let mut api = encrypt(site.connect(1).await.0.into_inner(), None).await;
            let head = "POST /api/v1/transmissions HTTP/1.1\r\nAuthorization: 0123456789abcdef";
            api.send(&format!("{head}\r\nContent-Length: {}\r\n\r\n{json}", json.len())).await;
            api.expect(&format!("HTTP/1.1 {status}")).await;
            let request = SubmitRequest {
                sender: "a@b.example".to_owned(),
                recipients: vec!["c@d.example".to_owned()],
                message: format!("Subject: {subject}\n\nhi").into(),
                ..SubmitRequest::default()
            };
            let called = site.ingress.submit_request(GrpcCaller::Operator("ann"), request).await;
            assert_eq!(called.is_ok(), status == 200);
        }
        let _importing = tokio::spawn(site.ingress.pick_up());
        let count = |name| std::fs::read_dir(path.join(name)).map_or(0, Iterator::count);
        until(|| (count("in"), count("bad"), hook.requests.lock().len()) == (2, 2, 18)).await;
        until(|| verdicts(&site) == [("hold", 6), ("defer", 6), ("reject", 6)]).await;
        assert_eq!(site.store.count(), 6);
        for Submission { envelope, body, records, .. } in site.store.stored.lock().iter() {
            assert_eq!(envelope.hold_reason.as_deref(), Some("held by content filter a: why"));
            assert_eq!([&envelope.recipients[0].queue.vmta, &records[0].vmta], ["slow"; 2]);
            assert_eq!(envelope.size_bytes, body.len() as u64);
            let scanned =
                String::from_utf8_lossy(body).replacen("X-Scanned: yes\r\n\r\n", "\r\n", 1);
            assert!(scanned.len() < body.len());
            assert!(hook.requests.lock().iter().any(|(_, seen)| *seen == scanned), "{scanned}");
        }
    });
}

#[test]
fn a_merge_is_stored_only_if_none_of_its_messages_is_refused() {
    system(async {
        let (site, ..) = start("", "");
        let (mut client, mut subjects) = (site.greeted().await, ["accept"; 200]);
        subjects[199] = "reject";
        merge(&mut client, &subjects, "550 5.7.1").await;
        assert_eq!(site.store.count(), 0);
        subjects[199] = "hold";
        merge(&mut client, &subjects, "250").await;
        let stored = site.store.stored.lock();
        let held = stored.iter().filter(|one| one.envelope.hold_reason.is_some());
        let held: Vec<_> = held.map(|one| one.envelope.recipients[0].address.to_string()).collect();
        assert_eq!((stored.len(), held), (200, vec!["r199@d.example".to_owned()]));
    });
}

#[test]
fn a_sources_filters_run_before_those_of_the_tenant_and_none_runs_twice() {
    system(async {
        let (site, hook, directory) =
            start("", "<source 127.0.0.1>\n content-filters b\n</source>\n");
        directory.insert(acme(&["a", "b"]), "");
        site.greeted().await.message("Subject: hold\r\n", "250").await;
        let requests = hook.requests.lock();
        let seen = requests.iter().map(|(path, text)| (path.as_str(), text.contains("X-Scanned")));
        assert_eq!(Vec::from_iter(seen), [("/b", false), ("/a", true)]);
    });
}

#[test]
fn mail_is_deferred_if_its_filter_is_gone_or_the_verdict_cannot_be_followed() {
    system(async {
        let (site, _, directory) = start("on-failure accept", "");
        let mut client = site.greeted().await;
        directory.insert(acme(&["gone"]), "");
        client.message("Subject: accept\r\n", "451 4.3.5").await;
        merge(&mut client, &["accept"], "451 4.3.5").await;
        directory.insert(Tenant { vmtas: vec!["{default}".to_owned()], ..acme(&["a"]) }, "");
        client.message("Subject: hold\r\n", "451 4.3.0").await;
        assert_eq!((site.store.count(), verdicts(&site)), (0, vec![("invalid", 1)]));
    });
}

#[test]
fn on_failure_decides_about_an_outage_but_accepts_no_invalid_answer() {
    system(async {
        for (option, replies, held) in [
            ("", ["451", "451"], vec![]),
            ("on-failure hold", ["250", "250"], vec![true, true]),
            ("on-failure accept", ["250", "451"], vec![false]),
        ] {
            let (site, ..) = start(option, "");
            let mut client = site.greeted().await;
            client.message("Subject: down\r\n", replies[0]).await;
            client.message("Subject: nonsense\r\n", replies[1]).await;
            let stored = site.store.stored.lock();
            assert_eq!(
                Vec::from_iter(stored.iter().map(|it| it.envelope.hold_reason.is_some())),
                held
            );
            assert_eq!(verdicts(&site), [("unavailable", 1), ("invalid", 1)]);
        }
    });
}

#[test]
fn a_hanging_filter_times_out_and_mail_that_gets_no_connection_is_deferred() {
    system(async {
        let (site, hook, _) = start("timeout 1s\nmax-connections 2\non-failure accept", "");
        let send = async || {
            let mut client = site.greeted().await;
            client.envelope().await;
            client.command("DATA", "354").await;
            client.command("Subject: wait\r\n\r\n.", "").await[..3].to_owned()
        };
        let replies = futures_util::future::join_all((0..8).map(|_| send())).await;
        let (asked, accepted) = (hook.waiting.load(Ordering::Relaxed), site.store.count());
        assert!(asked == accepted && (2..=6).contains(&asked), "{replies:?}");
        assert_eq!(replies.iter().filter(|code| *code == "451").count(), 8 - accepted);

        merge(&mut site.greeted().await, &["wait"; 50], "250").await;
        assert!(hook.waiting.load(Ordering::Relaxed) <= asked + 4, "a merge stops asking");
    });
}

#[test]
fn a_retry_during_a_slow_scan_is_not_stored_twice() {
    system(async {
        let (site, hook, _) = start_on(Arbiter::current(), "", "");
        let text = "Message-ID: <1@b.example>\r\nSubject: wait\r\n";
        let first = async { site.greeted().await.message(text, "250").await };
        let retry = async {
            until(|| hook.waiting.load(Ordering::Relaxed) == 1).await;
            fast_forward(CommitTimeouts::default().slow + Duration::from_millis(500)).await;
            site.greeted().await.message(text, "451").await;
            hook.gate.add_permits(1);
        };
        tokio::join!(first, retry);
        assert_eq!((site.store.count(), hook.requests.lock().len()), (1, 1));
    });
}

#[test]
fn a_message_that_waits_for_a_filter_gives_up_a_connection_that_is_needed() {
    system(async {
        let (site, hook, _) = start("timeout 60s", "total-max-smtp-in 2\n");
        let mut waiting = Vec::new();
        for count in 1..=2 {
            let mut client = site.greeted().await;
            client.envelope().await;
            client.command("DATA", "354").await;
            client.send("Subject: wait\r\n\r\n.\r\n").await;
            until(|| hook.waiting.load(Ordering::Relaxed) == count).await;
            waiting.push(client);
        }
        let mut newcomer = site.connect(0).await;
        waiting[1].expect("452 4.3.1").await;
        waiting[1].expect("421").await;
        waiting.pop();
        newcomer.expect("220").await;
        hook.gate.add_permits(1);
        waiting[0].expect("250").await;
        assert_eq!(site.store.count(), 1);
    });
}
