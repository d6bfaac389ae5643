//! Tests of HTTP and gRPC submission: credentials, personalised messages and idempotency keys.

mod memory;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::{ApiKey, Scope, Tenant};
use convoy_proto::submission::SubmitRequest;
use convoy_state::idempotency::{KeyedRequest, Reservation};
use convoy_state::meta::directory::token_hash;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;

use super::*;

/// A fake queue that recognises keys and the ids that come from them.
#[derive(Default)]
struct KeyedQueue {
    keys: Mutex<HashMap<[u8; 16], (KeyedRequest, Timestamp, bool)>>,
    stored: Mutex<Vec<Submission>>,
    /// The queue has no quorum while it holds this many messages.
    room: Mutex<Option<usize>>,
}

impl Inbox for KeyedQueue {
    fn enqueue_as(
        &self,
        submission: Submission,
        _: Handling,
    ) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        let mut stored = self.stored.lock();
        let repeated = stored.iter().any(|one| one.envelope.id == submission.envelope.id);
        let locator = Locator { group: GroupId(2), index: 1, slot: 0 };
        let result = if *self.room.lock() == Some(stored.len()) {
            Err(SubmitError::NoQuorum)
        } else {
            stored.extend((!repeated).then_some(submission));
            Ok(Accepted { locator, repeated })
        };
        std::future::ready(result).boxed()
    }

    fn reserve_key(
        &self,
        request: KeyedRequest,
        complete: bool,
    ) -> BoxFuture<'_, Result<Reservation, SubmitError>> {
        let mut keys = self.keys.lock();
        let (first, at, done) =
            keys.entry(request.key).or_insert((request, Timestamp::now(), false));
        *done |= complete;
        let state = if *done { Reservation::Complete } else { Reservation::Open };
        let id = request.first_id(*at);
        let reservation = if *first == request { state(id) } else { Reservation::Conflict };
        std::future::ready(Ok(reservation)).boxed()
    }

    fn pressure(&self) -> Pressure {
        Pressure::Normal
    }
}

/// Starts a node whose key objects have their names as tokens.
fn start(queue: &Arc<KeyedQueue>, lines: &str) -> Ingress {
    start_in(Cluster::default(), queue, lines)
}

fn start_in(cluster: Cluster, queue: &Arc<KeyedQueue>, lines: &str) -> Ingress {
    let files = tempfile::tempdir().unwrap();
    write_certificate(&files.path().join("api.pem"), "mx.example");
    let config = parse(&format!(
        "{lines}<transmissions-api-listener 127.0.0.1:0>\ntls-certificate {}/api.pem\n\
         </transmissions-api-listener>\n{LISTENER}",
        files.path().display()
    ));
    let (config, inbox) = (Arc::new(ArcSwap::from_pointee(config)), Arc::clone(queue));
    let deps = IngressDeps {
        members: watch::channel(Arc::new(cluster)).1,
        ..IngressDeps::standalone(Arc::<LocalhostResolver>::default())
    };
    let directory = deps.members.borrow().directory.clone();
    for name in ["acme", "other"] {
        directory.insert(Tenant { name: name.to_owned(), weight: 1, ..Tenant::default() }, "");
    }
    for (name, tenant, scope) in
        [("one", "acme", Scope::Send), ("two", "other", Scope::Send), ("list", "", Scope::Suppress)]
    {
        let (hash, scopes) = (token_hash(name.as_bytes()), vec![scope.into()]);
        let (name, tenant) = (name.to_owned(), tenant.to_owned());
        directory.insert(ApiKey { name, tenant, scopes, ..ApiKey::default() }, hash);
    }
    let arbiters = vec![actix_rt::Arbiter::new().handle()];
    Ingress::start(config, inbox, Arc::default(), arbiters, deps).unwrap()
}

/// Posts a request with this `Authorization` and idempotency key.
async fn post(node: &Ingress, token: &str, key: Option<&str>, json: impl ToString) -> (u16, Value) {
    let mut client = encrypt(TcpStream::connect(node.addresses()[1]).await.unwrap(), None).await;
    let key = key.map(|key| format!("Idempotency-Key: {key}\r\n")).unwrap_or_default();
    let json = json.to_string();
    let head = format!("Authorization: {token}\r\n{key}Content-Length: {}", json.len());
    let start = "POST /api/v1/transmissions?num_rcpt_errors=3 HTTP/1.1\r\nConnection: close";
    client.send(&format!("{start}\r\n{head}\r\n\r\n{json}")).await;
    let mut response = String::new();
    client.0.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap())
}

fn personalised(count: usize) -> Value {
    let recipient =
        |n| json!({"address": format!("r{n}@x.example"), "substitution_data": {"n": n}});
    json!({
        "recipients": (0..count).map(recipient).collect::<Vec<_>>(),
        "content": {"from": "s@z.example", "subject": "[{{n}}]", "text": "{{a}} {{b}} {{c}}"},
    })
}

fn text_for(queue: &KeyedQueue, address: &str) -> String {
    let stored = queue.stored.lock();
    let own = stored.iter().find(|one| one.envelope.recipients[0].address.to_string() == address);
    String::from_utf8(own.unwrap().body.to_vec()).unwrap()
}

#[test]
fn a_key_object_gives_its_tenant_and_needs_the_scope_send() {
    system(async {
        let queue = Arc::default();
        let node = start(&queue, "<transmissions-api>\napi-key fixed\n</transmissions-api>\n");
        let mut request = personalised(1);
        for (token, tenant, transactional) in [
            ("one", Some("acme"), true),
            ("Bearer two", Some("other"), false),
            ("bearer fixed", None, true),
        ] {
            request["options"]["transactional"] = transactional.into();
            assert_eq!(post(&node, token, None, &request).await.0, 200);
            let envelope = queue.stored.lock().pop().unwrap().envelope;
            assert_eq!(
                (envelope.tenant.as_deref(), envelope.transactional),
                (tenant, transactional)
            );
        }
        let (status, answer) = post(&node, "list", None, &request).await;
        assert!(status == 403 && answer.to_string().contains("scope send"), "{answer}");
    });
}

#[test]
fn each_recipient_gets_its_own_data_and_metadata() {
    system(async {
        let queue = Arc::default();
        let lines = "<acct-file a.csv>\nrecords r\nrecord-fields r rcpt, header_X-Metadata\n\
                     </acct-file>\n<source {transmissions-api}>\n\
                     remove-header x-metadata\n</source>\n";
        let (node, mut request) = (start(&queue, lines), personalised(3));
        request["metadata"] = json!({"a": "m", "b": "m", "c": "m"});
        request["substitution_data"] = json!({"b": "s", "c": "s"});
        request["recipients"][0]["address"] = "invalid".into();
        request["recipients"][2]["metadata"] = json!({"c": "own", "d": "ü"});
        let (_, answer) = post(&node, "one", None, &request).await;
        assert_eq!(answer["results"]["total_accepted_recipients"], 2, "{answer}");
        for (n, end) in [(1, "\r\nm s s\r\n"), (2, "\r\nm s own\r\n")] {
            let text = text_for(&queue, &format!("r{n}@x.example"));
            assert!(text.ends_with(end) && text.contains(&format!("Subject: [{n}]\r\n")), "{text}");
            assert!(text.contains(&format!("To: <r{n}@")) && !text.contains("X-Meta"), "{text}");
        }
        let row = queue.stored.lock()[1].records[0].clone();
        let logged: Value = serde_json::from_str(&row.headers[0].1).unwrap();
        assert_eq!(logged, json!({"a": "m", "b": "m", "c": "own", "d": "ü"}));

        request["recipients"][2]["substitution_data"]["a"] = json!([]);
        let (status, answer) = post(&node, "one", None, &request).await;
        assert!(status == 400 && answer.to_string().contains("recipient r2@x.example"), "{answer}");
        assert_eq!(queue.stored.lock().len(), 2, "no message of a refused request is stored");
    });
}

#[test]
fn a_repeated_request_stores_only_the_missing_messages() {
    system(async {
        let queue = Arc::<KeyedQueue>::default();
        let (one, other, request) = (start(&queue, ""), start(&queue, ""), personalised(200));
        *queue.room.lock() = Some(150);
        assert_eq!(post(&one, "one", Some("k"), &request).await.0, 503);
        *queue.room.lock() = None;
        let retry = |node| post(node, "one", Some("k"), &request);
        let (first, second) = tokio::join!(retry(&one), retry(&other));
        assert_eq!((first.0, &second, queue.stored.lock().len()), (200, &first, 200));

        // A complete request is answered without submitting anything, however it is formatted.
        *queue.room.lock() = Some(200);
        assert_eq!(post(&other, "Bearer one", Some("k"), format!("{request:#}")).await, first);
        *queue.room.lock() = None;
        assert_eq!(post(&one, "one", Some("k"), personalised(1)).await.0, 422);
        assert_eq!(post(&one, "one", Some(&"k".repeat(256)), &request).await.0, 400);
        for (token, key) in [("two", "k"), ("one", "l"), ("one", "m")] {
            assert_eq!(post(&one, token, Some(key), personalised(1)).await.0, 200);
        }
        assert_eq!(queue.stored.lock().len(), 203);
    });
}

#[test]
fn a_request_that_is_repeated_after_a_failure_reaches_each_recipient_once() {
    system(async {
        let queue = Arc::<KeyedQueue>::default();
        let node = start_in(Cluster::default(), &queue, "");
        let recipient = |n| json!({"address": format!("r{n}@x.example"), "tags": [format!("{n}")]});
        let mut request = json!({
            "recipients": (0..3).map(recipient).collect::<Vec<_>>(),
            "content": {"email_rfc822": "From: s@z.example\n\nx"},
        });
        for (key, room) in [("a", 0), ("b", 1), ("c", 2)] {
            *queue.room.lock() = Some(room);
            post(&node, "one", Some(key), &request).await;
            assert_eq!(queue.stored.lock().len(), room);
            // The node may fail before it marks the request as complete.
            queue.keys.lock().values_mut().for_each(|(.., is_complete)| *is_complete = false);
            *queue.room.lock() = None;
            assert_eq!(post(&node, "one", Some(key), &request).await.0, 200);
            let outline = |one: Submission| {
                let names: Vec<_> =
                    one.envelope.recipients.iter().map(|it| it.address.local()).collect();
                format!(
                    "{}:{}",
                    names.join(" "),
                    one.annotation.clone().unwrap_or_default().tags.concat()
                )
            };
            let mut stored: Vec<_> = queue.stored.lock().drain(..).map(outline).collect();
            stored.sort();
            assert_eq!(stored, ["r0:0", "r1:1", "r2:2"], "{key}");
        }
        request["campaign_id"] = "other".into();
        assert_eq!(post(&node, "one", Some("a"), &request).await.0, 422);
    });
}

fn grpc_request() -> SubmitRequest {
    SubmitRequest {
        sender: "s@z.example".to_owned(),
        recipients: ["a@x.example", "a@", "b@x.example"].map(str::to_owned).into(),
        message: "Subject: x\n\n{{a}}".into(),
        job_id: "job".to_owned(),
        env_id: "env".to_owned(),
        transactional: true,
        ..SubmitRequest::default()
    }
}

#[test]
fn a_grpc_call_stores_one_message_for_its_valid_recipients() {
    system(async {
        let queue = Arc::default();
        let (node, operator) = (start(&queue, ""), GrpcCaller::Operator("ann"));
        let request = SubmitRequest { tenant: "acme".to_owned(), ..grpc_request() };
        let keyed = SubmitRequest { idempotency_key: "k".to_owned(), ..request.clone() };
        for caller in [operator, GrpcCaller::ApiKey(b"Bearer one")] {
            let call = || node.submit_request(caller, keyed.clone());
            let (reply, repeated) = tokio::join!(call(), call());
            assert_eq!(reply, repeated);
            let reply = reply.unwrap();
            assert_eq!((reply.accepted, reply.rejected[0].address.as_str()), (2, "a@"));
            let different = SubmitRequest { transactional: false, ..keyed.clone() };
            assert!(matches!(
                node.submit_request(caller, different).await,
                Err(GrpcRefusal::AlreadyExists(_))
            ));
            let [Submission { envelope, body, .. }] =
                &std::mem::take(&mut *queue.stored.lock())[..]
            else {
                panic!("expected one message")
            };
            assert_eq!(envelope.id.to_string(), reply.message_id);
            let names = [&envelope.job, &envelope.envid, &envelope.tenant].map(Option::as_deref);
            assert_eq!((names, envelope.transactional), (["job", "env", "acme"].map(Some), true));
            assert!(body.ends_with(b"\r\nSubject: x\r\n\r\n{{a}}\r\n"));
        }
        for _ in 0..2 {
            // The gRPC server needs a future that is `Send`, as `boxed` does.
            node.submit_request(operator, request.clone()).boxed().await.unwrap();
        }
        assert_eq!(queue.stored.lock().len(), 2, "without a key, each call is a new message");
    });
}

#[test]
fn a_grpc_key_is_checked_without_the_request() {
    system(async {
        let node = start(&Arc::default(), "");
        assert_eq!(node.check_api_key(b"Bearer one"), Ok(()));
        let failed_logins = || convoy_secret::login::counts().iter().map(|n| n.2).sum::<u64>();
        let before = failed_logins();
        assert!(matches!(node.check_api_key(b"wrong"), Err(GrpcRefusal::Unauthenticated(_))));
        assert!(failed_logins() > before);
        assert!(matches!(node.check_api_key(b"list"), Err(GrpcRefusal::PermissionDenied(_))));
    });
}

#[test]
fn grpc_requests_count_as_bytes_in_flight_while_they_arrive() {
    system(async {
        let node = start(&Arc::default(), "max-bytes-in-flight 1M\n");
        let arriving = || {
            let part = || Ok::<_, GrpcRefusal>(Frame::data(Bytes::from(vec![0_u8; 600_000])));
            let parts = StreamBody::new(futures_util::stream::repeat_with(part));
            node.grpc_body(None, parts, std::convert::identity)
        };
        let (mut first, mut second) = (arriving(), arriving());
        assert!(matches!(first.frame().await, Some(Ok(_))));
        assert_eq!(node.shared.admission.bytes_in_flight(), 600_000);
        assert!(matches!(second.frame().await, Some(Err(GrpcRefusal::Unavailable(_)))));
        assert!(matches!(first.frame().await, Some(Err(GrpcRefusal::InvalidArgument(_)))));
        drop(first);
        assert_eq!(node.shared.admission.bytes_in_flight(), 0);
    });
}

#[test]
fn a_refused_grpc_call_names_the_cause() {
    system(async {
        let queue = Arc::<KeyedQueue>::default();
        let node = start(&queue, "<source {transmissions-api}>\nmax-message-size 1K\n</source>\n");
        *queue.room.lock() = Some(0);
        let (operator, key, base) = (GrpcCaller::Operator("ann"), GrpcCaller::ApiKey, grpc_request);
        for (caller, request, expected) in [
            (key(b"wrong"), base(), "Unauthenticated"),
            (key(b"list"), base(), "scope send"),
            (key(b"one"), SubmitRequest { tenant: "other".into(), ..base() }, "its own tenant"),
            (key(b"one"), SubmitRequest { vmta: "a".into(), ..base() }, "process-x-virtual-mta"),
            (operator, SubmitRequest { tenant: "gone".into(), ..base() }, "no tenant gone"),
            (operator, SubmitRequest { start_time: "soon".into(), ..base() }, "start_time must"),
            (operator, SubmitRequest { sender: "a@".into(), ..base() }, "sender: "),
            (operator, SubmitRequest { recipients: vec![], ..base() }, "a valid recipient"),
            (operator, SubmitRequest { message: vec![b'x'; 2000].into(), ..base() }, "more than"),
            (operator, base(), "Unavailable(\"451 4.3.0 no quorum"),
        ] {
            let refusal = format!("{:?}", node.submit_request(caller, request).await.unwrap_err());
            assert!(refusal.contains(expected), "{expected}: {refusal}");
        }
    });
}
