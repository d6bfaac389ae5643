//! The steps of a run: mail without a fault, the fault, and mail under it until there is a verdict.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::addresses::FLOATING;
use super::draw::{NODES, Way};
use super::fault::Layer;
use super::history::History;
use super::injector::Injector;
use super::packets;
use super::rules::{Assessment, Rules};
use super::site::Site;
use crate::chaos::floating::Watcher;
use crate::cluster::Status;
use crate::node::eventually;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The rounds of mail with which a busy cluster begins, one for each poll.
const BUSY_ROUNDS: u8 = 9;
/// The interval between later rounds. An idle connection ends sooner.
const IDLE_INTERVAL: Duration = Duration::from_secs(13);
/// After this time, the first connections have ended, and their DNS records have expired.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// How long a node may take to get its leaderships back after a restart.
const RETURN_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) async fn run(site: &mut Site, released_attempts: Option<usize>) -> Result<Assessment> {
    let (injector, node) = (Arc::clone(&site.injector), site.node);
    let rules = Rules { draw: injector.draw, way: injector.way };
    deliver_first_mail(site).await?;
    let mut before = site.cluster.status().await?;
    if rules.draw.restarts {
        site.cluster.terminate(node).await?;
    }
    injector.history(|history| *history = History { node, ..History::default() });
    packets::start().await?;
    let cycles = begin_fault(Arc::clone(&injector), node).await?;
    if rules.draw.restarts {
        Box::pin(restart(site, &before)).await?;
        before = site.cluster.status().await?;
    }
    Box::pin(watch(site, rules)).await?;
    if cycles.is_finished() {
        cycles.await??;
    }

    let connections = packets::connections().await?;
    let after = site.cluster.status().await?;
    site.read_results().await?;
    injector.watcher.iter().try_for_each(Watcher::check_one_owner)?;
    let mut history = injector.history(|history| history.clone());
    history.attempts += connections;
    for group in &before.groups {
        // The term also reveals a leadership that has left and returned.
        let now = after.group(&group.name);
        if now.is_none_or(|now| now.term != group.term || now.leader != group.leader) {
            history.moves.insert(format!("the leadership of {} has moved", group.name));
        }
    }
    Ok(rules.judge(&history, injector.now(), released_attempts))
}

async fn deliver_first_mail(site: &mut Site) -> Result<()> {
    let (is_busy, drawn) = (site.injector.draw.is_busy, site.node);
    for node in (0..NODES).filter(|node| is_busy || *node == drawn) {
        site.submit_round(node).await?;
    }
    let injector = &site.injector;
    eventually("mail to arrive before the fault", async || {
        injector.history(|all| all.messages.values().all(|it| !it.copies.is_empty())).then_some(())
    })
    .await?;
    sleep(if is_busy { POLL_INTERVAL } else { IDLE_TIME }).await;
    Ok(())
}

/// Switches the fault on, and returns the task that makes it intermittent.
async fn begin_fault(injector: Arc<Injector>, node: u8) -> Result<JoinHandle<Result<()>>> {
    switch(&injector, node, true).await?;
    Ok(tokio::spawn(cycle(injector, node)))
}

async fn cycle(injector: Arc<Injector>, node: u8) -> Result<()> {
    let Some((on_s, off_s)) = injector.draw.cycle_s else { return Ok(()) };
    loop {
        sleep(Duration::from_secs(on_s)).await;
        switch(&injector, node, false).await?;
        sleep(Duration::from_secs(off_s)).await;
        switch(&injector, node, true).await?;
    }
}

async fn switch(injector: &Injector, node: u8, is_on: bool) -> Result<()> {
    if let Some(rule) = packets::rule(injector.draw, injector.way, node) {
        packets::switch(&rule, is_on).await?;
    }
    injector.switch(is_on);
    Ok(())
}

/// Starts the drawn node, and gives it back the work that it has handed over. The cluster may
/// refuse that if it already knows of the node's fault.
async fn restart(site: &mut Site, before: &Status) -> Result<()> {
    site.cluster.restart(site.node).await?;
    site.cluster.wait_healthy().await?;
    let end = Instant::now() + RETURN_TIMEOUT;
    while Instant::now() < end {
        // A transfer is refused while the node catches up.
        let _ = site.cluster.mtactl_any(&["cluster", "balance"]).await;
        sleep(POLL_INTERVAL).await;
        site.read_health().await?;
        if site.injector.way == Way::Node && site.injector.history(|all| !all.named.is_empty()) {
            return Ok(());
        }
        let now = site.cluster.status().await?;
        if before.groups.iter().all(|group| now.leader(&group.name) == group.leader.as_deref()) {
            break;
        }
    }
    site.place_address().await
}

/// Submits mail and records the cluster's health until the run is decided.
async fn watch(site: &mut Site, rules: Rules) -> Result<()> {
    let (injector, drawn) = (Arc::clone(&site.injector), site.node);
    let began = injector.now();
    injector.history(|history| {
        history.began = began;
        // An impairment during a restart explains no later move.
        history.starvation = None;
    });
    let first_rounds = if rules.draw.is_busy { BUSY_ROUNDS } else { 1 };
    let (mut rounds, mut next) = (0, began + IDLE_INTERVAL);
    loop {
        if rounds < first_rounds {
            site.submit_round((drawn + rounds) % NODES).await?;
            rounds += 1;
        } else if injector.now() >= next {
            if injector.history(|history| rules.needs_mail(history, next)) {
                site.submit_round(drawn).await?;
            }
            next += IDLE_INTERVAL;
        } else if injector.history(|history| rules.is_decided(history, injector.now())) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
        site.read_health().await?;
        if injector.owner(FLOATING).is_some_and(|owner| owner != drawn) {
            injector.history(|all| all.moves.insert("the floating address has moved".to_owned()));
        }
        if rules.draw.stage.layer() == Layer::Tcp
            && injector.history(|history| history.first_hit.is_none())
            && packets::has_hit().await?
        {
            injector.record_hit();
        }
    }
}
