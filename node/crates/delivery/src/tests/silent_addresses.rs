//! Tests for hosts with an address that never answers. A test that waited for the default
//! `connect-timeout` or `smtp-greeting-timeout` would fail.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use convoy_base::clock::monotonic;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::*;

const SILENT_V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);
const SILENT_V4: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 48, 1));
const SINK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Fills the backlog of a listener on the port of `sink`, so that the kernel drops further SYNs.
async fn silence(address: IpAddr, sink: &Sink) -> (TcpListener, TcpStream) {
    let address = SocketAddr::new(address, sink.address.port());
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.unwrap();
    socket.bind(address).unwrap();
    (socket.listen(0).unwrap(), TcpStream::connect(address).await.unwrap())
}

/// Gives `x.example` and `y.example` the MX hosts `mx0.example`, `mx1.example` and so on, each with
/// its preference and addresses.
fn zone(hosts: &[(u16, &[IpAddr])]) -> FakeResolver {
    let (mut table, mut records) = (FakeResolver::default(), Vec::new());
    for (number, (preference, addresses)) in hosts.iter().enumerate() {
        let host = format!("mx{number}.example");
        table.hosts.insert(host.clone(), addresses.to_vec());
        records.push(Mx { preference: *preference, host });
    }
    table.mx = ["x.example", "y.example"].map(|name| (name.to_owned(), Ok(records.clone()))).into();
    table
}

fn dual_stack() -> FakeResolver {
    zone(&[(10, &[SILENT_V6, SINK])])
}

/// Starts delivery with the `global` directives, and with `lines` for `x.example`.
fn start(sink: &Sink, table: FakeResolver, global: &str, lines: &str) -> Harness {
    let port = sink.address.port();
    let text = format!(
        "{global}\n<domain x.example>\n {lines}\n</domain>\n\
         <domain *>\n default-smtp-port {port}\n</domain>\n"
    );
    Harness::with_resolver(&text, table)
}

/// Sends a message, and checks that it is delivered without any recorded failure.
async fn deliver(site: &Harness, message: Message<'_>) {
    site.send(message).await;
    site.queue.inspect(|state| {
        assert!(state.outcomes().iter().all(|outcome| outcome.class == Class::Delivered));
        assert!(state.records.is_empty(), "{:?}", state.records);
    });
}

#[actix_rt::test]
async fn the_other_family_is_used_from_its_own_source_address_and_the_loser_has_not_failed() {
    let sink = Sink::start(Behaviour::default()).await;
    let _silent = silence(SILENT_V6, &sink).await;
    let vmta = "<virtual-mta v>\n smtp-source-host ::1 six.example\n\
                smtp-source-host 127.0.0.2 four.example\n</virtual-mta>";
    let site = start(&sink, dual_stack(), vmta, "");
    deliver(&site, Message { vmta: "v", ..Message::default() }).await;
    assert_eq!((sink.connections(), sink.messages()[0].helo.as_str()), (1, "four.example"));
    site.queue.inspect(|state| assert_eq!(state.rows()[0].dlv_source_ip, "127.0.0.2"));
    let activity = site.delivery.activity();
    assert!(activity.values().all(|queue| queue.last_error.is_none()), "{activity:?}");
}

/// The slow lookup makes the silent addresses come first.
#[actix_rt::test]
async fn a_host_that_resolves_late_joins_the_race_even_under_a_limit_of_one_connection() {
    let sink = Sink::start(Behaviour::default()).await;
    let _silent = (silence(SILENT_V6, &sink).await, silence(SILENT_V4, &sink).await);
    for (global, lines) in [
        ("total-max-smtp-out 1", "max-smtp-out 1"),
        ("mx-connection-limit *.example 1", "source-ip-max-smtp-out 127.0.0.0/8 1"),
        ("", "smtp-hosts mx0.example,mx1.example\n max-connect-rate 2/s"),
    ] {
        let mut table = zone(&[(10, &[SILENT_V6, SILENT_V4]), (10, &[SINK])]);
        table.delays.insert("mx1.example".to_owned(), Duration::from_millis(400));
        deliver(&start(&sink, table, global, lines), Message::default()).await;
    }
    assert_eq!((sink.connections(), sink.messages().len()), (3, 3));
}

#[actix_rt::test]
async fn a_queue_that_cannot_race_avoids_the_address_that_another_has_found_silent() {
    let sink = Sink::start(Behaviour::default()).await;
    let _silent = silence(SILENT_V6, &sink).await;
    let site = start(&sink, dual_stack(), "", "mx-connection-attempts 1");
    deliver(&site, to(&["u@y.example"])).await;
    deliver(&site, to(&["u@x.example"])).await;
}

#[actix_rt::test]
async fn an_address_that_accepts_and_never_greets_delays_only_the_first_queue() {
    let sink = Sink::start(Behaviour::default()).await;
    let _mute = TcpListener::bind((SILENT_V6, sink.address.port())).await.unwrap();
    let site = start(&sink, dual_stack(), "", "smtp-greeting-timeout 2s");
    deliver(&site, to(&["u@x.example"])).await;
    deliver(&site, to(&["u@y.example"])).await;
}

#[actix_rt::test]
async fn a_backup_host_is_used_only_after_the_timeout_of_the_preferred_one() {
    let sink = Sink::start(Behaviour::default()).await;
    let _silent = silence(SILENT_V4, &sink).await;
    let site = start(&sink, zone(&[(10, &[SILENT_V4]), (20, &[SINK])]), "", "connect-timeout 2s");
    let began = monotonic();
    deliver(&site, Message::default()).await;
    assert!(monotonic() - began >= Duration::from_secs(2));
}

#[actix_rt::test]
async fn a_preferred_host_that_was_silent_delays_mail_briefly_and_is_used_once_it_answers() {
    let backup = Sink::start(Behaviour::default()).await;
    let silent = silence(SILENT_V4, &backup).await;
    let mut table = zone(&[(10, &[SILENT_V4]), (20, &[SINK])]);
    table.mx.insert("z.example".to_owned(), table.mx["x.example"].clone());
    let site = start(&backup, table, "", "connect-timeout 1s");
    deliver(&site, Message::default()).await;
    deliver(&site, to(&["u@y.example"])).await;
    drop(silent);
    let primary = Sink::start_at((SILENT_V4, backup.address.port()).into(), Behaviour::default());
    let primary = primary.await;
    deliver(&site, to(&["u@z.example"])).await;
    assert_eq!((backup.messages().len(), primary.messages().len()), (2, 1));
}

#[actix_rt::test]
async fn a_refusal_by_the_winner_does_not_bounce_mail_that_the_loser_might_accept() {
    let sink = Sink::start(Behaviour { greeting: "554 5.3.2 no", ..Behaviour::default() }).await;
    let _silent = silence(SILENT_V6, &sink).await;
    let site = start(&sink, dual_stack(), "", "connect-timeout 1s\n bounce-upon-5xx-greeting yes");
    site.queue.submit(Message::default());
    let row = site.queue_row().await;
    assert!(row.dsn_status.starts_with("4.4.1"), "{row:?}");
    assert_eq!(sink.connections(), 1);
    site.queue.inspect(|state| assert!(state.reports.is_empty(), "{:?}", state.outcomes()));
}

#[actix_rt::test]
async fn a_rival_waits_for_the_connection_rate() {
    let sink = Sink::start(Behaviour::default()).await;
    let _silent = silence(SILENT_V6, &sink).await;
    let began = monotonic();
    let site = start(&sink, dual_stack(), "", "max-connect-rate 30/m");
    deliver(&site, Message::default()).await;
    assert!(monotonic() - began >= Duration::from_secs(2));
}

#[actix_rt::test]
async fn a_rival_waits_for_a_slot_at_its_host() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let sink =
        Sink::start(Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() }).await;
    let _silent = silence(SILENT_V6, &sink).await;
    let global =
        format!("ip-connection-limit 127.0.0.1/32 1\n{}", domain("busy.example", &sink, ""));
    let site = start(&sink, dual_stack(), &global, "");
    site.queue.submit(to(&["u@busy.example"]));
    while sink.arrivals() == 0 {
        sink.arrived.notified().await;
    }
    site.queue.submit(Message::default());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(sink.connections(), 1);
    gate.add_permits(2);
    site.queue.until_empty().await;
    assert_eq!(sink.messages().len(), 2);
}
