//! The gRPC calls that the console makes in process for its visitor, with their time limits.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::calls::{Admin, Call, Lookups, QueueStates};
use convoy_admin::client::Client;
use convoy_presentation::outcome_report::Plan;
use convoy_proto::admin::{self, ListDone, ListEnd, ListRow, QueueRow, list_item, queue_item};
use convoy_proto::backlog::QueueState;
use convoy_proto::lookups::OutcomesReply;
use futures_util::StreamExt as _;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::context::Context;

/// How long a call may take to reply or to start its stream.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// The same for a call that changes something.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) fn timed_out(limit: Duration) -> Status {
    Status::deadline_exceeded(format!("the cluster did not answer within {} s", limit.as_secs()))
}

/// The filter for the mail of the queues that match `pattern`.
pub(crate) fn in_queue(pattern: &str) -> admin::Filter {
    admin::Filter { queue: pattern.to_owned(), ..admin::Filter::default() }
}

impl Context {
    /// The mail that the form of a deletion names. Only its queue can be a pattern.
    pub(crate) fn deleted_mail(&self) -> admin::Filter {
        let [queue, tenant, user, api_key, exact_job_id] =
            ["queue", "tenant", "user", "key", "job"].map(|name| self.exact(name));
        let without_tenant = tenant.is_empty() && !exact_job_id.is_empty();
        admin::Filter {
            queue,
            tenant,
            user,
            api_key,
            exact_job_id,
            without_tenant,
            ..Default::default()
        }
    }

    /// Makes a call that changes nothing.
    pub(crate) async fn read<Q, R>(&self, call: Call<Q, R>, message: Q) -> Result<R, Status> {
        self.call(call, message, CALL_TIMEOUT).await
    }

    /// Makes a call that changes something.
    pub(crate) async fn change<Q, R>(&self, call: Call<Q, R>, message: Q) -> Result<R, Status> {
        self.call(call, message, CHANGE_TIMEOUT).await
    }

    async fn call<Q, R>(&self, call: Call<Q, R>, message: Q, limit: Duration) -> Result<R, Status> {
        let services = Arc::clone(&self.shared.services);
        let client = Client::new(services, self.visitor.name.clone(), self.visitor.role)
            .with_key(self.visitor.key.clone());
        let reply = timeout(limit, Box::pin(client.call(call, message))).await;
        let reply = reply.unwrap_or_else(|_| Err(timed_out(limit)));
        let is_denied = reply.as_ref().is_err_and(|it| it.code() == Code::PermissionDenied);
        self.permissions.record(is_denied);
        reply
    }

    /// The replies for the range and for the one before it.
    pub(crate) async fn outcomes(
        &self,
        plan: &Plan,
    ) -> Result<(OutcomesReply, Option<OutcomesReply>), Status> {
        let reply = self.read(Lookups::outcomes, plan.request.clone()).await?;
        let Some(request) = plan.previous.clone() else { return Ok((reply, None)) };
        Ok((reply, Some(self.read(Lookups::outcomes, request).await?)))
    }

    /// Collects the reply of `Queues`. The request must limit the number of rows.
    pub(crate) async fn queues(
        &self,
        request: admin::QueuesRequest,
    ) -> Result<(Vec<QueueRow>, ListEnd), Status> {
        let (mut items, mut rows) = (self.read(Admin::queues, request).await?, Vec::new());
        while let Some(item) = items.next().await {
            match item?.item {
                Some(queue_item::Item::Row(row)) => rows.push(row),
                Some(queue_item::Item::End(end)) => return Ok((rows, end)),
                None => {}
            }
        }
        Err(Status::unavailable("the list of queues was cut short"))
    }

    /// The queues that `request` selects, each with its state.
    pub(crate) async fn queue_states(
        &self,
        request: admin::QueuesRequest,
    ) -> Result<(Vec<(QueueRow, QueueState)>, ListEnd), Status> {
        let reply = self.read(QueueStates::list, request).await?;
        let queues = reply.queues.into_iter();
        let queues = queues.map(|it| (it.row.unwrap_or_default(), it.state.unwrap_or_default()));
        Ok((queues.collect(), reply.end.unwrap_or_default()))
    }

    /// Passes up to `max_items` matching recipients to `visit`, or all for 0. This scans the
    /// store, so it waits for a permit. Returns `None` if the scan has not ended within `limit`.
    pub(crate) async fn scan(
        &self,
        (filter, max_items): (admin::Filter, u64),
        limit: Duration,
        mut visit: impl FnMut(ListRow),
    ) -> Result<Option<ListDone>, Status> {
        let request = admin::ListRequest { filter: Some(filter), max_items, ..Default::default() };
        let scan = async {
            let _permit = self.shared.scan_permits.acquire().await;
            let mut items = self.read(Admin::list, request).await?;
            while let Some(item) = items.next().await {
                match item?.item {
                    Some(list_item::Item::Row(row)) => visit(row),
                    Some(list_item::Item::Done(done)) => return Ok(done),
                    Some(list_item::Item::Examined(_)) | None => {}
                }
            }
            Err(Status::unavailable("the list of recipients was cut short"))
        };
        timeout(limit, scan).await.ok().transpose()
    }
}
