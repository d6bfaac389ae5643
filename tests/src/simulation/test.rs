//! Runs an ordinary test, and the nodes that it starts, in a simulation.

use anyhow::{Context as _, Result, ensure};

use super::{Library, control, isolated, prepare};

/// The environment variable with the seed of these tests.
const SEED: &str = "CONVOY_SIMULATION_SEED";

/// Makes the rest of an asynchronous test that returns [`Result`] run in virtual time. Its times are
/// then exact, however busy the machine is.
#[macro_export]
macro_rules! simulated {
    () => {
        if let Some(result) = $crate::simulation::test::enter(|| ()).await {
            return result;
        }
    };
}

/// Starts the test that has defined `marker` again in a simulation, and returns its result. Returns
/// `None` within the simulation.
pub async fn enter<F: Fn()>(_marker: F) -> Option<Result<()>> {
    if control::is_simulated() {
        return prepare().await.err().map(Err);
    }
    Some(run(std::any::type_name::<F>()).await)
}

async fn run(closure: &str) -> Result<()> {
    let (_program, path) = closure.split_once("::").context("the test has no path")?;
    let name = path.trim_end_matches("::{{closure}}");
    let seed = std::env::var_os(SEED).map_or(Ok(1), |it| it.to_string_lossy().parse());
    let seed = seed.context(SEED)?;
    let (library, cpu) = (Library::build().await?, std::process::id() as usize % 1_000);
    let mut command = isolated(&library, &std::env::current_exe()?, seed, cpu, false);
    let output = command.args(["--exact", name, "--nocapture"]).output().await?;
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && report.contains(" 1 passed"), "with {SEED}={seed}:{report}");
    Ok(())
}
