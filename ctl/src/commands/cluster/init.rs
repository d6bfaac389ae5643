//! The `cluster init` command, which bootstraps a cluster and optionally pushes its first shared
//! configuration.

use std::path::Path;

use convoy_proto::admin::{ClusterInitRequest, ConfigHistoryRequest, ConfigPushRequest};
use convoy_proto::format::shell_word;
use serde_json::json;

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::commands::config::bundle::BundleBuilder;
use crate::commands::config::push;
use crate::error::Error;
use crate::output::{CommandOutput, Output};

pub(super) async fn run(client: Client, output: &Output, file: Option<&Path>) -> CommandStatus {
    match file {
        Some(file) => create_and_push(client, output, file).await,
        None => create_only(client, output).await,
    }
}

async fn create_only(mut client: Client, output: &Output) -> CommandStatus {
    let mut answer = create(&mut client).await?;
    let history = client.config_history(ConfigHistoryRequest::default()).await;
    if history.is_ok_and(|reply| reply.get_ref().versions.is_empty()) {
        answer.message += "\nThe cluster has no shared configuration yet, without which a node of \
                           `mtad init --join` accepts no mail. Share the settings of this node's \
                           file with `mtactl config push --shared-part FILE`.";
    }
    Ok(output.answer(&answer)?)
}

async fn create(client: &mut Client) -> Result<CommandOutput, Error> {
    let reply = client.cluster_init(ClusterInitRequest::default()).await?.into_inner();
    Ok(CommandOutput {
        text: String::new(),
        data: json!({"cluster": reply.cluster, "node": reply.node, "address": reply.address}),
        message: format!(
            "Cluster {} created. This is node n{}, reachable by other nodes at {}; run `mtactl \
             cluster token` to add the next node.",
            reply.cluster, reply.node, reply.address
        ),
    })
}

async fn create_and_push(mut client: Client, output: &Output, file: &Path) -> CommandStatus {
    let mut gathered = BundleBuilder::begin(file)?;
    let comment = "cluster init".to_owned();
    let request = ConfigPushRequest { comment, shared_part: true, ..Default::default() };
    // Check the file first, because creating a cluster cannot be undone.
    let dry_run = ConfigPushRequest { dry_run: true, ..request.clone() };
    let checked = push::send(&mut client, &mut gathered, &dry_run).await?;
    if push::summary(&checked).is_err() {
        return push::print_result(output, &checked);
    }
    let command =
        format!("mtactl config push --shared-part {}", shell_word(&file.to_string_lossy()));
    let mut answer = create(&mut client).await?;
    let not_pushed = |reason: &str| {
        format!(
            "the cluster was created, but the push failed; repeat it with `{command}`: {reason}"
        )
    };
    let reply = push::send(&mut client, &mut gathered, &request).await;
    let reply = reply.map_err(|error| Error::Local(not_pushed(&error.to_string())))?;
    answer.text = push::text(&reply);
    answer.data["config"] = push::data(&reply);
    if let Err(reason) = push::summary(&reply) {
        return Err(output.fail_with(&answer, &not_pushed(&reason)));
    }
    answer.message += &format!(
        "\nThe cluster stores the file's shared settings as version {}. To change them for all \
         nodes, edit the same file and run:\n  {command}",
        reply.version
    );
    Ok(output.answer(&answer)?)
}
