//! The benchmark with the features that a typical installation uses: the settings of `mtad init`,
//! a tenant, and a webhook for all events.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};

use super::flow::{Workload, measure};
use super::objects::{Logins, create_customer, node_directory};
use super::results::Sample;
use super::source::Load;
use super::tenant_keys;
use super::testbed::Testbed;
use crate::endpoint::Endpoint;
use crate::node::{eventually, mtactl};
use crate::objects::Objects;
use crate::programs::run;

/// The domain for `mtad init`. It is not that of the campaign's sender, because the target cannot
/// verify the key that `mtad init` makes.
pub(super) const INIT_DOMAIN: &str = "init.example";
/// The ports are never opened. They are given so that `mtad init` does not probe for free ones.
const INIT: &str = "init --host-name mx.init.example --listen-address 127.0.0.1 \
                    --console-port 8080 --metrics-port 8081";

/// Runs `mtad init` below `directory`, and returns the shared settings that it writes. The console
/// is turned off, because the nodes of a cluster on one machine cannot share its port.
pub(super) async fn init_settings(mtad: &Path, directory: &Path) -> Result<String> {
    let [mtad, init, config, split] = [
        mtad.to_owned(),
        directory.join("init"),
        directory.join("init/config"),
        directory.join("split"),
    ]
    .map(|path| path.display().to_string());
    let arguments: Vec<&str> =
        INIT.split(' ').chain(["--domain", INIT_DOMAIN, "--out", &init]).collect();
    run(&mtad, &arguments).await?;
    run(&mtad, &["--split-config", &config, "--out", &split]).await?;
    let read = |name: &str| std::fs::read_to_string(directory.join("split").join(name));
    let mut text = String::from("http-mgmt-port 0\n");
    for line in read("cluster.conf")?.lines() {
        match line.strip_prefix("include ") {
            Some(name) => text += &read(name.trim())?,
            None => text += line,
        }
        text.push('\n');
    }
    Ok(text)
}

/// Creates the webhook, and a tenant with a user and a DKIM key. Then measures that user's mail.
pub(super) async fn features(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let directory = node_directory(stage)?;
    let url = stage.webhook.as_ref().context("the workload has no webhook")?.url();
    mtactl(directory, &["webhook", "create", "bench", "--url", &url]).await?;
    let node = Objects::connect(directory, Duration::from_secs(60)).await?;
    create_customer(&node, 0, true).await?;
    // This comes last, because it returns only when all nodes have caught up.
    tenant_keys::import(&node, "t0", "t0-0").await?;
    let logins = Some(Arc::new(Logins::of(1)));
    let load = Load { logins, reconnects: true, ..stage.load(workload)? };
    stage.warm_up(&load).await?;
    measure(stage, load).await
}

/// Waits until the webhook has received the last event, the delivery, of this many recipients.
pub(super) async fn wait_for_events(webhook: &Endpoint, recipients: u32) -> Result<()> {
    let deliveries = || -> usize {
        webhook.posts().iter().map(|post| post.body.matches(r#""type":"delivery""#).count()).sum()
    };
    let has_all = async || (deliveries() >= recipients as usize).then_some(());
    let waited = eventually("the events", has_all).await;
    waited.with_context(|| format!("the webhook got {} of {recipients} deliveries", deliveries()))
}
