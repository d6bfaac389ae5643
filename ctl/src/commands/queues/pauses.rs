//! The `show pauses` command.

use convoy_proto::admin::{PausesReply, PausesRequest};
use convoy_proto::format::pause_kind;
use convoy_proto::format::paused_name;
use convoy_proto::objects::Pause;
use convoy_proto::tree;
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{or_dash, time};
use crate::output::{CommandOutput, Output};
use crate::table;

pub(crate) async fn show(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.pauses(PausesRequest {}).await?.into_inner();
    Ok(output.answer(&render(&reply))?)
}

fn render(PausesReply { pauses, total }: &PausesReply) -> CommandOutput {
    let cells = |pause: &Pause| {
        let note = pause.note.clone().unwrap_or_default();
        let [author, since, until] =
            [note.author, time(note.since), time(note.until)].map(|text| or_dash(&text));
        let target = pause_kind(pause).to_owned();
        [target, paused_name(pause), author, since, until, note.reason]
    };
    let headings = ["type", "name", "by", "since", "until", "reason"];
    let mut text = table::listing(headings, pauses.iter().map(cells), "Nothing is paused.");
    if *total > pauses.len() as u64 {
        text.push_str(&format!("{} of {total} pauses shown.\n", pauses.len()));
    }
    let rows: Vec<Value> = pauses.iter().map(tree::pause).collect();
    CommandOutput::data(text, json!({"pause": rows, "shown": pauses.len(), "total": total}))
}
