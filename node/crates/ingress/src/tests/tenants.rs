//! Tests of tenants' rules and limits on every channel. The fake queue applies and delivers
//! nothing, so all stored mail keeps counting.

use convoy_base::clock::Timestamp;
use convoy_proto::objects::{Rate, Tenant, TenantOptions, User};
use convoy_state::meta::directory::Directory;
use convoy_state::partition::tenants::{TenantIndex, Volume};
use futures_util::future::join_all;

use super::*;
use crate::tenants::{Demand, Tenants};

const SOURCE: &str = "<source 127.0.0.1>\n default-tenant Acme\n allow-mailmerge yes\n\
    process-x-virtual-mta yes\n allow-unencrypted-plain-auth yes\n</source>\n\
    <acct-file a.csv>\n records r\n</acct-file>\n";

fn acme() -> Tenant {
    Tenant { name: "acme".to_owned(), ..Tenant::default() }
}

fn per_hour(count: u64) -> Vec<Rate> {
    vec![Rate { count, period_seconds: 3600 }]
}

/// Starts a node whose local clients belong to `acme`.
fn start(more: &str, tenant: Tenant) -> (Fixture, Directory) {
    let store = FakeQueue::new(true);
    let config = Arc::new(ArcSwap::from_pointee(parse(&format!("{LISTENER}{SOURCE}{more}"))));
    let arbiters = (0..2).map(|_| actix_rt::Arbiter::new().handle()).collect();
    let deps = IngressDeps::standalone(Arc::<LocalhostResolver>::default());
    let directory = deps.members.borrow().directory.clone();
    directory.insert(tenant, "");
    let ingress =
        Ingress::start(Arc::clone(&config), store.clone(), Arc::default(), arbiters, deps);
    (Fixture { ingress: ingress.unwrap(), config, store }, directory)
}

fn refusals(site: &Fixture) -> Vec<(&'static str, u64)> {
    site.ingress.tenant_refusals().into_iter().filter(|(_, count)| *count > 0).collect()
}

async fn merge(client: &mut Client<TcpStream>, recipients: usize, header: &str, reply: &str) {
    client.command("XMRG FROM:<a@b.example>", "250").await;
    for number in 0..recipients {
        client.command(&format!("RCPT TO:<r{number}@d.example>"), "250").await;
    }
    client.command("XPRT 1 LAST", "354").await;
    client.command(&format!("{header}\r\n\r\nhello [*to]\r\n."), reply).await;
}

#[test]
fn mail_gets_its_tenant_and_tenants_share_no_bodies() {
    system(async {
        let (site, directory) = start("", acme());
        let mut client = site.greeted().await;
        client.message("A: b", "250").await;
        merge(&mut client, 1, "A: b", "250").await;
        directory.insert(Tenant { name: "beta".to_owned(), ..acme() }, "");
        let other = format!("{LISTENER}{}", SOURCE.replace("Acme", "beta"));
        site.config.store(Arc::new(parse(&other)));
        site.ingress.reconfigure().unwrap();
        client.message("A: b", "250").await;

        for (stored, tenant) in site.store.stored.lock().iter().zip(["acme", "acme", "beta"]) {
            assert_eq!(stored.envelope.tenant.as_deref(), Some(tenant));
            assert_eq!(stored.records[0].tenant, tenant);
        }
        let owners: Vec<_> = site.store.shared.lock().iter().map(|one| one.1.owner).collect();
        assert!(owners[0] == owners[1] && owners[1] != owners[2]);
    });
}

#[test]
fn an_unknown_or_suspended_tenant_gets_a_temporary_error() {
    system(async {
        let (site, directory) = start("", Tenant { name: "other".to_owned(), ..acme() });
        let mut client = site.greeted().await;
        client.command("MAIL FROM:<a@b.example>", "451 4.3.5 tenant acme does not exist").await;
        directory.insert(acme(), "");
        client.envelope().await;
        client.command("DATA", "354").await;
        directory.insert(Tenant { suspended: true, ..acme() }, "");
        client.command("A: b\r\n.", "450 4.7.1 tenant acme is suspended").await;
        client.command("XMRG FROM:<a@b.example>", "450 4.7.1").await;
        assert_eq!(site.store.count(), 0);
        assert_eq!(refusals(&site), [("unknown-tenant", 1), ("suspended", 2)]);
    });
}

#[test]
fn a_user_object_gives_its_tenant_unless_the_configuration_has_the_user() {
    let cluster = Arc::new(Cluster::default());
    for (name, tenant, revoked) in [("ann", "a", false), ("bob", "b", false), ("cy", "c", true)] {
        let (name, tenant) = (name.to_owned(), tenant.to_owned());
        cluster.directory.insert(User { name, tenant, revoked, ..User::default() }, "");
    }
    let tenants = Tenants::new(watch::channel(cluster).1, Arc::default());
    let config = parse("<smtp-user ann>\n password secret\n</smtp-user>\n");
    let of = |user| tenants.of_user(&config, Some(user)).map_err(|reply| reply.code());
    let expected = [Ok(None), Ok(Some("b".to_owned())), Err(451), Err(451)];
    assert_eq!(["ann", "bob", "cy", "deleted"].map(of), expected);
}

#[test]
fn the_envelope_sender_and_every_author_need_an_allowed_domain() {
    system(async {
        let domains = ["b.example", "*.news.example", "xn--bcher-kva.example"];
        let sender_domains = domains.map(str::to_owned).to_vec();
        let (site, _) = start("", Tenant { sender_domains, ..acme() });
        let mut client = site.greeted().await;
        for (sender, reply) in [
            ("a@B.Example", "250"),
            ("", "250"),
            ("a@x.y.news.example", "250"),
            ("a@news.example", "550 5.7.1"),
            ("a@sub.b.example", "550 5.7.1"),
            ("a@badnews.example", "550 5.7.1"),
        ] {
            client.command(&format!("MAIL FROM:<{sender}>"), reply).await;
            client.command("RSET", "250").await;
        }
        for (header, reply) in [
            ("From: \"x@c.example\"\r\n <a@bücher.example>", "250"),
            ("Subject: no author", "250"),
            ("From: a@c.example", "550 5.7.1"),
            ("From: a@b.example, a@c.example", "550 5.7.1"),
            ("From: a@b.example\r\nFROM : a@c.example", "550 5.7.1"),
            ("From: a@c.example@x.news.example", "550 5.7.1"),
            ("From: root", "550 5.7.1"),
        ] {
            client.message(header, reply).await;
        }
        merge(&mut client, 2, "From: [*to]", "550 5.7.1").await;
        assert_eq!(site.store.count(), 2);
    });
}

#[test]
fn a_bounce_domain_is_allowed_in_the_envelope_only() {
    system(async {
        let sender_domains = vec!["own.example".to_owned()];
        let (site, directory) = start("", Tenant { sender_domains, ..acme() });
        let bounce_domains = ["b.example", "*.esp.example"].map(str::to_owned).to_vec();
        let options = TenantOptions { bounce_domains, ..TenantOptions::default() };
        let mut client = site.greeted().await;
        directory.set_tenant_options("other", options.clone());
        client.command("MAIL FROM:<a@b.example>", "550 5.7.1").await;
        directory.set_tenant_options("acme", options);
        client.message("From: a@own.example", "250").await;
        client.message("From: a@b.example", "550 5.7.1").await;
        client.command("MAIL FROM:<a@esp.example>", "550 5.7.1").await;
        client.command("MAIL FROM:<a@Acme.ESP.example>", "250").await;
    });
}

#[test]
fn a_return_path_domain_is_allowed_in_its_own_tenants_envelope_only() {
    system(async {
        let sender_domains = vec!["own.example".to_owned()];
        let (site, directory) = start("", Tenant { sender_domains, ..acme() });
        let return_path_domain = "b.example".to_owned();
        let options = TenantOptions { return_path_domain, ..TenantOptions::default() };
        let mut client = site.greeted().await;
        directory.set_tenant_options("other", options.clone());
        client.command("MAIL FROM:<other@b.example>", "550 5.7.1").await;
        directory.set_tenant_options("acme", options);
        client.message("From: a@own.example", "250").await;
        client.message("From: a@b.example", "550 5.7.1").await;
    });
}

#[test]
fn a_tenant_without_a_sender_domain_or_virtual_mta_sends_nothing() {
    system(async {
        let none = || vec!["none".to_owned()];
        let vmta = "<virtual-mta a>\n</virtual-mta>\n";
        let (site, directory) = start(vmta, Tenant { sender_domains: none(), ..acme() });
        let bounce_domains = vec!["b.example".to_owned()];
        let options = TenantOptions { bounce_domains, ..TenantOptions::default() };
        directory.set_tenant_options("acme", options);
        let mut client = site.greeted().await;
        for sender in ["", "a@b.example", "a@none"] {
            let reply = "550 5.7.1 tenant acme has no sender domain yet";
            client.command(&format!("MAIL FROM:<{sender}>"), reply).await;
        }
        directory.insert(Tenant { vmtas: none(), ..acme() }, "");
        client.message("A: b", "451 4.3.5 tenant acme has no virtual MTA yet").await;
        client.message("x-virtual-mta: a", "550 5.7.1").await;
        assert_eq!(site.store.count(), 0);
    });
}

#[test]
fn a_named_virtual_mta_must_be_allowed_and_a_default_gives_way() {
    system(async {
        let vmtas = "<virtual-mta a>\n</virtual-mta>\n<virtual-mta b>\n</virtual-mta>\n\
            <virtual-mta c>\n</virtual-mta>\n<virtual-mta-pool p>\n virtual-mta c\n\
            </virtual-mta-pool>\n";
        let allowed = |names: &[&str]| Tenant {
            vmtas: names.iter().map(|name| (*name).to_owned()).collect(),
            ..acme()
        };
        let (site, directory) = start(vmtas, allowed(&["gone", "P", "b"]));
        let mut client = site.greeted().await;
        client.message("A: b", "250").await;
        client.message("x-virtual-mta: B", "250").await;
        client.message("x-virtual-mta: a", "550 5.7.1").await;
        client.message("x-virtual-mta: c", "550 5.7.1").await;
        directory.insert(allowed(&["gone"]), "");
        client.message("A: b", "451 4.3.5").await;
        let stored = site.store.stored.lock();
        let used: Vec<_> = stored.iter().map(|s| &s.envelope.recipients[0].queue.vmta).collect();
        assert_eq!(used, ["c", "b"]);
    });
}

#[test]
fn concurrent_sessions_fill_a_limit_exactly_despite_failed_commits() {
    system(async {
        for tenant in [
            Tenant { max_queued_recipients: Some(7), ..acme() },
            Tenant { max_message_rates: per_hour(7), ..acme() },
            Tenant { max_recipient_rates: per_hour(7), ..acme() },
        ] {
            let (site, _) = start("", tenant);
            site.store.results.lock().extend(vec![SubmitError::NoQuorum; 3]);
            site.store.gate.forget_permits(1000);
            let mut clients = join_all((0..20).map(|_| site.greeted())).await;
            for (number, client) in clients.iter_mut().enumerate() {
                client.envelope().await;
                client.command("DATA", "354").await;
                client.send(&format!("A: {number}\r\n.\r\n")).await;
            }
            site.store.arrived.acquire_many(7).await.unwrap().forget();
            site.store.gate.add_permits(100);
            let replies = join_all(clients.iter_mut().map(|client| client.expect(""))).await;
            let count = |code| replies.iter().filter(|reply| reply.starts_with(code)).count();
            assert_eq!(["250", "451", "450"].map(count), [7, 3, 10], "{replies:?}");
            clients[0].command("MAIL FROM:<a@b.example>", "450 4.7.1").await;
        }
    });
}

#[test]
fn recipients_beyond_the_room_are_deferred_at_rcpt() {
    system(async {
        let (site, _) = start("", Tenant { max_queued_bytes: Some(2500), ..acme() });
        let mut client = site.greeted().await;
        client.command("MAIL FROM:<a@b.example> SIZE=2501", "450 4.7.1 this submission").await;
        client.command("MAIL FROM:<a@b.example> SIZE=1000", "250").await;
        for (number, reply) in ["250", "250", "450 4.7.1"].into_iter().enumerate() {
            client.command(&format!("RCPT TO:<r{number}@d.example>"), reply).await;
        }
        client.command("DATA", "354").await;
        client.command("A: b\r\n.", "250").await;
        client.message(&format!("A: b\r\n\r\n{}", "text\r\n".repeat(400)), "450 4.7.1").await;
        assert_eq!(refusals(&site), [("queued-bytes", 3)]);
    });
}

#[test]
fn only_the_tenant_that_holds_a_scarce_disk_is_deferred() {
    system(async {
        let (site, _directory) = start("", acme());
        let mut client = site.greeted().await;
        *site.store.yielding.lock() = "beta";
        client.message("A: b", "250").await;
        client.command("MAIL FROM:<a@b.example>", "250").await;
        client.command("RCPT TO:<r@d.example>", "250").await;
        client.command("DATA", "354").await;
        *site.store.yielding.lock() = "acme";
        client.command("A: c\r\n.", "450 4.7.1 tenant acme has queued more").await;
        client.command("MAIL FROM:<a@b.example>", "450 4.7.1").await;
        assert_eq!((refusals(&site), site.store.count()), (vec![("disk-share", 2)], 1));
    });
}

#[test]
fn a_merge_is_admitted_as_a_whole_and_measured_exactly() {
    system(async {
        let (site, directory) = start("", Tenant { max_queued_recipients: Some(5), ..acme() });
        let mut client = site.greeted().await;
        merge(&mut client, 3, "A: 1", "250").await;
        merge(&mut client, 3, "A: 2", "450 4.7.1").await;
        assert_eq!(site.store.count(), 3);
        let bytes: u64 = site.store.stored.lock().iter().map(|s| s.envelope.size_bytes).sum();
        for (max, reply) in [(2 * bytes - 1, "450 4.7.1"), (2 * bytes, "250")] {
            directory.insert(Tenant { max_queued_bytes: Some(max), ..acme() }, "");
            merge(&mut client, 3, "A: 3", reply).await;
        }
    });
}

#[test]
fn a_limit_is_status_429_over_http() {
    system(async {
        let files = tempfile::tempdir().unwrap();
        write_certificate(&files.path().join("api.pem"), "mx.example");
        let api = format!(
            "<transmissions-api>\napi-key 0123456789abcdef\n\
             <transmissions-api-listener 127.0.0.2:0>\ntls-certificate {}/api.pem\n\
             </transmissions-api-listener>\n</transmissions-api>\n\
             <source {{transmissions-api}}>\n default-tenant acme\n</source>\n",
            files.path().display()
        );
        let (site, directory) = start(&api, acme());
        for (max_bytes, status) in [(None, 200), (None, 429), (Some(10), 413)] {
            let limits = Tenant { max_message_rates: per_hour(1), ..acme() };
            directory.insert(Tenant { max_queued_bytes: max_bytes, ..limits }, "");
            let json = format!(
                r#"{{"recipients":[{{"address":{{"email":"c@d.example"}}}}],
                "content":{{"from":"a@b.example","subject":"{status}","text":"t"}}}}"#
            );
            let mut client = encrypt(site.connect(1).await.0.into_inner(), None).await;
            let head = "POST /api/v1/transmissions HTTP/1.1\r\nAuthorization: 0123456789abcdef";
            client.send(&format!("{head}\r\nContent-Length: {}\r\n\r\n{json}", json.len())).await;
            client.expect(&format!("HTTP/1.1 {status}")).await;
        }
        assert_eq!(site.store.stored.lock()[0].envelope.tenant.as_deref(), Some("acme"));
    });
}

#[test]
fn pickup_files_wait_for_their_tenant() {
    system(async {
        // The scanner and its disk I/O run on this runtime, and no client connects.
        tokio::time::pause();
        let place = tempfile::tempdir().unwrap();
        let at = place.path().display();
        let pickup = format!(
            "pickup {at}/in {at}/bad\n<source {{pickup}}>\n default-tenant acme\n</source>\n"
        );
        std::fs::create_dir(place.path().join("in")).unwrap();
        for name in ["in/1", "in/2", "in/3"] {
            let text = "x-sender: a@b.example\nx-receiver: c@d.example\nSubject: s\n\nhi\n";
            std::fs::write(place.path().join(name), text).unwrap();
        }
        let (site, directory) = start(&pickup, Tenant { max_queued_recipients: Some(2), ..acme() });
        let _importing = tokio::spawn(site.ingress.pick_up());
        while refusals(&site).is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(site.store.count(), 2);
        directory.insert(acme(), "");
        site.store.ended.acquire_many(3).await.unwrap().forget();
        assert_eq!(site.store.stored.lock()[2].envelope.tenant.as_deref(), Some("acme"));
    });
}

/// A queue that has stored the messages with these ids.
struct Holding(Vec<MessageId>);

impl Inbox for Holding {
    fn enqueue_as(
        &self,
        _: Submission,
        _: Handling,
    ) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        std::future::ready(Err(SubmitError::Busy)).boxed()
    }

    fn pressure(&self) -> Pressure {
        Pressure::Normal
    }

    fn is_repetition(&self, id: MessageId) -> BoxFuture<'_, bool> {
        std::future::ready(self.0.contains(&id)).boxed()
    }
}

#[tokio::test]
async fn a_retry_needs_room_only_for_its_missing_messages() {
    let (cluster, counters) = (Arc::new(Cluster::default()), Arc::<TenantIndex>::default());
    cluster.directory.insert(Tenant { max_queued_recipients: Some(3), ..acme() }, "");
    let row = convoy_proto::storage::TenantRow {
        open_recipients: 2,
        changed_at: 1,
        ..Default::default()
    };
    counters.merge(GroupId(2), 1, [("acme".to_owned(), row)]);
    let tenants = Tenants::new(watch::channel(cluster).1, counters);
    let id = |number| MessageId::new(Timestamp(5), number);
    let volumes = &[Volume::of_message(1, 9); 3];
    let demand = Demand { tenant: Some("acme"), first: id(0), volumes };
    for (stored, is_admitted) in [(0, false), (1, false), (2, true)] {
        let admitted = tenants.admit(&Holding((0..stored).map(id).collect()), demand).await;
        assert_eq!(admitted.is_ok(), is_admitted, "{stored}");
    }
}
