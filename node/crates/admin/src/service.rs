//! The type behind the gRPC services that have no state of their own, and the calls of `Admin` that
//! need more than their row in the table of calls.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_proto::admin as proto;
use convoy_proto::objects::PauseTarget;
use tonic::{Request, Status};

use crate::accounting;
use crate::actions::{Action, Arguments as _, access_log};
use crate::config::diff::Shown;
use crate::config::versions;
use crate::node::control;
use crate::ports::Ports;
use crate::queues::delete::{self, Dsn};
use crate::queues::{diversions, message, pause, recipients};
use crate::rpc::caller;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, Stream, refused, reply};

/// `Admin`, and every other service that needs only the ports.
#[derive(Clone)]
pub struct Service {
    pub(crate) ports: Arc<Ports>,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports }
    }
}

pub(crate) async fn pause_without_note(
    ports: &Arc<Ports>,
    target: PauseTarget,
    name: String,
    author: String,
) -> Result<proto::SwitchReply, Status> {
    let request = proto::PauseRequest { target: target.into(), name, ..Default::default() };
    Box::pin(pause::pause(ports, request, (None, false), author)).await
}

/// Accepts a filter as older clients and other nodes send it.
fn read_user(filter: &mut Option<proto::Filter>) {
    if let Some(filter) = filter {
        filter.read_user_of_format_3();
    }
}

pub(crate) async fn message(
    ports: &Arc<Ports>,
    request: Request<proto::MessageRequest>,
) -> Reply<proto::MessageReply> {
    let (scope, with_past) = (Scope::of(&request), !caller::is_node(&request));
    let request = request.into_inner();
    let found = reply(message::message(ports, scope, with_past, &request)).await?;
    // The text about a finished message already has the warning.
    if !with_past || !found.get_ref().finished.is_empty() {
        return Ok(found);
    }
    let lag = accounting::lag::AccountingLag::of(ports);
    Ok(lag.response(proto::MessageReply { lag: lag.field(), ..found.into_inner() }))
}

pub(crate) async fn list(
    ports: &Arc<Ports>,
    mut request: Request<proto::ListRequest>,
) -> Reply<Stream<proto::ListItem>> {
    read_user(&mut request.get_mut().filter);
    if !request.get_ref().is_action() {
        access_log::search(ports, "", &request).await;
    }
    let action = Action::begin(ports, "", &request).await;
    action.follow(|| recipients::list(ports, Scope::of(&request), request.into_inner())).await
}

pub(crate) async fn delete(
    ports: &Arc<Ports>,
    mut request: Request<proto::DeleteRequest>,
    verb: &str,
    dsn: Dsn,
) -> Reply<Stream<proto::DeleteProgress>> {
    read_user(&mut request.get_mut().filter);
    let (scope, now) = (Scope::of(&request), Timestamp::now());
    let action = Action::begin(ports, verb, &request).await;
    action.follow(|| delete::delete(ports, scope, request.into_inner(), dsn, now)).await
}

pub(crate) async fn pause_job(
    ports: &Arc<Ports>,
    request: Request<proto::JobRequest>,
) -> Reply<proto::SwitchReply> {
    if request.get_ref().tenant.is_some() {
        return Err(refused("use the call Pause of the service Jobs to pause a tenant's job"));
    }
    let action = Action::begin(ports, "pause job", &request).await;
    let author = action.author();
    action.run(pause_without_note(ports, PauseTarget::Job, request.into_inner().id, author)).await
}

pub(crate) async fn set_diversion(
    ports: &Arc<Ports>,
    request: Request<proto::SetDiversionRequest>,
) -> Reply<proto::SwitchReply> {
    let verb = if request.get_ref().enabled { "enable diversion" } else { "disable diversion" };
    let action = Action::begin(ports, verb, &request).await;
    let author = action.author();
    action.run(diversions::set(ports, request.get_ref(), &author)).await
}

pub(crate) async fn config_check(
    ports: &Arc<Ports>,
    request: Request<proto::ConfigCheckRequest>,
) -> Reply<proto::ConfigCheckReply> {
    control::may_check(&request)?;
    reply(control::config_check(ports, Scope::of(&request), request.into_inner())).await
}

fn shown<T>(request: &Request<T>, secrets: bool) -> Result<Shown, Status> {
    match caller::may_see_secrets(request) {
        allowed if secrets => allowed.map(|()| Shown::Whole),
        Ok(()) => Ok(Shown::Masked),
        Err(_) => Ok(Shown::Bare),
    }
}

pub(crate) async fn config_show(
    ports: &Arc<Ports>,
    request: Request<proto::ConfigShowRequest>,
) -> Reply<proto::ConfigShowReply> {
    let shown = shown(&request, request.get_ref().secrets)?;
    let action = Action::begin(ports, "config show", &request).await;
    action.run(versions::show(ports, request.into_inner(), shown)).await
}

pub(crate) async fn config_diff(
    ports: &Arc<Ports>,
    request: Request<proto::ConfigDiffRequest>,
) -> Reply<proto::ConfigDiffReply> {
    let shown = shown(&request, request.get_ref().secrets)?;
    let action = Action::begin(ports, "config diff", &request).await;
    action.run(versions::diff(ports, request.into_inner(), shown)).await
}

pub(crate) async fn history(
    ports: &Arc<Ports>,
    request: Request<proto::HistoryRequest>,
) -> Reply<proto::HistoryReply> {
    access_log::search(ports, "history", &request).await;
    let scope = Scope::of(&request);
    reply(accounting::history::search(ports, scope, request.into_inner())).await
}
