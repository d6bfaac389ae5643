//! Changes one file of the shared configuration, by a push of the active version with that change.

use std::time::Duration;

use convoy_config::Bundle;
use convoy_proto::admin::{ConfigEditRequest, ConfigOutcome, ConfigPushReply};
use convoy_state::meta::model::Configuration;
use tokio::sync::Mutex;
use tonic::Status;

use super::basis::Undone;
use super::diff::{self, Side};
use super::push::{self, PushPlan};
use super::{bundles, versions};
use crate::ports::Ports;
use crate::rpc::reply::{off_thread, refused};

/// How often an edit is applied to the newest version when other nodes push at the same time.
const ATTEMPTS: usize = 20;
/// How long this node may take to learn of the version that has overtaken an edit.
const CATCH_UP: Duration = Duration::from_secs(2);

/// Edits that ran side by side on one node would only overtake each other.
static TURN: Mutex<()> = Mutex::const_new(());

pub(crate) async fn edit(
    ports: &Ports,
    request: ConfigEditRequest,
    author: String,
) -> Result<ConfigPushReply, Status> {
    let (_turn, mut attempts) = (TURN.lock().await, 1);
    loop {
        let active = versions::configuration(ports, 0).await?;
        let version = active.version;
        let reply = Box::pin(attempt(ports, &request, active, &author)).await?;
        if reply.outcome() != ConfigOutcome::Overtaken || attempts == ATTEMPTS {
            return Ok(reply);
        }
        let mut cluster = ports.meta.cluster();
        let newer = cluster.wait_for(|it| it.history.last().is_some_and(|it| it.version > version));
        let _late = tokio::time::timeout(CATCH_UP, newer).await.is_err();
        attempts += 1;
    }
}

async fn attempt(
    ports: &Ports,
    request: &ConfigEditRequest,
    active: Configuration,
    author: &str,
) -> Result<ConfigPushReply, Status> {
    let ConfigEditRequest { name, text, base_version, dry_run, skip_unreachable, .. } =
        request.clone();
    let only_file = |version: &Configuration| {
        let mut side = Side::of(version);
        side.files.retain(|it| it.0 == name);
        side
    };
    let mut undone = None;
    if base_version != 0 {
        let old = only_file(&versions::configuration(ports, base_version).await?);
        let diff = diff::unified(&old, &only_file(&active), diff::Shown::Masked);
        undone = (!diff.is_empty()).then_some(Undone { since: base_version, diff });
    }
    let origin = format!("config {} {name}", if text.is_some() { "put" } else { "delete" });
    let old = bundles::of_files(active.files.clone()).await?;
    let edited = off_thread(move || {
        if Bundle::is_copy(&name) || old.named_files().contains(&name) {
            return Err(refused(format_args!("{name} is no text of the configuration: push it")));
        }
        if text.is_none() && old.file(&name).is_none() {
            return Err(versions::no_such_file(&name));
        }
        let bundle = old.with_file(&name, text).map_err(refused)?;
        push::check_text(&bundle).map(|()| bundle)
    });
    let (bundle, _) = bundles::with_copies(ports, edited.await??, &active).await?;
    let comment = if request.comment.is_empty() { &origin } else { &request.comment }.clone();
    let author = author.to_owned();
    let plan = PushPlan { bundle, author, comment, origin, undone, dry_run, skip_unreachable };
    push::execute(ports, &active, plan).await
}
