//! The playground's steady traffic.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::providers::DOMAINS;
use crate::client::Client;

/// The time between two messages.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(125);
/// A submission takes no longer than this, even if the user has suspended its node.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Submits messages to the nodes in turn. Like a load balancer, it skips a node that is down.
pub(super) async fn send_traffic(listeners: Vec<SocketAddr>) {
    let mut ticks = interval(MESSAGE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut was_accepted = true;
    for number in 0..usize::MAX {
        ticks.tick().await;
        let mut is_accepted = false;
        for listener in listeners.iter().cycle().skip(number % listeners.len()).take(3) {
            if let Ok(Ok(())) = timeout(SUBMIT_TIMEOUT, submit(*listener, number)).await {
                is_accepted = true;
                break;
            }
        }
        match (was_accepted, is_accepted) {
            (true, false) => println!("No node accepts mail."),
            (false, true) => println!("The cluster accepts mail again."),
            _ => {}
        }
        was_accepted = is_accepted;
    }
}

async fn submit(listener: SocketAddr, number: usize) -> Result<()> {
    let (domain, round) = (&DOMAINS[number % DOMAINS.len()], number / DOMAINS.len());
    let local_part = if round.is_multiple_of(5) { domain.special_local_part } else { "user" };
    let to = format!("{local_part}{round}@{}", domain.name);
    let is_receipt = number.is_multiple_of(2 * DOMAINS.len());
    let (job, vmta) = if is_receipt { ("receipts", "out2") } else { ("newsletter", "out1") };
    let text = format!(
        "x-job: {job}\nx-virtual-mta: {vmta}\nFrom: news@shop.example\nTo: {to}\n\
         Subject: Message {number}\nMessage-ID: <{number}@shop.example>\n\n\
         This message is from the playground."
    );
    let mut client = Client::connect(listener).await?;
    client.ehlo().await?;
    let reply = client.message("news@shop.example", &[&to], &text).await?;
    ensure!(reply.code == 250, "{reply:?}");
    // The message is stored, so a failure of QUIT is no reason to submit it again.
    let _ = client.send("QUIT").await;
    Ok(())
}
