//! Instruction budgets for hot code without I/O, measured with callgrind. Instruction counts do not
//! depend on machine load, so a test can detect a performance regression reliably.
//!
//! The counts are those of a test build. A new compiler version shifts them slightly; adjust the
//! limit to the count that the test then prints.

use std::process::Command;

/// Environment variable that gives the child process under callgrind its number of iterations.
const ROUNDS_ENV_VAR: &str = "CONVOY_COST_ROUNDS";
/// The two iteration counts that are measured. Taking the difference cancels the cost of process
/// startup.
const FEW_ROUNDS: u64 = 10;
const MANY_ROUNDS: u64 = 110;

/// Asserts that one call of `part` takes at most `most` instructions. `test` is the module path of
/// the calling test; the leading crate name is stripped from it.
pub fn check(test: &str, most: u64, mut part: impl FnMut()) {
    let test = test.split_once("::").map_or(test, |(_crate, path)| path);
    let rounds =
        std::env::var_os(ROUNDS_ENV_VAR).and_then(|rounds| rounds.to_str()?.parse::<u64>().ok());
    if let Some(rounds) = rounds {
        return (0..rounds).for_each(|_| part());
    }
    let each = (count(test, MANY_ROUNDS) - count(test, FEW_ROUNDS)) / (MANY_ROUNDS - FEW_ROUNDS);
    println!("{test}: {each} instructions, limit {most}");
    assert!(each <= most, "{test} takes {each} instructions, over its limit of {most}");
    assert!(each > most / 2, "{test} takes only {each} instructions: lower its limit of {most}");
}

fn count(test: &str, rounds: u64) -> u64 {
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(std::env::current_exe().expect("the path of the test binary is known"))
        .args(["--exact", test, "--test-threads", "1"])
        .env(ROUNDS_ENV_VAR, rounds.to_string())
        .output()
        .expect("valgrind is installed by `make test`");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    let collected = said.lines().find_map(|line| line.split_once("Collected :"));
    let (_, number) = collected
        .unwrap_or_else(|| panic!("no instruction count in the output of callgrind: {said}"));
    number.trim().parse().expect("callgrind prints the instruction count as a number")
}
