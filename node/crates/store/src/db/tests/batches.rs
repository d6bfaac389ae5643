//! Tests of how the applier divides entries into batches.

use std::sync::Arc;

use convoy_state::machine::no_bodies;
use parking_lot::Mutex;

use super::*;

/// A state machine that writes 1 MiB for each entry, and records the entries of each batch.
#[derive(Default)]
struct Expanding {
    batch: Vec<u64>,
    batches: Arc<Mutex<Vec<Vec<u64>>>>,
}

impl StateMachine for Expanding {
    fn opened(&mut self, _view: &dyn View) -> Result<(), MachineError> {
        Ok(())
    }

    fn apply(
        &mut self,
        entry: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        changes.insert(Table::State, entry.index.to_be_bytes().to_vec(), vec![0; 1 << 20]);
        self.batch.push(entry.index);
        Ok(Vec::new())
    }

    fn written(&mut self) -> Result<(), MachineError> {
        self.batches.lock().push(std::mem::take(&mut self.batch));
        Ok(())
    }

    fn live_bodies(&self) -> LiveBodies {
        no_bodies
    }
}

#[tokio::test]
async fn small_entries_with_large_changes_are_applied_in_several_batches() {
    let (dir, machine) = (TempDir::new().unwrap(), Expanding::default());
    let batches = Arc::clone(&machine.batches);
    let store = TestStore::open(dir.path(), Box::new(machine), 1 << 20);
    let entries: Vec<_> = (1..=6).map(|index| entry(1, index, "", &[])).collect();
    store.append(entries.clone()).await;
    store.apply(&entries).await;
    assert_eq!(*batches.lock(), [vec![1, 2, 3, 4], vec![5, 6]]);
    assert_eq!(store.applier.applied_index(), 6);
}
