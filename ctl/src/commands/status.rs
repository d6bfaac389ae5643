//! The `status` and `show version` commands.

use convoy_proto::admin::{
    AcctReplica, AcctStatusRequest, Connections, DamagedFile, Missing, StatusReply, StatusRequest,
    TrafficWindows, VersionReply, VersionRequest,
};
use convoy_proto::format::damaged_file;
use convoy_proto::powermta;
use convoy_proto::status_text::{self, directions};
use convoy_proto::tree::{self, run_state};
use serde_json::json;

use super::CommandStatus;
use crate::client::Client;
use crate::format::{age, plain};
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) async fn status(mut client: Client, output: &Output) -> CommandStatus {
    let mut acct_client = client.clone();
    let accounting = async {
        // Machine-readable output omits accounting errors: scripts use `acct status` for them.
        let asks = !output.is_machine_readable();
        if asks { acct_client.acct_status(AcctStatusRequest {}).await.ok() } else { None }
    };
    let (reply, accounting) = tokio::join!(client.status(StatusRequest {}), accounting);
    let reply = reply?.into_inner();
    let replicas = accounting.map(|answer| answer.into_inner().replicas).unwrap_or_default();
    let (text, data) = match output.is_pmta() {
        true => (powermta::status_block(&reply) + &details(&reply), powermta::status(&reply)),
        false => (text(&reply) + &traffic_note(&reply), tree::status(&reply)),
    };
    let text = text + &accounting_errors(&replicas, &reply.missing);
    Ok(output.answer(&CommandOutput::data(text, data))?)
}

/// Says since when traffic is counted, because a node's counters begin at zero when it starts.
fn traffic_note(reply: &StatusReply) -> String {
    let up = |it: &StatusReply| it.time_now_ms.saturating_sub(it.started_ms) / 1000;
    let start = match reply.nodes.iter().min_by_key(|node| up(node)) {
        Some(last) => format!("each node started (n{} {} ago)", last.node, age(up(last))),
        None => format!("the node started {} ago", age(up(reply))),
    };
    format!(
        "\nTraffic counts only the mail since {start}, or since `reset counters`.\n\
         `mtactl report` has totals that survive restarts.\n"
    )
}

/// A line for each node that cannot write accounting rows, except nodes already listed as missing.
fn accounting_errors(replicas: &[AcctReplica], missing: &[Missing]) -> String {
    let is_there = |replica: &&AcctReplica| missing.iter().all(|gone| gone.node != replica.node);
    let failing = replicas.iter().filter(|replica| !replica.error.is_empty()).filter(is_there);
    let line = |replica: &AcctReplica| {
        let (node, error) = (replica.node, plain(&replica.error));
        format!("\nAccounting rows are waiting on n{node}: {error}: mtactl acct status\n")
    };
    failing.map(line).collect()
}

pub(crate) async fn version(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.version(VersionRequest {}).await?.into_inner();
    Ok(output.answer(&render_version(&reply))?)
}

fn render_version(reply: &VersionReply) -> CommandOutput {
    CommandOutput::data(
        format!("Convoy v{}.\n", reply.version),
        json!({"name": "Convoy", "version": reply.version, "api": reply.api}),
    )
}

/// Renders the status block, the nodes and the damaged files.
pub(super) fn text(reply: &StatusReply) -> String {
    status_text::sections(reply).concat() + &details(reply)
}

/// Renders what follows the status block.
fn details(reply: &StatusReply) -> String {
    let warning = |text: &String| format!("\nWarning: {}\n", plain(text));
    let warnings: String = reply.sealing_warnings.iter().map(warning).collect();
    status_text::refusal(reply) + &nodes_text(reply) + &damage_text(&reply.damage) + &warnings
}

/// Renders a blank line followed by one line per damaged file. Returns an empty string if no file
/// is damaged.
pub(super) fn damage_text(files: &[DamagedFile]) -> String {
    let lines: String =
        files.iter().map(|file| format!("\n{}", plain(&damaged_file(file)))).collect();
    if lines.is_empty() { lines } else { lines + "\n" }
}

/// Renders a row per node, if the status block is a sum over several nodes.
fn nodes_text(reply: &StatusReply) -> String {
    if reply.nodes.is_empty() && reply.missing.is_empty() {
        return String::new();
    }
    let minute = |w: &TrafficWindows| w.last_minute.unwrap_or_default().recipients;
    let current = |c: Option<Connections>| c.unwrap_or_default().current;
    let table = Columns::of(&reply.nodes)
        .left("node", |node| format!("n{}", node.node))
        .left("host", |node| &node.host_name)
        .left("status", run_state)
        .right("leads", |node| node.partitions.iter().filter(|p| p.led).count())
        .right("in/min", |node| minute(&directions(node.traffic.as_ref()).0))
        .right("out/min", |node| minute(&directions(node.traffic.as_ref()).1))
        .right("conn in", |node| current(node.inbound))
        .right("conn out", |node| current(node.outbound))
        // These columns count connections that are tunnelled through the node that owns their
        // source address: `for` those that the node makes for other nodes, `via` those that other
        // nodes make for it.
        .right("for", |node| node.tunnels.unwrap_or_default().open)
        .right("via", |node| node.tunnels.unwrap_or_default().through_open)
        .right("#rcpt", |node| {
            let queues = [node.smtp_queues, node.other_queues];
            queues.iter().flatten().map(|q| q.recipients).sum::<u64>()
        })
        .right("free MB", |node| node.store.as_ref().map_or(0, |it| it.free_bytes / (1024 * 1024)))
        .left("accepting", |node| match &node.store {
            Some(store) if !store.refusing.is_empty() => store.refusing.as_str(),
            _ => "yes",
        });
    format!("\n{}{}", table.text(), missing::text(&reply.missing))
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{
        Partition, QueueTotals, RunState, Store, Traffic, TrafficBoth, Tunnels,
    };
    use serde_json::Value;

    use super::*;
    use crate::output::to_json;

    fn reply() -> StatusReply {
        let traffic = |recipients| Some(Traffic { recipients, messages: 10, bytes: 2048 });
        let windows = |n| {
            Some(TrafficWindows {
                total: traffic(n),
                last_hour: traffic(n / 2),
                top_hour: traffic(n / 2),
                last_minute: traffic(1),
                top_minute: traffic(2),
            })
        };
        StatusReply {
            version: "0.1.0".into(),
            host_name: "mx.example.com".into(),
            node: 1,
            time_now_ms: 1_700_000_000_000,
            started_ms: 1_700_000_000_000 - 90_061_000,
            state: RunState::Running.into(),
            traffic: Some(TrafficBoth { inbound: windows(939_437), outbound: windows(8) }),
            inbound: Some(Connections { current: 0, top: 1, maximum: 5 }),
            outbound: Some(Connections { current: 3, top: 4, maximum: 1000 }),
            smtp_queues: Some(QueueTotals { recipients: 99_459, domains: 2895, bytes: 1 << 30 }),
            other_queues: None,
            store: Some(Store { free_bytes: 5 << 20, refusing: String::new() }),
            partitions: vec![Partition { name: "p0".into(), led: true, term: 2, leader: 1 }],
            tunnels: Some(Tunnels { open: 2, opened: 9, through_open: 1, ..Tunnels::default() }),
            ..StatusReply::default()
        }
    }

    #[test]
    fn the_status_block_has_powermtas_layout() {
        let expected = "
  Traffic    ------------inbound------------  ------------outbound-----------
                 rcpts      msgs      kbytes      rcpts      msgs      kbytes
      Total     939437        10         2.0          8        10         2.0
  Last Hour     469718        10         2.0          4        10         2.0
   Top/Hour     469718        10         2.0          4        10         2.0
  Last Min.          1        10         2.0          1        10         2.0
   Top/Min.          2        10         2.0          2        10         2.0
 Connections    active       top     maximum  Cluster      node  partitions
    Inbound          0         1           5  Leads           1           1
   Outbound          3         4        1000
     Queues      rcpts   domains      kbytes  Spool     free MB   accepting
       SMTP      99459      2895   1048576.0  Disk            5         yes
      other          0         0         0.0
";
        let text = text(&reply());
        assert!(text.starts_with("Convoy v0.1.0 status on mx.example.com on 2023-11-1"), "{text}");
        assert!(text.contains(expected), "{text}");
        assert!(text.contains("     Status    running    Started  2023-11-1"), "{text}");
        assert!(text.ends_with("Uptime   1  1:01:01\n"), "{text}");
    }

    #[test]
    fn the_note_on_traffic_names_the_latest_restart() {
        let started_ms = reply().time_now_ms - 40_000;
        let restarted = StatusReply { node: 2, started_ms, ..reply() };
        assert!(traffic_note(&restarted).contains("since the node started 40s ago"));
        let sum = StatusReply { nodes: vec![reply(), restarted], ..reply() };
        assert!(traffic_note(&sum).contains("since each node started (n2 40s ago)"));
    }

    #[test]
    fn the_version_output_has_only_name_version_and_api() {
        let answer = render_version(&VersionReply { api: 1, version: "0.1.0".into() });
        assert_eq!(answer.text, "Convoy v0.1.0.\n");
        assert_eq!(answer.data, json!({"name": "Convoy", "version": "0.1.0", "api": 1}));
    }

    #[test]
    fn each_node_has_a_row_and_missing_nodes_are_listed() {
        let gone = Missing { node: 3, reason: "connection refused".into() };
        let reply = StatusReply { nodes: vec![reply()], missing: vec![gone], ..reply() };
        let expected = "\n\
            node  host            status   leads  in/min  out/min  conn in  conn out  for  via  \
            #rcpt  free MB  accepting\n\
            n1    mx.example.com  running      1       1        1        0         3    2    1  \
            99459        5  yes\n\
            missing: n3: connection refused\n";
        assert!(text(&reply).ends_with(expected), "{}", text(&reply));
        let data = tree::status(&reply);
        assert_eq!(data["node"][0]["mta"]["hostId"], 1);
        assert_eq!(data["node"][0]["status"]["tunnels"]["opened"], 9);
        assert_eq!(data["missing"][0]["node"], 3);
    }

    #[test]
    fn damaged_files_are_named_with_their_node() {
        let file = DamagedFile {
            node: 2,
            kind: "blob".into(),
            path: "/spool/store/000012.blob".into(),
            problem: "checksum mismatch".into(),
            repair: "repairing".into(),
        };
        let damaged = StatusReply { damage: vec![file], ..reply() };
        let line = "\n\nDamaged blob file on n2 (repairing): /spool/store/000012.blob: \
                    checksum mismatch\n";
        assert!(text(&damaged).ends_with(line), "{}", text(&damaged));
        let expected = json!([{"node": "n2", "kind": "blob", "path": "/spool/store/000012.blob",
                               "problem": "checksum mismatch", "repair": "repairing"}]);
        assert_eq!(tree::status(&damaged)["damage"], expected);
        assert_eq!(tree::status(&reply())["damage"], json!([]));
    }

    #[test]
    fn a_full_disk_is_given_as_the_reason_for_not_accepting() {
        let store = Some(Store { free_bytes: 0, refusing: "disk full".into() });
        let text = text(&StatusReply { store, ..reply() });
        assert!(text.ends_with("\nNo mail is accepted: disk full\n"), "{text}");
    }

    #[test]
    fn stalled_accounting_is_shown_in_the_status() {
        let replica =
            |node, error: &str| AcctReplica { node, error: error.into(), ..AcctReplica::default() };
        let replicas = [replica(1, ""), replica(2, "disk full"), replica(3, "it is down")];
        let gone = Missing { node: 3, reason: "connection refused".into() };
        assert_eq!(
            accounting_errors(&replicas, &[gone]),
            "\nAccounting rows are waiting on n2: disk full: mtactl acct status\n"
        );
    }

    #[test]
    fn json_output_has_powermtas_keys() {
        let answer = CommandOutput::data(String::new(), tree::status(&reply()));
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        assert_eq!(json["status"], "success");
        assert_eq!(json["data"]["status"]["traffic"]["total"]["in"]["rcp"], 939_437);
        assert_eq!(json["data"]["status"]["queue"]["smtp"]["kb"], 1_048_576.0);
        assert_eq!(json["data"]["status"]["conn"]["smtpOut"]["max"], 1000);
        assert_eq!(json["data"]["mta"]["fullHostName"], "mx.example.com");
    }

    #[test]
    fn an_empty_reply_from_another_version_is_still_rendered() {
        assert!(text(&StatusReply::default()).contains("unknown"));
    }
}
