//! Checks the names in a command that changes mail, so that it does not succeed after missing the
//! mail that the operator means.

use convoy_base::id::DEFAULT_VMTA;
use convoy_proto::admin as proto;
use convoy_proto::admin::queue_item::Item;
use convoy_state::meta::queue_pattern::QueuePattern;
use futures_util::TryStreamExt as _;
use tonic::Status;

use super::filter::Filter;
use super::show;
use crate::objects::{commit, stops};
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::refused;

/// Parses the pattern of a command that stops or restarts queues. A bare domain stands for all of
/// its queues.
pub(crate) fn queues(text: &str) -> Result<QueuePattern, Status> {
    QueuePattern::parse_idn(text).map_err(refused)?;
    let all = if text.contains('/') { "" } else { "/*" };
    QueuePattern::parse_idn(&format!("{text}{all}")).map_err(refused)
}

/// The names of the cluster's queues that match a pattern and have mail.
async fn with_mail(ports: &Ports, pattern: String) -> Result<Vec<String>, Status> {
    let request = proto::QueuesRequest { pattern, ..Default::default() };
    let name = |item: proto::QueueItem| match item.item {
        Some(Item::Row(row)) if row.recipients > 0 => std::future::ready(Ok(Some(row.name))),
        _ => std::future::ready(Ok(None)),
    };
    show::queues(ports, Scope::Everywhere, request).await?.try_filter_map(name).try_collect().await
}

/// Fails if a pattern names a virtual MTA that is not configured and has no mail.
pub(crate) async fn check_vmta(ports: &Ports, pattern: &QueuePattern) -> Result<(), Status> {
    let (config, name) = (ports.runtime.config(), pattern.vmta());
    let mut known = config.vmtas.keys().map(String::as_str).chain([DEFAULT_VMTA]);
    if name.contains('*')
        || known.any(|it| pattern.matches_vmta(it))
        || !with_mail(ports, format!("*/{name}")).await?.is_empty()
    {
        return Ok(());
    }
    Err(Status::not_found(match config.pools.keys().any(|it| pattern.matches_vmta(it)) {
        true => format!("`{name}` is a pool, and queues belong to its virtual MTAs: name those"),
        false => format!("there is no virtual MTA `{name}`{}", config.vmta_hint(name)),
    }))
}

/// Before a change of the recipients that a filter selects: fails if its bare domain, which means
/// `{default}`, has mail on another virtual MTA.
pub(crate) async fn check_queue(
    ports: &Ports,
    filter: Option<&proto::Filter>,
) -> Result<(), Status> {
    let typed = filter.map_or("", |it| &it.queue);
    if typed.is_empty() || typed.contains('/') {
        return Ok(());
    }
    let all = with_mail(ports, format!("{typed}/*")).await?;
    let Some(other) = all.iter().find(|name| !name.ends_with(DEFAULT_VMTA)) else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "nothing was changed: {typed} has mail in {other}. Write '{typed}/*' for all its queues, \
         or '{typed}/{DEFAULT_VMTA}'"
    )))
}

/// After a change that has matched nothing: fails if the filter has a name that does not exist.
/// The mail of a deleted user or tenant can thus still be changed.
pub(crate) async fn check_exist(ports: &Ports, filter: &Filter) -> Result<(), Status> {
    if let Some(tenant) = filter.tenant.as_ref().filter(|it| !it.contains('*')) {
        commit::check_tenant(ports, tenant)?;
    }
    if let Some(user) = &filter.user {
        stops::check_exists(ports, user)?;
    }
    match &filter.queue {
        Some(pattern) => check_vmta(ports, pattern).await,
        None => Ok(()),
    }
}
