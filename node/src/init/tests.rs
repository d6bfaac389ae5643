//! Tests of the configuration and the DNS records that `mtad init` writes.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use clap::Parser;
use convoy_cluster::membership::token::JoinToken;

use super::*;
use crate::runtime::config::check;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: InitOptions,
}

fn options(out: &Path, more: &str) -> InitOptions {
    let words = format!("init --host-name mx1.example.com {more} --out");
    let words = words.split_whitespace().map(OsStr::new).chain([out.as_os_str()]);
    Command::try_parse_from(words).unwrap().options
}

/// A member that has a sealing key, and listeners on all addresses and on a floating one.
fn member(_: &str, _: &JoinToken) -> Result<convoy_proto::join::PreviewReply> {
    Ok(convoy_proto::join::PreviewReply {
        sealing_key: "1".repeat(64).into(),
        listeners: Some("smtp-listener 0/0:2600\nsmtp-listener 192.0.2.9:26 tls=yes\n".into()),
        floating_addresses: vec!["192.0.2.9".into()],
        ..Default::default()
    })
}

fn initialize(options: &InitOptions) -> Result<String> {
    super::initialize(options, member)
}

fn first(out: &Path) -> InitOptions {
    options(out, "--domain example.com")
}

fn joining(out: &Path, expires_at: Timestamp) -> InitOptions {
    let token = JoinToken::generate([7; 32], expires_at).text();
    options(out, &format!("--join mx0.example.com --token {token}"))
}

fn node(out: &str) -> NewNode {
    let ports = Ports::new(&first(Path::new(out)), true).unwrap();
    let layout = Layout::new(Path::new(out)).unwrap();
    let web = WebPorts::new(&first(Path::new(out)), ports, |_| true).unwrap();
    NewNode { host_name: "mx1.example.com".to_owned(), address: None, ports, web, layout }
}

#[track_caller]
fn load_without_diagnostics(directory: &Path) -> Config {
    let checked = check::read(&directory.join(CONFIG_FILE), None);
    assert!(checked.diagnostics.is_empty(), "{:#?}", checked.diagnostics);
    checked.config.unwrap()
}

#[test]
fn both_kinds_of_configuration_load_without_warnings_from_any_directory() {
    let place = tempfile::tempdir().unwrap();
    let odd = place.path().join(r#"a  b, "c" 'd' \e\ [*] $f <ü>"#);
    initialize(&first(&odd)).unwrap();
    let config = load_without_diagnostics(&odd);
    assert_eq!(config.server.admin_socket, odd.join("mtad.sock"));
    assert_eq!(config.signing_keys("news.example.com", "{default}")[0].key.bits(), 2048);
    assert!(config.learning.defaults.hard_bounces && config.circuit_breakers[0].pauses);
    assert_eq!(config.origin_domain(), "example.com");

    let second = odd.join("../second ");
    initialize(&joining(&second, Timestamp(u64::from(u32::MAX) * 1000))).unwrap();
    let config = load_without_diagnostics(&second);
    let token_file = config.server.cluster_join.unwrap().token_file;
    assert!(config.is_part && token_file.exists() && !token_file.starts_with(&odd));
}

#[test]
fn the_commented_bounce_processor_works_as_described() {
    let place = tempfile::tempdir().unwrap();
    initialize(&options(place.path(), "--domain example.com --smtp-port 26")).unwrap();
    let path = place.path().join(CONFIG_FILE);
    let text = fs::read_to_string(&path).unwrap().replace("\n#<", "\n<");
    let text = text.replace("\n#    ", "\n    ").replace(":26\n", ":26 source=inbound\n");
    fs::write(&path, text).unwrap();
    let config = load_without_diagnostics(place.path());
    assert!(config.relay_allowed("news", "bounces.example.com"));
    assert!(!config.relay_allowed("news", "example.com"));
}

#[test]
fn each_subject_of_the_shared_settings_follows_one_empty_line() {
    let place = tempfile::tempdir().unwrap();
    initialize(&first(place.path())).unwrap();
    let text = fs::read_to_string(place.path().join(CONFIG_FILE)).unwrap();
    let starts = ["All clients", "Sign mail", "Send no more", "CSV files in", "To get a"]
        .map(|words| text.find(&format!("\n\n# {words}")).expect(words));
    assert!(starts.is_sorted() && !text.contains("\n\n\n"), "{text}");
}

#[test]
fn a_refusal_writes_nothing() {
    let place = tempfile::tempdir().unwrap();
    let below = |name: &str| place.path().join(name);
    for (options, reason) in [
        (first(&below("a#b")), "without #"),
        (first(&below("a\nspool b")), "control characters"),
        (first(&below("a\u{200b}b")), "cannot hold"),
        (first(&below(&"a".repeat(100))), "too long for a Unix socket"),
        (options(&below("a"), "--domain example.com --tls-port 2526"), "use port 2526"),
        (options(&below("a"), "--domain example.com --metrics-port 2526"), "use port 2526"),
        (options(&below("a"), "--join mx0.example.com --token cj1-abc"), "damaged"),
        (joining(&below("a"), Timestamp(1)), "expired"),
    ] {
        let error = format!("{:#}", initialize(&options).unwrap_err());
        assert!(error.contains(reason), "{error}");
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0, "{error}");
    }
}

#[test]
fn a_node_that_joins_gets_the_listeners_and_the_sealing_key_and_keeps_its_own_key() {
    let place = tempfile::tempdir().unwrap();
    fs::write(place.path().join("sealing.key"), "2".repeat(64)).unwrap();
    let report = initialize(&joining(place.path(), Timestamp(u64::MAX))).unwrap();
    assert!(report.contains("SMTP on 0.0.0.0:2600, 192.0.2.9:26 (TLS)."), "{report}");
    let keys = fs::read_to_string(place.path().join("sealing.key")).unwrap();
    assert_eq!(keys, format!("{}\n{}", "1".repeat(64), "2".repeat(64)));
}

#[test]
fn each_servers_files_are_read_from_its_copy_and_a_disagreement_writes_nothing() {
    let place = tempfile::tempdir().unwrap();
    let write = |n: u8, limit: u8| {
        let directory = place.path().join(format!("mx{n}"));
        fs::create_dir_all(directory.join("d")).unwrap();
        let own = format!("<virtual-mta v{n}>\ndomain-key s,*,/etc/pmta/key\n</virtual-mta>\n");
        let main = format!("include /etc/pmta/d/*\n<domain *>\nmax-smtp-out {limit}\n</domain>\n");
        for (name, text) in [("config", main), ("d/own", own), ("key", format!("key {n}"))] {
            fs::write(directory.join(name), text).unwrap();
        }
        directory.join("config").display().to_string()
    };
    let out = place.path().join("out");
    let run =
        |limit| initialize(&options(&out, &format!("--from {} {}", write(1, 5), write(2, limit))));
    assert!(run(6).is_err() && !out.exists());
    assert!(run(5).unwrap().contains("--host-name HOST"));
    let config = convoy_config::load(&out.join(CONFIG_FILE), &convoy_config::SystemFiles).config;
    let config = config.unwrap();
    let key = |vmta| fs::read_to_string(&config.domain_keys.of(vmta).next().unwrap().file.path);
    assert_eq!([key("v1").unwrap(), key("v2").unwrap()], ["key 1", "key 2"]);
    assert!(out.join("nodes/server2.conf").exists());
}

#[test]
fn the_paths_of_the_service_are_those_of_the_unit_and_the_package() {
    let unit = include_str!("../../../deploy/systemd/mtad.service");
    let node = node("/etc/convoy/");
    assert!(unit.contains(&format!("--config {}\n", node.layout.file(CONFIG_FILE).display())));
    let Layout { spool, logs, .. } = &node.layout;
    assert!(unit.contains(&format!("ReadWritePaths={} {} ", spool.display(), logs.display())));
    let packaged = Config::from_text(directory::PACKAGED).unwrap().server;
    assert_eq!((spool, &node.layout.socket), (&packaged.spool, &packaged.admin_socket));
}

#[test]
fn a_node_without_privileges_gets_ports_that_it_can_bind() {
    let ports = Ports::new(&first(Path::new("x")), false).unwrap();
    assert_eq!(ports, Ports { smtp: 2525, submission: 2587, tls: 2465, cluster: 2526 });
}

#[test]
fn the_console_and_the_metrics_get_free_ports_that_differ_between_nodes() {
    for (more, busy, expected) in [
        ("", 0, "8080 127.0.0.1:8081"),
        ("", 8080, "8081 127.0.0.1:8082"),
        ("--tls-port 8081", 0, "8080 127.0.0.1:8082"),
        ("--metrics-port 8080", 0, "8081 127.0.0.1:8080"),
        ("--cluster-port 2527", 0, "8082 127.0.0.1:8083"),
        ("--listen-address 127.0.0.2", 0, "8082 127.0.0.2:8083"),
        ("--listen-address 192.0.2.1 --console-port 80", 80, "80 127.0.0.1:8081"),
    ] {
        let options = options(Path::new("x"), &format!("--domain example.com {more}"));
        let ports = Ports::new(&options, true).unwrap();
        let web = WebPorts::new(&options, ports, |address| address.port() != busy).unwrap();
        assert_eq!(format!("{} {}", web.console, web.metrics), expected, "{more}");
    }
}

#[test]
fn an_address_record_is_filled_in_only_if_there_is_one_candidate() {
    let (node, role) =
        (node("/x"), Role::new(&joining(Path::new("x"), Timestamp(u64::MAX)), member));
    let role = role.unwrap();
    let records = |addresses: &str| -> Vec<String> {
        let addresses: Vec<_> = addresses.split(' ').map(|text| text.parse().unwrap()).collect();
        let zone = dns_records::zone(&node, &role, &addresses);
        let lines = zone.lines().filter(|line| line.contains(" IN A"));
        lines.map(|line| line.replace("mx1.example.com. IN ", "")).collect()
    };
    assert_eq!(records("127.0.0.1 10.0.0.1 192.0.2.1 ::1 fe80::1"), ["A 192.0.2.1"]);
    assert_eq!(records("100.64.0.1 10.0.0.1 2001:db8::1"), [";A ADDRESS", "AAAA 2001:db8::1"]);
    assert_eq!(records("127.0.0.1 10.0.0.1"), ["A 10.0.0.1"]);
    assert_eq!(records("192.0.2.1 192.0.2.2"), [";A ADDRESS"]);
}

#[test]
fn a_host_that_is_named_like_the_domain_gets_one_spf_record() {
    let role = Role::new(&options(Path::new("x"), "--domain mx1.example.com"), member).unwrap();
    assert_eq!(dns_records::zone(&node("/x"), &role, &[]).matches("v=spf1").count(), 1);
}
