//! Adds up and prints what a configuration changes for the queued mail of each node.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use convoy_proto::admin::{ConfigEffects, RemovedVmta, SettingChange};
use serde_json::{Value, json};

use crate::format::plain;
use crate::output::CommandOutput;

/// How many queues or pool members a line names. A node names more queues, if it has more.
const MAX_NAMES: usize = 4;

/// Appends the sum of the nodes' effects, of which `None` is unknown. A change that has been made
/// only reports the mail of removed virtual MTAs.
pub(super) fn append<'a>(
    answer: &mut CommandOutput,
    nodes: impl Iterator<Item = Option<&'a ConfigEffects>>,
    is_preview: bool,
) {
    let (mut sum, mut unknown) = (ConfigEffects::default(), 0_usize);
    let nodes: Vec<_> = nodes.collect();
    let absent = absent_everywhere(&nodes);
    for part in nodes {
        match part {
            Some(part) => add(&mut sum, part),
            None => unknown += 1,
        }
    }
    if !is_preview && sum.removed.is_empty() {
        return;
    }
    sum.changes.sort_by_key(|change| Reverse(change.recipients));
    let mut lines: Vec<String> = Vec::new();
    for same in sum.changes.chunk_by(|a, b| a.recipients == b.recipients && a.queues == b.queues) {
        lines.push(format!(
            "For {} recipient(s) in {}:",
            same[0].recipients,
            names(&same[0].queues)
        ));
        lines.extend(same.iter().map(change_line));
    }
    if sum.is_incomplete {
        lines.push("Further settings may change: there are too many to compare.".to_owned());
    }
    lines.extend(sum.removed.iter().flat_map(removed_lines));
    if unknown > 0 {
        lines.push(format!("The effect on the queued mail of {unknown} node(s) is unknown."));
    } else if lines.is_empty() {
        lines.push(format!(
            "No queue setting changes for the {} queued recipient(s).",
            sum.recipients
        ));
    }
    if !absent.is_empty() {
        let named = names(&absent);
        lines.push(format!("warning: no node that answered has the source address(es) {named}"));
        lines.push("  Mail without another address waits until a node has one.".to_owned());
    }
    answer.text.extend(lines.iter().map(|line| plain(line) + "\n"));
    answer.data["queuedMail"] = json!({
        "recipients": sum.recipients,
        "complete": unknown == 0 && !sum.is_incomplete,
        "change": sum.changes.iter().map(change_json).collect::<Vec<_>>(),
        "absentSource": absent,
        "removed": sum.removed.iter().map(removed_json).collect::<Vec<_>>(),
    });
}

/// The source addresses that all nodes with known effects lack.
fn absent_everywhere(nodes: &[Option<&ConfigEffects>]) -> Vec<String> {
    let parts = nodes.iter().flatten();
    let sets = parts.map(|it| it.absent_sources.iter().collect::<BTreeSet<_>>());
    sets.reduce(|one, other| &one & &other).into_iter().flatten().cloned().collect()
}

fn add(sum: &mut ConfigEffects, part: &ConfigEffects) {
    sum.recipients += part.recipients;
    sum.is_incomplete |= part.is_incomplete;
    for more in &part.changes {
        let is_same = |it: &&mut SettingChange| {
            it.name == more.name && it.before == more.before && it.after == more.after
        };
        let Some(known) = sum.changes.iter_mut().find(is_same) else {
            sum.changes.push(more.clone());
            continue;
        };
        known.recipients += more.recipients;
        add_names(&mut known.queues, &more.queues);
    }
    for more in &part.removed {
        let Some(known) = sum.removed.iter_mut().find(|it| it.vmta == more.vmta) else {
            sum.removed.push(more.clone());
            continue;
        };
        known.moving += more.moving;
        known.paused += more.paused;
        known.stranded += more.stranded;
        known.unread += more.unread;
        known.is_estimate |= more.is_estimate;
        add_names(&mut known.members, &more.members);
    }
}

fn add_names(known: &mut Vec<String>, more: &[String]) {
    for name in more {
        if !known.contains(name) {
            known.push(name.clone());
        }
    }
}

fn names(all: &[String]) -> String {
    let rest = if all.len() > MAX_NAMES { " and others" } else { "" };
    all[..all.len().min(MAX_NAMES)].join(", ") + rest
}

fn change_line(change: &SettingChange) -> String {
    let [before, after] = [change.before.as_str(), change.after.as_str()]
        .map(|it| if it.is_empty() { "\"\"" } else { it });
    let note = match change.name.as_str() {
        "queue-to" | "virtual-mta-pool" => " (queued mail stays in its queue)",
        _ => "",
    };
    format!("  {}: {before} -> {after}{note}", change.name)
}

fn removed_lines(removed: &RemovedVmta) -> Vec<String> {
    let about = if removed.is_estimate { "about " } else { "" };
    let moves = format!("of a pool move to {}", names(&removed.members));
    let fates = [
        (removed.moving, moves.clone()),
        (removed.paused, format!("{moves} when they are resumed: see mtactl show pauses")),
        (removed.stranded, "are stranded, and wait until they expire".to_owned()),
        (removed.unread, "are on hold or were not examined, and may be stranded".to_owned()),
    ];
    let fates = fates.into_iter().filter(|(count, _)| *count > 0);
    let needs_action = removed.stranded + removed.unread > 0;
    let label = if needs_action { "warning" } else { "note" };
    let mut lines =
        vec![format!("{label}: this configuration has no virtual MTA {}", removed.vmta)];
    lines.extend(fates.map(|(count, fate)| format!("  {about}{count} recipient(s) {fate}")));
    lines.extend(needs_action.then(|| format!("  To send them: {}", removed.command)));
    lines
}

fn change_json(it: &SettingChange) -> Value {
    json!({"name": it.name, "before": it.before, "after": it.after, "recipients": it.recipients,
           "queue": it.queues})
}

fn removed_json(it: &RemovedVmta) -> Value {
    json!({"vmta": it.vmta, "moving": it.moving, "paused": it.paused, "stranded": it.stranded,
           "unread": it.unread, "estimate": it.is_estimate, "member": it.members,
           "command": it.command})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_one_node_has_is_not_absent() {
        let [one, other] = [["::2", "::3"], ["::3", "::4"]].map(|all| ConfigEffects {
            absent_sources: all.map(str::to_owned).to_vec(),
            ..ConfigEffects::default()
        });
        assert_eq!(absent_everywhere(&[Some(&one), None, Some(&other)]), ["::3"]);
    }
}
