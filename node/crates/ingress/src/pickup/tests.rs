use std::fs;

use arc_swap::ArcSwap;
use convoy_base::id::{GroupId, Locator};
use convoy_message::Origin;
use convoy_state::api::{Handling, Inbox};
use convoy_state::model::{Accepted, SubmitError};
use convoy_tls::testing::web_server::LocalhostResolver;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch::Sender;

use super::*;
use crate::context::CommitTimeouts;
use crate::deps::IngressDeps;

/// A fake queue that records submissions and returns the scripted failures.
#[derive(Default)]
struct FakeQueue {
    stored: Mutex<Vec<Submission>>,
    failures: Mutex<Vec<SubmitError>>,
}

impl Inbox for FakeQueue {
    fn enqueue_as(
        &self,
        submission: Submission,
        _: Handling,
    ) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        let locator = Locator { group: GroupId(2), index: 1, slot: 0 };
        self.stored.lock().push(submission);
        let failure = self.failures.lock().pop();
        let result = failure.map_or(Ok(Accepted { locator, repeated: false }), Err);
        std::future::ready(result).boxed()
    }

    fn pressure(&self) -> Pressure {
        Pressure::Normal
    }
}

struct Fixture {
    place: tempfile::TempDir,
    store: Arc<FakeQueue>,
    scanner: Scanner,
    phase: Sender<Phase>,
}

impl Fixture {
    fn new(more: &str) -> Self {
        let place = tempfile::tempdir().unwrap();
        let at = place.path().display();
        let text = format!("host-name mx.example\npickup {at}/in {at}/bad\n{more}");
        let config = Arc::new(ArcSwap::from_pointee(Config::from_text(&text).unwrap()));
        let store = Arc::new(FakeQueue::default());
        let (phase, watched) = tokio::sync::watch::channel(Phase::Running);
        let inbox = store.clone();
        let around = IngressDeps::standalone(Arc::<LocalhostResolver>::default());
        let shared = IngressContext::new(config, inbox, watched, CommitTimeouts::default(), around);
        Self { place, store, scanner: Scanner::new(Arc::new(shared)), phase }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.place.path().join("in").join(name), text).unwrap();
    }

    fn names(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.place.path().join(directory)).unwrap();
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name();
        let mut names: Vec<_> = entries.map(name).map(|name| name.into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Scans once to register the files, waits until they count as complete, and scans again to
    /// import them.
    async fn scan_twice(&mut self) -> Duration {
        self.scanner.run_once().await;
        tokio::time::sleep(Duration::from_millis(1050)).await;
        self.scanner.run_once().await
    }
}

const GOOD: &str = "x-sender: a@b.example\nx-receiver: c@d.example\nx-job: j\nSubject: s\n\nhi\n";

#[tokio::test(start_paused = true)]
async fn valid_files_are_stored_and_invalid_files_are_moved_away() {
    let mut site = Fixture::new("<acct-file a.csv>\n records r\n</acct-file>\n");
    assert_eq!(site.scanner.run_once().await, SCAN_INTERVAL);
    site.write("good", GOOD);
    site.write("bad", "Subject: s\n\nhi\n");
    site.write(".later", GOOD);
    assert_eq!(site.scan_twice().await, SCAN_INTERVAL);
    assert_eq!((site.names("in"), site.names("bad")), (vec![".later".into()], vec!["bad".into()]));

    let stored = site.store.stored.lock().clone();
    let [Submission { envelope, body, records, .. }] = &stored[..] else { panic!("{stored:?}") };
    assert_eq!(envelope.origin, Origin::Pickup { host: "mx.example".to_owned() });
    assert_eq!(
        (envelope.sender.to_string().as_str(), envelope.job.as_deref()),
        ("a@b.example", Some("j"))
    );
    assert_eq!(envelope.recipients[0].queue.to_string(), "d.example/{default}");
    let body = String::from_utf8(body.to_vec()).unwrap();
    assert!(body.starts_with("Received: by mx.example (Convoy, from pickup) id "), "{body}");
    assert!(body.ends_with("\r\nSubject: s\r\n\r\nhi\r\n") && !body.contains("x-"), "{body}");
    let row = &records[0];
    assert_eq!((row.src_type.as_str(), row.src_mta.as_str()), ("api", "mx.example (127.0.0.1)"));
}

#[tokio::test(start_paused = true)]
async fn a_file_stays_until_it_is_stored_and_keeps_its_id() {
    let mut site = Fixture::new("");
    site.scanner.run_once().await;
    site.write("a", GOOD);
    *site.store.failures.lock() = vec![SubmitError::Unknown, SubmitError::NoQuorum];
    assert_eq!(site.scan_twice().await, SCAN_INTERVAL);
    assert_eq!(
        site.scanner.run_once().await,
        SCAN_INTERVAL * 2,
        "the delay doubles after each failure"
    );
    assert_eq!(site.names("in"), ["a"]);
    site.phase.send_replace(Phase::Declining);
    site.scanner.run_once().await;
    assert_eq!(site.store.stored.lock().len(), 2);
    site.phase.send_replace(Phase::Running);
    assert_eq!(site.scanner.run_once().await, SCAN_INTERVAL);
    assert!(site.names("in").is_empty());
    // A new file with the same name is a new message.
    site.write("a", GOOD);
    site.scan_twice().await;
    let ids: Vec<_> = site.store.stored.lock().iter().map(|s| s.envelope.id).collect();
    assert_eq!(ids.len(), 4);
    assert!(ids[0] == ids[1] && ids[1] == ids[2] && ids[2] != ids[3], "{ids:?}");
}

#[tokio::test(start_paused = true)]
async fn a_partially_stored_file_resumes_with_the_remaining_messages() {
    let mut site = Fixture::new("");
    site.scanner.run_once().await;
    let merge = "XMRG FROM:<a@b.example>\nRCPT TO:<c@d.example>\nRCPT TO:<e@d.example>\n\
        RCPT TO:<f@d.example>\nXPRT 1 LAST\nSubject: s\n\nhi\n.\n";
    site.write("a", merge);
    *site.store.failures.lock() = vec![SubmitError::Busy];
    site.scan_twice().await;
    assert_eq!(site.names("in"), ["a"]);
    assert_eq!(site.store.stored.lock().len(), 3);
    // Retry now. In production, the queue may have forgotten the stored ids by the time of the
    // retry.
    site.scanner.watch.defer(OsStr::new("a"), monotonic(), false);
    site.scanner.run_once().await;
    assert!(site.names("in").is_empty());
    let ids: Vec<_> = site.store.stored.lock().iter().map(|s| s.envelope.id).collect();
    assert_eq!(ids.len(), 4);
    assert!(ids[..3].contains(&ids[3]), "{ids:?}");
    assert!(site.scanner.partial.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_file_can_request_verp() {
    let mut site = Fixture::new("");
    site.scanner.run_once().await;
    let commands = "MAIL FROM:<a@b.example> VERP\nRCPT TO:<c@d.example>\nRCPT TO:<e@d.example>\n\
        DATA\nSubject: s\n\nhi\n.\n";
    site.write("a", commands);
    site.scan_twice().await;
    let stored = site.store.stored.lock();
    let senders = stored.iter().map(|submission| submission.envelope.sender.to_string());
    assert_eq!(senders.collect::<Vec<_>>(), ["a-c=d.example@b.example", "a-e=d.example@b.example"]);
}
