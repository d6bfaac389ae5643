//! Tests that notifications survive a change of leader and the loss of the quorum.

use std::collections::HashMap;

use anyhow::{Context as _, Result};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns;
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::eventually;
use tempfile::TempDir;

#[tokio::test]
async fn a_lost_quorum_is_reported_and_the_next_leader_sends_the_end_of_a_finding() -> Result<()> {
    let (directory, chat) = (TempDir::new()?, Endpoint::start(200).await?);
    let names = dns::serve(HashMap::new()).await?;
    let config =
        format!("name-server {names}\nqueue-partitions 1\nnotify slack {} 2s\n", chat.url());
    let mut cluster = Cluster::bootstrap(ClusterSpec::new(3, directory.path(), config)).await?;
    let count = |text: &str| chat.posts().iter().filter(|post| post.body.contains(text)).count();
    let arrives = async |text: &str| {
        let arrived = eventually(text, async || (count(text) > 0).then_some(())).await;
        arrived.with_context(|| chat.posts().into_iter().map(|it| it.body).collect::<String>())
    };

    let down = format!("NodeDown {}", cluster.member(2).id);
    cluster.kill(2).await?;
    arrives(&format!("CRITICAL {down}")).await?;
    // The leader has recorded the notification by the time that this change is committed.
    cluster.mtactl(0, &["notify", "silence", "LinkSlow", "--for", "1h"]).await?;

    let leader = cluster.wait_leader("meta").await?;
    cluster.kill(leader).await?;
    arrives("CRITICAL NoMajority reported by n").await?;
    assert!(count("(no answer from n") > 0);

    cluster.restart(leader).await?;
    arrives("ENDED NoMajority").await?;
    assert_eq!(count(&format!("ENDED {down}")), 0);
    cluster.restart(2).await?;
    arrives(&format!("ENDED {down}")).await?;
    assert_eq!(count(&format!("CRITICAL {down}")), 1);
    // No leader could announce this while it was true.
    assert_eq!(count(&format!("CRITICAL NodeDown {}", cluster.member(leader).id)), 0);
    Ok(())
}
