//! The `show actions` command, which reads the replicated log of administrative actions.

use clap::Args;
use convoy_proto::admin::{ActionsReply, ActionsRequest};
use convoy_proto::objects::{Action, ActionLog};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{time, time_zoned};
use crate::moment::Since;
use crate::output::{CommandOutput, Output};
use crate::table;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl show actions
  mtactl show actions --command 'delete*' --since 1d
  mtactl show actions --by 'API key *' --suppressions --maxitems 0
  mtactl show actions --automatic --by 'circuit breaker'

Lists the commands that change something or reveal secrets, from mtactl, the REST API and the web
monitor, including those that failed. The cluster keeps the last 20,000 actions, and separately the
last 20,000 changes of suppression lists and the last 20,000 automatic actions.";

/// The most actions that a node returns at a time.
const PAGE_ITEMS: usize = 1000;

/// Options of `show actions`.
#[derive(Args, Debug)]
pub(crate) struct Actions {
    /// Only actions of this user, operator, API key, web client or mechanism; * matches any
    /// characters
    #[arg(long, value_name = "PATTERN")]
    by: Option<String>,
    /// Only commands that match this pattern as a whole, such as 'delete*' or '*spring*'
    #[arg(long, value_name = "PATTERN")]
    command: Option<String>,
    /// Only actions since this time: 1h, 2026-01-31, '2026-01-31 14:30'
    #[arg(long, value_name = "TIME", value_parser = Since::parse)]
    since: Option<Since>,
    /// Show the changes of suppression lists, and the commands of customers' keys, instead
    #[arg(long)]
    suppressions: bool,
    /// Show what the cluster did by itself, such as pausing a job or moving an address, and why
    #[arg(long, conflicts_with = "suppressions")]
    automatic: bool,
    /// Show the searches for recipients and the refusals for lack of a role instead
    #[arg(long, conflicts_with_all = ["suppressions", "automatic"])]
    access: bool,
    /// Maximum number of actions to show; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    maxitems: usize,
}

pub(crate) async fn show(mut client: Client, output: &Output, options: Actions) -> CommandStatus {
    let log = match (options.automatic, options.suppressions) {
        _ if options.access => ActionLog::Access,
        (true, _) => ActionLog::Automatic,
        (false, true) => ActionLog::Suppressions,
        (false, false) => ActionLog::General,
    };
    output.notes(options.since.and_then(Since::note));
    let mut request = ActionsRequest {
        log: log.into(),
        since_ms: options.since.map_or(0, Since::millis),
        author: options.by.unwrap_or_default(),
        command: options.command.unwrap_or_default(),
        ..ActionsRequest::default()
    };
    let most = if options.maxitems == 0 { usize::MAX } else { options.maxitems };
    let mut all = ActionsReply { actions: Vec::new(), more: true };
    while all.more && all.actions.len() < most {
        request.max_items = PAGE_ITEMS.min(most - all.actions.len()).try_into().unwrap_or(0);
        request.before = all.actions.last().map_or(0, |last| last.number);
        let page = client.actions(request.clone()).await?.into_inner();
        all.actions.extend(page.actions);
        all.more = page.more;
    }
    Ok(output.answer(&render(&all, log))?)
}

fn render(reply: &ActionsReply, log: ActionLog) -> CommandOutput {
    let cells = |Action { at, node, author, command, result, .. }: &Action| {
        [time(*at), format!("n{node}"), author.clone(), format!("{command}: {result}")]
    };
    let last = if log == ActionLog::Automatic { "action: evidence" } else { "command: result" };
    let headings = ["time", "node", "by", last];
    let mut text = table::listing(headings, reply.actions.iter().map(cells), "No actions match.");
    if reply.more {
        text.push_str("Older actions match too: use --maxitems.\n");
    }
    let actions: Vec<Value> = reply.actions.iter().map(data).collect();
    CommandOutput::data(text, json!({"action": actions, "more": reply.more}))
}

fn data(action: &Action) -> Value {
    json!({
        "number": action.number,
        "time": time_zoned(action.at),
        "node": action.node,
        "by": action.author,
        "command": action.command,
        "result": action.result,
    })
}
