//! Runs the coordinator against simulated receivers that throttle only some of the mail, or whose
//! throttling only looks that way. `controller::simulation` tests a single controller.
//!
//! `make shaping` prints the tables of `docs/development/shaping.md`.

mod held_out;
mod windows;
mod world;

use self::world::Of::{Address, Author, Envelope, Recipient};
use self::world::{Limit, Scenario, Stream, check};

const BAD: &str = "bad.example";
const WORSE: &str = "worse.example";
const GOOD: &str = "good.example";
const ESP: &str = "esp.example";
const HOSTED: &str = "hosted.example";

/// The sender `BAD` with a fifth of `per_s` recipients per second, and two others.
fn one_in_five(per_s: f64) -> Vec<Stream> {
    vec![
        Stream::new(BAD, per_s * 0.2).throttled(),
        Stream::new(GOOD, per_s * 0.5),
        Stream::new("fine.example", per_s * 0.3),
    ]
}

fn sender(name: &'static str, limit: Limit) -> Scenario {
    Scenario::new(name, one_in_five(20.0), vec![limit]).blames(&[BAD])
}

#[test]
fn a_throttled_sender_does_not_slow_the_others() {
    let (bucket, block) = (Limit::bucket(Author(BAD), 1.0), Limit::block(Author(BAD)));
    let first = vec![Stream::new(BAD, 20.0).throttled().first(), Stream::new(GOOD, 10.0)];
    check(vec![
        sender("sender bucket, named", bucket.named()),
        sender("sender bucket", bucket),
        sender("sender bucket, 4 addresses", bucket).addresses(4),
        sender("sender blocked, named", block.named()),
        sender("sender blocked", block),
        Scenario::new("sender blocked, period of 2 s", one_in_five(5.0), vec![block])
            .blames(&[BAD])
            .interval_s(2),
        Scenario::new("sender blocked, 10/m in all", one_in_five(0.17), vec![block]).blames(&[BAD]),
        Scenario::new("sender blocked, first in the queue", first.clone(), vec![block])
            .blames(&[BAD]),
        Scenario::new("sender bucket, first in the queue", first, vec![bucket]).blames(&[BAD]),
    ]);
}

#[test]
fn the_narrowest_domain_that_explains_the_throttling_is_slowed() {
    let customers = one_in_five(20.0).into_iter().map(|stream| stream.envelope(ESP)).collect();
    let envelopes = vec![Stream::new(GOOD, 4.0).envelope(BAD).throttled(), Stream::new(GOOD, 16.0)];
    let hosted = vec![Stream::new(GOOD, 4.0).to(HOSTED).throttled(), Stream::new(GOOD, 16.0)];
    let mut two = one_in_five(20.0);
    two.push(Stream::new(WORSE, 3.0).throttled());
    let dominant = vec![Stream::new(BAD, 19.0).throttled(), Stream::new(GOOD, 1.0)];
    let [author, envelope, recipient] =
        [Author(BAD), Envelope(BAD), Recipient(HOSTED)].map(|of| Limit::bucket(of, 1.0));
    check(vec![
        Scenario::new("sender bucket, shared envelope", customers, vec![author]).blames(&[BAD]),
        Scenario::new("envelope bucket, shared From", envelopes, vec![envelope]).blames(&[BAD]),
        Scenario::new("hosted domain, named", hosted.clone(), vec![recipient.named()])
            .blames(&[HOSTED]),
        Scenario::new("hosted domain", hosted, vec![recipient]).blames(&[HOSTED]),
        Scenario::new("two senders", two, vec![author, Limit::block(Author(WORSE))])
            .blames(&[BAD, WORSE]),
        Scenario::new("bucket for the sender of 95 %", dominant, vec![author]).blames(&[BAD]),
    ]);
}

#[test]
fn throttling_of_all_mail_is_not_blamed_on_a_sender() {
    let all = || vec![Stream::new(BAD, 8.0), Stream::new(GOOD, 12.0)];
    let dominant = vec![Stream::new(BAD, 19.0), Stream::new(GOOD, 1.0)];
    let slow = vec![Stream::new(BAD, 0.4), Stream::new(GOOD, 0.6)];
    let late = vec![Stream::new(BAD, 20.0), Stream::new(GOOD, 10.0).after(20)];
    let address = Limit::bucket(Address, 10.0);
    let both = vec![address, Limit::bucket(Author(BAD), 0.5)];
    check(vec![
        Scenario::new("address bucket, one sender has 95 %", dominant, vec![address]).leaves(10.0),
        Scenario::new("address bucket, a second sender joins", late, vec![address]).leaves(10.0),
        Scenario::new("address bucket, silent disconnects", all(), vec![address.silent()])
            .leaves(10.0),
        Scenario::new("address and sender bucket", one_in_five(20.0), both)
            .blames(&[BAD])
            .leaves(9.5),
        Scenario::new("10 % at any rate", all(), vec![Limit::random(0.1)]).leaves(18.0),
        Scenario::new("30 % at any rate", all(), vec![Limit::random(0.3)]).leaves(14.0),
        Scenario::new("10 % at any rate, 60/m in all", slow, vec![Limit::random(0.1)]).leaves(0.9),
        Scenario::new("10 % at any rate, period of 2 s", all(), vec![Limit::random(0.1)])
            .interval_s(2)
            .leaves(18.0),
        Scenario::new("30 % at any rate, period of 2 s", all(), vec![Limit::random(0.3)])
            .interval_s(2)
            .leaves(14.0),
        Scenario::new("10 % and an address bucket", all(), vec![Limit::random(0.1), address])
            .leaves(10.0),
    ]);
}
