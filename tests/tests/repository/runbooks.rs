//! Stages the incident of each runbook in the playground, and runs the runbook's commands as they
//! are written.
//!
//! In a code block, a line that begins with `$ ` is a command, and the lines below it are in its
//! output. A number other than 0 stands for any such number, and `…` for any text.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum as _;
use convoy_tests::node::{eventually, program};
use convoy_tests::playground::{Incident, Playground};
use regex::Regex;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

const MAX_LINES: usize = 60;
/// How long an incident may take to show, and how long a command may take.
const WAIT_TIMEOUT: Duration = Duration::from_secs(150);

/// A command, and lines of its output.
#[derive(Debug, PartialEq)]
struct Step {
    command: String,
    lines: Vec<String>,
}

fn read(path: &str) -> Result<String> {
    let file = convoy_tests::package_directory().join("..").join(path);
    std::fs::read_to_string(file).with_context(|| path.to_owned())
}

fn steps(runbook: &str) -> Result<Vec<Step>> {
    let mut steps = Vec::new();
    for block in runbook.split("```\n").skip(1).step_by(2) {
        ensure!(block.starts_with("$ "), "this block begins with no command:\n{block}");
        for text in format!("\n{block}").split("\n$ ").skip(1) {
            let mut lines = text.lines().filter(|line| !line.is_empty()).map(str::to_owned);
            let command = lines.next().context("a prompt without a command")?;
            steps.push(Step { command, lines: lines.collect() });
        }
    }
    Ok(steps)
}

/// Whether `output` has a line that the runbook shows as `shown`. Digits that follow a letter are
/// part of a name, such as `n3`.
fn has_line(output: &str, shown: &str) -> Result<bool> {
    let digits = Regex::new(r"\b\d+")?;
    let word = |word: &str| match word.parse::<u64>() {
        Ok(0) => word.to_owned(),
        Ok(_) => r"[1-9]\d*".to_owned(),
        Err(_) => digits.replace_all(&regex::escape(word), r"\d+").replace('…', ".*"),
    };
    let pattern = shown.split_whitespace().map(word).collect::<Vec<_>>().join(" +");
    Ok(Regex::new(&format!("(?m)^ *{pattern} *$"))?.is_match(output))
}

/// Runs a command in a shell that is set up as the playground says, and returns its output.
async fn shell(playground: &Playground, command: &str) -> Result<String> {
    let programs = program("mtactl").with_file_name("");
    let output = Command::new("sh")
        .args(["-c", &format!("PATH='{}':$PATH; exec 2>&1; {command}", programs.display())])
        .env("MTACTL_SOCKET", playground.cluster.member(0).directory.join("mtad.sock"))
        .kill_on_drop(true)
        .output();
    let output = timeout(WAIT_TIMEOUT, output).await.with_context(|| command.to_owned())??;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{command} failed:\n{text}");
    Ok(text)
}

/// Waits until a step's command succeeds and shows all of its lines. Without lines, it runs once.
async fn follow(playground: &Playground, step: &Step) -> Result<()> {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        let result = check(playground, step).await;
        if result.is_ok() || step.lines.is_empty() || Instant::now() > end {
            return result;
        }
        sleep(Duration::from_secs(2)).await;
    }
}

async fn check(playground: &Playground, step: &Step) -> Result<()> {
    let output = shell(playground, &step.command).await?;
    for line in &step.lines {
        ensure!(has_line(&output, line)?, "{} does not show\n{line}\n\n{output}", step.command);
    }
    println!("$ {}\n{output}", step.command);
    Ok(())
}

async fn follow_runbook(playground: &Playground, incident: Incident) -> Result<()> {
    let text = read(&incident.runbook())?;
    for step in steps(&text)? {
        follow(playground, &step).await.with_context(|| incident.runbook())?;
    }
    // The commands in the prose are for causes that are not staged, so they are only parsed.
    for command in text.split('`').filter(|span| span.starts_with("mtactl ")) {
        shell(playground, &format!("{command} --help")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_each_runbook_name_the_cause_of_its_incident() -> Result<()> {
    use Incident::{
        AccountSendsSpam, DiskFills, DkimRecordMissing, MissingMail, NodeDown, ProviderDefers,
        WebhookFails,
    };
    let directory = TempDir::new()?;
    let mut playground = Playground::start(directory.path(), Incident::value_variants()).await?;
    // These take a minute or so to show, so they begin together. The disk fills only briefly.
    for incident in [AccountSendsSpam, MissingMail, ProviderDefers, DiskFills] {
        playground.stage(incident).await?;
    }
    follow_runbook(&playground, DiskFills).await?;
    std::fs::remove_file(playground.growing_file())?;
    playground.stage(WebhookFails).await?;
    playground.stage(DkimRecordMissing).await?;
    for incident in [MissingMail, ProviderDefers, AccountSendsSpam, DkimRecordMissing, WebhookFails]
    {
        follow_runbook(&playground, incident).await?;
    }
    eventually("the end of the warning about the disk", async || {
        shell(&playground, "mtactl top").await.ok().filter(|top| !top.contains("the disk of n1"))
    })
    .await?;
    playground.stage(NodeDown).await?;
    follow_runbook(&playground, NodeDown).await?;
    playground.stop().await
}

#[test]
fn each_runbook_is_one_page_that_starts_at_the_overview_and_names_its_alerts() -> Result<()> {
    let alerts = read("deploy/prometheus/alerts.yaml")?;
    let mut linked = 0;
    for path in Incident::value_variants().iter().map(|incident| incident.runbook()) {
        let text = read(&path)?;
        ensure!(text.lines().count() <= MAX_LINES, "{path} is too long");
        let first = steps(&text)?.into_iter().next().context("no command")?;
        ensure!(first.command == "mtactl top" && !first.lines.is_empty(), "{path}: {first:?}");
        let rules = alerts.split("- alert: ").filter(|rule| rule.contains(&path));
        let names: Vec<_> = rules.filter_map(|rule| rule.lines().next()).collect();
        let is_named = |name: &&str| text.contains(&format!("`{name}`"));
        ensure!(!names.is_empty() && names.iter().all(is_named), "{path} must name {names:?}");
        linked += names.len();
    }
    assert_eq!(alerts.matches(" runbook: ").count(), linked, "an alert links to no runbook");
    Ok(())
}

/// The alerts that have no finding of the same name, after the finding that covers them.
const COVERED: &str = "\
    NoRedundancy NoNodeToSpare, NodeRefusing TakesNoMail, AddressUnowned AddressWithoutOwner, \
    DiskFilling DiskNearlyFull DiskFullSoon, StoreRepairing FileDamaged, StoreDamaged DataLost, \
    ProviderInTrouble SendsNothing ProviderDefers ProviderThrottles MailWillExpire \
    ProviderTakesNoMail BackoffLasts BouncesJump, SourceBlocked ProviderBlocks, \
    BreakerTripped CircuitBreakerPaused CircuitBreakerWarns, SenderUnusual SenderFloods, \
    SourceListed SourceBlocklisted, UplinkDown CannotConnect, FilterFailing ContentFilterFails, \
    DkimRecordWrong DkimRecordBroken, AccountingBlocked AccountingWaits, \
    WebhookFailing WebhookFails EventWebhookFails, WebhookEventsDropped WebhookDropsEvents, \
    CertificateExpiring CertificateExpires, TaskStalled RoleStalled";
/// The alerts without a finding, and why.
const UNCOVERED: [(&str, &str); 4] = [
    ("NotWatched", "it is about Prometheus"),
    ("FileRepaired", "the fault has ended"),
    ("MailLate", "it needs a history of delivery times"),
    ("MailForgotten", "it needs a read of the store, and scheduled mail may be that old"),
];

#[test]
fn each_alert_has_a_finding_or_a_reason_to_have_none() -> Result<()> {
    let alerts = read("deploy/prometheus/alerts.yaml")?;
    for alert in alerts.split("- alert: Convoy").skip(1).filter_map(|rule| rule.lines().next()) {
        let group = COVERED.split(", ").find(|group| group.split(' ').any(|word| word == alert));
        let finding = group.and_then(|group| group.split(' ').next()).unwrap_or(alert);
        let exists = convoy_proto::finding::names().any(|name| name == finding);
        let reason = UNCOVERED.iter().find(|(name, _)| *name == alert);
        ensure!(exists != reason.is_some(), "Convoy{alert} needs either a finding or a reason");
    }
    Ok(())
}

#[test]
fn a_shown_line_leaves_only_numbers_spacing_and_omissions_open() -> Result<()> {
    let output = "0 of 7\n  n3 is down since 10:15 (7s): refused\n";
    for (shown, expected) in [
        ("n3  is down since 09:00 (12s): …", true),
        ("0 of 12", true),
        ("5 of 7", false),
        ("n2 is down since …", false),
        ("n3 is down", false),
        ("… (5m): refused", false),
    ] {
        assert_eq!(has_line(output, shown)?, expected, "{shown}");
    }
    let step = |command: &str, lines: &[&str]| Step {
        command: command.to_owned(),
        lines: lines.iter().map(|line| (*line).to_owned()).collect(),
    };
    assert_eq!(steps("a\n```\n$ b\n$ c\nd\n```\n$ e\n")?, [step("b", &[]), step("c", &["d"])]);
    Ok(())
}
