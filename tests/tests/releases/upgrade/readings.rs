//! Parses `readings.txt`, the commands of `mtactl` that only read with their expected results, and
//! checks that the file classifies every command.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use crate::{items, words};

/// A command line and what it must give.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) line: String,
    pub(super) checks: Vec<Check>,
}

#[derive(Debug)]
pub(super) enum Check {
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

/// The readings, and the commands that change something.
pub(super) fn load() -> Result<(Vec<Reading>, Vec<String>)> {
    let path = convoy_tests::package_directory().join("tests/releases/upgrade/readings.txt");
    let (mut readings, mut changes) = (Vec::<Reading>::new(), Vec::new());
    for line in std::fs::read_to_string(path)?.lines() {
        match line.split_once(' ') {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some(("changes" | "adds", commands)) => {
                changes.extend(commands.split(", ").map(str::to_owned));
            }
            Some(("reads", line)) => {
                readings.push(Reading { line: line.to_owned(), checks: Vec::new() });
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

fn parse_check(line: &str) -> Result<Check> {
    let (subject, rest) = line.split_once(' ').context("the check is incomplete")?;
    let output = |test| Check::Output(subject.to_owned(), test);
    let check = match (subject, rest.split_once(' ').unwrap_or((rest, ""))) {
        ("exit", _) => Check::Exit(rest.parse()?),
        (_, ("=", value)) => output(Test::Equals(serde_json::from_str(value)?)),
        (_, ("has", text)) => output(Test::Has(text.to_owned())),
        (_, ("lacks", text)) => output(Test::Lacks(text.to_owned())),
        (_, ("same", "")) => output(Test::Same),
        _ => bail!("the check is unknown"),
    };
    Ok(check)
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
        let has_check = reading.checks.iter().any(|check| !matches!(check, Check::Exit(_)));
        ensure!(has_check, "{} has no check", reading.line);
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
