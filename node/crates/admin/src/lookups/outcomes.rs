//! The `Outcomes` call: converts the values of the filters to those under which mail is counted.

use convoy_message::address::domain_key;
use convoy_schema::lookups::{Dimension, OutcomesReply, OutcomesRequest};
use convoy_schema::outcomes::Label;
use convoy_state::outcomes::read::check;
use tonic::{Request, Response, Status};

use super::report::names;
use super::search::{in_time, within};
use crate::accounting::outcomes;
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, refused};

pub(crate) async fn read(ports: &Ports, request: Request<OutcomesRequest>) -> Reply<OutcomesReply> {
    let (scope, is_forwarded) = (Scope::of(&request), caller::is_node(&request));
    let mut request = request.into_inner();
    outcomes::check_enabled(ports)?;
    check(&request).map_err(refused)?;
    if !is_forwarded {
        in_time(Box::pin(resolve(ports, &mut request))).await?;
    }
    // Another replica gets its time if the collector does not answer.
    let reply = within(outcomes::DEADLINE * 2, Box::pin(outcomes::read(ports, scope, request)));
    reply.await.map(Response::new)
}

async fn resolve(ports: &Ports, request: &mut OutcomesRequest) -> Result<(), Status> {
    for filter in &mut request.filters {
        for value in std::mem::take(&mut filter.values) {
            let stored = stored_values(ports, filter.label(), value).await?;
            filter.values.extend(stored);
        }
        filter.values.sort();
        filter.values.dedup();
    }
    Ok(())
}

async fn stored_values(ports: &Ports, label: Label, value: String) -> Result<Vec<String>, Status> {
    match label {
        _ if value.is_empty() => Ok(vec![value]),
        Label::Provider => {
            let names = names(ports, Dimension::Provider, value).await?;
            Ok(names.iter().map(|name| name.to_ascii_lowercase()).collect())
        }
        Label::Source => names(ports, Dimension::Source, value).await,
        Label::Sender | Label::EnvelopeSender => Ok(vec![domain_key(&value)]),
        Label::Tenant => Ok(vec![value.to_ascii_lowercase()]),
        _ => Ok(vec![value]),
    }
}
