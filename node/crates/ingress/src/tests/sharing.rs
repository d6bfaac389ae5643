//! Tests of the owners, templates and segments that the queue gets with each body.

use bytes::Bytes;
use convoy_state::sharing::Segment;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::submission::sharing::Submitter;

/// Starts a node that allows merges, with `lines` in the client's source.
fn start(global: &str, lines: &str) -> Fixture {
    let source = format!("<source 127.0.0.1>\n allow-mailmerge yes\n{lines}</source>\n");
    let site = Fixture::start(&format!("{LISTENER}{global}{source}"));
    site.store.gate.add_permits(100_000);
    site
}

fn take(site: &Fixture) -> Vec<(Bytes, Sharing, bool)> {
    std::mem::take(&mut site.store.shared.lock())
}

/// Asserts that the segments reproduce the body, and returns the number of its own bytes.
fn own_bytes(body: &[u8], sharing: &Sharing) -> usize {
    let Some(merge) = &sharing.merge else { return body.len() };
    let (mut built, mut own) = (Vec::new(), 0);
    for segment in &merge.segments {
        match segment {
            Segment::Template(range) => built.extend_from_slice(&merge.template[range.clone()]),
            Segment::Own(length) => {
                built.extend_from_slice(&body[built.len()..][..*length]);
                own += length;
            }
        }
    }
    assert_eq!(String::from_utf8_lossy(&built), String::from_utf8_lossy(body));
    own
}

/// Sends a merge with one recipient for each list of variables.
async fn send_merge(client: &mut Client<TcpStream>, variables: &[String], parts: &[String]) {
    client.command("XACK OFF", "250").await;
    client.command("XMRG FROM:<a@b.example> VERP", "250").await;
    let recipient = |(n, own)| format!("XDFN {own}\r\nRCPT TO:<r{n}@d.example>\r\n");
    let mut commands: String = variables.iter().enumerate().map(recipient).collect();
    for (number, part) in (1..).zip(parts) {
        let last = if number == parts.len() { " LAST" } else { "" };
        let before = std::mem::take(&mut commands);
        client.command(&format!("{before}XPRT {number}{last}"), "354").await;
        client.command(&format!("{part}."), "250").await;
    }
}

fn tokens(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("token={number:016}")).collect()
}

/// A template of 50 KB with 24 links.
fn newsletter() -> String {
    let text = format!("{}\r\n", "x".repeat(70)).repeat(29);
    let sections = format!("{text}<a href=\"https://b.example/[token]\">\r\n").repeat(24);
    format!("To: [*to]\r\nx-job: spring\r\nSubject: news\r\n\r\n{sections}")
}

#[test]
fn the_messages_of_a_merge_share_one_template() {
    system(async {
        let site = start("", "");
        let mut client = site.greeted().await;
        send_merge(&mut client, &tokens(300), &[newsletter()]).await;
        let shared = take(&site);
        let template = |sharing: &Sharing| sharing.merge.as_ref().unwrap().template.clone();
        let first = template(&shared[0].1);
        assert_eq!(shared.len(), 300);
        for (body, sharing, once) in &shared {
            assert!(*once && body.len() > 50_000 && own_bytes(body, sharing) < 800);
            assert_eq!(template(sharing).as_ptr(), first.as_ptr());
        }
        send_merge(&mut client, &tokens(8), &[newsletter()]).await;
        assert_eq!(template(&take(&site)[0].1), first);
        // The store compares the messages of a small merge with earlier ones instead.
        send_merge(&mut client, &tokens(7), &[newsletter()]).await;
        assert!(take(&site)[0].1.merge.is_none());
    });
}

#[test]
fn the_copies_of_a_verp_message_share_its_text() {
    system(async {
        let site = start("", " verp-default yes\n bcc archive@b.example\n");
        let mut client = site.greeted().await;
        client.envelope().await;
        for number in 0..3 {
            client.command(&format!("RCPT TO:<e{number}@d.example>"), "250").await;
        }
        client.command("DATA", "354").await;
        client.command(&format!("{}.", newsletter()), "250").await;
        let shared = take(&site);
        assert_eq!(shared.len(), 8);
        assert!(shared.iter().all(|(body, sharing, _)| own_bytes(body, sharing) < 400));
    });
}

/// Lines that make the server remove, rewrite, repair or move part of the header.
const LINES: [&str; 19] = [
    "Subject: a subject that is long enough to be shared, [a] and more text of the same length",
    "From: [b] <news@b.example>",
    "x-job: [a]",
    "x-envid: an envelope id that is long enough to be shared if it were not removed",
    "X-Secret: a field that the source removes,\r\n\tfolded over two lines, with [b]",
    "Date: today",
    "Name-With-Space : a field that is repaired, and long enough to be shared with others",
    "From news@b.example Thu Jan  1 00:00:00 1970",
    "\u{feff}To: [*to]",
    "a stray line that is no field, but has the text [[]a] and is rather long, as lines go",
    " an indented line with [undefined] in it",
    "..a line with a dot\nand a bare line feed",
    "[a]",
    "[undefined]",
    "",
    "",
    "",
    "",
    "Repeated: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx[b]xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
];

#[test]
fn segments_reproduce_the_body_after_any_edit_of_the_header() {
    system(async {
        let edits = " process-x-job yes\n retain-x-job no\n process-x-envid yes\n \
                     remove-header x-secret\n add-date-header override\n \
                     add-message-id-header yes\n";
        let random = &mut StdRng::seed_from_u64(1);
        let (mut messages, mut described) = (0, 0);
        for lines in ["", edits, &format!("{edits} add-received-header no\n")] {
            let site = start("", lines);
            let mut client = site.greeted().await;
            for _ in 0..100 {
                let part = |_| {
                    let count = random.random_range(0..10);
                    (0..count).map(|_| [LINES.choose(random).unwrap(), "\r\n"].concat()).collect()
                };
                let parts: Vec<String> = (0..3).map(part).collect();
                let variables = ["a=1 b=x", "a=\"Field: x\" *parts=3,1,1", "b=\"\" *parts=2-3"];
                let variables = [variables; 3].concat().into_iter().map(str::to_owned);
                send_merge(&mut client, &variables.collect::<Vec<_>>(), &parts).await;
                for (body, sharing, _) in take(&site) {
                    messages += 1;
                    described += usize::from(own_bytes(&body, &sharing) < body.len());
                }
            }
        }
        assert_eq!(messages, 2700);
        assert!(described > 2100, "{described}");
    });
}

#[test]
fn concurrent_merges_wait_for_memory_instead_of_failing() {
    system(async {
        let site = start("max-bytes-in-flight 4m\n", "");
        site.store.gate.forget_permits(usize::MAX);
        // The twelve merges expand to 60 MB.
        let merges = join_all((0..12).map(async |number| {
            let parts = [format!("X-Merge: {number}\r\n{}", newsletter())];
            send_merge(&mut site.greeted().await, &tokens(100), &parts).await;
        }));
        let slow_store = async {
            site.store.arrived.acquire_many(40).await.unwrap().forget();
            assert!(site.ingress.shared.admission.bytes_in_flight() <= 4 << 20);
            site.store.gate.add_permits(1200);
        };
        tokio::join!(merges, slow_store);
        assert_eq!(site.store.count(), 1200);
        assert_eq!(site.ingress.shared.admission.bytes_in_flight(), 0);
    });
}

#[test]
fn smtp_mail_belongs_to_the_user_or_else_to_the_client() {
    system(async {
        let users = "<smtp-user ann>\n password secret\n</smtp-user>\n\
                     <smtp-user bob>\n password secret\n</smtp-user>\n";
        let site = start(users, " allow-unencrypted-plain-auth yes\n");
        let source = site.config.load().source([127, 0, 0, 1].into(), None, None);
        let anonymous =
            Submitter::Anonymous { source: &source.name, client: [127, 0, 0, 1].into() };
        for submitter in [anonymous, Submitter::User("ann"), Submitter::User("bob")] {
            let mut client = site.greeted().await;
            if let Submitter::User(name) = submitter {
                let login = data_encoding::BASE64.encode(format!("\0{name}\0secret").as_bytes());
                client.command(&format!("AUTH PLAIN {login}"), "235").await;
            }
            client.message("A: b\r\n", "250").await;
            send_merge(&mut client, &tokens(1), &[newsletter()]).await;
            let seen: Vec<_> =
                take(&site).iter().map(|(_, one, once)| (one.owner, *once)).collect();
            assert_eq!(seen, [false, true].map(|once| (submitter.body_owner(), once)));
        }
    });
}

#[test]
fn a_transmission_belongs_to_its_api_key_and_shares_its_text() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        write_certificate(&files.path().join("api.pem"), "mx.example");
        let (here, keys) = (files.path().display(), ["0123456789abcdef", "fedcba9876543210"]);
        let site = Fixture::start(&format!(
            "{LISTENER}<transmissions-api>\napi-key {}\napi-key {}\n\
             <transmissions-api-listener 127.0.0.2:0>\ntls-certificate {here}/api.pem\n\
             </transmissions-api-listener>\n</transmissions-api>\n",
            keys[0], keys[1]
        ));
        for key in keys {
            let recipient = |n| serde_json::json!({"address": format!("r{n}@x.example")});
            let json = serde_json::json!({
                "recipients": (0..8).map(recipient).collect::<Vec<_>>(),
                "content": {"from": "n@b.example", "subject": key, "html": newsletter()},
            });
            let json = format!("{json}\r\n");
            let mut client = encrypt(site.connect(1).await.0.into_inner(), None).await;
            let head = format!("Authorization: {key}\r\nContent-Length: {}", json.len());
            client
                .send(&format!("POST /api/v1/transmissions HTTP/1.1\r\n{head}\r\n\r\n{json}"))
                .await;
            client.expect("HTTP/1.1 200").await;
            let shared = take(&site);
            assert_eq!(shared.len(), 8);
            for (body, sharing, _) in shared {
                assert_eq!(sharing.owner, Submitter::ApiKey(key.as_bytes()).body_owner());
                assert!(own_bytes(&body, &sharing) < 800);
            }
        }
    });
}

#[test]
fn a_pickup_file_belongs_to_its_directory() {
    system(async {
        // The scanner and its disk I/O run on this runtime, and no client connects.
        tokio::time::pause();
        let files = tempfile::tempdir().unwrap();
        let (at, directory) = (files.path().display(), files.path().join("in"));
        std::fs::create_dir(&directory).unwrap();
        let head = "x-sender: a@b.example\r\nx-receiver: c@d.example\r\n";
        std::fs::write(directory.join("one"), format!("{head}{}", newsletter())).unwrap();
        let recipients =
            (0..8).map(|n| format!("RCPT TO:<r{n}@d.example>\r\n")).collect::<Vec<_>>().concat();
        let merge = format!("XMRG FROM:<a@b.example>\r\n{recipients}XPRT 1 LAST\r\n");
        std::fs::write(directory.join("two"), format!("{merge}{}.\r\n", newsletter())).unwrap();
        let site = start(&format!("pickup {at}/in {at}/bad\n"), "");
        actix_rt::spawn(site.ingress.pick_up());
        site.store.ended.acquire_many(9).await.unwrap().forget();
        let (shared, owner) = (take(&site), Submitter::Pickup(&directory).body_owner());
        assert!(shared.iter().all(|(_, sharing, once)| *once && sharing.owner == owner));
        let merged = shared.iter().filter(|(body, sharing, _)| own_bytes(body, sharing) < 400);
        assert_eq!(merged.count(), 8);
    });
}

#[test]
fn a_message_is_received_into_a_buffer_of_the_size_of_the_previous_one() {
    system(async {
        let site = start("", "");
        let mut client = site.greeted().await;
        for _ in 0..2 {
            client.message(&newsletter(), "250").await;
        }
        site.store.stored.lock().clear();
        let body = take(&site).pop().unwrap().0.try_into_mut().unwrap();
        assert!(body.capacity() < body.len() + body.len() / 16, "{}", body.capacity());
    });
}
