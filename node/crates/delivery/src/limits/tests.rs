use std::time::Duration;

use convoy_base::id::QueueName;
use convoy_config::settings::Priority;
use convoy_outbound::limits::{Share, Usage};
use futures_util::FutureExt as _;

use super::*;
use crate::queue_limits::{QueueLimits, RemoteHostLimits, SourceLimits};

fn config(total: u32, vmta: u32) -> Config {
    let text = format!(
        "total-max-smtp-out {total}\n<virtual-mta v>\nmax-smtp-out {vmta}\n</virtual-mta>\n\
         <domain *>\nmax-smtp-out unlimited\n</domain>\n"
    );
    Config::from_text(&text).unwrap()
}

fn limits(config: &Config) -> Limits {
    Limits::new(config, Arc::new(LocalAllocator::default()))
}

fn bounds(config: &Config, vmta: &str) -> Vec<LimitSpec> {
    let queue = QueueName { domain: "x.example".into(), vmta: vmta.into() };
    QueueLimits::new(config, &SourceLimits::new(&config.queue(&queue.domain, vmta), &queue))
        .connections
}

async fn acquire(limits: &Limits, bounds: &[LimitSpec]) -> Permit {
    limits.acquire(bounds, 1, &Applicant::default()).await
}

fn now(limits: &Limits, config: &Config, vmta: &str) -> Option<Permit> {
    acquire(limits, &bounds(config, vmta)).now_or_never()
}

#[test]
fn node_and_virtual_mta_limits_both_apply_and_dropped_permits_are_reusable() {
    let config = config(3, 2);
    let limits = limits(&config);
    let held: Vec<_> = (0..2).map(|_| now(&limits, &config, "v").unwrap()).collect();
    assert!(now(&limits, &config, "v").is_none(), "the virtual MTA is at its limit");
    let other = now(&limits, &config, "w").unwrap();
    assert!(now(&limits, &config, "w").is_none(), "the node is at its limit");
    drop(held);
    assert!(now(&limits, &config, "v").is_some());
    drop(other);
}

#[test]
fn a_lower_limit_takes_effect_as_connections_end() {
    let (many, one) = (config(10, 10), config(10, 1));
    let limits = limits(&many);
    let mut held: Vec<_> = (0..3).map(|_| now(&limits, &many, "v").unwrap()).collect();
    assert!(now(&limits, &one, "v").is_none());
    limits.rebalance();
    let stages: Vec<_> = held.iter().map(Permit::stage).collect();
    assert_eq!(stages, [PreemptStage::Stay, PreemptStage::Finish, PreemptStage::Finish]);
    held.truncate(1);
    assert!(now(&limits, &one, "v").is_none(), "one permit is still held");
    held.clear();
    let first = now(&limits, &one, "v").unwrap();
    assert!(now(&limits, &one, "v").is_none());
    assert!(now(&limits, &config(10, 2), "v").is_some());
    drop(first);
}

#[test]
fn each_waiter_evicts_the_connection_that_has_been_idle_longest() {
    for (total, vmta) in [(4, 9), (9, 4)] {
        let config = config(total, vmta);
        let (limits, bounds) = (limits(&config), bounds(&config, "v"));
        let held = [(); 4].map(|()| now(&limits, &config, "v").unwrap());
        let evicted = || held.each_ref().map(Permit::is_preempted);
        drop(held[3].mark_idle());
        let _marks = [2, 0, 1].map(|i| held[i].mark_idle());
        let mut waiters = Vec::new();
        for expected in [
            [false, false, true, false],
            [true, false, true, false],
            [true, true, true, false],
            [true, true, true, false],
        ] {
            let mut waiter = Box::pin(acquire(&limits, &bounds));
            assert!(waiter.as_mut().now_or_never().is_none());
            waiters.push(waiter);
            limits.rebalance();
            assert_eq!(evicted(), expected, "{total} {vmta}");
        }
        assert!(held[3].pass_on(6).is_none(), "a busy connection keeps its slot");
        let mut abandoned = held[2].pass_on(7).unwrap();
        let successor = waiters.remove(0).now_or_never().unwrap();
        assert_eq!(successor.predecessor(), Some(7));
        assert!((&mut abandoned).now_or_never().is_none());
        drop(successor);
        assert!(abandoned.now_or_never().is_some());
    }
}

#[test]
fn the_slot_of_a_virtual_mta_is_passed_on_with_the_slot_under_a_full_total() {
    let config = config(1, 1);
    let (limits, bounds) = (limits(&config), bounds(&config, "v"));
    let held = now(&limits, &config, "v").unwrap();
    let _mark = held.mark_idle();
    let mut waiter = Box::pin(acquire(&limits, &bounds));
    assert!(waiter.as_mut().now_or_never().is_none());
    let _abandoned = held.pass_on(7).unwrap();
    let successor = waiter.now_or_never().unwrap();
    assert_eq!(successor.predecessor(), Some(7));
    assert!(now(&limits, &config, "w").is_none(), "the node is still at its limit");
    assert!(!successor.is_preempted());
}

#[test]
fn a_connection_evicted_under_both_limits_goes_to_the_waiter_for_the_total() {
    let config = config(1, 1);
    let limits = limits(&config);
    let (of_v, of_w) = (bounds(&config, "v"), bounds(&config, "w"));
    let held = now(&limits, &config, "v").unwrap();
    let mark = held.mark_idle();
    let mut same = Box::pin(acquire(&limits, &of_v));
    let mut other = Box::pin(acquire(&limits, &of_w));
    assert!(same.as_mut().now_or_never().is_none() && other.as_mut().now_or_never().is_none());
    let _abandoned = held.pass_on(7).unwrap();
    let successor = other.now_or_never().unwrap();
    assert_eq!(successor.predecessor(), Some(7));
    drop(mark);
    drop(held);
    assert!(same.as_mut().now_or_never().is_none());
    drop(successor);
    assert!(same.now_or_never().is_some());
}

#[tokio::test]
async fn refusals_by_several_hosts_evict_one_connection_and_only_on_request() {
    let config = config(9, 9);
    let limits = limits(&config);
    let hosts = ["a", "b"].map(|host| {
        let key = LimitKey::of_host("mx-connection-limit", host, [10, 0, 0, 1].into());
        [LimitSpec::connections(key, 1)]
    });
    let [first, second, asking] = [(); 3].map(|()| now(&limits, &config, "v").unwrap());
    assert!(limits.extend(&first, &hosts[0]) && limits.extend(&second, &hosts[1]));
    assert!(!limits.extend(&asking, &hosts[0]));
    assert!(!limits.make_room(&asking).await, "no connection is idle");
    let _marks = [first.mark_idle(), second.mark_idle()];
    assert!(hosts.iter().all(|host| !limits.extend(&asking, host)));
    assert!(!first.is_preempted() && !second.is_preempted());
    let closing = async {
        first.preempted().await;
        limits.release_slots(&first, &hosts[0]);
    };
    assert!(tokio::join!(limits.make_room(&asking), closing).0);
    assert!(!second.is_preempted());
    assert!(limits.extend(&asking, &hosts[0]));
}

#[test]
fn racing_attempts_share_a_slot_until_the_last_one_ends() {
    let config = config(9, 9);
    let limits = limits(&config);
    let key = LimitKey::of_host("mx-connection-limit", "a", [10, 0, 0, 1].into());
    let host = [LimitSpec::connections(key, 1)];
    let [racing, other] = [(); 2].map(|()| now(&limits, &config, "v").unwrap());
    for _attempt in 0..2 {
        assert!(limits.extend(&racing, &host));
    }
    limits.release_slots(&racing, &host);
    assert!(!limits.extend(&other, &host));
    limits.release_slots(&racing, &host);
    assert!(limits.extend(&other, &host));
}

#[test]
fn waiters_are_served_in_fifo_order() {
    let config = config(10, 1);
    let limits = limits(&config);
    let bounds = bounds(&config, "v");
    let held = now(&limits, &config, "v").unwrap();
    let mut first = Box::pin(acquire(&limits, &bounds));
    let mut second = Box::pin(acquire(&limits, &bounds));
    assert!(first.as_mut().now_or_never().is_none());
    assert!(second.as_mut().now_or_never().is_none());
    drop(held);
    assert!(second.as_mut().now_or_never().is_none());
    let held = first.as_mut().now_or_never().unwrap();
    drop(held);
    assert!(second.as_mut().now_or_never().is_some());
}

#[test]
fn a_higher_priority_gets_the_next_connection_under_either_limit() {
    let [low, high] = [10, 60].map(|level| Applicant {
        priority: Priority { level, ..Priority::default() },
        ..Applicant::default()
    });
    for (total, vmta) in [(1, 2), (2, 1)] {
        let config = config(total, vmta);
        let limits = limits(&config);
        let bounds = bounds(&config, "v");
        let held = limits.acquire(&bounds, 1, &low).now_or_never().unwrap();
        let mut first = Box::pin(limits.acquire(&bounds, 1, &low));
        assert!(first.as_mut().now_or_never().is_none());
        assert_eq!(held.stage(), PreemptStage::Stay, "a waiter of equal priority does not preempt");
        let mut higher = Box::pin(limits.acquire(&bounds, 1, &high));
        // The first waiter may hold a slot of the virtual MTA, and must give it up.
        for _ in 0..2 {
            assert!(higher.as_mut().now_or_never().is_none());
            assert!(first.as_mut().now_or_never().is_none());
        }
        assert!(higher.as_mut().now_or_never().is_none());
        assert_eq!(held.stage(), PreemptStage::Finish, "{total} {vmta}");
        drop(held);
        assert!(first.as_mut().now_or_never().is_none());
        assert!(higher.as_mut().now_or_never().is_some(), "{total} {vmta}");
    }
}

#[test]
fn a_lower_total_takes_effect_as_connections_end() {
    let limits = limits(&config(2, 9));
    let held: Vec<_> = (0..2).map(|_| now(&limits, &config(2, 9), "v").unwrap()).collect();
    limits.reconfigure(&config(1, 9));
    let stages: Vec<_> = held.iter().map(Permit::stage).collect();
    assert_eq!(stages, [PreemptStage::Stay, PreemptStage::Finish]);
    limits.reconfigure(&config(3, 9));
    assert!(now(&limits, &config(3, 9), "v").is_some());
}

#[test]
fn rate_limit_state_persists_between_callers() {
    let rate = convoy_config::settings::Rate { events: 1, period: Duration::from_secs(1200) };
    let config = config(1, 1);
    let limits = limits(&config);
    let bound = [LimitSpec::events(LimitKey::from_text("max-msg-rate x/v"), rate)];
    let start = monotonic();
    assert_eq!(limits.ready(&bound, start), Ok(()), "checking does not charge");
    assert_eq!(limits.spend(&bound, 1, start), Ok(()));
    assert!(limits.ready(&bound, start).is_err());
    let when = limits.spend(&bound, 1, start).unwrap_err();
    assert!(when >= start + rate.period);
    limits.shared_usage.rebalance(start + rate.period / 2);
    assert!(limits.spend(&bound, 1, start + rate.period / 2).is_err());
}

/// An allocator in which another node holds all units until this node asks for some.
#[derive(Debug, Default)]
struct RemoteAllocator(Mutex<u64>, LocalAllocator);

impl LimitAllocator for RemoteAllocator {
    fn share(&self, _: &LimitSpec, usage: Usage, now: Instant) -> Share {
        let mut asked = self.0.lock();
        let wanted = usage.wanted_until.is_none_or(|until| until > now);
        let units = *asked;
        *asked = if wanted { usage.wanted } else { usage.used };
        Share { units, held: units, ready_at: None }
    }

    fn changed(&self) -> tokio::sync::watch::Receiver<u64> {
        self.1.changed()
    }
}

/// With a small connection limit per source address, a node's share can be zero. Unless it requests
/// a share, the node never sends from that address.
#[test]
fn a_source_address_without_a_slot_requests_a_share() {
    let config = config(10, 10);
    let limits = Limits::new(&config, Arc::new(RemoteAllocator::default()));
    let of_source =
        [LimitSpec::connections(LimitKey::from_text("source-ip-max-smtp-out x/v 10.0.0.1"), 2)];
    let permit = limits.acquire(&[], 1, &Applicant::default()).now_or_never().unwrap();
    assert!(!limits.extend(&permit, &of_source), "this node has no share yet");
    assert!(limits.extend(&permit, &of_source), "the failed attempt should have requested a share");
    drop(permit);
    // The demand expires when no caller retries.
    let later = monotonic() + Duration::from_secs(10);
    limits.shared_usage.rebalance(later);
    let preemption = Arc::new(Preemption::new(&Applicant::default()));
    assert!(limits.shared_usage.try_take(&of_source, &preemption, later).is_err());
}

#[test]
fn per_source_limits_are_resolved_from_the_settings() {
    let config = Config::from_text(
        "<domain x.example>\n source-ip-max-smtp-out 10.0.0.0/8 5\n \
         source-ip-max-smtp-out 10.1.0.0/16 2\n max-smtp-out-per-source-ip 9\n \
         source-ip-max-msg-rate 10.0.0.0/8 1000/h\n</domain>\n",
    )
    .unwrap();
    let queue: QueueName = "x.example".parse().unwrap();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let limits = SourceLimits::new(&settings, &queue);
    let units = |ip: &str| limits.connections(ip.parse().unwrap()).first().map(|bound| bound.units);
    assert_eq!(units("10.1.2.3"), Some(2));
    assert_eq!(units("10.2.2.3"), Some(5));
    assert_eq!(units("192.0.2.1"), Some(9));
    assert_eq!(units("2001:db8::1"), Some(9));
    let rates = limits.messages("10.2.2.3".parse().unwrap());
    assert_eq!(rates[0].key.as_str(), "source-ip-max-msg-rate x.example/{default} 10.2.2.3");
    assert!(limits.messages("192.0.2.1".parse().unwrap()).is_empty());
    assert_eq!(QueueLimits::new(&config, &SourceLimits::new(&settings, &queue)).batch_max, 20);
}

#[test]
fn undelivered_bytes_are_refunded() {
    let config = config(1, 1);
    let limits = limits(&config);
    let rate = convoy_config::settings::Rate { events: 1000, period: Duration::from_secs(3600) };
    let bounds = || vec![LimitSpec::events(LimitKey::from_text("max-data-volume-rate x/v"), rate)];
    let now = monotonic();
    let later = now + Duration::from_secs(1);
    // A message larger than the whole hourly allowance is still sent.
    let refused = limits.charge(bounds(), 5000, now).unwrap();
    let when = limits.charge(bounds(), 1, later).unwrap_err();
    assert!(when <= later + REFUND_POLL, "the retry must come soon enough to see a refund");
    drop(refused);
    let taken = limits.charge(bounds(), 5000, later).unwrap();
    taken.iter().for_each(VolumeCharge::keep);
    drop(taken);
    let much_later = later + Duration::from_secs(4 * 3600);
    assert!(
        limits.charge(bounds(), 1, much_later).is_err(),
        "the charge takes five hours to pay off"
    );
    assert!(limits.charge(bounds(), 1, later + Duration::from_secs(6 * 3600)).is_ok());
    assert!(limits.charge(Vec::new(), 5000, now).unwrap().is_none());
}

#[test]
fn volumes_and_new_connections_have_limits_of_their_own() {
    let config = Config::from_text(
        "<virtual-mta v>\n max-smtp-data-volume-rate 1g/h\n</virtual-mta>\n\
         <domain x.example>\n max-data-volume-rate 5k/m\n smtp-out-rampup-interval 10s\n \
         source-ip-max-data-volume-rate 10.0.0.0/8 1k/m\n max-connect-rate 9/m\n</domain>\n\
         <domain y.example>\n max-connect-rate 9/m\n adaptive-shaping no\n</domain>\n",
    )
    .unwrap();
    let names = |bounds: &[LimitSpec]| -> Vec<String> {
        bounds.iter().map(|bound| format!("{} {}", bound.key, bound.units)).collect()
    };
    let queue = |name: &str| -> (QueueName, Arc<convoy_config::DomainSettings>) {
        let queue: QueueName = name.parse().unwrap();
        let settings = config.queue(&queue.domain, &queue.vmta);
        (queue, settings)
    };
    let (name, settings) = queue("x.example/v");
    let limits = QueueLimits::new(&config, &SourceLimits::new(&settings, &name));
    let expected =
        ["max-data-volume-rate x.example/v 5120", "max-smtp-data-volume-rate */v 1073741824"];
    assert_eq!(names(&limits.volumes), expected);
    assert!(limits.needs_sizes);
    // With per-source limits, the connection rate is charged only once a source address is
    // available.
    assert_eq!(names(&limits.charged_upfront), ["smtp-out-rampup-interval x.example/v 1"]);
    let of_source = SourceLimits::new(&settings, &name).volumes("10.0.0.1".parse().unwrap());
    assert_eq!(names(&of_source), ["source-ip-max-data-volume-rate x.example/v 10.0.0.1 1024"]);
    let (name, settings) = queue("y.example");
    let limits = QueueLimits::new(&config, &SourceLimits::new(&settings, &name));
    assert_eq!(names(&limits.charged_upfront), ["max-connect-rate y.example/{default} 9"]);
    assert!(!limits.needs_sizes && limits.volumes.is_empty());
}

#[test]
fn a_host_has_limits_for_each_source_address() {
    let config =
        Config::from_text("mx-connection-limit *.example 3\n ip-connection-limit 192.0.2.0/24 2\n")
            .unwrap();
    let names = |host: &str, address: &str| -> Vec<String> {
        let limits = RemoteHostLimits::new(&config, host, address.parse().unwrap());
        let places = limits.connections("10.0.0.1".parse().unwrap());
        places.map(|bound| format!("{} {}", bound.key, bound.units)).collect()
    };
    let by_name = "mx-connection-limit mx.example/* 10.0.0.1 3";
    let by_address = "ip-connection-limit 192.0.2.9/* 10.0.0.1 2";
    assert_eq!(names("mx.example", "192.0.2.9"), [by_name, by_address]);
    assert_eq!(names("mx.example", "198.51.100.1"), [by_name]);
    assert!(names("mx.test", "198.51.100.1").is_empty());
}

#[test]
fn a_domain_shares_the_limits_that_its_own_lines_do_not_raise() {
    let text = "<domain a.example>\nqueue-to {all}\nmax-smtp-out 9\nmax-msg-rate 60/h\n</domain>\n\
        <domain {all}>\nsmtp-hosts r.example\nmax-smtp-out 5\nmax-msg-rate 2/m\nmax-connect-rate 5/m\n</domain>\n";
    let (config, queue) = (Config::from_text(text).unwrap(), "a.example/v".parse().unwrap());
    let settings = |queue: &QueueName| config.queue(&queue.domain, &queue.vmta);
    let shared =
        config.shared_queues(&queue).into_iter().map(|it| (it.clone(), Some(settings(&it))));
    let (shared, own) = (Vec::from_iter(shared), settings(&queue));
    let limits = QueueLimits::new(&config, &SourceLimits::new(&own, &queue).sharing(&shared));
    let all = [limits.connections, limits.messages, limits.connects].concat();
    assert_eq!(
        Vec::from_iter(all.iter().map(|it| (it.key.as_str(), it.units))),
        [
            ("max-smtp-out a.example/v", 9),
            ("max-msg-rate a.example/v", 60),
            ("max-msg-rate {all}/v", 2),
            ("max-connect-rate a.example/v", 5),
            ("max-connect-rate {all}/v", 5),
        ]
    );
}
