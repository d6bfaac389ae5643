use std::pin::pin;
use std::time::Duration;

use convoy_message::Class;
use convoy_state::model::Switches;
use futures_util::FutureExt as _;

use super::*;
use crate::testing::{Behaviour, GROUP, Message, Sink};
use crate::tests::{Site, to};

const MIB: u64 = 1 << 20;

const fn at(index: u64) -> Locator {
    Locator { group: GROUP, index, slot: 0 }
}

fn text(mib: u64) -> Option<Bytes> {
    usize::try_from(mib * MIB).ok().map(|length| vec![b'x'; length].into())
}

#[test]
fn a_domain_has_half_of_the_room_until_the_last_piece_is_gone() {
    let bodies = Bodies::new(4 * MIB);
    let first = bodies.at_once(at(1), "a", text(2)).unwrap();
    assert!(bodies.at_once(at(2), "a", text(1)).is_none());
    let _other = bodies.at_once(at(3), "b", text(2)).unwrap();
    let piece = first.slice(..1);
    drop(first);
    assert!(bodies.at_once(at(4), "c", text(1)).is_none());
    drop(piece);
    assert!(bodies.at_once(at(2), "a", text(1)).is_some());
}

#[test]
fn sessions_have_the_same_bytes_of_a_message() {
    let bodies = Bodies::new(2 * MIB);
    let first = bodies.at_once(at(1), "a", text(1)).unwrap();
    let second = bodies.at_once(at(1), "b", None).unwrap();
    let third = bodies.in_turn(at(1), "a", MIB, async || None).now_or_never().flatten().unwrap();
    assert_eq!([second.as_ptr(), third.as_ptr()], [first.as_ptr(); 2]);
    drop((first, second, third));
    assert!(bodies.at_once(at(1), "b", None).is_none());
}

#[test]
fn room_goes_to_who_asked_first_however_long_the_message() {
    let bodies = Bodies::new(4 * MIB);
    let first = bodies.at_once(at(1), "a", text(1)).unwrap();
    let mut long = pin!(bodies.in_turn(at(2), "a", 9 * MIB, async || text(9)));
    assert!(long.as_mut().now_or_never().is_none());
    assert!(bodies.at_once(at(3), "a", text(1)).is_none());
    drop(first);
    assert_eq!(long.now_or_never(), Some(text(9)));
}

#[test]
fn a_message_that_is_gone_leaves_nothing() {
    let bodies = Bodies::new(2 * MIB);
    for index in 0..1000 {
        let read = bodies.in_turn(at(index), "a", MIB, async || None);
        assert_eq!(read.now_or_never(), Some(None));
    }
    assert!(bodies.messages.0.lock().len() < 10);
}

/// With room for one long message of a domain.
fn site(sink: &Sink, rest: &str) -> Site {
    let port = sink.address.port();
    let domain = format!("<domain *>\n smtp-hosts [127.0.0.1]:{port}\n{rest}\n</domain>\n");
    Site::start(&format!("max-bytes-in-delivery 500k\n{domain}"))
}

async fn until(is_so: impl Fn() -> bool) {
    let looks = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), looks).await.expect("it comes to be so");
}

fn long() -> String {
    format!("Subject: x\r\n\r\n{}", format!("{}\r\n", "x".repeat(98)).repeat(2000))
}

#[actix_rt::test]
async fn long_messages_of_a_slow_receiver_wait_while_other_mail_goes() {
    let gate = Arc::new(Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let (sink, long) = (Sink::start(behaviour).await, long());
    let site = site(&sink, "");
    for _ in 0..3 {
        site.queue.submit(Message { body: &long, ..to(&["long@slow.example"]) });
    }
    site.queue.submit(to(&["short@slow.example"]));
    site.queue.submit(Message { body: &long, ..to(&["long@other.example"]) });
    // Every message has a session that has looked at it, so all that may go are on their way.
    until(|| sink.arrivals() >= 3 && *site.queue.loads.lock() >= 5).await;
    assert_eq!(*site.queue.bodies_read.lock(), 2);
    gate.add_permits(5);
    site.queue.until_empty().await;
    site.queue.look(|state| assert_eq!(state.count(Class::Delivered), 5));
    assert_eq!(sink.messages().len(), 5);
}

#[actix_rt::test]
async fn a_session_does_not_wait_for_room_that_it_holds_itself() {
    let (sink, long) = (Sink::start(Behaviour::default()).await, long());
    let site = site(&sink, "max-smtp-out 1");
    for _ in 0..5 {
        site.queue.submit(Message { body: &long, ..Message::default() });
    }
    site.queue.until_empty().await;
    assert_eq!((sink.messages().len(), sink.connections()), (5, 1));
    assert!(sink.messages().iter().all(|message| message.data.len() >= long.len()));
}

#[actix_rt::test]
async fn a_message_that_has_waited_for_room_heeds_a_pause() {
    let site = Site::start("max-bytes-in-delivery 2k\n<domain *>\n type discard\n</domain>\n");
    let all_room = site.delivery.env.bodies.at_once(at(99), "x.example", text(1)).unwrap();
    site.queue.submit(Message { body: &long(), ..to(&["a@x.example"]) });
    until(|| *site.queue.loads.lock() > 0).await;
    let paused_queues = vec!["x.example/*".to_owned()];
    site.queue.switches.send_replace(Switches { paused_queues, ..Switches::default() });
    drop(all_room);
    // Its session has had the room, and has done with it.
    let has_room = || site.delivery.env.bodies.at_once(at(99), "x.example", text(1)).is_some();
    until(has_room).await;
    site.queue.look(|state| assert_eq!(state.messages.len(), 1));
    site.queue.switches.send_replace(Switches::default());
    site.queue.until_empty().await;
}
