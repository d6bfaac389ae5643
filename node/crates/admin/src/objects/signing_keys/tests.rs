//! Tests of the service and the leader's task, on the real state machine of the meta group.

use std::collections::HashMap;
use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_config::Config;
use convoy_dns::{DnsError, Mx, Resolve};
use convoy_mailauth::dkim::{self, Key};
use convoy_proto::admin as proto;
use convoy_proto::objects::signing_keys_server::SigningKeys as _;
use convoy_proto::objects::{DkimKeyState as State, ImportDkimKeyRequest, Tenant};
use convoy_secret::seal::SealingKeys;
use convoy_state::api::{Meta, ReportError};
use convoy_state::command::{Draft, entry};
use convoy_state::machine::{CommandResult, CommittedEntry, Memory, StateMachine as _};
use convoy_state::meta::apply::{MetaMachine, MetaView};
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster, Configuration};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Code;
use tonic::transport::{Endpoint, Server};

use super::records::Records as RecordWatch;
use super::upkeep::Pass;
use super::*;
use crate::Service;
use crate::node::status::status;
use crate::rpc::caller::FromTenant;
use crate::rpc::fan_out::Scope;
use crate::testing::{Delivery, FakeCluster, Runtime, ports};

/// The meta group of a single node.
struct Group {
    /// The state machine, its state and the index of the last entry.
    log: Mutex<(MetaMachine, Memory, u64)>,
    view: MetaView,
}

impl Group {
    fn apply(&self, change: &Change) -> ChangeOutcome {
        let (machine, state, index) = &mut *self.log.lock();
        *index += 1;
        let payload = entry(2, Timestamp::now(), [&mut Draft::cluster(change)].into_iter()).payload;
        let (group, index, bodies) = (GroupId::META, *index, Vec::new());
        let committed = CommittedEntry { group, index, term: 1, format: 2, payload, bodies };
        let results = machine.apply(&committed, state).unwrap();
        machine.written().unwrap();
        match results[0] {
            CommandResult::Refused => ChangeOutcome::Refused,
            _ => ChangeOutcome::Done,
        }
    }
}

impl Meta for Group {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.view.cluster.clone()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        ready(Ok(self.apply(&change))).boxed()
    }

    fn configuration(&self, _: u64) -> BoxFuture<'_, Option<Configuration>> {
        ready(None).boxed()
    }

    fn leader(&self, _: GroupId) -> Option<NodeId> {
        Some(NodeId(1))
    }
}

/// TXT records by name.
type Records = HashMap<String, Result<String, DnsError>>;

/// The records, and the number of lookups.
#[derive(Default)]
struct Zone(Mutex<(Records, usize)>);

impl Resolve for Zone {
    fn mx(&self, _: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        ready(Err(DnsError::NoRecords)).boxed()
    }

    fn addresses(&self, _: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        ready(Err(DnsError::NoRecords)).boxed()
    }

    fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        ready(Err(DnsError::NoRecords)).boxed()
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        let (records, lookups) = &mut *self.0.lock();
        *lookups += 1;
        let found = records.get(&name).cloned().unwrap_or(Err(DnsError::NoSuchDomain));
        ready(found.map(|text| vec![text])).boxed()
    }

    fn clear_cache(&self) {}
}

/// A configuration with the sealing keys that have these numbers.
fn config(keys: &[u8]) -> Config {
    let mut config = Config::from_text("").unwrap();
    let file: Vec<_> = keys.iter().map(|n| format!("{n:064x}")).collect();
    config.sealing.keys = SealingKeys::parse(file.join("\n").as_bytes()).unwrap_or_default();
    config
}

fn set_keys(runtime: &Runtime, keys: &[u8]) {
    *runtime.config.lock() = Arc::new(config(keys));
}

/// A node with the tenant `acme` and sealing key 1.
struct Site {
    service: Service,
    ports: Arc<Ports>,
    group: Arc<Group>,
    zone: Arc<Zone>,
    runtime: Arc<Runtime>,
    cluster: Arc<FakeCluster>,
    delivery: Arc<Delivery>,
}

impl Site {
    async fn new() -> Self {
        let (machine, view) = MetaMachine::new();
        let group = Arc::new(Group { log: Mutex::new((machine, Memory::default(), 0)), view });
        group.apply(&Change::raise_level(2));
        let (zone, cluster) = (Arc::new(Zone::default()), Arc::new(FakeCluster::default()));
        let runtime = Arc::new(Runtime::new(config(&[1])));
        let delivery = Arc::new(Delivery::default());
        let ports = Arc::new(Ports {
            delivery: delivery.clone(),
            meta: group.clone(),
            dns: zone.clone(),
            cluster: cluster.clone(),
            ..ports(runtime.clone())
        });
        let tenant = Tenant { name: "acme".into(), ..Tenant::default() };
        commit::create(&ports, tenant, Bytes::new()).await.unwrap();
        Self {
            service: Service::new(ports.clone()),
            ports,
            group,
            zone,
            runtime,
            cluster,
            delivery,
        }
    }

    /// Adds the member n2, and returns its runtime.
    async fn add_member(&self, keys: &[u8]) -> Arc<Runtime> {
        let runtime = Arc::new(Runtime::new(config(keys)));
        let ports = Ports { meta: self.group.clone(), ..ports(runtime.clone()) };
        let (near, far) = tokio::io::duplex(1 << 16);
        let incoming = tokio_stream::once(Ok::<_, std::io::Error>(far));
        let incoming = futures_util::StreamExt::chain(incoming, tokio_stream::pending());
        let server = crate::server(Service::new(Arc::new(ports)));
        tokio::spawn(Server::builder().add_service(server).serve_with_incoming(incoming));
        let mut near = Some(TokioIo::new(near));
        let connect = tower::service_fn(move |_| ready(near.take().ok_or("closed")));
        let channel = Endpoint::from_static("http://n2").connect_with_connector(connect).await;
        self.cluster.others.lock().push((NodeId(2), Ok(channel.unwrap())));
        runtime
    }

    async fn create(&self, selector: &str) -> Result<DkimKey, Status> {
        Ok(self.service.create(request(selector, "ed25519")).await?.into_inner().key.unwrap())
    }

    async fn import(&self, selector: &str, file: &[u8]) -> Result<DkimKeyReply, Status> {
        let request = ImportDkimKeyRequest {
            tenant: "acme".into(),
            domain: "a.example".into(),
            selector: selector.into(),
            private_key: file.to_vec().into(),
            password: "secret".into(),
        };
        Ok(self.service.import(Request::new(request)).await?.into_inner())
    }

    async fn verify(&self, key: &DkimKey) -> DkimKeyReply {
        let request = NameRequest { name: key.name.to_uppercase(), expected_version: None };
        self.service.verify(Request::new(request)).await.unwrap().into_inner()
    }

    fn publish(&self, selector: &str, answer: Result<&str, DnsError>) {
        let name = format!("{selector}._domainkey.a.example");
        self.zone.0.lock().0.insert(name, answer.map(str::to_owned));
    }

    fn stored(&self, key: &DkimKey) -> DkimKey {
        commit::find::<DkimKey>(&self.ports, &key.name).unwrap().value.clone()
    }

    /// The DNS record of the private key that is stored for `key`.
    fn opened(&self, key: &DkimKey) -> String {
        let entry = commit::find::<DkimKey>(&self.ports, &key.name).unwrap();
        let keys = self.runtime.config.lock().sealing.keys.clone();
        let der = keys.open(&entry.value.sealed_with, sealing::owner(key), &entry.secret);
        dkim::record(&Key::from_pkcs8(&der.unwrap()).unwrap())
    }

    /// Runs a step of the leader's task at `seconds` from now, and returns the number of lookups.
    async fn step(&self, pass: &mut Pass, seconds: u64) -> usize {
        let before = self.zone.0.lock().1;
        pass.step(&self.ports, Timestamp::now() + Duration::from_secs(seconds)).await;
        self.zone.0.lock().1 - before
    }

    /// Configures one key for each of these domains, with the selector `s`. Returns its record.
    fn configure(&self, domains: &[String]) -> String {
        let lines: Vec<_> = domains.iter().map(|it| format!("domain-key s,{it},/k\n")).collect();
        let mut config = Config::from_text(&lines.concat()).unwrap();
        let key = Key::generate(dkim::Algorithm::Ed25519Sha256, 256).unwrap();
        let record = dkim::record(&key);
        config.signing_keys.insert("/k".into(), Arc::new(key));
        *self.runtime.config.lock() = Arc::new(config);
        record
    }

    fn sign(&self, name: &str, record: &str) {
        self.delivery.used_keys.lock().push((name.to_owned(), record.to_owned()));
    }

    /// Runs a step of the watch at `now`, and returns the findings of the overview.
    async fn watch(&self, watch: &mut RecordWatch, now: Instant) -> String {
        watch.step(&self.ports, now).await;
        let findings = crate::external::findings(&self.ports);
        findings.into_iter().map(|finding| finding.text).collect()
    }

    async fn warnings(&self) -> String {
        status(&self.ports, Scope::Everywhere).await.sealing_warnings.join("\n")
    }
}

fn request(selector: &str, algorithm: &str) -> Request<CreateDkimKeyRequest> {
    let (tenant, domain) = ("acme".into(), "A.example".into());
    let (selector, algorithm) = (selector.into(), algorithm.into());
    Request::new(CreateDkimKeyRequest { tenant, domain, selector, algorithm, bits: 0 })
}

fn openssl(arguments: &str) -> Vec<u8> {
    let output = Command::new("openssl").args(arguments.split(' ')).output();
    output.expect("this test needs the program openssl").stdout
}

#[tokio::test]
async fn a_key_becomes_active_when_its_record_matches_and_stays_so() {
    let site = Site::new().await;
    let created = site.service.create(request("", "")).await.unwrap().into_inner();
    let key = created.key.unwrap();
    assert_eq!((key.state(), key.algorithm.as_str(), key.bits), (State::Pending, "rsa", 2048));
    assert_eq!(created.dns_problem, "there is no such record");
    assert_eq!(site.opened(&key), key.dns_record);
    assert_eq!(site.create(&key.selector).await.unwrap_err().code(), Code::AlreadyExists);
    for (answer, changed, state) in [
        (Ok("v=DKIM1; p=AAAA"), false, State::Pending),
        (Ok(key.dns_record.as_str()), true, State::Active),
        (Err(DnsError::Temporary("SERVFAIL".into())), false, State::Active),
        (Err(DnsError::NoSuchDomain), false, State::Active),
    ] {
        site.publish(&key.selector, answer);
        let reply = site.verify(&key).await;
        assert_eq!((reply.changed, reply.dns_problem.is_empty()), (changed, changed));
        assert_eq!(site.stored(&key).state(), state);
    }
}

#[tokio::test]
async fn a_rotation_switches_both_keys_in_one_command() {
    let (site, mut pass) = (Site::new().await, Pass::default());
    let old = site.create("old").await.unwrap();
    let early = site.service.rotate(request("", "")).await.unwrap_err();
    assert!(early.message().ends_with("a.example/old (tenant acme, pending)"), "{early}");
    site.publish("old", Ok(&old.dns_record));
    site.verify(&old).await;
    let new = site.service.rotate(request("new", "")).await.unwrap().into_inner().key.unwrap();
    assert_eq!((new.replaces.as_str(), new.algorithm.as_str()), ("old", "ed25519"));
    let again = site.service.rotate(request("", "")).await.unwrap_err();
    assert_eq!(again.code(), Code::FailedPrecondition);
    assert_eq!(site.step(&mut pass, 10).await, 1);
    assert_eq!(site.stored(&old).state(), State::Active);
    site.publish("new", Ok(&new.dns_record));
    site.step(&mut pass, 20).await;
    let (old, new) = (site.stored(&old), site.stored(&new));
    assert_eq!((old.state(), new.state()), (State::Retired, State::Active));
    assert_eq!(old.revision.unwrap().version, new.revision.unwrap().version);
    assert!(!site.verify(&old).await.changed, "a retired key stays retired");
    assert_eq!(site.step(&mut pass, 9000).await, 0);
}

#[tokio::test]
async fn a_key_of_the_configuration_is_named_where_it_takes_precedence() {
    let site = Site::new().await;
    let mut config = Config::from_text("domain-key f,a.example,/k\n").unwrap();
    config.sealing = site.runtime.config.lock().sealing.clone();
    *site.runtime.config.lock() = Arc::new(config);
    let without_tenant = || {
        let mut request = request("r", "ed25519");
        request.get_mut().tenant.clear();
        request
    };
    let refused = site.service.rotate(without_tenant()).await.unwrap_err();
    assert!(refused.message().contains("is in the configuration, at config:1:"), "{refused}");
    let created = site.service.create(without_tenant()).await.unwrap().into_inner();
    assert!(created.warning.starts_with("the key at config:1:"), "{created:?}");
    let of_tenant = site.service.create(request("t", "ed25519")).await.unwrap().into_inner();
    assert_eq!(of_tenant.warning, "");
}

#[tokio::test]
async fn lookups_of_pending_keys_are_bounded_and_back_off() {
    let (site, mut pass) = (Site::new().await, Pass::default());
    for n in 0..150 {
        let mut request = request("s", "ed25519");
        request.get_mut().domain = format!("d{n}.example");
        site.service.create(request).await.unwrap();
    }
    for (seconds, lookups) in
        [(1000, 100), (1000, 50), (1050, 0), (1150, 100), (90_000, 50), (90_000, 100), (90_000, 0)]
    {
        assert_eq!(site.step(&mut pass, seconds).await, lookups, "after {seconds} s");
    }
    assert_eq!(site.step(&mut pass, 93_000).await, 0);
    assert_eq!(site.step(&mut pass, 93_700).await, 100);
}

#[tokio::test]
async fn key_files_are_imported_in_any_usual_form() {
    let site = Site::new().await;
    let pem = String::from_utf8(openssl("genrsa -traditional 2048")).unwrap();
    let bare: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let utf16 = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files = [
        pem.replace('\n', "\r\n").into_bytes(),
        pem.replace('\n', "\\n").into_bytes(),
        utf16,
        base64::prelude::BASE64_STANDARD.decode(&bare).unwrap(),
        bare.into_bytes(),
        openssl("genrsa 1024"),
        openssl("genpkey -algorithm ed25519 -aes128 -pass pass:secret"),
    ];
    for (n, file) in files.iter().enumerate() {
        let key = site.import(&format!("s{n}"), file).await.unwrap().key.unwrap();
        assert_eq!(site.opened(&key), key.dns_record);
        site.publish(&format!("s{}", n + 1), Ok(&key.dns_record));
        assert_eq!(key.state() == State::Active, (1..=4).contains(&n), "{n}");
    }
    assert!(!site.import("s1", &files[0]).await.unwrap().changed);
    assert_eq!(site.import("s1", &files[5]).await.unwrap_err().code(), Code::AlreadyExists);
    for (file, expected) in [
        (b"hello".to_vec(), "no private key in this file"),
        (openssl("genrsa 768"), "DKIM needs at least 1024"),
        (vec![b'a'; 300_000], "at most 256 KiB"),
    ] {
        let error = site.import("bad", &file).await.unwrap_err();
        assert!(error.message().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_key_is_refused_unless_every_responding_member_could_open_it() {
    let site = Site::new().await;
    set_keys(&site.runtime, &[]);
    assert!(site.create("s").await.unwrap_err().message().contains("openssl rand -base64 32"));
    set_keys(&site.runtime, &[1]);
    let other = site.add_member(&[2]).await;
    assert!(site.create("s").await.unwrap_err().message().starts_with("n2 could not open"));
    assert!(site.warnings().await.starts_with("sealing-key-file differs"));
    set_keys(&other, &[1]);
    site.cluster.others.lock().push((NodeId(3), Err("down".into())));
    site.create("s").await.unwrap();
    assert_eq!(site.warnings().await, "");
    set_keys(&other, &[]);
    assert!(site.warnings().await.contains("cannot open 1 DKIM key(s)"));
}

#[tokio::test]
async fn keys_are_sealed_again_once_all_members_have_the_new_sealing_key() {
    let (site, mut pass) = (Site::new().await, Pass::default());
    let other = site.add_member(&[1]).await;
    let key = site.create("s").await.unwrap();
    set_keys(&site.runtime, &[2, 1]);
    site.step(&mut pass, 0).await;
    assert_eq!(site.stored(&key), key);
    set_keys(&other, &[2, 1]);
    assert!(site.warnings().await.contains("still needs the older sealing key"));
    site.step(&mut pass, 0).await;
    assert_eq!(site.warnings().await, "");
    set_keys(&site.runtime, &[2]);
    assert_eq!(site.opened(&key), key.dns_record);
}

#[tokio::test]
async fn importing_a_key_again_repairs_a_lost_sealing_key() {
    let (site, file) = (Site::new().await, openssl("genpkey -algorithm ed25519"));
    let key = site.import("s", &file).await.unwrap().key.unwrap();
    set_keys(&site.runtime, &[2]);
    assert!(site.import("s", &file).await.unwrap().changed);
    assert_eq!(site.opened(&key), key.dns_record);
}

#[tokio::test]
async fn dkim_check_lists_replicated_keys_with_the_signing_one_first() {
    let site = Site::new().await;
    let (pending, active) = (site.create("a").await.unwrap(), site.create("b").await.unwrap());
    site.publish("b", Ok(&active.dns_record));
    site.verify(&active).await;
    site.publish("a", Ok(&pending.dns_record));
    for tenant in ["", "acme"] {
        let (domain, vmta, tenant) = ("news.a.example".into(), String::new(), tenant.into());
        let request = proto::DkimKeysRequest { domain, vmta, tenant };
        let keys = crate::diagnose::dkim::keys(&site.ports, request).await.unwrap().keys;
        let shown: Vec<_> = keys.iter().map(|key| (key.file.as_str(), key.faults.len())).collect();
        let expected =
            [("replicated (tenant acme, active)", 0), ("replicated (tenant acme, pending)", 1)];
        assert_eq!(shown, expected);
    }
}

#[tokio::test]
async fn a_deleted_or_replaced_record_is_a_fault_and_a_failed_lookup_changes_nothing() {
    let (site, mut watch, mut now) = (Site::new().await, RecordWatch::default(), monotonic());
    let record = site.configure(&["a.example".to_owned()]);
    let failure = || Err(DnsError::Temporary("SERVFAIL".into()));
    for (answer, expected) in [
        (Ok(record.as_str()), ""),
        (failure(), ""),
        (Err(DnsError::NoSuchDomain), "has been deleted or changed: there is no such record"),
        (failure(), "there is no such record"),
        (Ok("v=DKIM1; k=ed25519; p=AAAA"), "the published key does not match"),
        (Ok(record.as_str()), ""),
    ] {
        site.publish("s", answer);
        now += Duration::from_secs(30);
        let said = site.watch(&mut watch, now).await;
        assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{said}");
    }
}

#[tokio::test]
async fn a_record_that_was_never_published_is_a_fault_once_its_named_key_signs() {
    let (site, mut watch, now) = (Site::new().await, RecordWatch::default(), monotonic());
    let record = site.configure(&["a.example".to_owned(), "*".to_owned()]);
    site.sign("customer.example/s", &record);
    site.sign("a.example/s", "the key of a message");
    assert_eq!(site.watch(&mut watch, now).await, "");
    assert_eq!(site.zone.0.lock().1, 2);
    site.sign("a.example/s", &record);
    let said = site.watch(&mut watch, now).await;
    assert!(said.starts_with("mail is signed, but the DKIM record s._domainkey.a."), "{said}");
    site.configure(&[]);
    assert_eq!(site.watch(&mut watch, now).await, "");
}

#[tokio::test]
async fn the_record_of_a_tenant_is_watched_while_its_key_signs() {
    let (site, mut watch, now) = (Site::new().await, RecordWatch::default(), monotonic());
    let key = site.create("s").await.unwrap();
    site.publish("s", Ok(&key.dns_record));
    site.verify(&key).await;
    site.publish("s", Err(DnsError::NoRecords));
    assert_eq!(site.watch(&mut watch, now).await, "");
    site.sign(&key.name, &key.dns_record);
    let said = site.watch(&mut watch, now).await;
    assert!(said.contains("s._domainkey.a.example of tenant acme has been deleted"), "{said}");
    assert!(said.contains("`mtactl dkim check a.example --tenant acme`"), "{said}");
    assert_eq!(site.stored(&key).state(), State::Active);
    assert_eq!(site.watch(&mut watch, now + Duration::from_secs(86_400)).await, "");
}

#[tokio::test]
async fn lookups_of_keys_in_use_are_bounded() {
    let (site, mut watch, now) = (Site::new().await, RecordWatch::default(), monotonic());
    site.configure(&Vec::from_iter((0..15).map(|n| format!("d{n}.example"))));
    for (seconds, total) in [(0, 10), (1, 15), (29, 15), (30, 25), (31, 30)] {
        site.watch(&mut watch, now + Duration::from_secs(seconds)).await;
        assert_eq!(site.zone.0.lock().1, total, "after {seconds} s");
    }
}

#[tokio::test]
async fn a_tenant_creates_a_limited_number_of_keys_for_the_domains_that_only_it_has() {
    let site = Site::new().await;
    for (name, domain) in [("beta", "*.b.example"), ("gamma", "shared.b.example")] {
        let sender_domains = vec![domain.to_owned()];
        let tenant = Tenant { name: name.into(), sender_domains, ..Tenant::default() };
        commit::create(&site.ports, tenant, Bytes::new()).await.unwrap();
    }
    let create = async |tenant: &str, domain: &str| {
        let mut asked = request("s", "ed25519");
        asked.get_mut().tenant = tenant.into();
        asked.get_mut().domain = domain.into();
        asked.extensions_mut().insert(FromTenant(tenant.into()));
        site.service.create(asked).await.err().map(|status| status.code())
    };
    for (tenant, domain, expected) in [
        ("beta", "X.b.example.", None),
        ("beta", "x.b.example", Some(Code::AlreadyExists)),
        ("beta", "b.example", Some(Code::PermissionDenied)),
        ("beta", "shared.b.example", Some(Code::PermissionDenied)),
        ("gamma", "y.b.example", Some(Code::PermissionDenied)),
        ("acme", "a.example", Some(Code::PermissionDenied)),
    ] {
        assert_eq!(create(tenant, domain).await, expected, "{tenant} {domain}");
    }
    for number in 1..self_service::KEYS_MAX {
        assert_eq!(create("beta", &format!("d{number}.b.example")).await, None);
    }
    assert_eq!(create("beta", "last.b.example").await, Some(Code::ResourceExhausted));
}
