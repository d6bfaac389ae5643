//! What `top` shows beyond the overview: why the providers in trouble wait, and who submits mail.

use convoy_proto::admin::OverviewReply;
use convoy_proto::backlog::QueueState;
use convoy_proto::format::shell_word;
use convoy_proto::senders::Sender;
use serde_json::{Value, json};

use super::tables;
use crate::commands::queues::why::states::summary;
use crate::format::plain;
use crate::table::{Align, Table};

/// The most queues and the most senders that are shown.
pub(super) const QUEUES_MAX: usize = 3;
pub(super) const SENDERS_MAX: u32 = 5;

/// Both lists are empty if the node cannot report them.
#[derive(Clone, Debug, Default)]
pub(super) struct Causes {
    /// The main queues of the first providers in trouble.
    pub(super) queues: Vec<QueueState>,
    /// The unusual ones first.
    pub(super) senders: Vec<Sender>,
}

impl Causes {
    /// One line for each queue whose provider is still in trouble, and the next step.
    pub(super) fn queue_lines(&self, overview: &OverviewReply) -> Vec<String> {
        let troubled = tables::troubled_queues(overview);
        let queues = || self.queues.iter().filter(|it| troubled.contains(&it.queue));
        let next = queues().next().map(|it| format!("Next: mtactl why {}", shell_word(&it.queue)));
        queues().map(summary).chain(next).map(|line| plain(&line)).collect()
    }

    /// The heading and one line per sender, or nothing if there is none.
    pub(super) fn sender_lines(&self) -> Vec<String> {
        if self.senders.is_empty() {
            return Vec::new();
        }
        let mut table = Table::new(&[
            ("top sender", Align::Left),
            ("last minute", Align::Right),
            ("last hour", Align::Right),
            ("usual", Align::Right),
            ("state", Align::Left),
        ]);
        for sender in &self.senders {
            table.row([
                format!("{} {}", sender.kind().name(), sender.name),
                sender.last_minute.to_string(),
                sender.last_hour.to_string(),
                sender.usual(),
                sender.state(),
            ]);
        }
        table.lines()
    }

    pub(super) fn queue_data(&self) -> Value {
        self.queues.iter().map(|it| json!({"name": it.queue, "queueState": it.data()})).collect()
    }

    pub(super) fn sender_data(&self) -> Value {
        let sender = |it: &Sender| {
            json!({
                "kind": it.kind().name(), "name": it.name, "lastMinute": it.last_minute,
                "lastHour": it.last_hour, "usualPerHour": it.usual_per_hour,
                "unusual": it.is_unusual(), "stopped": it.stopped, "paused": it.paused,
            })
        };
        self.senders.iter().map(sender).collect()
    }
}
