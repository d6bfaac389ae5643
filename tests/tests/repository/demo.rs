//! Runs the program behind `make demo`.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::node::program;
use convoy_tests::programs::run;
use tempfile::TempDir;

#[tokio::test]
async fn the_demo_ends_as_the_manual_shows_and_keeps_its_accounting_file() -> Result<()> {
    let directory = TempDir::new()?;
    let temporary = format!("TMPDIR={}", directory.path().display());
    // Under nextest, the harness appends a report on the node.
    let demo = program("demo").display().to_string();
    let output = run("env", &["-u", "NEXTEST", &temporary, &demo]).await?;

    let summary = "demo: accepted=12 delivered=12 encrypted=4 clear=8 csv=";
    let csv = output.lines().last().and_then(|line| line.strip_prefix(summary));
    let csv = csv.with_context(|| format!("the last line is not the summary:\n{output}"))?;
    ensure!(Path::new(csv).starts_with(directory.path()), "{csv}");
    let rows = std::fs::read_to_string(csv).with_context(|| csv.to_owned())?;
    ensure!(rows.lines().filter(|row| row.starts_with("d,")).count() == 12, "{rows}");

    let page = convoy_tests::package_directory().join("../docs/tutorial/demos.md");
    let page = std::fs::read_to_string(page)?;
    let shown = page.split("```").nth(1).context("the manual shows no output")?;
    let expected = shown.replace("/tmp/convoy-demo/logacct-….csv", csv);
    let introduction = output.strip_suffix(&expected);
    let introduction = introduction.with_context(|| format!("{output}\nis not:{expected}"))?;
    ensure!(introduction.lines().count() <= 5, "the output is too long:\n{output}");
    Ok(())
}
