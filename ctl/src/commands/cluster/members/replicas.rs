//! `cluster replicas`: shows and sets the replication factor.

use convoy_proto::admin::{ClusterStatusReply, SetReplicationFactorRequest};
use serde_json::json;

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::commands::cluster::safe_to_stop::fetch_status;
use crate::error::Error;
use crate::output::{CommandOutput, Output};

pub(super) const EXAMPLES: &str = "Examples:
  mtactl cluster replicas
  mtactl cluster replicas 5

With 3 replicas the cluster tolerates the loss of any one node, with 5 of any two. The command
returns at once; replicas are added or removed in the background while mail flows, and
`cluster status` shows the progress.";

pub(super) async fn show(mut client: Client, output: &Output) -> CommandStatus {
    let reply = fetch_status(&mut client).await?;
    if reply.members.is_empty() {
        let text = "the replication factor belongs to the whole cluster: leave out --local";
        return Err(Error::Local(text.to_owned()));
    }
    let data = json!({
        "replicationFactor": reply.replication_factor,
        "configuredReplicationFactor": configured(&reply),
    });
    Ok(output.answer(&CommandOutput::data(format!("{}\n", line(&reply)), data))?)
}

pub(super) async fn set(mut client: Client, output: &Output, factor: u32) -> CommandStatus {
    let reply = client.set_replication_factor(SetReplicationFactorRequest { factor }).await?;
    let previous = reply.into_inner().previous;
    let message = if previous == factor {
        format!("The replication factor is set to {factor} already. Nothing was changed.")
    } else {
        format!(
            "The replication factor changes from {previous} to {factor}. Replicas move in the \
             background: see mtactl cluster status."
        )
    };
    let data = json!({"configuredReplicationFactor": factor, "changed": previous != factor});
    Ok(output.answer(&CommandOutput { text: String::new(), data, message })?)
}

/// The configured replication factor. A node on an older version does not send this field and
/// supports only a factor of 3, so 3 is the minimum.
pub(super) fn configured(reply: &ClusterStatusReply) -> u32 {
    reply.configured_replication_factor.max(3)
}

/// The replication factor line of `cluster status`. It shows the actual factor, which is the
/// smallest number of voters in any group. The configured factor is added while the groups have not
/// reached it, except in a cluster of one or two nodes that uses the default factor.
pub(super) fn line(reply: &ClusterStatusReply) -> String {
    let (actual, configured) = (reply.replication_factor, configured(reply));
    let has_more = reply.groups.iter().any(|group| group.voters.len() > configured as usize);
    if has_more || (configured > 3 && actual != configured) {
        return format!("Replication factor: {actual} (configured: {configured})");
    }
    format!("Replication factor: {actual}")
}
