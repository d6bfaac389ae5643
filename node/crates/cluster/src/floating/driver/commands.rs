//! Keeps one task running for each of the owner's jobs.

use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_config::settings::floating::AddressCommand;
use convoy_interfaces::command::{Action, Program, Runner};
use tokio::task::{AbortHandle, JoinSet};

use super::super::owner::Job;
use super::super::tenure::Stage;
use super::Driver;

/// The running commands. Dropping it kills them.
#[derive(Default)]
pub(super) struct Commands {
    runner: Arc<Runner>,
    tasks: JoinSet<()>,
    by_number: BTreeMap<u64, AbortHandle>,
}

impl Commands {
    /// Starts the new jobs, and kills the commands of those that were cancelled.
    pub(super) fn update(&mut self, driver: &Arc<Driver>) {
        while self.tasks.try_join_next().is_some() {}
        let mut previous = std::mem::take(&mut self.by_number);
        let state = driver.state.lock();
        if let Some(command) = &state.config.command {
            for job in state.owner.jobs() {
                let task = previous.remove(&job.number).unwrap_or_else(|| {
                    let (driver, runner) = (Arc::clone(driver), Arc::clone(&self.runner));
                    self.tasks.spawn(run(driver, runner, program(command), job.clone()))
                });
                self.by_number.insert(job.number, task);
            }
        }
        previous.values().for_each(AbortHandle::abort);
    }
}

fn program(command: &AddressCommand) -> Program {
    let AddressCommand { program: path, arguments, timeout, retries } = command.clone();
    Program { path, arguments, timeout, retries }
}

async fn run(driver: Arc<Driver>, runner: Arc<Runner>, program: Program, job: Job) {
    let action = if job.stage == Stage::Attaching { Action::Acquire } else { Action::Release };
    let outcome = runner.run(&program, action, &job.group, &job.addresses).await;
    let outcome = outcome.map_err(|error| error.to_string());
    driver.state.lock().owner.job_ended(monotonic(), &job, outcome);
    driver.wake.notify_one();
}
