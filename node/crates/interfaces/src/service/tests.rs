//! The service and its client over a real socket, in front of a control that only records.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use convoy_base::clock::{self, Instant};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::client::Client;
use super::server::Server;
use super::*;
use crate::{ADDRESSES_MAX, Access, AddressControl, Conflict, Failure, Failures, Mac};

#[derive(Debug, Default)]
struct Recorder {
    addresses: Mutex<Vec<IpAddr>>,
    deadline: Mutex<Option<Instant>>,
}

impl AddressControl for Recorder {
    fn access(&self) -> Result<Access, Failure> {
        Ok(Access::Direct)
    }

    fn hold(&self, placements: &[Placement], deadline: Instant) -> Failures {
        self.addresses.lock().extend(placements.iter().map(|placement| placement.address));
        *self.deadline.lock() = Some(deadline);
        Failures::new()
    }

    fn remove(&self, addresses: &[IpAddr]) -> Failures {
        self.addresses.lock().extend(addresses);
        addresses.iter().map(|address| (*address, Failure::Static)).collect()
    }

    fn probe_conflicts(&self, placements: &[Placement]) -> Result<Vec<Conflict>, Failure> {
        Ok(placements.iter().map(|it| Conflict { address: it.address, mac: Mac([2; 6]) }).collect())
    }
}

struct Setup {
    socket: PathBuf,
    recorder: Arc<Recorder>,
    client: Client,
    _directory: TempDir,
}

impl Setup {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let socket = directory.path().join("socket");
        let client = Client::new(&socket, "mtad lacks CAP_NET_ADMIN".to_owned());
        Self { socket, recorder: Arc::default(), client, _directory: directory }
    }

    fn bind(&self, networks: &[&str]) -> io::Result<Server> {
        let networks = networks.iter().map(|text| text.parse().unwrap()).collect();
        Server::bind(&self.socket, networks, self.recorder.clone())
    }
}

/// Serves the one connection that `call` makes.
fn served<T>(server: &Server, call: impl FnOnce() -> T) -> (T, io::Result<()>) {
    thread::scope(|scope| {
        let serving = scope.spawn(|| server.serve_one());
        (call(), serving.join().unwrap())
    })
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn place(text: &str) -> Placement {
    Placement { address: ip(text), link: 2 }
}

fn later() -> Instant {
    clock::monotonic() + Duration::from_secs(60)
}

#[test]
fn only_addresses_in_the_networks_reach_the_kernel() {
    let setup = Setup::new();
    let server = setup.bind(&["192.0.2.8/29", "::/0"]).unwrap();
    let allowed = ["192.0.2.9", "2001:db8::9"];
    let refused = ["192.0.2.1", "::1", "::", "ff02::1", "::ffff:192.0.2.1"];
    let all: Vec<_> = allowed.iter().chain(&refused).map(|text| place(text)).collect();
    let mut expected: Failures = refused.map(|text| (ip(text), Failure::NotAllowed)).into();
    assert_eq!(served(&server, || setup.client.hold(&all, later())).0, expected);

    let addresses: Vec<_> = all.iter().map(|placement| placement.address).collect();
    expected.extend(allowed.map(|text| (ip(text), Failure::Static)));
    assert_eq!(served(&server, || setup.client.remove(&addresses)).0, expected);
    assert_eq!(*setup.recorder.addresses.lock(), [allowed.map(ip), allowed.map(ip)].concat());

    let probe = |placements| served(&server, || setup.client.probe_conflicts(placements)).0;
    assert_eq!(probe(&all), Err(Failure::NotAllowed));
    assert_eq!(probe(&all[..1]), Ok(vec![Conflict { address: addresses[0], mac: Mac([2; 6]) }]));
}

#[test]
fn a_delay_on_either_side_does_not_extend_the_deadline() {
    let (setup, pause) = (Setup::new(), Duration::from_millis(100));
    let server = setup.bind(&["192.0.2.0/24"]).unwrap();
    let deadline = later();
    thread::scope(|scope| {
        scope.spawn(|| setup.client.hold(&[place("192.0.2.9")], deadline));
        thread::sleep(pause);
        server.serve_one().unwrap();
    });
    let used = setup.recorder.deadline.lock().unwrap();
    assert!(used <= deadline && used > deadline - Duration::from_secs(30));

    let (greeted, result) = served(&server, || {
        let stream = UnixStream::connect(&setup.socket).unwrap();
        read_line::<Greeting>(&stream).unwrap();
        let greeted = clock::monotonic();
        thread::sleep(pause);
        write_line(&stream, &Request::Hold { placements: Vec::new(), within_ms: 10 }).unwrap();
        read_line::<Result<Failures, Failure>>(&stream).unwrap();
        greeted
    });
    result.unwrap();
    assert!(setup.recorder.deadline.lock().unwrap() <= greeted + Duration::from_millis(10));
}

#[test]
fn bad_requests_change_nothing_and_the_largest_good_one_is_served() {
    let setup = Setup::new();
    let server = setup.bind(&["::/0"]).unwrap();
    let long = " ".repeat(LINE_BYTES_MAX as usize) + "{\"remove\":{\"addresses\":[\"fd00::1\"]}}\n";
    let lifetime = "{\"hold\":{\"placements\":[],\"within_ms\":1,\"lifetime\":99}}\n";
    for request in ["hold\n", "{\"remove\":{\"addresses\":[\"fd00::1\"]}}", lifetime, &long] {
        let ((), result) = served(&server, || {
            let mut stream = UnixStream::connect(&setup.socket).unwrap();
            read_line::<Greeting>(&stream).unwrap();
            let _ = stream.write_all(request.as_bytes());
        });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
    let longest = Placement { link: u32::MAX, ..place("fdff:ffff:ffff:ffff:ffff:ffff:ffff:ffff") };
    let hold = |count| served(&server, || setup.client.hold(&vec![longest; count], later())).0;
    assert!(hold(ADDRESSES_MAX + 1)[&longest.address].to_string().contains("at most 4096"));
    assert!(setup.recorder.addresses.lock().is_empty());
    assert_eq!(hold(ADDRESSES_MAX), Failures::new());
}

#[test]
fn the_client_explains_a_missing_service_and_finds_a_restarted_one() {
    let setup = Setup::new();
    for network in ["192.0.2.0/24", "2001:db8::/64"] {
        let text = setup.client.access().unwrap_err().to_string();
        assert!(text.starts_with("mtad lacks CAP_NET_ADMIN, and the address service at /"));
        assert!(text.contains("systemctl enable --now mtad-addresses"), "{text}");

        let server = setup.bind(&[network]).unwrap();
        assert_eq!(fs::metadata(&setup.socket).unwrap().permissions().mode() & 0o777, 0o660);
        let (access, result) = served(&server, || setup.client.access());
        assert_eq!(access, Ok(Access::Service(vec![network.parse().unwrap()])));
        result.unwrap();
        assert_eq!(setup.bind(&[]).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}

#[test]
fn a_file_in_the_place_of_the_socket_is_kept() {
    let setup = Setup::new();
    fs::write(&setup.socket, "data").unwrap();
    assert!(setup.bind(&[]).is_err());
    assert_eq!(fs::read(&setup.socket).unwrap(), b"data");
}

#[test]
fn a_file_is_trusted_only_if_nobody_else_can_change_the_way_to_it() {
    let directory = TempDir::new_in("/tmp").unwrap();
    let path = |name: &str| directory.path().join(name);
    let set_mode = |name: &str, mode| fs::set_permissions(path(name), Permissions::from_mode(mode));
    set_mode("", 0o700).unwrap();
    for (name, mode) in [("safe", 0o750), ("open", 0o770), ("sticky", 0o1777)] {
        fs::create_dir(path(name)).unwrap();
        fs::write(path(name).join("config"), "").unwrap();
        set_mode(&format!("{name}/config"), 0o640).unwrap();
        set_mode(name, mode).unwrap();
    }
    fs::write(path("safe/writable"), "").unwrap();
    set_mode("safe/writable", 0o660).unwrap();
    symlink("../safe/config", path("open/link")).unwrap();
    symlink("../open/link", path("safe/through-open")).unwrap();
    symlink("safe", path("link")).unwrap();
    symlink("loop", path("loop")).unwrap();
    let owner = rustix::process::geteuid().as_raw();
    for (name, problem) in [
        ("safe/config", None),
        ("sticky/config", None),
        ("link/config", None),
        ("safe/writable", Some("writable can be changed")),
        ("open/config", Some("open can be changed")),
        ("open/link", Some("open can be changed")),
        ("safe/through-open", Some("open can be changed")),
        ("loop", Some("symbolic links")),
    ] {
        match (trust::check(&path(name), owner, &mut 0), problem) {
            (Ok(()), None) => {}
            (Err(error), Some(part)) if error.to_string().contains(part) => {}
            (result, _) => panic!("{name}: {result:?}"),
        }
    }
    if owner == 0 {
        std::os::unix::fs::chown(path("safe/config"), Some(1), None).unwrap();
    }
    assert!(check_only_root_can_change(&path("safe/config")).is_err());
}
