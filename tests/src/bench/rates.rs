//! The cost of a message at fixed offered rates. Batches are small below full load, so that each
//! message costs more there.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};

use super::flow::{Workload, flow, measure_settled};
use super::results::{Metric, Sample};
use super::source::{Amount, Load};
use super::statistics::Spread;
use super::testbed::Testbed;

/// The messages per second at which each is delivered and accounted for before the next arrives.
const SINGLE_RATE: f64 = 1.0;
/// How long the nodes take to finish the work that is left when the last message is delivered.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// The columns of the table of levels.
pub(super) const COLUMNS: &[Metric] = &[
    Metric::Rate,
    Metric::Entries,
    Metric::Syncs,
    Metric::Calls,
    Metric::PeriodicCalls,
    Metric::PeerBytes,
    Metric::Forwarded,
    Metric::Connections,
    Metric::Switches,
    Metric::Cpu,
    Metric::BusiestCpu,
    Metric::AcceptP99,
];

/// An offered rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// One message at a time.
    Single,
    /// A tenth of the maximum rate.
    Tenth,
    /// Half of the maximum rate.
    Half,
    /// As fast as the server replies.
    Full,
}

impl Level {
    /// The name in tables and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Single => "one at a time",
            Self::Tenth => "a tenth",
            Self::Half => "half",
            Self::Full => "full load",
        }
    }
}

/// The metrics at each level.
pub type Levels = BTreeMap<Level, BTreeMap<Metric, f64>>;

/// Measures the workload at full load, and then at each lower level.
///
/// # Errors
///
/// Fails if the system rejects or loses a message.
pub async fn rates(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let mut full = flow(stage, workload).await?;
    let most = *full.metrics.get(&Metric::Rate).context("the run measured no rate")?;
    full.levels.insert(Level::Full, full.metrics.clone());
    for (level, rate) in
        [(Level::Half, most / 2.0), (Level::Tenth, most / 10.0), (Level::Single, SINGLE_RATE)]
    {
        tokio::time::sleep(SETTLING_TIME).await;
        let mut load = Load { rate: Some(rate), ..stage.load(workload)? };
        if let (Level::Single, Amount::Messages(count)) = (level, load.amount) {
            load.amount = Amount::Messages((count / 100).max(2));
        }
        let settling = if level == Level::Single { SETTLING_TIME } else { Duration::ZERO };
        full.levels.insert(level, measure_settled(stage, load, settling).await?.metrics);
    }
    Ok(full)
}

/// The median of each column at each level over these rounds.
pub(super) fn medians(rounds: &[&Sample]) -> Levels {
    let mut levels = Levels::new();
    for level in rounds.iter().flat_map(|round| round.levels.keys()) {
        let median = |metric: &Metric| {
            let values = rounds.iter().filter_map(|round| round.levels.get(level)?.get(metric));
            Some((*metric, Spread::of(&values.copied().collect::<Vec<_>>())?.median))
        };
        levels.insert(*level, COLUMNS.iter().filter_map(median).collect());
    }
    levels
}
