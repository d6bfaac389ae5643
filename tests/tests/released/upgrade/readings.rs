//! Parses `readings.txt`, the commands of `mtactl` that only read with their expected results, and
//! checks that the file classifies every command.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::{FORMAT, Version};
use crate::{items, words};

/// A command line and what it must give.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) line: String,
    /// The format of the first release whose `mtactl` has the command and its options.
    pub(super) since: u32,
    checks: Vec<(Condition, Check)>,
}

/// The formats of the releases and the version of the asked node to which a check is restricted.
type Condition = (RangeInclusive<u32>, Option<Version>);

#[derive(Debug)]
pub(super) enum Check {
    /// The command fails with a message that contains this text. No other check applies then.
    Refused(String),
    /// The command names the older nodes as missing. No other check applies then.
    Partial,
    /// The exit status, if it is not 0.
    Exit(i32),
    /// A part of the output, and what must hold for it.
    Output(String, Test),
}

#[derive(Debug)]
pub(super) enum Test {
    Equals(Value),
    Has(String),
    Lacks(String),
    /// It exists, and is the same for both programs and at both nodes.
    Same,
}

impl Reading {
    /// The checks for a node of this version, in the upgrade from this format.
    pub(super) fn checks(&self, format: u32, node: Version) -> Vec<&Check> {
        let applies = |(formats, only_node): &Condition| {
            formats.contains(&format) && only_node.is_none_or(|it| it == node)
        };
        self.checks.iter().filter(|(when, _)| applies(when)).map(|(_, check)| check).collect()
    }
}

/// The readings, and the commands that change something.
pub(super) fn load() -> Result<(Vec<Reading>, Vec<String>)> {
    let path = convoy_tests::package_directory().join("tests/released/upgrade/readings.txt");
    let (mut readings, mut changes) = (Vec::<Reading>::new(), Vec::new());
    for line in std::fs::read_to_string(path)?.lines() {
        match line.split_once(' ') {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some(("changes", commands)) => changes.extend(commands.split(", ").map(str::to_owned)),
            Some((kind, line)) if kind.starts_with("reads") => {
                let since = match kind {
                    "reads" => 0,
                    _ => format_of(kind.trim_start_matches("reads-since-"))?,
                };
                readings.push(Reading { line: line.to_owned(), since, checks: Vec::new() });
            }
            Some(("", check)) => {
                let check = parse_check(check.trim()).with_context(|| line.to_owned())?;
                readings.last_mut().context("a check without a command")?.checks.push(check);
            }
            _ => bail!("cannot parse {line}"),
        }
    }
    Ok((readings, changes))
}

/// The newest format of a release, which so far is the middle number of its version.
fn format_of(release: &str) -> Result<u32> {
    let format = (2..=FORMAT).find(|format| release == format!("0.{format}.0"));
    format.with_context(|| format!("{release} is no release"))
}

fn parse_condition(text: &str) -> Result<Condition> {
    let words = words(text);
    let (releases, node) = match &words[..] {
        [releases @ .., "old"] => (releases, Some(Version::Old)),
        [releases @ .., "new"] => (releases, Some(Version::New)),
        releases => (releases, None),
    };
    let formats = match releases {
        ["since", release] => format_of(release)?..=FORMAT,
        ["until", release] => 2..=format_of(release)?,
        [release] => format_of(release)?..=format_of(release)?,
        _ => bail!("{text} is no condition"),
    };
    Ok((formats, node))
}

fn parse_check(line: &str) -> Result<(Condition, Check)> {
    let (condition, line) = match line.strip_prefix('[').and_then(|rest| rest.split_once("] ")) {
        None => ((2..=FORMAT, None), line),
        Some((condition, rest)) => (parse_condition(condition)?, rest),
    };
    if line == "partial" {
        return Ok((condition, Check::Partial));
    }
    let (subject, rest) = line.split_once(' ').context("the check is incomplete")?;
    let output = |test| Check::Output(subject.to_owned(), test);
    let check = match (subject, rest.split_once(' ').unwrap_or((rest, ""))) {
        ("refused", _) => Check::Refused(rest.to_owned()),
        ("exit", _) => Check::Exit(rest.parse()?),
        (_, ("=", value)) => output(Test::Equals(serde_json::from_str(value)?)),
        (_, ("has", text)) => output(Test::Has(text.to_owned())),
        (_, ("lacks", text)) => output(Test::Lacks(text.to_owned())),
        (_, ("same", "")) => output(Test::Same),
        _ => bail!("the check is unknown"),
    };
    Ok((condition, check))
}

/// The value at a JSON pointer. `*` stands for all items of an array, and the result is sorted.
pub(super) fn select(value: &Value, pointer: &str) -> Value {
    let Some((array, rest)) = pointer.split_once("/*") else {
        return value.pointer(pointer).cloned().unwrap_or_default();
    };
    let Some(array) = value.pointer(array).filter(|it| it.is_array()) else { return Value::Null };
    let mut found: Vec<_> = items(array).map(|item| select(item, rest)).collect();
    found.sort_by_key(Value::to_string);
    found.into()
}

/// The commands that can be run, from the reference, which `make test` compares with `mtactl`.
fn commands() -> Result<BTreeSet<String>> {
    let path = convoy_tests::package_directory().join("../docs/reference/mtactl.md");
    let mut commands = BTreeSet::new();
    for section in std::fs::read_to_string(path)?.split("# `mtactl ").skip(1) {
        let (name, text) = section.split_once('`').context("a heading has no end")?;
        let usage = text.split("```text\n").nth(1).and_then(|rest| rest.split("```").next());
        let usage = usage.with_context(|| format!("{name} has no usage"))?;
        if !usage.lines().all(|line| line.contains("<COMMAND>")) {
            commands.insert(name.to_owned());
        }
    }
    Ok(commands)
}

#[test]
fn every_command_is_classified_as_reading_or_changing() -> Result<()> {
    let (commands, (readings, changes)) = (commands()?, load()?);
    ensure!(commands.len() > 100, "only {} commands were found", commands.len());
    let mut classified = BTreeSet::from_iter(changes);
    for reading in &readings {
        let begins = |command: &&String| words(&reading.line).starts_with(&words(command));
        let command = commands.iter().filter(begins).max_by_key(|command| command.len());
        classified.insert(command.unwrap_or(&reading.line).clone());
        for format in 2..FORMAT {
            for node in [Version::Old, Version::New] {
                let mut checks = reading.checks(format, node).into_iter();
                let has_check = checks.any(|check| !matches!(check, Check::Exit(_)));
                ensure!(has_check, "{} has no check for {node:?} at {format}", reading.line);
            }
        }
    }
    let odd: Vec<_> = commands.symmetric_difference(&classified).collect();
    ensure!(odd.is_empty(), "only in readings.txt or only in mtactl: {odd:?}");
    Ok(())
}

#[test]
fn a_pointer_selects_from_all_items_of_an_array() {
    let value = json!({"a": [{"b": 2}, {"b": 1}], "c": []});
    assert_eq!(select(&value, "/a/*/b"), json!([1, 2]));
    assert_eq!(select(&value, "/a/0/b"), json!(2));
    assert_eq!(select(&value, "/c/*/b"), json!([]));
    assert_eq!(select(&value, "/d/*/b"), Value::Null);
}
