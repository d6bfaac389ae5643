//! Fixed seeds, and their replay.

use super::*;

/// The seed that is run twice, and those that are run once. All draw overlapping faults.
/// The first leaves bystanders, whose metrics are read.
const REPLAYED: u32 = 4;
const SEEDS: [u32; 2] = [1, 9];

async fn passing(job: Job, cpu: usize) -> Run {
    let run = job.run(&Library::build().await.unwrap(), cpu).await.unwrap();
    assert!(run.verdict.failures.is_empty(), "{}\n{job:?}: {:?}", run.log, run.verdict);
    run
}

async fn passing_run(seed: u32, cpu: usize) -> Run {
    let run = passing(Job { seed, ..Job::default() }, cpu).await;
    let Course::Overlap(drawn) = Plan::draw(seed).course else { panic!("{seed} has no faults") };
    assert_eq!(run.log.matches(" begins at node ").count(), drawn.faults.len(), "{}", run.log);
    run
}

fn named(scenario: &str) -> Job {
    Job { seed: 1, scenario: Some(scenario.to_owned()), ..Job::default() }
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

#[tokio::test]
async fn ten_days_keep_the_promises_of_the_default_settings() {
    let run = passing(named(DAYS), 0).await;
    assert!(run.verdict.world.skipped_s > 10 * 86_400, "{:?}", run.verdict);
}

#[tokio::test]
async fn one_node_delivers_to_the_internet_nearly_as_soon_as_possible() {
    passing(named(INTERNET[0].0), 0).await;
}

#[tokio::test]
async fn three_nodes_deliver_to_the_internet_nearly_as_soon_as_possible() {
    passing(named(INTERNET[1].0), 1).await;
}

#[tokio::test]
async fn failing_mail_is_held_and_other_mail_is_not() {
    for (seed, group) in [(5, "Node"), (8, "Domain"), (15, "RejectedCampaign")] {
        let job = Job { seed, ..named(HOLDS) };
        let plan = job.plan().unwrap().to_string();
        assert!(plan.contains(group), "{plan}");
        passing(job, 0).await;
    }
}

#[tokio::test]
async fn holds_do_no_harm() {
    passing(named(HOLDS_COMPARED), 1).await;
}

#[tokio::test]
async fn stuck_mail_has_one_lasting_finding() {
    passing(Job { seed: 2, ..named(DEFERRALS) }, 0).await;
}

#[tokio::test]
async fn the_faults_that_searches_have_found_stay_fixed() {
    for scenario in FOUND {
        passing(named(scenario.name), 1).await;
    }
}
