//! The table of decisions: what delivery does after each example reply, at each stage of a session
//! and with several configurations. The header of `decisions/table.txt` explains the table.
//!
//! `case` runs the real [`Delivery`](crate::Delivery) against the servers of `receiver`, and
//! describes what it has observed as facts. This file collects the facts and compares them with the
//! committed table.

mod case;
mod receiver;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use convoy_base::testing::repository_path;

use self::case::{Fact, Setup};
use self::receiver::Stage;

const TABLE: &str = "node/crates/delivery/src/tests/decisions/table.txt";
/// In these files, each line that begins with a digit is a reply.
const EXAMPLES: [&str; 3] = [
    include_str!("decisions/replies.txt"),
    include_str!("../../../config/src/model/reply_table/examples.txt"),
    include_str!("../../../admin/src/queues/advice/replies.txt"),
];
const HEADER: &str = include_str!("decisions/header.txt");

fn is_reply(line: &str) -> bool {
    line.starts_with(|c: char| c.is_ascii_digit())
}

fn replies() -> Vec<&'static str> {
    let mut seen = BTreeSet::new();
    let lines = EXAMPLES.into_iter().flat_map(str::lines);
    lines.filter(|line| is_reply(line) && seen.insert(*line)).collect()
}

/// The lines of the table for one reply: each fact, after the cases in which it holds.
fn decisions(reply: &'static str, setups: &[Setup]) -> String {
    let mut cases: BTreeMap<Fact, BTreeSet<(usize, Stage)>> = BTreeMap::new();
    for (column, setup) in setups.iter().enumerate() {
        for stage in Stage::ALL {
            for fact in case::run(setup, stage, reply) {
                cases.entry(fact).or_default().insert((column, stage));
            }
        }
    }
    let line = |(fact, cases): (&Fact, &BTreeSet<(usize, Stage)>)| {
        let mark = |case: (usize, Stage)| if cases.contains(&case) { case.1.letter() } else { '.' };
        let column = |n| String::from_iter(Stage::ALL.map(|stage| mark((n, stage))));
        let columns: Vec<String> = (0..setups.len()).map(column).collect();
        format!("  {}  {}\n", columns.join(" "), fact.text)
    };
    cases.iter().map(line).collect()
}

/// Runs all cases, and returns the table. Replies with the same decisions share a block.
fn table() -> String {
    let (replies, setups, next) = (replies(), Setup::all(), AtomicUsize::new(0));
    let work = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let decide = |n: usize| replies.get(n).map(|reply| (n, decisions(reply, &setups)));
        numbers.map_while(decide).collect::<Vec<_>>()
    };
    let decided: BTreeMap<usize, String> = thread::scope(|scope| {
        let cores = convoy_base::resources::cores();
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let mut blocks: Vec<(Vec<&str>, String)> = Vec::new();
    for (n, lines) in decided {
        match blocks.iter_mut().find(|(_, known)| *known == lines) {
            Some((alike, _)) => alike.push(replies[n]),
            None => blocks.push((vec![replies[n]], lines)),
        }
    }
    let blocks = blocks.iter().map(|(replies, lines)| format!("\n{}\n{lines}", replies.join("\n")));
    format!("{HEADER}{}", blocks.collect::<String>())
}

/// The lines of each reply in a table.
fn by_reply(table: &str) -> BTreeMap<&str, Vec<&str>> {
    let mut found = BTreeMap::new();
    for block in table.split("\n\n") {
        let lines: Vec<_> = block.lines().filter(|line| line.starts_with(' ')).collect();
        let replies = block.lines().filter(|line| is_reply(line));
        found.extend(replies.map(|reply| (reply, lines.clone())));
    }
    found
}

/// The lines that differ between two tables, below the replies for which they do.
fn differences(old: &str, new: &str) -> String {
    let (old, new) = (by_reply(old), by_reply(new));
    let mut changes: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for reply in old.keys().chain(new.keys()) {
        let [old, new] = [&old, &new].map(|table| table.get(reply).cloned().unwrap_or_default());
        let lost = old.iter().filter(|line| !new.contains(line)).map(|line| format!("-{line}\n"));
        let added = new.iter().filter(|line| !old.contains(line)).map(|line| format!("+{line}\n"));
        changes.entry(lost.chain(added).collect()).or_default().insert(reply);
    }
    changes.remove("");
    let show = |(lines, replies): (String, BTreeSet<&str>)| {
        format!("\n{}\n{lines}", Vec::from_iter(replies).join("\n"))
    };
    changes.into_iter().map(show).collect()
}

#[test]
fn the_decisions_reference_is_current() {
    let (path, table) = (repository_path(TABLE), table());
    let committed = fs::read_to_string(&path).unwrap_or_default();
    let differences = differences(&committed, &table);
    if std::env::var_os("CONVOY_WRITE_REFERENCE").is_some() {
        println!("{differences}");
        return fs::write(&path, table).unwrap();
    }
    assert!(
        committed == table,
        "{differences}\nDelivery no longer decides as {TABLE} says. If that is intended, run \
         `make reference`, and name the change in the commit and in the changelog."
    );
}

#[test]
fn a_difference_names_only_the_replies_and_lines_that_have_changed() {
    let old = "# Header\n\n450 a\n450 b\n450 c\n  G.  deferred\n  GH  tries a1\n";
    let new = "# Header\n\n450 a\n450 c\n  .H  deferred\n  GH  tries a1\n\n\
               450 b\n  G.  deferred\n  GH  tries a1\n";
    assert_eq!(differences(old, new), "\n450 a\n450 c\n-  G.  deferred\n+  .H  deferred\n");
}
