//! Tests of listeners and connections whose local address comes and goes.

use std::net::IpAddr;

use convoy_state::floating::{Direction, FloatingAddresses};
use convoy_state::local_address::{LocalAddress, Losses};
use tokio::io::AsyncReadExt as _;

use super::*;

const MOVING: [u8; 4] = [127, 0, 0, 2];

/// A node whose first listener is on an address that stays, and its second on `MOVING`.
struct Node {
    fixture: Fixture,
    floating: Arc<FloatingAddresses>,
    losses: Arc<Mutex<Losses<IpAddr>>>,
}

impl Node {
    fn start() -> Self {
        let fixture = Fixture::start(&format!("{LISTENER}smtp-listener 127.0.0.2:0\n"));
        let node = Self { fixture, floating: Arc::default(), losses: Arc::default() };
        let (floating, losses) = (Arc::clone(&node.floating), Arc::clone(&node.losses));
        node.fixture.ingress.track_addresses(Arc::new(move |address| LocalAddress {
            usage: floating.enter(address, Direction::Inbound),
            loss: losses.lock().add(address),
        }));
        node
    }

    async fn client_of_moving(&self) -> Client<TcpStream> {
        let mut client = self.fixture.connect(1).await;
        client.expect("220").await;
        client.command("EHLO client.example", "250").await;
        client
    }
}

#[test]
fn clients_of_a_leaving_address_finish_their_transaction_and_get_421() {
    system(async {
        let node = Node::start();
        let (mut idle, mut busy) = (node.client_of_moving().await, node.client_of_moving().await);
        let mut bystander = node.fixture.greeted().await;
        busy.command("MAIL FROM:<a@client.example>", "250").await;
        assert_eq!(node.floating.connections(MOVING.into(), Direction::Inbound), 2);
        node.floating.set_leaving(MOVING.into(), Direction::Inbound, true);
        idle.expect("421").await;
        busy.command("RCPT TO:<b@x.example>", "250").await;
        busy.command("DATA", "354").await;
        busy.command("Subject: x\r\n\r\ntext\r\n.", "250").await;
        busy.expect("421").await;
        assert_eq!(node.fixture.store.count(), 1);
        bystander.command("NOOP", "250").await;
    });
}

#[test]
fn a_connection_closes_when_its_address_disappears() {
    system(async {
        let node = Node::start();
        let (mut lost, mut bystander) =
            (node.client_of_moving().await, node.fixture.greeted().await);
        lost.command("MAIL FROM:<a@client.example>", "250").await;
        node.losses.lock().signal(|address| (*address == IpAddr::from(MOVING)).then(String::new));
        assert_eq!(lost.0.read(&mut [0; 10]).await.unwrap(), 0);
        bystander.command("NOOP", "250").await;
    });
}

#[test]
fn only_an_address_that_may_float_can_be_bound_before_it_is_here() {
    let clustered = "cluster-listener 127.0.0.1:2526\n";
    for (lines, address, has_shared_config, is_bound) in [
        ("floating-address 192.0.2.7\n", "192.0.2.7:0", true, true),
        ("floating-address 2001:db8::7\n", "[2001:db8::7]:0", true, true),
        ("floating-address 192.0.2.7\n", "192.0.2.8:0", false, false),
        (clustered, "192.0.2.7:0", false, true),
        (clustered, "192.0.2.7:0", true, false),
    ] {
        let config = parse(lines);
        let bound = listener::bind_floating(address.parse().unwrap(), &config, has_shared_config);
        assert_eq!(bound.is_ok(), is_bound, "{lines} {address}: {bound:?}");
    }
}
