//! Imports that an election or an earlier failure has interrupted.

use std::sync::Arc;

use bytes::Bytes;
use convoy_state::api::ReportError;
use convoy_state::model::Stored;
use futures_util::future::BoxFuture;

use super::*;
use crate::testing::{Runtime, Store, ports, stored};

/// Stores a message on hold, and answers as the store does after a retry of its own.
struct RetryingInbox(Arc<Store>);

impl Inbox for RetryingInbox {
    fn enqueue_as(
        &self,
        submission: Submission,
        _: Handling,
    ) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        let mut message = Stored { envelope: submission.envelope, ..stored(1, 1) };
        message.waiting.iter_mut().for_each(|open| open.held = true);
        let accepted = Accepted { locator: message.locator, repeated: true };
        self.0.insert(message);
        Box::pin(std::future::ready(Ok(accepted)))
    }

    fn pressure(&self) -> Pressure {
        Pressure::Normal
    }
}

/// Imports a message with three recipients into `store`, on a node that reads `replica`.
async fn run(
    store: &Arc<Store>,
    replica: &Arc<Store>,
    release: &[u16],
) -> Result<ImportMailReply, Status> {
    let runtime = Arc::new(Runtime::new(Config::from_text("").unwrap()));
    let ports = Ports { queue: Arc::<Store>::clone(replica), ..ports(runtime) };
    let mut submission = Submission::new(stored(1, 1).envelope, Bytes::new());
    submission.envelope.hold_reason = Some("imported".into());
    let mail = Adapted { submission, release: release.to_vec(), lacking: vec!["tenant a".into()] };
    Box::pin(queue_once(&ports, &RetryingInbox(Arc::clone(store)), mail)).await
}

fn released(store: &Store) -> Vec<u16> {
    let messages = store.messages.lock();
    let all = messages.values().flat_map(|message| &message.waiting);
    all.filter(|open| !open.held).map(|open| open.recipient).collect()
}

#[tokio::test]
async fn a_retry_of_the_store_holds_only_the_intended_recipients_and_says_so() {
    for bits in 0..7_u16 {
        let release: Vec<u16> = (0..3_u16).filter(|number| bits & (1_u16 << number) != 0).collect();
        let store = Arc::<Store>::default();
        assert_eq!(run(&store, &store, &release).await.unwrap().lacking, ["tenant a"]);
        assert_eq!(released(&store), release);
        let again = run(&store, &store, &release).await.unwrap();
        assert_eq!(again, ImportMailReply { known: 1, ..ImportMailReply::default() });
    }
}

#[tokio::test]
async fn an_import_that_cannot_release_fails_and_the_next_one_completes_it() {
    let store = Arc::<Store>::default();
    let unseen = run(&store, &Arc::default(), &[1]).await.unwrap_err();
    assert!(unseen.message().contains("may be on hold"), "{unseen}");
    *store.refuses.lock() = Some(ReportError::LostLeadership);
    assert!(run(&store, &store, &[1]).await.is_err());
    *store.refuses.lock() = None;
    assert_eq!(run(&store, &store, &[1]).await.unwrap().messages, 1);
    assert_eq!(released(&store), [1]);
}

#[test]
fn a_release_continues_after_its_last_batch_and_leaves_other_holds() {
    let release: Vec<u16> = (0..1200).collect();
    for (done, from) in [(0, 0), (500, 500), (1000, 1000), (1199, 1200), (1200, 1200)] {
        let held: Vec<bool> = (0..1201).map(|number| number >= done).collect();
        assert_eq!(awaiting_release(&release, &held), release[from..], "{done}");
    }
    assert!(awaiting_release(&[0], &[true, false]).is_empty());
}
