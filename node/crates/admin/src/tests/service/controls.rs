//! Tests of pausing, scheduling and disabling source addresses.

use convoy_proto::pauses::PauseType;

use super::*;

#[tokio::test]
async fn queues_and_jobs_are_paused_and_resumed() {
    let mut node = Fixture::start(1).await;
    node.add_sources(&[]);
    let queue = |pattern: &str| proto::QueueRequest { pattern: pattern.into() };
    let reply = node.client.pause_queue(queue("Yahoo.com")).await.unwrap().into_inner();
    assert!(reply.changed);
    assert_eq!(node.store.switches.lock().names(PauseType::Queue), ["yahoo.com/*"]);
    node.client.pause_queue(queue("*/*")).await.unwrap();
    let reply = node.client.resume_queue(queue("yahoo.com/*")).await.unwrap().into_inner();
    assert_eq!((reply.changed, reply.still_held_by), (true, vec!["*/*".to_owned()]));
    node.client.resume_queue(queue("*/*")).await.unwrap();
    assert!(node.store.switches.lock().names(PauseType::Queue).is_empty());

    let job = || proto::JobRequest { id: "spring".into(), tenant: None };
    assert!(node.client.pause_job(job()).await.unwrap().into_inner().changed);
    assert_eq!(node.store.switches.lock().names(PauseType::Job), ["spring"]);
    assert!(node.client.resume_job(job()).await.unwrap().into_inner().changed);
    assert!(node.store.switches.lock().names(PauseType::Job).is_empty());

    use proto::QueueMode::{Backoff, Normal};
    for (pattern, wanted, changed) in [
        ("a.com/b", Normal, false),
        ("a.com/b", Backoff, true),
        ("*/b", Normal, true),
        ("a.com/b", Normal, false),
    ] {
        let reply = node.client.set_queue_mode(mode(pattern, wanted)).await.unwrap().into_inner();
        assert_eq!(reply.changed, changed, "{pattern} {wanted:?}");
    }
}

#[tokio::test]
async fn source_addresses_are_disabled_shown_and_enabled() {
    let mut node = Fixture::start(0).await;
    node.add_sources(&["10.0.0.1", "::1"]);
    let disable = |source: &str, pattern: &str, reenable_after_ms| proto::DisableSourceRequest {
        source: source.into(),
        pattern: pattern.into(),
        reenable_after_ms,
    };
    node.client.disable_source(disable("10.0.0.1", "a.com/b", 3_600_000)).await.unwrap();
    node.client.disable_source(disable("::1", "*/b", 0)).await.unwrap();
    let refused = node.client.disable_source(disable("host", "a.com/b", 0)).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    for (pattern, expected) in [
        ("", &["10.0.0.1 a.com/b", "::1 */b"][..]),
        ("a.com/b", &["10.0.0.1 a.com/b", "::1 */b"]),
        ("b.com/b", &["::1 */b"]),
        ("a.com", &[]),
    ] {
        let request = proto::DisabledSourcesRequest { pattern: pattern.into() };
        let reply = node.client.disabled_sources(request).await.unwrap().into_inner();
        let shown = |s: &proto::DisabledSource| format!("{} {}", s.source, s.queues);
        assert_eq!(reply.sources.iter().map(shown).collect::<Vec<_>>(), expected, "{pattern}");
        assert!(reply.sources.iter().all(|s| (s.until_ms > 0) == (s.source == "10.0.0.1")));
    }
    let enable = |source: &str| proto::EnableSourceRequest {
        source: source.into(),
        pattern: "a.com/*".into(),
    };
    assert!(node.client.enable_source(enable("10.0.0.1")).await.unwrap().into_inner().changed);
    assert!(!node.client.enable_source(enable("10.0.0.1")).await.unwrap().into_inner().changed);
}

#[tokio::test]
async fn concurrent_pauses_are_all_recorded() {
    let node = Fixture::start(0).await;
    let pauses = (0..20).map(|n| {
        let mut client = node.client.clone();
        async move {
            let pattern = format!("d{n}.example/*");
            client.pause_queue(proto::QueueRequest { pattern }).await.unwrap();
        }
    });
    futures_util::future::join_all(pauses).await;
    assert_eq!(node.store.switches.lock().names(PauseType::Queue).len(), 20);
}

#[tokio::test]
async fn schedule_skips_individually_deferred_recipients() {
    let mut node = Fixture::start(0).await;
    let later = Timestamp::now() + Duration::from_secs(3600);
    let mut message = stored(1, 1000);
    for waiting in &mut message.waiting {
        waiting.due = later;
    }
    // The recipient in yahoo.com/vm1 was deferred individually.
    message.waiting[2].attempts = 1;
    node.store.insert(message);
    let request = |retry_recipients| proto::ScheduleRequest {
        pattern: "*/*".into(),
        retry_recipients,
        wake_only: false,
    };
    let wake = proto::ScheduleRequest { wake_only: true, ..request(false) };
    assert_eq!(node.client.schedule(wake).await.unwrap().into_inner().recipients, 0);
    assert_eq!(std::mem::take(&mut *node.delivery.woken.lock()).len(), 3);
    let reply = node.client.schedule(request(false)).await.unwrap().into_inner();
    assert_eq!((reply.scheduled, reply.matching, reply.recipients), (2, 3, 2));
    assert_eq!(node.delivery.woken.lock().len(), 3);
    let reply = node.client.schedule(request(true)).await.unwrap().into_inner();
    assert_eq!((reply.scheduled, reply.matching, reply.recipients), (1, 3, 1));
}
