//! Tests of how a deleted pod stops: not while the majority needs it, but even if its node hangs.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Result;
use convoy_tests::programs::run;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Objects, repository, search_path, text};

/// Stand-ins with which each poll takes 15 s, and reads the next line of the file `statuses`.
const PROGRAMS: [(&str, &str); 3] = [
    (
        "mtactl",
        "echo >> \"$HERE/polls\"; sed -n \"$(wc -l < \"$HERE/polls\")p\" \"$HERE/statuses\"",
    ),
    ("date", "echo $((15 * $(wc -l < \"$HERE/polls\")))"),
    ("sleep", ""),
];

fn install(directory: &Path, programs: &[(&str, &str)]) -> Result<()> {
    for (name, script) in programs {
        std::fs::write(directory.join(name), format!("#!/bin/sh\n{script}\n"))?;
        std::fs::set_permissions(directory.join(name), std::fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// The status as node 2 sees it. Each node is a letter: `a`ctive, `b`ehind, `d`own, `l`eaving or
/// `s`topped. The first `voters` of them are the voters of a group, and the others its learners.
/// With a final `?` the group has no leader, and `-` is a node that does not answer.
fn status(states: &str, voters: u64) -> String {
    if states == "-" {
        return "\n".to_owned();
    }
    let has_leader = !states.ends_with('?');
    let node = |(node, state): (u64, char)| {
        let standing = match state {
            'l' => "leaving",
            's' => "stopped",
            _ => "active",
        };
        let (reachable, in_sync) = ("abl".contains(state), has_leader && "al".contains(state));
        json!({"node": node, "standing": standing, "reachable": reachable, "inSync": in_sync})
    };
    let nodes: Value = (1..).zip(states.trim_end_matches('?').chars()).map(node).collect();
    let voters: Vec<u64> = (1..=voters).collect();
    let leader = if has_leader { 2 } else { 0 };
    let group = json!({"leader": leader, "voters": voters, "replica": nodes});
    let bystander = json!({"leader": 0, "voters": [7, 8, 9], "replica": []});
    format!("{}\n", json!({"data": {"me": 2, "member": nodes, "group": [bystander, group]}}))
}

/// Requires that the script ends at the last of these observations, and not before.
async fn check(voters: u64, observations: &str) -> Result<()> {
    let directory = TempDir::new()?;
    let here = directory.path();
    install(here, &PROGRAMS)?;
    let statuses: Vec<_> = observations.split(' ').map(|states| status(states, voters)).collect();
    std::fs::write(here.join("statuses"), statuses.concat())?;
    let (path, home) = (format!("PATH={}", search_path(here)), format!("HERE={}", text(here)));
    let script = repository("deploy/container/convoy-await-majority");
    let said = run("env", &[&path, &home, &script]).await?;
    let polls = std::fs::read_to_string(here.join("polls"))?.lines().count();
    assert_eq!(polls, statuses.len(), "{observations}: {said}");
    Ok(())
}

#[tokio::test]
async fn a_pod_runs_until_the_others_have_a_majority_without_it() -> Result<()> {
    check(3, "dla dla dla dla bla bla bla bla ala").await?;
    check(3, "als als als als ala").await?;
    check(3, "dlaaa dlaaa dlaaa dlaaa alada").await?;
    check(5, "dldaa dldaa dldaa dldaa dlaaa").await?;
    // Neither an election nor a few missing answers end the wait.
    check(3, "dla dla? dla? dla - - dla dld dld dla ala").await
}

#[tokio::test]
async fn pods_that_are_deleted_together_stop_one_at_a_time() -> Result<()> {
    check(3, "all all all").await?;
    check(3, "lla lla lla lla sla sla sla sla ala").await?;
    // Until its own drain is recorded, a node may miss that of another.
    check(3, "aaa ala").await
}

#[tokio::test]
async fn a_pod_stops_if_waiting_cannot_help() -> Result<()> {
    for observations in ["lll", "sll", "dll dll dll", "dld dld dld", "ala? ala? ala?", "- - -"] {
        check(3, observations).await?;
    }
    check(5, "dldda dldda dldda").await?;
    check(2, "al").await
}

#[tokio::test]
async fn a_pod_reports_the_exit_status_of_its_node_and_kills_one_that_hangs() -> Result<()> {
    let objects = Objects::of_kustomize().await?;
    let script = objects.string("StatefulSet", "/spec/template/spec/containers/0/args/0")?;
    let here = objects.directory.path();
    let path = format!("PATH={}", search_path(here));
    let hangs = "trap '' TERM; /bin/sleep 1; kill $PPID; exec /bin/sleep 60";
    for (node, expected) in [("exit 0", "0"), ("exit 78", "78"), (hangs, "137")] {
        install(here, &[("pod", script), ("convoy-start", node), ("sleep", "/bin/sleep 1")])?;
        let said = run("env", &[&path, "sh", "-c", "pod 2> /dev/null; echo $?"]).await?;
        assert_eq!(said.trim(), expected, "{node}");
    }
    Ok(())
}
