//! Looks up earlier deliveries in this node's replica of the history, or else in the collector's.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_schema::waves::deliveries_client::DeliveriesClient;
use convoy_schema::waves::deliveries_server::Deliveries;
use convoy_schema::waves::{FindDeliveriesReply, FindDeliveriesRequest};
use convoy_state::api::PastDeliveries;
use futures_util::future::BoxFuture;
use tonic::{Request, Response, Status};

use crate::queue::Queue;

/// The most addresses that are looked up before other callers get their turn.
const PASS_ADDRESSES: usize = 100;
/// The timeout for the collector's answer, which may have to wait for earlier lookups.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

impl Queue {
    /// A replica that does not vote may still be empty, and a removed one may not know of it.
    fn has_history_replica(&self) -> bool {
        let group = self.groups.get(&GroupId::ACCOUNTING);
        let cluster = Arc::clone(&self.meta.cluster.borrow());
        let placement = cluster.placement.get(&GroupId::ACCOUNTING).filter(|it| it.reached);
        placement.is_none_or(|placement| placement.voters.contains(&self.node))
            && group.is_some_and(|group| group.figures().voters.contains(&self.node))
    }

    async fn deliveries_here(&self, addresses: Vec<String>) -> Option<Vec<bool>> {
        let mut lookup = Arc::clone(&self.history.get()?.deliveries).lock_owned().await;
        let now = Timestamp::now();
        let found = self.read(GroupId::ACCOUNTING, move |state| {
            lookup.were_delivered(state.view(), &addresses, now)
        });
        found.await
    }

    async fn deliveries_at_collector(&self, addresses: Vec<String>) -> Option<Vec<bool>> {
        let channel = self.peers.channel(self.leader_of(GroupId::ACCOUNTING)?).ok()?;
        let (mut client, count) = (DeliveriesClient::new(channel), addresses.len());
        let call = client.find(FindDeliveriesRequest { addresses });
        let reply = tokio::time::timeout(self.peers.call_timeout(CALL_TIMEOUT), call).await;
        let answers = reply.ok()?.ok()?.into_inner().were_delivered;
        (answers.len() == count).then_some(answers)
    }
}

impl PastDeliveries for Queue {
    fn were_delivered(&self, addresses: Vec<String>) -> BoxFuture<'_, Option<Vec<bool>>> {
        Box::pin(async move {
            if !self.has_history() {
                return Some(vec![false; addresses.len()]);
            }
            let mut answers = Vec::with_capacity(addresses.len());
            for some in addresses.chunks(PASS_ADDRESSES) {
                answers.extend(if self.has_history_replica() {
                    self.deliveries_here(some.to_vec()).await?
                } else {
                    self.deliveries_at_collector(some.to_vec()).await?
                });
            }
            Some(answers)
        })
    }
}

#[tonic::async_trait]
impl Deliveries for Queue {
    async fn find(
        &self,
        request: Request<FindDeliveriesRequest>,
    ) -> Result<Response<FindDeliveriesReply>, Status> {
        let addresses = request.into_inner().addresses;
        if addresses.len() > PASS_ADDRESSES {
            let text = format!("a request has at most {PASS_ADDRESSES} addresses");
            return Err(Status::invalid_argument(text));
        }
        if self.has_history_replica()
            && let Some(were_delivered) = self.deliveries_here(addresses).await
        {
            return Ok(Response::new(FindDeliveriesReply { were_delivered }));
        }
        Err(Status::unavailable("this node has no copy of the history"))
    }
}
