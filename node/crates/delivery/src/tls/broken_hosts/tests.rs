use super::*;

fn host(address: &str, at: u64, until: u64) -> BrokenHost {
    BrokenHost {
        host: address.parse().unwrap(),
        verifies: false,
        until: Timestamp(until),
        name: "mx.example.com".to_owned(),
        reason: "timed out".to_owned(),
        at: Timestamp(at),
    }
}

fn cluster(hosts: &[BrokenHost]) -> Cluster {
    let broken_tls = hosts.iter().map(|host| (key(host), host.clone())).collect();
    Cluster { broken_tls, ..Cluster::default() }
}

#[test]
fn local_and_cluster_entries_both_apply_immediately() {
    let mut memory = LocalHosts::default();
    let others = cluster(&[host("192.0.2.2:25", 50, 900)]);
    let now = Timestamp(100);
    assert!(memory.remember(host("192.0.2.1:25", 100, 900), &others, now));
    assert!(
        !memory.remember(host("192.0.2.1:25", 100, 900), &others, now),
        "already listed locally"
    );
    assert!(
        !memory.remember(host("192.0.2.2:25", 100, 900), &others, now),
        "already in the cluster state"
    );
    assert!(!memory.remember(host("192.0.2.3:25", 100, 100), &others, now), "already expired");
    for (address, verifies, now, known) in [
        ("192.0.2.1:25", false, 100, true),
        ("192.0.2.2:25", false, 100, true),
        ("192.0.2.3:25", false, 100, false),
        ("192.0.2.1:25", true, 100, false),
        ("192.0.2.1:26", false, 100, false),
        ("192.0.2.1:25", false, 900, false),
        ("192.0.2.2:25", false, 900, false),
    ] {
        let key = (address.parse().unwrap(), verifies);
        let found = memory.known(&others, key, Timestamp(now)).is_some();
        assert_eq!(found, known, "{address} at {now}");
    }
}

#[test]
fn only_separate_failures_in_a_row_make_a_host_count_as_broken() {
    let (hosts, host) = (BrokenHosts::default(), "192.0.2.1:25".parse().unwrap());
    let together = monotonic() - Duration::from_millis(1);
    assert!((0..20).all(|_| !hosts.failed(host, together)));
    assert!(!hosts.failed(host, monotonic()) && hosts.failed(host, monotonic()));
    hosts.succeeded(host);
    assert!(!hosts.failed(host, monotonic()));
}

#[test]
fn proposals_are_bounded_and_nothing_is_proposed_twice() {
    let mut memory = LocalHosts::default();
    let none = Cluster::default();
    for port in 1..=100 {
        let address = format!("192.0.2.1:{port}");
        memory.remember(host(&address, 1, 900), &none, Timestamp(1));
    }
    let first = memory.batch(Timestamp(2));
    assert_eq!(first.len(), BATCH);
    memory.requeue(&first);
    assert_eq!(memory.batch(Timestamp(2)), first, "a failed batch is proposed again");
    let second = memory.batch(Timestamp(2));
    assert_eq!(second.len(), 100 - BATCH);
    assert!(memory.batch(Timestamp(2)).is_empty());
    memory.drop_replicated(&cluster(&first));
    assert_eq!(memory.own.len(), 100 - BATCH, "entries in the cluster state are dropped locally");
    assert!(memory.batch(Timestamp(900)).is_empty());
    assert!(memory.own.is_empty(), "the entries have expired");
}

#[test]
fn the_number_of_local_entries_is_bounded() {
    let mut memory = LocalHosts::default();
    let none = Cluster::default();
    for n in 0..=LOCAL_MAX {
        let address = format!("192.0.{}.{}:25", n / 256, n % 256);
        let kept = memory.remember(host(&address, 1, 900), &none, Timestamp(1));
        assert_eq!(kept, n < LOCAL_MAX);
    }
    assert!(memory.remember(host("198.51.100.1:25", 900, 950), &none, Timestamp(900)));
    assert_eq!(memory.own.len(), 1);
}

#[test]
fn a_reload_makes_this_node_ignore_earlier_failures() {
    let mut memory = LocalHosts::default();
    let others = cluster(&[host("192.0.2.2:25", 50, 900)]);
    memory.ignored_before = Timestamp(60);
    let key = ("192.0.2.2:25".parse().unwrap(), false);
    assert!(memory.known(&others, key, Timestamp(100)).is_none());
    // A new failure is recorded and supersedes the entry in the cluster state.
    assert!(memory.remember(host("192.0.2.2:25", 100, 950), &others, Timestamp(100)));
    memory.drop_replicated(&others);
    assert_eq!(memory.own.len(), 1, "the cluster state has only the older failure");
    memory.drop_replicated(&cluster(&[host("192.0.2.2:25", 100, 950)]));
    assert!(memory.own.is_empty());
}

#[test]
fn tls_is_tried_again_with_a_host_that_refuses_plaintext() {
    let (here, there) = ("192.0.2.1:25", "192.0.2.2:25");
    let (mut memory, others) = (LocalHosts::default(), cluster(&[host(there, 100, 900)]));
    assert!(memory.remember(host(here, 100, 900), &others, Timestamp(100)));
    for address in [here, there] {
        let key = (address.parse().unwrap(), false);
        assert!(memory.known(&others, key, Timestamp(100)).is_some(), "{address}");
        memory.refuses_plaintext(key.0, Timestamp(100));
        assert!(memory.known(&others, key, Timestamp(100)).is_none(), "{address}");
    }
    assert!(memory.batch(Timestamp(100)).is_empty(), "the entry is no longer proposed");
    assert!(
        memory.remember(host(there, 200, 900), &others, Timestamp(200)),
        "a later failure is recorded"
    );
}

#[test]
fn hosts_are_forgotten_by_name_address_or_all() {
    for (word, left) in [
        ("mx.example.com", 0),
        ("MX.Example.Com.", 0),
        ("192.0.2.1", 1),
        ("192.0.2.1:25", 1),
        ("2001:db8::1", 1),
        ("[2001:db8::1]", 1),
        ("*", 0),
        ("example.com", 2),
    ] {
        let mut memory = LocalHosts::default();
        for address in ["192.0.2.1:25", "[2001:db8::1]:25"] {
            memory.remember(host(address, 1, 900), &Cluster::default(), Timestamp(1));
        }
        assert_eq!(memory.forget(word), 2 - left, "{word}");
        assert_eq!(memory.own.len() as u64, left, "{word}");
    }
}
