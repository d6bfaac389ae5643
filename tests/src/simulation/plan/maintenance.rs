//! Draws an operator's tasks.

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::one_of;
use crate::chaos::{Maintenance, Slowness, Task};

/// Two pieces of work. Only the second changes the members, so the numbers of the nodes hold.
pub(super) fn draw(rng: &mut StdRng) -> Maintenance {
    let (first, second) = (rng.random_range(0..3), rng.random_range(0..4));
    let simple =
        [Task::DrainAndRestart(first), Task::RestartListenerOwner, Task::Push, Task::RotateCa];
    let mut tasks = vec![one_of(rng, &simple)];
    match rng.random_range(0..4) {
        0 => tasks.extend([Task::Add(1), Task::Remove(second)]),
        1 => tasks.push(Task::ReplaceListenerOwner),
        _ => tasks.push(one_of(rng, &simple)),
    }
    // The plans of a search are small, and its process ends after them.
    Maintenance { tasks: tasks.leak(), slowness: Slowness::OneOfEach }
}
