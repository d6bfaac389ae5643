//! Runs openraft's storage conformance suite against the store.

use convoy_state::meta::apply::MetaMachine;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::TypeConfig;
use super::log::LogAdapter;
use super::state_machine::StateAdapter;
use crate::db::testing::TestStore;

struct Builder;

impl StoreBuilder<TypeConfig, LogAdapter, StateAdapter, (TestStore, TempDir)> for Builder {
    async fn build(
        &self,
    ) -> Result<((TestStore, TempDir), LogAdapter, StateAdapter), StorageError<TypeConfig>> {
        let dir = TempDir::new().unwrap();
        let (machine, _) = MetaMachine::new();
        let store = TestStore::open(dir.path(), Box::new(machine), 1 << 20);
        let log = LogAdapter::new(store.log.clone(), store.applier.clone());
        let (applier, reader) = (store.applier.clone(), store.reader.clone());
        let state = StateAdapter::new(store.log.clone(), applier, reader);
        Ok(((store, dir), log, state))
    }
}

#[tokio::test]
async fn the_store_passes_the_openraft_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}
