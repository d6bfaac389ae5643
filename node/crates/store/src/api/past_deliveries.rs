//! Looks up earlier deliveries in this node's replica of the history, or else in the collector's.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_proto::labels;
use convoy_proto::lookups::{LabelFilter, OutcomesRequest};
use convoy_proto::objects::SuppressionKey;
use convoy_proto::outcomes::Label;
use convoy_proto::waves::deliveries_client::DeliveriesClient;
use convoy_proto::waves::deliveries_server::Deliveries;
use convoy_proto::waves::{
    FindDeliveriesReply, FindDeliveriesRequest, SumDeliveriesReply, SumDeliveriesRequest,
};
use convoy_state::api::{History as _, PastDeliveries};
use convoy_state::meta::suppression::has_expired_bounce;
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

    async fn count_here(&self, request: SumDeliveriesRequest) -> Option<u64> {
        let SumDeliveriesRequest { since_ms, providers, tenant, sender } = request;
        let filters = [
            (Label::Outcome, vec![labels::DELIVERED.to_owned()]),
            (Label::Provider, providers),
            (Label::Tenant, Vec::from_iter(tenant)),
            (Label::EnvelopeSender, Vec::from_iter(Some(sender).filter(|it| !it.is_empty()))),
        ];
        let filters = filters.into_iter().filter(|(_, values)| !values.is_empty());
        let filters = filters.map(|(label, values)| LabelFilter { label: label.into(), values });
        let bounds_ms = vec![since_ms, Timestamp::now().0];
        let request =
            OutcomesRequest { bounds_ms, filters: filters.collect(), ..Default::default() };
        let periods = self.outcomes(request).await.ok()?.total.unwrap_or_default().periods;
        Some(periods.iter().filter_map(|it| it.counts).map(|it| it.delivered).sum())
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

    fn bounced_before(&self, mut all: Vec<SuppressionKey>) -> BoxFuture<'_, Vec<SuppressionKey>> {
        let reading = self.read_lists(move |view| {
            all.retain(|key| has_expired_bounce(view, key, Timestamp::now()).unwrap_or(false));
            Ok(all)
        });
        Box::pin(async move { reading.await.unwrap_or_default() })
    }

    fn count(&self, request: SumDeliveriesRequest) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move {
            if self.has_history_replica() {
                return self.count_here(request).await;
            }
            let channel = self.peers.channel(self.leader_of(GroupId::ACCOUNTING)?).ok()?;
            Some(DeliveriesClient::new(channel).sum(request).await.ok()?.into_inner().delivered)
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

    async fn sum(
        &self,
        request: Request<SumDeliveriesRequest>,
    ) -> Result<Response<SumDeliveriesReply>, Status> {
        let delivered = self.count_here(request.into_inner()).await;
        let delivered =
            delivered.ok_or_else(|| Status::unavailable("the reports are unreadable"))?;
        Ok(Response::new(SumDeliveriesReply { delivered }))
    }
}
