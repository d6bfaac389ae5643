//! Ten days of a cluster with the default settings, in which nodes are down or have wrong clocks.
//!
//! Heartbeats keep the time from advancing faster than some tens of times real time. So the run
//! alternates between skipping up to two hours and running for two seconds.

mod rules;
mod site;

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rand::RngExt as _;
use rand::rngs::StdRng;

use self::site::Site;
use super::plan::one_of;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
/// The time between two looks at the cluster: shorter than a retry interval in the first hour.
const FIRST_STEPS: Duration = MINUTE.saturating_mul(4);
const STEP: Duration = HOUR.saturating_mul(2);
const LENGTH: Duration = HOUR.saturating_mul(244);

/// What happens in the ten days.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Days {
    /// The hour at which a receiver stops deferring its recipient. It is before the expiry.
    pub opening_hour: u32,
    /// They follow each other.
    pub incidents: Vec<Incident>,
}

/// A fault that lasts for hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incident {
    /// Its place in the whole plan, from 1.
    pub number: usize,
    /// What goes wrong.
    pub trouble: Trouble,
    /// The hour at which it begins.
    pub from_hour: u32,
    /// The hour at which it ends.
    pub until_hour: u32,
}

/// What goes wrong in an [`Incident`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// This node is killed.
    Down(u8),
    /// All nodes are killed.
    AllDown,
    /// This node is stopped with SIGSTOP.
    Paused(u8),
    /// The clock of this node is off by this many days.
    Clock(u8, i8),
}

impl Days {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        let mut incidents = Vec::new();
        // The second incident surrounds the expiry, and the third the end of the retention times.
        for (number, hours) in (1..).zip([2..24, 80..108, 160..192]) {
            let (node, days) = (rng.random_range(0..3), one_of(rng, &[-6, 9]));
            let all = [
                Trouble::Down(node),
                Trouble::AllDown,
                Trouble::Paused(node),
                Trouble::Clock(node, days),
            ];
            let (trouble, from_hour) = (one_of(rng, &all), rng.random_range(hours));
            let longest = if trouble == Trouble::AllDown { 16 } else { 44 };
            let until_hour = from_hour + rng.random_range(4..longest);
            incidents.push(Incident { number, trouble, from_hour, until_hour });
        }
        Self { opening_hour: rng.random_range(3..76), incidents }
    }

    /// The trouble at this time since the first mail.
    fn trouble(&self, at: Duration) -> Option<Trouble> {
        let lasts = |it: &&Incident| (HOUR * it.from_hour..HOUR * it.until_hour).contains(&at);
        self.incidents.iter().find(lasts).map(|it| it.trouble)
    }

    pub(super) async fn run(&self) -> Result<()> {
        let mut site = Site::start(HOUR * self.opening_hour).await?;
        while site.elapsed() < LENGTH {
            let step = if site.elapsed() < HOUR { FIRST_STEPS } else { STEP };
            let looked = async {
                site.skip(step).await?;
                site.set_trouble(self.trouble(site.elapsed())).await?;
                site.look().await
            };
            looked
                .await
                .with_context(|| format!("in hour {}", site.elapsed().as_secs() / 3_600))?;
        }
        site.finish().await
    }
}

impl fmt::Display for Days {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ten days, a receiver defers for {} h", self.opening_hour)?;
        self.incidents.iter().try_for_each(|Incident { number, trouble, from_hour, until_hour }| {
            write!(f, "; {number}. {trouble:?} from hour {from_hour} to {until_hour}")
        })
    }
}
