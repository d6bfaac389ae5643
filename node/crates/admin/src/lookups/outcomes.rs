//! The `Outcomes` call, which answers the query of a report.
//!
//! It first converts the values of the filters to the names under which mail is counted, such as a
//! domain to its rollup. It then adds what the table of outcomes lacks, such as the queued mail.

use std::collections::BTreeSet;

use convoy_message::address::domain_key;
use convoy_proto::lookups::{Dimension, OutcomesReply, OutcomesRequest};
use convoy_proto::outcomes::Label;
use convoy_state::outcomes::read::check;
use futures_util::future::join_all;
use tonic::{Request, Response, Status};

use super::report::{names, without_root};
use super::search::{in_time, within};
use super::supplement;
use super::unmatched::{self, Resolved};
use crate::accounting::outcomes;
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, refused};

/// Each tenant's queued recipients take a call to every leader.
const MAX_QUEUED_TENANTS: usize = 100;

pub(crate) async fn read(ports: &Ports, request: Request<OutcomesRequest>) -> Reply<OutcomesReply> {
    let (scope, is_forwarded) = (Scope::of(&request), caller::is_node(&request));
    let mut request = request.into_inner();
    check(&request).map_err(refused)?;
    if is_forwarded {
        return Box::pin(outcomes::read(ports, scope, request)).await.map(Response::new);
    }
    let asked = in_time(Box::pin(resolve(ports, &mut request))).await?;
    // Another replica gets its time if the collector does not answer.
    let counted = Box::pin(outcomes::read(ports, scope, request.clone()));
    let mut reply = within(outcomes::DEADLINE * 2, counted).await?;
    let is_empty = reply.total.as_ref().is_none_or(|total| total.periods.is_empty());
    for (label, values) in asked {
        if label == Label::Provider {
            reply.rollups.extend(rollups(&values));
        }
        if request.checked.contains(&i32::from(label)) && (is_empty || values.len() > 1) {
            let found = Box::pin(unmatched::find(ports, scope, &request, (label, values))).await?;
            reply.unmatched.extend(found);
        }
    }
    if request.with_queued && request.by == [i32::from(Label::Tenant)] {
        Box::pin(add_queued(ports, &mut reply)).await;
    }
    if request.with_supplement {
        Box::pin(supplement::add(ports, scope, &request, &mut reply)).await?;
    }
    Ok(Response::new(reply))
}

/// Replaces the values of each filter, and returns what has become of each.
async fn resolve(
    ports: &Ports,
    request: &mut OutcomesRequest,
) -> Result<Vec<(Label, Vec<Resolved>)>, Status> {
    let mut asked = Vec::new();
    for filter in &mut request.filters {
        let mut values = Vec::new();
        for value in std::mem::take(&mut filter.values) {
            let stored = stored_values(ports, filter.label(), value.clone()).await?;
            filter.values.extend_from_slice(&stored);
            values.push((value, stored));
        }
        filter.values.sort();
        filter.values.dedup();
        asked.push((filter.label(), values));
    }
    Ok(asked)
}

/// The providers that were not asked for by their own names.
fn rollups(providers: &[Resolved]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (value, stored) in providers.iter().filter(|(_, stored)| stored.len() > 1) {
        let own = domain_key(without_root(value));
        found.extend(stored.iter().filter(|name| **name != own).cloned());
    }
    found
}

async fn add_queued(ports: &Ports, reply: &mut OutcomesReply) {
    let (mut names, mut calls) = (Vec::new(), Vec::new());
    for group in reply.groups.iter().take(MAX_QUEUED_TENANTS) {
        let name = group.values.first().and_then(|value| value.name.as_deref());
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            names.push(name.to_owned());
            calls.push(ports.queue.tenant_usage(name));
        }
    }
    let usages = join_all(calls).await;
    for (name, usage) in names.into_iter().zip(usages) {
        reply.queued.extend(usage.ok().map(|usage| (name, usage.queued_recipients)));
    }
}

async fn stored_values(ports: &Ports, label: Label, value: String) -> Result<Vec<String>, Status> {
    match label {
        _ if value.is_empty() => Ok(vec![value]),
        Label::Provider => {
            let names = names(ports, Dimension::Provider, value).await?;
            Ok(names.iter().map(|name| name.to_ascii_lowercase()).collect())
        }
        Label::Source => names(ports, Dimension::Source, value).await,
        Label::Sender | Label::EnvelopeSender => Ok(vec![domain_key(without_root(&value))]),
        Label::Tenant => Ok(vec![value.to_ascii_lowercase()]),
        _ => Ok(vec![value]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_is_not_its_own_rollup() {
        let stored = vec!["gmail.com".to_owned(), "google.rollup".to_owned()];
        assert_eq!(Vec::from_iter(rollups(&[("GMAIL.com.".into(), stored)])), ["google.rollup"]);
    }
}
