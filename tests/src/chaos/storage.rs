//! The storage fault matrix: damaged files and interrupted snapshots.
//!
//! Each test case, called a cell of the matrix, fills a paused queue, injects one fault, and then
//! delivers the queue.

mod files;
mod replicated;
mod setup;
mod single;
mod snapshot;

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::{Instant, timeout};

pub use self::files::{Corruption, File};
use self::setup::CellFixture;
pub use self::snapshot::{Interruption, Phase, Role, Signal};
use super::Outcome;
use crate::invariants::CheckResult;

/// The number of messages in a cell that damages a file. Half of them are delivered before the
/// damage.
const MESSAGES: u32 = 400;
/// The number of queued messages in [`Cell::Backlog`].
const BACKLOG: u32 = 100_000;
/// A cell fails if it takes longer than this. Every wait within a cell has a shorter timeout.
const TIME_LIMIT: Duration = Duration::from_secs(3600);

/// One test case of the matrix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell {
    /// A file of a single node is damaged.
    Single(File, Corruption),
    /// A file is damaged on one of three nodes.
    Replicated(File, Corruption),
    /// A node is stopped or killed while a snapshot is sent or installed.
    Snapshot(Interruption),
    /// One of three nodes must be rebuilt from its peers, with 100,000 queued messages.
    Backlog,
}

impl Cell {
    /// All cells, in the order in which they run.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let damage =
            File::ALL.into_iter().flat_map(|file| Corruption::ALL.map(|fault| (file, fault)));
        let damage = damage.flat_map(|(f, d)| [Self::Single(f, d), Self::Replicated(f, d)]);
        damage.chain(Interruption::all().map(Self::Snapshot)).chain([Self::Backlog]).collect()
    }

    /// The cell's name on the command line and in the report.
    #[must_use]
    pub fn name(self) -> String {
        match self {
            Self::Single(file, fault) => format!("storage-{}-{}-one", file.name(), fault.name()),
            Self::Replicated(file, fault) => {
                format!("storage-{}-{}-three", file.name(), fault.name())
            }
            Self::Snapshot(interruption) => format!("snapshot-{}", interruption.name()),
            Self::Backlog => "backlog-rebuild".to_owned(),
        }
    }

    /// A one-line description.
    #[must_use]
    pub fn about(self) -> String {
        match self {
            Self::Single(file, fault) => {
                format!("{} {} of a single node", fault.about(), file.about())
            }
            Self::Replicated(file, fault) => {
                format!("{} {} of one node of three", fault.about(), file.about())
            }
            Self::Snapshot(interruption) => interruption.about(),
            Self::Backlog => "a node loses its store with 100,000 queued messages".to_owned(),
        }
    }

    /// Runs the cell. The seed chooses message sizes, and which table file is damaged. The nodes'
    /// directories are kept when the cell fails.
    pub async fn run(self, seed: u64) -> Outcome {
        let (started, mut outcome) = (Instant::now(), Outcome::new(&self.name()));
        let judged = Box::pin(self.run_in_directory(seed, &mut outcome.recovery)).await;
        outcome.check = judged.map_err(|error| format!("{error:#}"));
        outcome.took = started.elapsed();
        outcome
    }

    async fn run_in_directory(
        self,
        seed: u64,
        recovery: &mut Option<Duration>,
    ) -> Result<CheckResult> {
        let directory = super::directory(&self.name())?;
        let see = || format!("see {}", directory.display());
        let mut stage = CellFixture::start(self, &directory, seed).await.with_context(see)?;
        let judged = timeout(TIME_LIMIT, self.inject(&mut stage)).await;
        *recovery = stage.recovery;
        drop(stage);
        let judgement = judged.context("the cell timed out").flatten().with_context(see)?;
        if judgement.violations.is_empty() {
            std::fs::remove_dir_all(&directory)?;
        }
        Ok(judgement)
    }

    async fn inject(self, stage: &mut CellFixture) -> Result<CheckResult> {
        match self {
            Self::Single(file, fault) => {
                stage.fill_half_delivered(MESSAGES).await?;
                single::run(stage, file, fault).await
            }
            Self::Replicated(file, fault) => {
                stage.fill_half_delivered(MESSAGES).await?;
                replicated::run(stage, file, fault).await
            }
            Self::Snapshot(interruption) => snapshot::run(stage, interruption).await,
            Self::Backlog => {
                stage.fill(BACKLOG, 2_000, 96).await?;
                replicated::run(stage, File::Manifest, Corruption::Delete).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_name_selects_one_cell() {
        let names: Vec<_> = Cell::all().into_iter().map(Cell::name).collect();
        assert_eq!(names.len(), 10 * 4 * 2 + 3 * 4 * 2 + 1);
        for name in &names {
            assert_eq!(names.iter().filter(|other| other.contains(name)).count(), 1, "{name}");
        }
    }
}
