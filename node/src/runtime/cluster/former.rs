//! Lets a single node that has a queue join a cluster.
//!
//! A member needs an empty store, so the old one waits in `SPOOL/former` until its content is in
//! the cluster. Each step can be repeated, so the node may be killed at any time:
//!
//! 1. Before it asks to join, the node saves all but the mail from its store. If it is not
//!    admitted, it can run alone as before.
//! 2. Once admitted, it moves the store aside.
//! 3. As a member, it imports the saved files and the mail, and then removes the directory.

pub(crate) mod import;

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_admin::objects::suppressions::MAX_ENTRIES;
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::rpc::dial::transport;
use convoy_config::Config;
use convoy_proto::sections::Writer;
use convoy_state::api::{Export as _, Meta as _, Outbox, Peers, RaftGroups};
use convoy_state::durable;
use convoy_state::model::OutboxPosition;
use convoy_store::Queue;
use convoy_store::db::FatalHook;
use prost::Message as _;

use crate::runtime::{queue_options, repair};

const DIRECTORY: &str = "former";
/// The meta group's `Backup`, the pages of its suppression lists, and the accounting rows that were
/// not collected. The last two are written in sections.
const STATE: &str = "state";
const LISTS: &str = "lists";
const ROWS: &str = "rows";
const HEAD: &[u8] = b"Convoy former\n\x01";
/// The files that belong to a store. The store itself is moved last.
const MOVED: [&str; 4] = ["accounting", "in-doubt", "rate-debts", "store"];
/// How long the old store may take to apply its log, as after a crash with a large queue.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(20);

/// Step 1, if the spool has a store. This function blocks.
pub(super) fn save_state(config: &Config, credentials: &Arc<Credentials>) -> Result<()> {
    let spool = &config.server.spool;
    if !repair::has_store(spool) {
        return Ok(());
    }
    let (store, directory) = (repair::store_dir(spool), spool.join(DIRECTORY));
    ensure!(!repair::store_dir(&directory).exists(), "{} is in the way", directory.display());
    durable::create_directory(&directory, 0o700)?;
    let (setup, peers): (_, Arc<dyn Peers>) =
        (queue_options::accounting_setup(config)?, transport(credentials));
    let fatal = FatalHook::new(|reason| eprintln!("mtad: {reason}"));
    let options = queue_options::options(config, credentials, &setup, &peers, fatal, store)?;
    // The end of this runtime ends every task that could keep the store open.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let saving = async {
        let queue = Queue::open(options).await?;
        let saved = Box::pin(write_files(&queue, &directory)).await;
        queue.shutdown().await;
        saved
    };
    let saved = runtime.block_on(saving);
    saved.with_context(|| format!("cannot read the queue in {}", spool.display()))
}

async fn write_files(queue: &Queue, directory: &Path) -> Result<()> {
    let is_replayed = || {
        let groups = RaftGroups::figures(queue);
        groups.iter().all(|it| it.leader.is_some() && it.applied >= it.last)
            && Outbox::led(queue).len()
                == groups.iter().filter(|it| it.group.is_partition()).count()
    };
    let replaying = async {
        while !is_replayed() {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(REPLAY_TIMEOUT, replaying).await.context("its log is not applied")?;
    let state = queue.export().await.context("its state is unreadable")?;
    let [lists, rows] = [LISTS, ROWS].map(|name| File::create(directory.join(name)));
    let (lists, rows) = (lists?, rows?);
    let mut writer = Writer::new(BufWriter::new(&lists), HEAD)?;
    for tenant in &state.suppression_lists {
        let mut after = Some(String::new());
        while let Some(address) = after {
            let page = queue.suppression_page(tenant.clone(), address, MAX_ENTRIES).await?;
            if !page.entries.is_empty() {
                writer.section(&page.encode_to_vec())?;
            }
            after = Some(page.next_page_token).filter(|it| !it.is_empty());
        }
    }
    writer.finish()?;
    let mut writer = Writer::new(BufWriter::new(&rows), HEAD)?;
    for group in Outbox::led(queue) {
        let mut after = OutboxPosition::default();
        while let page @ [.., last] = &queue.rows(group, after, MAX_ENTRIES).await[..] {
            page.iter().try_for_each(|row| writer.section(&row.record))?;
            after = OutboxPosition { index: last.index, n: last.n };
        }
    }
    writer.finish()?;
    lists.sync_all().and_then(|()| rows.sync_all())?;
    Ok(durable::replace(&directory.join(STATE), 0o600, &[&state.encode_to_vec()])?)
}

/// Step 2, which precedes the opening of the store.
pub(crate) fn set_aside(spool: &Path, credentials: &Credentials) -> Result<()> {
    let directory = spool.join(DIRECTORY);
    if !directory.exists() || repair::store_dir(&directory).exists() {
        return Ok(());
    }
    let is_admitted = credentials.card().is_some_and(|card| !card.founder && !card.started);
    let move_all = || -> io::Result<()> {
        if !(is_admitted && directory.join(STATE).exists() && repair::has_store(spool)) {
            return fs::remove_dir_all(&directory);
        }
        let mut present = MOVED.into_iter().filter(|name| spool.join(name).exists());
        present.try_for_each(|name| durable::rename(&spool.join(name), &directory.join(name)))
    };
    move_all().with_context(|| format!("cannot move the earlier store to {}", directory.display()))
}
