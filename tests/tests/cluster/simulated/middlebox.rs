//! Two fixed draws of `make middlebox`, one in each way.

use anyhow::{Result, ensure};
use convoy_tests::middlebox::Job;
use convoy_tests::middlebox::draw::{Draw, Way};
use convoy_tests::middlebox::fault::{Misbehaviour, Refusal, Stage};
use convoy_tests::middlebox::rules::Assessment;
use convoy_tests::simulated;

async fn check(name: &str, draw: Draw, way: Way) -> Result<Assessment> {
    let verdict = Job::new(name, draw, way)?.run_simulated().await?;
    ensure!(verdict.passed() && verdict.checked > 0, "{verdict:?}");
    Ok(verdict)
}

#[tokio::test]
async fn mail_leaves_from_another_node_if_port_25_of_one_is_intercepted() -> Result<()> {
    simulated!();
    let draw = Draw::new(Stage::Greeting, Misbehaviour::Reply(Refusal::PortBlocked));
    let verdict = check("test-node", draw, Way::Node).await?;
    ensure!(verdict.is_named, "{verdict:?}");
    Ok(())
}

#[tokio::test]
async fn a_receiver_that_breaks_every_transaction_moves_nothing() -> Result<()> {
    simulated!();
    let draw = Draw::new(Stage::Rcpt, Misbehaviour::Truncate(2));
    let verdict = check("test-receiver", draw, Way::Receiver).await?;
    ensure!(verdict.attempts > 0, "{verdict:?}");
    Ok(())
}
