//! Idempotency keys on a single-node queue: reservation, restart and expiry.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_state::api::{Handling, Inbox as _};
use convoy_state::idempotency::{KeyedRequest, Reservation};
use convoy_state::machine::Table;
use convoy_state::sharing::{BodyOwner, Sharing};
use convoy_state::testing;
use tempfile::TempDir;

use super::{GROUP, open};
use crate::Queue;
use crate::maintenance::housekeeping::expire_partition;
use crate::sharing::samples;

const REQUEST: KeyedRequest = KeyedRequest { key: [1; 16], digest: [2; 16] };

async fn expire_after(queue: &Queue, hours: u64) {
    expire_partition(queue, GROUP, Timestamp::now() + Duration::from_secs(hours * 3600)).await;
}

#[tokio::test]
async fn a_key_keeps_its_id_across_a_restart_for_a_day() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    queue.init_level().await.unwrap();
    let (one, other) =
        tokio::join!(queue.reserve_key(REQUEST, false), queue.reserve_key(REQUEST, false));
    let Ok(Reservation::Open(id)) = one else { panic!("{one:?}") };
    assert_eq!(one, other);
    let different = KeyedRequest { digest: [3; 16], ..REQUEST };
    assert_eq!(queue.reserve_key(different, false).await, Ok(Reservation::Conflict));
    assert_eq!(queue.reserve_key(REQUEST, true).await, Ok(Reservation::Complete(id)));
    queue.shutdown().await;
    drop(queue);

    let queue = open(&dir).await;
    queue.init_level().await.unwrap();
    expire_after(&queue, 23).await;
    assert_eq!(queue.reserve_key(REQUEST, false).await, Ok(Reservation::Complete(id)));
    expire_after(&queue, 25).await;
    let rows = queue.read(GROUP, |state| Ok(state.rows(Table::Token, &[], &[255], 9)?.len()));
    assert_eq!(rows.await, 0);
    assert!(matches!(queue.reserve_key(different, false).await, Ok(Reservation::Open(_))));
    queue.shutdown().await;
}

#[tokio::test]
async fn the_ids_of_a_keyed_request_outlast_its_key() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    queue.init_level().await.unwrap();
    // The first body is stored whole, and later ones as recipes.
    let repeats = async || {
        let mut count = 0;
        for id in 0..5_u64 {
            let body = samples::newsletter(1, id, 60_000);
            let submission = testing::submission(id.into(), &["a@x.example"], body);
            let sharing = Sharing { owner: BodyOwner([1; 16]), merge: None };
            count += usize::from(
                queue.enqueue_as(submission, Handling::Keyed(sharing)).await.unwrap().repeated,
            );
        }
        count
    };
    assert_eq!(repeats().await, 0);
    expire_after(&queue, 24).await;
    assert_eq!(repeats().await, 5);
    expire_after(&queue, 26).await;
    assert_eq!(repeats().await, 0);
    queue.shutdown().await;
}
