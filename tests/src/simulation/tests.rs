//! Fixed seeds, and their replay.

use super::*;

/// The seed that is run twice, and those that are run once.
const REPLAYED: u32 = 8;
const SEEDS: [u32; 2] = [2, 10];

async fn passing_run(seed: u32, cpu: usize) -> Run {
    let job = Job { seed, ..Job::default() };
    let run = job.run(&Library::build().await.unwrap(), cpu).await.unwrap();
    assert!(run.verdict.failures.is_empty(), "{}\nseed {seed}: {:?}", run.log, run.verdict);
    let begun = run.log.matches(" begins at node ").count();
    assert_eq!(begun, job.plan().faults.len(), "{}", run.log);
    run
}

#[tokio::test]
async fn a_seed_is_replayed_exactly_on_another_cpu() {
    let (first, second) = tokio::join!(passing_run(REPLAYED, 0), passing_run(REPLAYED, 1));
    let difference = first.log.lines().zip(second.log.lines()).find(|(one, other)| one != other);
    assert_eq!(difference, None);
    assert_eq!(first.verdict, second.verdict);
    for node in 0..3 {
        assert!(first.log.contains(&format!(" node{node} ")), "the log lacks node {node}");
    }
}

#[tokio::test]
async fn the_fixed_seeds_pass() {
    let (first, second) = tokio::join!(passing_run(SEEDS[0], 0), passing_run(SEEDS[1], 1));
    assert_ne!(first.verdict.world.digest, second.verdict.world.digest);
}
