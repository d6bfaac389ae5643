//! Tests of which keys sign mail with and without a tenant.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::Locator;
use convoy_config::Config;
use convoy_mailauth::dkim::{Algorithm, Key};
use convoy_message::{KeyText, MessageDkimOptions};
use convoy_proto::objects::DkimKey;

use super::*;
use crate::content::dkim::testing::{queue, sealed, sealing};
use crate::content::dkim::{Signatures, Signer};
use crate::testing::{GROUP, Message};

fn ed25519() -> Key {
    Key::generate(Algorithm::Ed25519Sha256, 0).unwrap()
}

fn add(signer: &Signer, tenant: &str, name: &str, edit: impl FnOnce(&mut DkimKey)) {
    let mut key = sealed(tenant, name, &ed25519());
    edit(&mut key.value);
    signer.insert(key);
}

/// A configuration whose key `file` signs for `domains`, directly and through the list `all`.
fn config(domains: &str, lines: &str) -> Config {
    let key = format!("domain-key file,{domains},/k\n");
    let list = format!("<domain-key-list all>\n{key}</domain-key-list>\n");
    let mut config =
        Config::from_text(&format!("{key}{list}<domain *>\n{lines}\n</domain>\n")).unwrap();
    config.signing_keys.insert("/k".into(), Arc::new(ed25519()));
    config.sealing.keys = sealing(1);
    config
}

fn sign(
    signer: &Signer,
    config: &Config,
    (tenant, header): (Option<&str>, &str),
    options: Option<MessageDkimOptions>,
) -> Signatures {
    let locator = Locator { group: GROUP, index: 1, slot: 0 };
    let mut stored = Message::default().stored(locator, Timestamp(0));
    stored.envelope.tenant = tenant.map(Into::into);
    stored.envelope.dkim = options.map(Box::new);
    let settings = (Arc::new(config.clone()), config.queue("x.example", "v1"));
    let message = Bytes::from(format!("{header}\r\n\r\nhello\r\n"));
    let input = signer.input(settings, &queue(), &stored, &message, None);
    input.map(|input| signer.sign(&input, None, Timestamp(0))).unwrap_or_default()
}

/// The signatures as `DOMAIN/SELECTOR`.
fn names(signatures: &Signatures) -> Vec<String> {
    let name = |line: &String| {
        Some(line.strip_prefix("dkim:signed by d=")?.split_once(" (")?.0.replace(" s=", "/"))
    };
    signatures.lines().iter().filter_map(name).collect()
}

#[test]
fn a_tenant_gets_its_newest_active_key_of_each_algorithm_for_the_closest_domain() {
    let (signer, config) = (Signer::default(), config("*", ""));
    add(&signer, "acme", "a.example/a-old", |key| key.verified_at = Some(1));
    add(&signer, "acme", "a.example/new", |key| key.verified_at = Some(2));
    add(&signer, "acme", "news.a.example/news", |_| {});
    add(&signer, "acme", "shop.a.example/s", |key| key.set_state(DkimKeyState::Pending));
    add(&signer, "acme", "b.example/s", |key| key.set_state(DkimKeyState::Retired));
    let rsa = sealed("acme", "a.example/rsa", &Key::generate(Algorithm::RsaSha256, 2048).unwrap());
    signer.insert(rsa);
    for (header, expected, has_identity) in [
        ("From: x@A.example", &["a.example/rsa", "a.example/new"][..], true),
        ("From: x@shop.a.example", &["a.example/rsa", "a.example/new"], false),
        ("Sender: x@a.example\r\nFrom: x@news.a.example", &["news.a.example/news"], true),
        ("From: x@b.example", &[], false),
        ("From: x@aa.example", &[], false),
    ] {
        let signatures = sign(&signer, &config, (Some("acme"), header), None);
        assert_eq!(names(&signatures), expected, "{header}");
        assert_eq!(signatures.fields.contains("i=x@"), has_identity, "{header}");
    }
    assert_eq!(signer.counts(), (5, 0));
}

#[test]
fn no_setting_or_header_gives_a_tenant_another_key() {
    let lines = "dkim-sign yes\ndkim-identity @b.example\ndkim-identity-fallback @b.example\n\
                 second-dkim-sign yes\nsecond-dkim-identity @b.example";
    let (signer, config) = (Signer::default(), config("*", lines));
    add(&signer, "acme", "a.example/own", |_| {});
    add(&signer, "other", "b.example/theirs", |_| {});
    add(&signer, "", "b.example/shared", |_| {});
    let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
    let parse = |text| Some(MessageDkimOptions::parse(text));
    for options in [
        None,
        parse("d=b.example; s=theirs"),
        parse("s=file"),
        Some(MessageDkimOptions { key_list: Some("all".into()), ..MessageDkimOptions::default() }),
        parse("d=b.example; s=s").map(|o| MessageDkimOptions { key: Some(KeyText(pem)), ..o }),
    ] {
        let sign = |from| sign(&signer, &config, (Some("acme"), from), options.clone());
        assert_eq!(names(&sign("From: x@a.example")), ["a.example/own"]);
        let reason = "dkim:not signed: the tenant acme has no active DKIM key for b.example";
        assert_eq!(sign("From: x@b.example").lines(), [reason]);
    }
}

#[test]
fn the_keys_that_have_signed_are_reported_once() {
    let (signer, config) = (Signer::default(), config("b.example", "dkim-sign yes"));
    add(&signer, "acme", "a.example/own", |_| {});
    add(&signer, "acme", "idle.example/own", |_| {});
    sign(&signer, &config, (Some("acme"), "From: x@a.example"), None);
    sign(&signer, &config, (None, "From: x@news.b.example"), None);
    let mut used = signer.take_used_keys();
    used.sort();
    let names: Vec<_> = used.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["a.example/own", "b.example/file"]);
    assert!(used.iter().all(|(_, record)| record.starts_with("v=DKIM1; k=ed25519; p=")));
    assert!(signer.take_used_keys().is_empty());
}

#[test]
fn the_operator_signs_the_mail_of_tenants_but_not_its_own_name_for_them() {
    let (signer, mut config) = (Signer::default(), config("esp.example", ""));
    config.esp.operator_dkim_domain = Some("esp.example".to_owned());
    add(&signer, "acme", "a.example/own", |_| {});
    add(&signer, "", "b.example/shared", |_| {});
    let sender_domains = vec!["shop.esp.example".to_owned()];
    let shop = Tenant { name: "shop".to_owned(), sender_domains, ..Tenant::default() };
    signer.directory.insert(shop, "");
    for (tenant, from, expected, missing) in [
        (Some("acme"), "From: x@a.example", &["a.example/own", "esp.example/file"][..], 0),
        (Some("acme"), "From: x@b.example", &["esp.example/file"], 0),
        (Some("acme"), "From: x@esp.example", &[], 1),
        (Some("acme"), "From: x@a.example\r\nFrom: x@www.esp.example", &["a.example/own"], 1),
        (Some("shop"), "From: x@shop.esp.example", &["esp.example/file"], 0),
    ] {
        let options = Some(MessageDkimOptions::parse("d=b.example; s=shared"));
        let signatures = sign(&signer, &config, (tenant, from), options);
        assert_eq!(names(&signatures), expected, "{from}");
        assert_eq!(signatures.missing().count(), missing, "{from}");
    }
    assert_eq!(sign(&signer, &config, (None, "From: x@a.example"), None).fields, "");

    config.esp.operator_dkim_domain = Some("b.example".to_owned());
    let signatures = sign(&signer, &config, (Some("acme"), "From: x@a.example"), None);
    assert_eq!(names(&signatures), ["a.example/own", "b.example/shared"]);
}

#[test]
fn a_tenants_mail_without_a_key_is_held_only_on_request() {
    let (signer, mail) = (Signer::default(), (Some("acme"), "From: x@a.example"));
    signer.insert_tenant("acme");
    assert!(sign(&signer, &config("*", "dkim-sign yes"), mail, None).held.is_none());
    assert!(sign(&signer, &config("*", "dkim-hold-unsigned yes"), mail, None).held.is_some());
}

#[test]
fn mail_without_a_tenant_uses_replicated_keys_after_those_of_the_configuration() {
    let (signer, always) = (Signer::default(), config("a.example", "dkim-sign yes"));
    add(&signer, "", "a.example/shared", |_| {});
    add(&signer, "", "b.example/shared", |_| {});
    add(&signer, "acme", "c.example/own", |_| {});
    for (config, from, options, expected) in [
        (&always, "From: x@a.example", None, &["a.example/file"][..]),
        (&always, "From: x@a.example", Some("s=shared"), &["a.example/shared"]),
        (&always, "From: x@news.b.example", None, &["b.example/shared"]),
        (&always, "From: x@c.example", Some("s=own"), &[]),
        (&config("a.example", ""), "From: x@b.example", None, &["b.example/shared"]),
        (&config("a.example", "dkim-sign no"), "From: x@b.example", None, &[]),
    ] {
        let signatures =
            sign(&signer, config, (None, from), options.map(MessageDkimOptions::parse));
        assert_eq!(names(&signatures), expected, "{from}");
    }
}

#[test]
fn a_key_that_cannot_be_opened_holds_the_message() {
    let mut config = config("c.example", "dkim-sign yes\ndkim-identity-fallback @c.example");
    config.sealing.keys = sealing(2);
    let signer = Signer::default();
    add(&signer, "acme", "a.example/own", |_| {});
    add(&signer, "", "a.example/shared", |_| {});
    for tenant in [Some("acme"), None] {
        let signatures = sign(&signer, &config, (tenant, "From: x@a.example"), None);
        assert_eq!(signatures.fields, "");
        let reason = signatures.held.unwrap().to_string();
        assert!(reason.contains("sealing-key-file lacks the sealing key"), "{reason}");
    }
}
