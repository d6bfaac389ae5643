//! Crash consistency: nodes run under load while their disks are traced, and are then started on
//! many crash images, each of a power cut at another time of that run.

mod recording;
mod recovery;
mod rescue;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use self::recording::Recording;
use super::{Options, Outcome};
use crate::disk::SmallDisk;
use crate::history::At;
use crate::invariants::{CheckResult, Invariant, RunCounts, Violation};
use crate::shim::{Image, Lost, SyncCall};

/// A traced run, and the number of its images.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name used on the command line.
    pub name: &'static str,
    /// One node, or three of which the first receives a snapshot.
    pub nodes: u8,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of rounds of stalls. A single node is killed and started in each.
    pub rounds: u32,
    /// The number of power cuts.
    pub images: u32,
}

/// The scenarios of `make chaos`.
pub const SCENARIOS: [Scenario; 3] = [
    Scenario { name: "crash-images-one", nodes: 1, partitions: 1, rounds: 3, images: 150 },
    Scenario { name: "crash-images-eight", nodes: 1, partitions: 8, rounds: 3, images: 150 },
    Scenario { name: "crash-images-cluster", nodes: 3, partitions: 1, rounds: 1, images: 30 },
];

impl Scenario {
    /// A one-line description.
    #[must_use]
    pub fn about(self) -> String {
        let Self { nodes, partitions, images, .. } = self;
        format!("{images} power cuts of {nodes} node(s) with {partitions} partition(s)")
    }

    /// Runs the scenario. The counts of the outcome are sums over the images.
    ///
    /// # Errors
    ///
    /// Returns the reason if this machine cannot run it.
    pub async fn run(self, options: Options) -> Result<Outcome, String> {
        let (started, mut outcome) = (Instant::now(), Outcome::new(self.name));
        let name = format!("{}-{}", self.name, options.seed);
        let directory = super::directory(&name).map_err(|error| format!("{error:#}"))?;
        SmallDisk::mount(&directory, 1).map_err(|error| format!("{error:#}"))?;
        let checked = Box::pin(self.check_all(&directory, options)).await;
        outcome.check = checked.map_err(|error| format!("see {}: {error:#}", directory.display()));
        outcome.took = started.elapsed();
        Ok(outcome)
    }

    async fn check_all(self, directory: &Path, options: Options) -> Result<CheckResult> {
        let mut recording = Recording::make(self, directory, options).await?;
        let mut total = CheckResult { counts: RunCounts::default(), violations: Vec::new() };
        let mut rng = StdRng::seed_from_u64(options.seed);
        for number in 0..self.images {
            let cut = PowerCut::draw(&recording, number, &mut rng)?;
            let violations = cut.check(&mut recording, number, &mut total.counts).await?;
            if violations.is_empty() {
                continue;
            }
            let place = directory.join(format!("image{number}"));
            let is_new =
                |new: &Violation| total.violations.iter().all(|it| it.invariant != new.invariant);
            cut.save(&recording, &place, &violations, violations.iter().any(is_new))?;
            for violation in violations {
                let what = format!("{}: {}", place.display(), violation.what);
                total.violations.push(Violation { what, ..violation });
            }
        }
        drop(recording);
        if total.violations.is_empty() {
            fs::remove_dir_all(directory)?;
        }
        Ok(total)
    }
}

/// A power cut of all nodes at once.
struct PowerCut {
    at: At,
    about: String,
    /// The image of each node.
    images: Vec<Image>,
}

impl PowerCut {
    fn draw(recording: &Recording, number: u32, rng: &mut StdRng) -> Result<Self> {
        let is_first_start = recording.traces.len() == 1 && number % 16 == 15;
        let syncs = recording.traces[0].syncs.iter();
        let syncs = syncs.filter(|sync| (sync.ended < recording.ready) == is_first_start);
        let sync = draw_sync(syncs.collect(), number, rng)?;
        let at = sync.ended;
        let images = recording.traces.iter().enumerate().map(|(node, trace)| {
            let lost = match rng.random_range(0..10) {
                _ if node == 0 && sync.is_overtaken && number % 9 < 6 => Lost::Only(sync),
                0 => Lost::Nothing,
                1 => Lost::Everything,
                2..4 if node == 0 => Lost::Only(sync),
                _ => Lost::Random(rng),
            };
            trace.image(at, lost)
        });
        let about = format!("at {at:?}, {:?} into a sync of {:?}", at - sync.began, sync.path);
        Ok(Self { at, about, images: images.collect() })
    }

    async fn check(
        &self,
        recording: &mut Recording,
        number: u32,
        counts: &mut RunCounts,
    ) -> Result<Vec<Violation>> {
        let failed = |invariant, error| Violation::new(invariant, format!("{error:#}"));
        let mut violations = Vec::new();
        if self.at >= recording.ready {
            self.install(recording)?;
            let rescued = rescue::check(recording, self.at, number.is_multiple_of(2)).await;
            violations.extend(rescued.err().map(|error| failed(Invariant::Rescue, error)));
        }
        self.install(recording)?;
        match recovery::check(recording, self.at, &self.torn_checkpoints(recording)).await {
            Ok(result) => {
                add(counts, &result.counts);
                violations.extend(result.violations);
            }
            Err(error) => violations.push(failed(Invariant::Recovers, error)),
        }
        for node in recording.run.cluster.all_running() {
            recording.run.cluster.kill(node).await?;
        }
        Ok(violations)
    }

    /// The copies of the accounting checkpoint that were half overwritten, at most one per node.
    fn torn_checkpoints(&self, recording: &Recording) -> Vec<PathBuf> {
        let is_checkpoint = |path: &&PathBuf| path.file_stem().is_some_and(|stem| stem == "ledger");
        let torn = self.images.iter().zip(0..).filter_map(|(image, node)| {
            Some(recording.directory(node).join(image.torn.iter().find(is_checkpoint)?))
        });
        torn.collect()
    }

    /// Gives each node a new copy of its image, and an empty log.
    fn install(&self, recording: &Recording) -> Result<()> {
        for (image, node) in self.images.iter().zip(0..) {
            let directory = recording.directory(node);
            image.write(directory)?;
            fs::write(directory.join("mtad.log"), "")?;
        }
        Ok(())
    }

    /// Writes a report into `place`, and on request the images, which are large.
    fn save(
        &self,
        recording: &Recording,
        place: &Path,
        violations: &[Violation],
        with_images: bool,
    ) -> Result<()> {
        fs::create_dir(place)?;
        let mut lines = vec![format!("power cut {}", self.about)];
        lines.extend(violations.iter().map(ToString::to_string));
        for (image, node) in self.images.iter().zip(0..) {
            lines.extend(image.losses.iter().map(|loss| format!("node {node}: {loss}")));
            if with_images {
                let copy = place.join(format!("node{node}"));
                image.write(&copy)?;
                fs::copy(recording.directory(node).join("config"), copy.join("config"))?;
            }
        }
        lines.push(recording.run.cluster.logs());
        Ok(fs::write(place.join("report"), lines.join("\n"))?)
    }
}

/// Draws the sync just before whose end the power fails. No other times are needed: since the end
/// of the previous sync, only the promises and the unsynced changes have grown.
///
/// Most syncs are alike, so two draws in three are limited to rare ones.
fn draw_sync<'a>(
    mut syncs: Vec<&'a SyncCall>,
    number: u32,
    rng: &mut StdRng,
) -> Result<&'a SyncCall> {
    if number.is_multiple_of(3) && syncs.iter().any(|sync| sync.is_overtaken) {
        syncs.retain(|sync| sync.is_overtaken);
    } else if number % 3 < 2 {
        let kinds: BTreeSet<_> = syncs.iter().map(|sync| &sync.kind).collect();
        let kind = kinds.into_iter().choose(rng);
        let alike = syncs.iter().filter(|sync| Some(&sync.kind) == kind);
        return alike.copied().choose(rng).context("the node has synced nothing");
    }
    Ok(syncs.choose_weighted(rng, |sync| (sync.ended - sync.began).as_secs_f64())?)
}

fn add(total: &mut RunCounts, more: &RunCounts) {
    total.accepted += more.accepted;
    total.delivered += more.delivered;
    total.bounced += more.bounced;
    total.queued += more.queued;
    total.lost += more.lost;
    total.in_doubt += more.in_doubt;
    total.duplicates += more.duplicates;
    total.in_flight += more.in_flight;
    total.rows += more.rows;
    total.rows_missing += more.rows_missing;
    total.rows_twice += more.rows_twice;
}
