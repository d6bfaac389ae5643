//! Converts admin responses to JSON trees, so that `mtactl --json` and the web monitor give
//! identical output.
//!
//! Keys are named as in PowerMTA wherever it has an equivalent. PowerMTA keys without an equivalent
//! in Convoy are omitted.

use serde_json::{Value, json};

use crate::admin::{
    Connections, DamagedFile, DisabledSource, DomainRow, EventKind, JobRow, ListEnd, ListRow,
    Missing, QueueMode, QueueRow, QueueTotals, RunState, StatusReply, Traffic, TrafficWindows,
    Tunnels, VmtaRow,
};
use crate::format::{kb, time_zoned};

/// The name of the node's run state.
#[must_use]
pub fn run_state(reply: &StatusReply) -> &'static str {
    match RunState::try_from(reply.state) {
        Ok(RunState::Starting) => "starting",
        Ok(RunState::Running) => "running",
        Ok(RunState::Draining) => "draining",
        Ok(RunState::Stopping) => "stopping",
        Ok(RunState::Unspecified) | Err(_) => "unknown",
    }
}

/// The status response, with the top-level keys `mta` and `status`.
#[must_use]
pub fn status(reply: &StatusReply) -> Value {
    let traffic = reply.traffic.unwrap_or_default();
    let window = |pick: fn(TrafficWindows) -> Option<Traffic>| {
        let direction = |windows: Option<TrafficWindows>| windows.and_then(pick);
        json!({"in": of_traffic(direction(traffic.inbound)),
               "out": of_traffic(direction(traffic.outbound))})
    };
    let store = reply.store.clone().unwrap_or_default();
    let queued = [reply.smtp_queues, reply.other_queues].into_iter().flatten();
    let partitions: Vec<Value> = reply
        .partitions
        .iter()
        .map(|p| json!({"name": p.name, "led": p.led, "term": p.term, "leader": p.leader}))
        .collect();
    json!({
        "mta": {
            "product": {"name": "Convoy", "version": reply.version},
            "fullHostName": reply.host_name,
            "hostId": reply.node,
        },
        "status": {
            "status": run_state(reply),
            "timeNow": time_zoned(reply.time_now_ms),
            "startupTime": time_zoned(reply.started_ms),
            "shuttingDown": run_state(reply) == "stopping",
            "traffic": {
                "total": window(|w| w.total),
                "lastHr": window(|w| w.last_hour),
                "topPerHr": window(|w| w.top_hour),
                "lastMin": window(|w| w.last_minute),
                "topPerMin": window(|w| w.top_minute),
            },
            "conn": {
                "smtpIn": of_connections(reply.inbound),
                "smtpOut": of_connections(reply.outbound),
            },
            "queue": {
                "smtp": of_queues(reply.smtp_queues),
                "other": of_queues(reply.other_queues),
            },
            "tunnels": of_tunnels(reply.tunnels.unwrap_or_default()),
            "spool": {
                // Always 100, because a node serves no requests until its store is open.
                "initPct": 100,
                "totalRcp": queued.map(|totals| totals.recipients).sum::<u64>(),
                "freeBytes": store.free_bytes,
                "refusing": store.refusing,
            },
            "partition": partitions,
        },
        "node": reply.nodes.iter().map(status).collect::<Vec<_>>(),
        "missing": missing(&reply.missing),
        "damage": damage(&reply.damage),
        "sealingWarning": reply.sealing_warnings,
    })
}

/// Damaged files, each with the name of its node.
#[must_use]
pub fn damage(files: &[DamagedFile]) -> Value {
    let entry = |file: &DamagedFile| {
        json!({
            "node": format!("n{}", file.node),
            "kind": file.kind,
            "path": file.path,
            "problem": file.problem,
            "repair": file.repair,
        })
    };
    files.iter().map(entry).collect()
}

fn of_traffic(traffic: Option<Traffic>) -> Value {
    let traffic = traffic.unwrap_or_default();
    json!({"rcp": traffic.recipients, "msg": traffic.messages, "kb": kb(traffic.bytes)})
}

fn of_connections(figures: Option<Connections>) -> Value {
    let figures = figures.unwrap_or_default();
    json!({"cur": figures.current, "top": figures.top, "max": figures.maximum})
}

pub(crate) fn of_queues(totals: Option<QueueTotals>) -> Value {
    let totals = totals.unwrap_or_default();
    json!({"rcp": totals.recipients, "dom": totals.domains, "kb": kb(totals.bytes)})
}

/// Statistics of the tunnels through which connections use a source address on another node.
fn of_tunnels(tunnels: Tunnels) -> Value {
    json!({
        "open": tunnels.open,
        "opened": tunnels.opened,
        "refused": tunnels.refused,
        "bytesToServers": tunnels.bytes_to_servers,
        "bytesFromServers": tunnels.bytes_from_servers,
        "throughOpen": tunnels.through_open,
        "throughOpened": tunnels.through_opened,
        "throughFailed": tunnels.through_failed,
    })
}

/// The nodes that did not respond.
#[must_use]
pub fn missing(missing: &[Missing]) -> Value {
    missing.iter().map(|gone| json!({"node": gone.node, "reason": gone.reason})).collect()
}

/// Builds a list response. The rows go under the key `name`, a singular noun such as `queue`,
/// alongside the numbers of shown and total rows.
fn list(title: &str, name: &str, rows: Vec<Value>, end: &ListEnd) -> Value {
    json!({"title": title, name: rows, "shown": end.shown, "total": end.total,
           "missing": missing(&end.missing)})
}

/// Queues with their events.
#[must_use]
pub fn queues(rows: &[QueueRow], end: &ListEnd) -> Value {
    list("queues", "queue", rows.iter().map(queue).collect(), end)
}

/// A pause with its note.
#[must_use]
pub fn pause(pause: &crate::objects::Pause) -> Value {
    let note = pause.note.clone().unwrap_or_default();
    json!({
        "type": crate::format::pause_kind(pause),
        "name": pause.name,
        "tenant": pause.tenant.as_deref().unwrap_or_default(),
        "by": note.author,
        "since": time_zoned(note.since),
        "until": time_zoned(note.until),
        "reason": note.reason,
    })
}

fn queue(row: &QueueRow) -> Value {
    let events: Vec<Value> = row
        .events
        .iter()
        .map(|event| {
            let kind = match event.kind() {
                EventKind::Unspecified | EventKind::QueueEvent => "queue",
                EventKind::RecipientEvent => "rcpt",
                EventKind::ModeEvent => "mode",
            };
            json!({"type": kind, "time": time_zoned(event.at_ms), "text": event.text})
        })
        .collect();
    json!({
        "name": row.name,
        "rcp": row.recipients,
        "kb": kb(row.bytes),
        "conn": row.connections,
        "paused": row.paused,
        "mode": if row.mode() == QueueMode::Backoff { "backoff" } else { "normal" },
        "modeSince": time_zoned(row.mode_since_ms),
        "modeUntil": time_zoned(row.mode_until_ms),
        "modeReason": row.mode_reason,
        "priority": row.priority,
        "oldestSecs": row.oldest_s,
        "oldestMayBeOlder": row.may_be_older,
        "retryTime": time_zoned(row.retry_ms),
        "waitingFor": row.waiting_for,
        "lastError": row.last_error,
        "errors": errors(&row.last_error, row.last_error_ms),
        "event": events,
    })
}

/// Wraps the last error in a list, because PowerMTA reports several.
fn errors(text: &str, at_ms: u64) -> Value {
    if text.is_empty() { json!([]) } else { json!([{"time": time_zoned(at_ms), "text": text}]) }
}

/// The list of domains.
#[must_use]
pub fn domains(rows: &[DomainRow], end: &ListEnd) -> Value {
    let row = |row: &DomainRow| {
        json!({"name": row.name, "rcp": row.recipients, "kb": kb(row.bytes),
               "conn": row.connections, "lastError": row.last_error,
               "errors": errors(&row.last_error, row.last_error_ms)})
    };
    list("domains", "domain", rows.iter().map(row).collect(), end)
}

/// The list of virtual MTAs.
#[must_use]
pub fn vmtas(rows: &[VmtaRow], end: &ListEnd) -> Value {
    let row = |row: &VmtaRow| {
        let share = u128::from(row.recipients) * 100 / u128::from(row.all_recipients.max(1));
        json!({"name": row.name, "dom": row.domains, "rcp": row.recipients, "kb": kb(row.bytes),
               "conn": row.connections, "pctOfTotal": u64::try_from(share).unwrap_or_default()})
    };
    list("virtual MTAs", "vmta", rows.iter().map(row).collect(), end)
}

/// The list of jobs.
#[must_use]
pub fn jobs(rows: &[JobRow], end: &ListEnd) -> Value {
    let row = |row: &JobRow| {
        json!({"id": row.id, "name": row.id, "rcp": row.recipients, "kb": kb(row.bytes),
               "paused": row.paused})
    };
    list("jobs", "job", rows.iter().map(row).collect(), end)
}

/// One queued recipient.
#[must_use]
pub fn recipient(row: &ListRow) -> Value {
    let unknown = row.unknown.map(|unknown| {
        json!({"node": unknown.node, "term": unknown.term, "time": time_zoned(unknown.at_ms)})
    });
    json!({
        "message": row.message,
        "rcpt": row.rcpt,
        "orig": row.orig,
        "queue": row.queue,
        "tenant": row.tenant,
        "jobId": row.job_id,
        "envId": row.env_id,
        "received": time_zoned(row.received_ms),
        "nextAttempt": time_zoned(row.due_ms),
        "bytes": row.bytes,
        "attempts": row.attempts,
        "paused": row.held,
        "lastError": row.last_error,
        "unknown": unknown,
        "waitingFor": row.next,
        "priority": row.priority,
    })
}

/// The list of disabled source addresses.
#[must_use]
pub fn disabled_sources(sources: &[DisabledSource]) -> Value {
    let source = |one: &DisabledSource| {
        json!({"source": one.source, "queue": one.queues, "since": time_zoned(one.since_ms),
               "until": time_zoned(one.until_ms), "reason": one.reason})
    };
    json!({"title": "disabled sources", "source": sources.iter().map(source).collect::<Vec<_>>()})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{QueueEvent, Store, TrafficBoth};

    /// Checks the values at dot-separated key paths.
    fn check(tree: &Value, expected: &[(&str, Value)]) {
        for (path, value) in expected {
            let pointer = format!("/{}", path.replace('.', "/"));
            assert_eq!(tree.pointer(&pointer), Some(value), "{path} in {tree}");
        }
    }

    #[test]
    fn the_status_has_powermtas_keys() {
        let windows = |recipients| TrafficWindows {
            total: Some(Traffic { recipients, messages: 2, bytes: 2048 }),
            last_minute: Some(Traffic { recipients: 1, ..Traffic::default() }),
            ..TrafficWindows::default()
        };
        let totals = |recipients| Some(QueueTotals { recipients, domains: 3, bytes: 512 });
        let reply = StatusReply {
            version: "1.2".into(),
            host_name: "mx.example".into(),
            node: 4,
            state: RunState::Running.into(),
            traffic: Some(TrafficBoth { inbound: Some(windows(9)), outbound: Some(windows(8)) }),
            outbound: Some(Connections { current: 5, top: 6, maximum: 7 }),
            smtp_queues: totals(10),
            other_queues: totals(1),
            store: Some(Store { free_bytes: 77, refusing: String::new() }),
            ..StatusReply::default()
        };
        let expected = [
            ("mta.product.name", json!("Convoy")),
            ("mta.product.version", json!("1.2")),
            ("mta.fullHostName", json!("mx.example")),
            ("mta.hostId", json!(4)),
            ("status.status", json!("running")),
            ("status.shuttingDown", json!(false)),
            ("status.traffic.total.in.rcp", json!(9)),
            ("status.traffic.total.in.msg", json!(2)),
            ("status.traffic.total.out.kb", json!(2.0)),
            ("status.traffic.lastMin.out.rcp", json!(1)),
            ("status.traffic.topPerHr.in.rcp", json!(0)),
            ("status.conn.smtpOut.cur", json!(5)),
            ("status.conn.smtpOut.max", json!(7)),
            ("status.conn.smtpIn.top", json!(0)),
            ("status.queue.smtp.rcp", json!(10)),
            ("status.queue.smtp.dom", json!(3)),
            ("status.queue.other.kb", json!(0.5)),
            ("status.spool.totalRcp", json!(11)),
        ];
        check(&status(&reply), &expected);
        assert_eq!(status(&StatusReply::default())["status"]["status"], "unknown");
    }

    #[test]
    fn rows_are_listed_under_the_singular_key() {
        let end = ListEnd { shown: 1, total: 30, missing: vec![] };
        let event =
            QueueEvent { kind: EventKind::ModeEvent.into(), at_ms: 0, text: "slower".into() };
        let row = QueueRow {
            name: "a.example/v".into(),
            recipients: 7,
            bytes: 1536,
            mode: QueueMode::Backoff.into(),
            priority: Some(80),
            oldest_s: Some(60),
            last_error: "421 <busy>".into(),
            events: vec![event],
            ..QueueRow::default()
        };
        let expected = [
            ("queue.0.name", json!("a.example/v")),
            ("queue.0.rcp", json!(7)),
            ("queue.0.kb", json!(1.5)),
            ("queue.0.mode", json!("backoff")),
            ("queue.0.priority", json!(80)),
            ("queue.0.oldestSecs", json!(60)),
            ("queue.0.errors.0.text", json!("421 <busy>")),
            ("queue.0.event.0.type", json!("mode")),
            ("total", json!(30)),
        ];
        check(&queues(&[row], &end), &expected);
        let row = DomainRow { name: "a.example".into(), recipients: 3, ..DomainRow::default() };
        let expected = [("domain.0.rcp", json!(3)), ("domain.0.errors", json!([]))];
        check(&domains(&[row], &end), &expected);
        let row = VmtaRow { recipients: 1, all_recipients: 3, domains: 2, ..VmtaRow::default() };
        let expected = [("vmta.0.pctOfTotal", json!(33)), ("vmta.0.dom", json!(2))];
        check(&vmtas(&[row], &end), &expected);
        let row = JobRow { id: "spring".into(), recipients: 4, ..JobRow::default() };
        check(&jobs(&[row], &end), &[("job.0.name", json!("spring")), ("job.0.rcp", json!(4))]);
    }
}
