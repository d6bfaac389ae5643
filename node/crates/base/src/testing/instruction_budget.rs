//! How many instructions a hot pure part takes, counted by callgrind: the same whatever else the
//! machine does, so that a test can tell when a part has become dearer.
//!
//! Counts are those of a test build. A new compiler moves them a little; a limit then follows what the
//! test says.

use std::process::Command;

/// Tells the process below callgrind how often to run its part.
const ROUNDS: &str = "CONVOY_COST_ROUNDS";
/// The difference between the two is what the rounds cost, and not the start of the process.
const FEW: u64 = 10;
const MANY: u64 = 110;

/// Checks that a round of `part` takes no more than `most` instructions. `test` is the name of the test
/// that calls this, without that of the crate.
pub fn check(test: &str, most: u64, mut part: impl FnMut()) {
    let test = test.split_once("::").map_or(test, |(_crate, path)| path);
    let rounds = std::env::var_os(ROUNDS).and_then(|rounds| rounds.to_str()?.parse::<u64>().ok());
    if let Some(rounds) = rounds {
        return (0..rounds).for_each(|_| part());
    }
    let each = (count(test, MANY) - count(test, FEW)) / (MANY - FEW);
    println!("{test}: {each} instructions, at most {most}");
    assert!(each <= most, "{test} takes {each} instructions, and took at most {most}");
    assert!(each > most / 2, "{test} takes only {each} instructions: lower its limit of {most}");
}

fn count(test: &str, rounds: u64) -> u64 {
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(std::env::current_exe().expect("a test has a file"))
        .args(["--exact", test, "--test-threads", "1"])
        .env(ROUNDS, rounds.to_string())
        .output()
        .expect("valgrind is installed by `make test`");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    let collected = said.lines().find_map(|line| line.split_once("Collected :"));
    let (_, number) = collected.unwrap_or_else(|| panic!("no count in {said}"));
    number.trim().parse().expect("a number of instructions")
}
