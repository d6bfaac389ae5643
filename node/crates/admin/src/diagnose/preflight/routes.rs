//! Finds the queues through which a message could leave.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_message::address::Address;
use convoy_message::loose_address;
use convoy_proto::admin::PreflightRequest;
use convoy_state::model::Composed;
use tokio::time::timeout_at;
use tonic::Status;

use super::call::Call;
use super::findings::Provider;
use crate::rpc::reply::{off_thread, refused};

/// Maximum number of recipients in a request.
const RECIPIENTS_MAX: usize = 10;
/// Maximum number of copies in a reply: enough for a pool of 64 at the three providers.
const ROUTES_MAX: usize = 192;

/// A message for one recipient, and a queue that could send it.
pub(super) struct Route {
    pub(super) recipient: String,
    /// The provider for which the recipient stands. `None` for a recipient of the request.
    pub(super) provider: Option<Provider>,
    pub(super) queue: QueueName,
    pub(super) message: Composed,
}

/// Composes the message for each recipient, and lists its queues.
pub(super) async fn find(call: &Call<'_>, request: PreflightRequest) -> Result<Vec<Route>, Status> {
    let (request, mut routes) = (Arc::new(request), Vec::new());
    for (address, provider) in recipients(&request.recipients)? {
        let (ingress, request) = (Arc::clone(&call.ports.ingress), Arc::clone(&request));
        let message = off_thread(move || ingress.compose_message(&request, address)).await?;
        let message = message.map_err(refused)?;
        let envelope = &message.envelope;
        let first = envelope.recipients.first();
        let first = first.ok_or_else(|| refused("mail for that recipient is not delivered"))?;
        let name = envelope.vmta_pool.as_ref().unwrap_or(&first.queue.vmta);
        let room = ROUTES_MAX - routes.len();
        for queue in queues(call, first.address.domain_key(), name, room).await? {
            let (recipient, message) = (first.address.to_string(), message.clone());
            routes.push(Route { recipient, provider, queue, message });
        }
    }
    Ok(routes)
}

fn recipients(given: &[String]) -> Result<Vec<(Address, Option<Provider>)>, Status> {
    let parse = |text: &str, provider| match loose_address::parse(text, None) {
        Ok(address) => Ok((address, provider)),
        Err(error) => Err(refused(format_args!("`{text}` is not a valid recipient: {error}"))),
    };
    match given.len() {
        0 => Provider::ALL.into_iter().map(|one| parse(one.recipient(), Some(one))).collect(),
        1..=RECIPIENTS_MAX => given.iter().map(|text| parse(text, None)).collect(),
        _ => Err(refused(format_args!("give at most {RECIPIENTS_MAX} recipients"))),
    }
}

/// The queues for a domain's mail in the virtual MTA or pool `name`, with those to which warm-up
/// and `reroute-to-virtual-mta` move it. There is at least one, and at most `max`.
async fn queues(
    call: &Call<'_>,
    domain: String,
    name: &str,
    max: usize,
) -> Result<Vec<QueueName>, Status> {
    let config = &call.config;
    let mut waiting = VecDeque::from(members(config, name));
    let (mut seen, mut queues) = (HashSet::new(), Vec::new());
    while let Some(vmta) = waiting.pop_front() {
        if !seen.insert(vmta.clone()) {
            continue;
        }
        let lookup =
            call.ports.delivery.home(QueueName { domain: domain.clone(), vmta: vmta.clone() });
        let by_config =
            |_| QueueName { domain: config.queue_domain(&domain, &vmta), vmta: vmta.clone() };
        let queue = timeout_at(call.deadline, lookup).await.unwrap_or_else(by_config);
        waiting
            .extend(config.warm_up_by(&queue).map(|(cold, _)| cold.to_vec()).unwrap_or_default());
        let target = config.queue(&queue.domain, &vmta).reroute_to.clone();
        match target.map(|name| members(config, &name)) {
            Some(others) if !others.contains(&vmta) => waiting.extend(others),
            Some(_) | None => queues.push(queue),
        }
        if queues.len() > max {
            return Err(refused(format_args!(
                "the check would cover more than {ROUTES_MAX} queues: name one virtual MTA or \
                 fewer recipients"
            )));
        }
    }
    if queues.is_empty() {
        return Err(refused(format_args!("no virtual MTA of `{name}` sends mail to {domain}")));
    }
    Ok(queues)
}

/// The members of a pool, or else the virtual MTA of that name.
fn members(config: &Config, name: &str) -> Vec<String> {
    config.pools.get(name).map_or_else(|| vec![name.to_owned()], |pool| pool.members.clone())
}
