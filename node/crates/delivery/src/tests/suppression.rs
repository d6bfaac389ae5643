//! Tests of the check before sending, of learning from bounces, and of personal header fields.

use std::sync::Arc;

use convoy_mailauth::dkim::{Algorithm, Key};
use convoy_message::headers::Headers;
use convoy_message::{Class, Envelope, Origin, Reason, RecordType};
use convoy_proto::objects::{Suppression, SuppressionChange};
use convoy_secret::recipient_token::{self, Purpose};
use convoy_state::api::Meta as _;
use convoy_state::meta::model::Change;
use convoy_state::testing::lists::SECRET;
use tempfile::TempDir;

use super::content::assert_signed;
use super::{Harness, configuration, domain, to};
use crate::content::dkim::testing::{sealed, sealing};
use crate::testing::{Behaviour, Message, Sink, State};

const THREE: &[&str] = &["a@x.example", "b@x.example", "c@x.example"];
const LINKS: &str = "one-click-unsubscribe yes\nunsubscribe-url https://u.example\n";
const PROCESSOR: &str = "<bounce-processor>\n<address-list>\ndomain bounces.example\n\
    </address-list>\n</bounce-processor>\n";

/// Gives the tenant `acme` an active key for `client.example`, and returns its DNS record.
fn add_tenant_key(site: &Harness, text: &str) -> String {
    let key = Key::generate(Algorithm::Ed25519Sha256, 0).unwrap();
    let key = sealed("acme", "client.example/s1", &key);
    let record = key.value.dns_record.clone();
    site.delivery.shared.content.signer.insert(key);
    let mut config = configuration(text);
    config.sealing.keys = sealing(1);
    site.config.store(Arc::new(config));
    site.delivery.config_changed();
    record
}

/// Sends a message that a client submitted, after `change` has edited its envelope.
async fn send(site: &Harness, message: Message<'_>, change: impl FnOnce(&mut Envelope)) {
    site.queue.submit_edited(message, |envelope| {
        envelope.origin = Origin::Pickup { host: "h".to_owned() };
        change(envelope);
    });
    site.queue.until_empty().await;
}

fn of_tenant(name: &str) -> impl FnOnce(&mut Envelope) {
    move |envelope| envelope.tenant = Some(name.to_owned())
}

/// The tenant and address of each learned entry, and whether its row is logged.
fn learned(site: &Harness) -> Vec<(String, String, bool)> {
    let rows = site.queue.inspect(State::rows).into_iter();
    rows.filter_map(|row| row.learned.map(|one| (one.tenant, one.address, !row.is_unlogged)))
        .collect()
}

#[actix_rt::test]
async fn a_suppressed_recipient_gets_one_row_and_the_others_get_the_message() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&format!("suppress-hard-bounces yes\n{}", domain("*", &sink, "")));
    send(&site, to(THREE), |_| {}).await;
    assert_eq!(*site.queue.lists.lookups.lock(), 0, "empty lists are not read");

    for tenant in ["acme", "other"] {
        site.delivery.shared.content.signer.insert_tenant(tenant);
    }
    site.queue.lists.unsubscribe("acme", "b@x.example");
    send(&site, to(THREE), of_tenant("acme")).await;
    let aside = Message { queue_domain: Some("{suppressed:tenant}"), ..to(&["b@x.example"]) };
    send(&site, aside, of_tenant("acme")).await;
    send(&site, to(THREE), of_tenant("other")).await;
    send(&site, to(THREE), |envelope| {
        (envelope.tenant, envelope.transactional) = (Some("acme".to_owned()), true);
    })
    .await;
    site.queue.lists.unsubscribe("", "a@x.example");
    send(&site, to(THREE), |envelope| envelope.origin = Origin::Internal).await;

    let sizes: Vec<_> = sink.messages().iter().map(|message| message.recipients.len()).collect();
    assert_eq!(sizes, [3, 2, 3, 3, 3]);
    let mut rows = site.queue.inspect(State::rows);
    rows.retain(|row| row.kind != RecordType::Delivery);
    let why = "smtp;550 5.7.1 recipient is in suppression list \"tenant\": <b@x.example> \
        (unsubscribe: one-click unsubscribe)";
    let said: Vec<_> = rows.iter().map(|row| (row.kind, &*row.dsn_diag, &*row.queue)).collect();
    assert_eq!(said, [(RecordType::Bounce, why, "x.example/{default}"); 2]);
    assert_eq!((site.delivery.suppressed_recipients(), learned(&site).len()), (2, 0));
}

#[actix_rt::test]
async fn the_record_of_a_suppressed_recipient_says_whether_it_had_bounced() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("*", &sink, ""));
    let entry = |(address, source): (&&str, &str)| Suppression {
        address: (*address).to_owned(),
        source: source.to_owned(),
        ..Suppression::default()
    };
    let add = THREE.iter().zip(["bounce", "domain-bounce", "complaint"]).map(entry).collect();
    let change = Change::suppress(SuppressionChange { add, ..SuppressionChange::default() });
    site.queue.lists.change(change).await.unwrap();
    send(&site, to(THREE), |_| {}).await;
    let reasons = Vec::from_iter(site.queue.inspect(State::rows).iter().map(|row| row.reason));
    let bounced = Some(Reason::SuppressedAfterBounce);
    assert_eq!(reasons, [bounced, bounced, Some(Reason::Suppressed)]);
}

#[actix_rt::test]
async fn unreadable_lists_defer() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    site.queue.lists.unsubscribe("", "z@x.example");
    *site.queue.lists.fails.lock() = true;
    site.queue.submit_edited(to(THREE), |e| e.origin = Origin::Pickup { host: "h".to_owned() });
    let report = site.queue.until(|state| state.reports.first().cloned()).await;
    let classes: Vec<_> = report.results.iter().map(|result| result.outcome.class).collect();
    assert_eq!((classes, sink.messages().len()), (vec![Class::Deferred; 3], 0));
}

#[actix_rt::test]
async fn only_hard_bounces_are_learned_and_only_where_the_option_is_on() {
    let rcpt = vec![
        ("gone", "550 5.1.1 no such user"),
        ("full", "552 5.2.2 mailbox full"),
        ("spam", "550 5.1.1 rejected as spam"),
    ];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let quiet = domain("y.example", &sink, "disable-acct-records b");
    let sections = domain("x.example", &sink, "") + &quiet;
    let site =
        Harness::start(&format!("suppress-hard-bounces yes\nhold-failing-mail no\n{sections}"));
    site.queue.lists.add_tenant("off", false);
    site.delivery.shared.content.signer.insert_tenant("acme");
    let all = ["gone@x.example", "full@x.example", "spam@x.example", "a@x.example"];
    send(&site, to(&all), of_tenant("acme")).await;
    send(&site, to(&all), of_tenant("off")).await;
    send(&site, to(&all), |envelope| envelope.origin = Origin::Internal).await;
    send(&site, to(&["gone@y.example", "full@y.example"]), |_| {}).await;
    send(&site, to(&["a@nowhere.example"]), |_| {}).await;
    let expected = [
        ("acme", "gone@x.example", true),
        ("", "gone@y.example", false),
        ("", "a@nowhere.example", true),
    ];
    assert_eq!(learned(&site), expected.map(|(t, a, logged)| (t.to_owned(), a.to_owned(), logged)));
    assert!(sink.messages().iter().all(|message| !message.data.contains("X-Convoy-Ref")));
}

#[actix_rt::test]
async fn each_recipient_gets_its_own_signed_link() {
    let rcpt = vec![("later", "450 4.2.0 later")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let rest = "dkim-sign yes\n dkim-headers X-Other\n max-smtp-out 1";
    let text = format!("{LINKS}suppress-complaints yes\n{PROCESSOR}{}", domain("*", &sink, rest));
    let site = Harness::start(&text);
    let record = add_tenant_key(&site, &text);
    let body = "From: n@client.example\r\n\r\nhello\r\n";
    let mixed = ["d@x.example", "later@x.example", "e@x.example"];
    for recipients in [&THREE[..1], THREE, &THREE[1..2], &mixed] {
        site.queue.submit_edited(Message { body, ..to(recipients) }, |envelope| {
            envelope.origin = Origin::Pickup { host: "h".to_owned() };
            envelope.tenant = Some("acme".to_owned());
        });
    }
    site.queue.until(|state| (state.outcomes().len() == 8).then_some(())).await;
    assert_eq!((sink.messages().len(), sink.connections()), (7, 1));
    for message in sink.messages() {
        assert_signed(&message.data, &record);
        let headers = Headers::parse(message.data.as_bytes());
        let get = |name| headers.get(name).unwrap();
        let signed = get("dkim-signature").replace(char::is_whitespace, "");
        assert!(signed.contains("List-Unsubscribe-Post:List-Unsubscribe"), "{signed}");
        assert_eq!(get("list-unsubscribe-post"), "List-Unsubscribe=One-Click");
        let link = get("list-unsubscribe");
        let token = link.strip_prefix("<https://u.example/unsubscribe/").unwrap();
        for (purpose, token) in [
            (Purpose::Unsubscribe, token.strip_suffix('>').unwrap()),
            (Purpose::Report, &get("x-convoy-ref")),
        ] {
            let sent = recipient_token::open(&[SECRET], purpose, token).unwrap();
            assert_eq!((&*sent.tenant, message.recipients.len()), ("acme", 1));
            assert!(message.recipients[0].contains(&sent.address), "{sent:?}");
        }
    }
}

#[actix_rt::test]
async fn the_link_joins_the_senders_own_mailto_link_and_is_signed() {
    let sink = Sink::start(Behaviour::default()).await;
    let text = format!("{LINKS}{}", domain("*", &sink, "dkim-sign yes"));
    let site = Harness::start(&text);
    let record = add_tenant_key(&site, &text);
    for post in ["", "list-unsubscribe-post: One-Click\r\n"] {
        let body = format!(
            "From: n@client.example\r\n{post}List-Unsubscribe:\r\n <mailto:u@client.example>\r\n\
             \r\nhello\r\n"
        );
        send(&site, Message { body: &body, ..to(THREE) }, of_tenant("acme")).await;
    }
    assert_eq!(sink.messages().len(), 6);
    for message in sink.messages() {
        assert_signed(&message.data, &record);
        let headers = Headers::parse(message.data.as_bytes());
        let all = |name| headers.all(name).collect::<Vec<_>>();
        assert_eq!(all("list-unsubscribe-post"), ["List-Unsubscribe=One-Click"]);
        let links = all("list-unsubscribe").join("|");
        let token = links.strip_prefix("<https://u.example/unsubscribe/").unwrap();
        let token = token.strip_suffix(">, <mailto:u@client.example>").unwrap();
        let sent = recipient_token::open(&[SECRET], Purpose::Unsubscribe, token).unwrap();
        assert!(message.recipients[0].contains(&sent.address), "{sent:?}");
    }
}

#[actix_rt::test]
async fn some_mail_gets_no_link_and_is_not_split() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&format!("{LINKS}{}", domain("x.example", &sink, "")));
    site.queue.lists.add_tenant("off", false);
    let body = "list-unsubscribe: <https://client.example/u>\r\n\r\nhello\r\n";
    send(&site, Message { body, ..to(THREE) }, |_| {}).await;
    send(&site, Message { from: "", ..to(THREE) }, |_| {}).await;
    send(&site, to(THREE), |envelope| envelope.transactional = true).await;
    send(&site, to(THREE), of_tenant("off")).await;
    let shown =
        sink.messages().into_iter().map(|m| (m.recipients.len(), m.data.contains("u.example")));
    assert_eq!(shown.collect::<Vec<_>>(), [(3, false); 4]);
}

#[actix_rt::test]
async fn file_delivery_writes_one_copy_per_link() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("mbox");
    let rest = format!("type file\n file-format append-mbox\n file-destination {}", path.display());
    let site = Harness::start(&format!("{LINKS}<domain *>\n{rest}\n</domain>\n"));
    send(&site, to(THREE), |_| {}).await;
    let text = std::fs::read_to_string(path).unwrap();
    let links: std::collections::HashSet<_> =
        text.lines().filter(|line| line.starts_with("List-Unsubscribe:")).collect();
    assert_eq!(links.len(), 3, "{text}");
}
