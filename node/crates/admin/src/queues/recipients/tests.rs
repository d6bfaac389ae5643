//! Tests of changing the priority of queued recipients.

use convoy_config::Config;
use tonic::Code;

use super::*;
use crate::testing::{Runtime, Store, ports, stored};

#[tokio::test]
async fn a_priority_is_set_on_the_matching_recipients() {
    let store = Arc::new(Store::default());
    store.insert(stored(1, 1000));
    let ports = Arc::new(Ports {
        queue: store.clone(),
        ..ports(Arc::new(Runtime::new(Config::from_text("").unwrap())))
    });
    let set = |priority| {
        let request = proto::ListRequest {
            filter: Some(proto::Filter { rcpt: "b@*".into(), ..proto::Filter::default() }),
            action: proto::ListAction::SetPriority.into(),
            priority,
            ..proto::ListRequest::default()
        };
        list(&ports, Scope::Here, request)
    };
    for wrong in [None, Some(101), Some(256)] {
        assert_eq!(set(wrong).unwrap_err().code(), Code::InvalidArgument);
    }
    let mut items = set(Some(0)).unwrap().into_inner();
    while let Some(item) = items.recv().await {
        item.unwrap();
    }
    let messages = store.messages.lock();
    let waiting = messages.values().flat_map(|stored| &stored.waiting);
    assert_eq!(waiting.map(|one| one.priority).collect::<Vec<_>>(), [50, 0, 50]);
}
