//! The controllers of adaptive shaping as text and as data.

use convoy_proto::controllers::{ControllerScope, ListControllersReply, ListedController};
use convoy_proto::format::shell_word;
use convoy_proto::shaping::{Adjustment, Controller, Limits};
use convoy_proto::shaping_text::{self as text, UNTIL_RESET};
use serde_json::{Value, json};

use crate::format::{plain, time, time_zoned};
use crate::output::CommandOutput;
use crate::table::{Align, Table};

/// The lines of `why` for a controller.
pub(crate) fn explain(listed: &ListedController) -> Vec<String> {
    let (state, scope) = (listed.state(), listed.scope());
    let mut which = format!("{} --{}", shell_word(&state.provider), scope.option());
    if !listed.subject.is_empty() {
        which += &format!(" {}", shell_word(&listed.subject));
    }
    let command = match state.limits.and_then(|limits| limits.per_hour) {
        _ if scope == ControllerScope::Connection => {
            format!("to learn it again: mtactl reset shaping {which}")
        }
        _ if state.fixed_until > 0 => format!("to adapt again: mtactl reset shaping {which}"),
        None if listed.is_of_address() => {
            format!("to set a limit: mtactl set shaping {which} --smtp-out N")
        }
        Some(_) | None => format!("to set a limit: mtactl set shaping {which} --msg-rate RATE"),
    };
    let reply = (!state.reply.is_empty()).then(|| format!("last cut after: {}", state.reply));
    let details = listed.suspicion().into_iter().chain(reply).chain([command]);
    let first = format!("adaptive shaping {}", listed.summary());
    let lines = std::iter::once(first).chain(details.map(|line| format!("  {line}")));
    lines.map(|line| plain(&line)).collect()
}

/// The adjustments that a table shows, the newest first. Only that one has the controller's state.
fn shown(controller: &Controller, with_history: bool) -> Vec<(String, Adjustment)> {
    let state = match controller.fixed_until {
        0 | UNTIL_RESET => text::state(controller).to_owned(),
        until => format!("fixed until {}", time(until)),
    };
    let mut adjustments = controller.adjustments.iter().rev().cloned();
    let latest = adjustments.next().unwrap_or_else(|| Adjustment {
        at: controller.updated_at,
        limits: controller.limits,
        evidence: String::new(),
    });
    let earlier = adjustments.filter(|_| with_history).map(|one| (String::new(), one));
    std::iter::once((state, latest)).chain(earlier).collect()
}

fn address_table(controllers: &[&ListedController], with_history: bool) -> String {
    let mut table = Table::new(&[
        ("provider", Align::Left),
        ("source", Align::Left),
        ("state", Align::Left),
        ("msg-rate", Align::Right),
        ("smtp-out", Align::Right),
        ("since", Align::Left),
        ("evidence", Align::Left),
    ]);
    let mut notes = String::new();
    for listed in controllers {
        let Controller { provider, source, .. } = listed.state();
        for (state, Adjustment { at, limits, evidence }) in shown(listed.state(), with_history) {
            let Limits { per_hour, connections } = limits.unwrap_or_default();
            let (rate, connections) = (text::rate(per_hour), text::connections(connections));
            table.row([
                provider.clone(),
                source.clone(),
                state,
                rate,
                connections,
                time(at),
                evidence,
            ]);
        }
        if let Some(suspicion) = listed.suspicion() {
            notes += &(plain(&format!("{provider} from {source}: {suspicion}.")) + "\n");
        }
    }
    table.text() + &notes
}

fn scoped_table(controllers: &[&ListedController], with_history: bool) -> String {
    let mut table = Table::new(&[
        ("provider", Align::Left),
        ("scope", Align::Left),
        ("domain", Align::Left),
        ("state", Align::Left),
        ("limit", Align::Right),
        ("since", Align::Left),
        ("evidence", Align::Left),
    ]);
    for listed in controllers {
        for (state, Adjustment { at, limits, evidence }) in shown(listed.state(), with_history) {
            let limit = match listed.messages_per_connection {
                // An adjustment does not record the number of messages.
                Some(_) if state.is_empty() => String::new(),
                Some(messages) => format!("{messages} message(s)"),
                None => text::limits(limits),
            };
            let (provider, scope) = (listed.state().provider.clone(), listed.scope().name());
            let subject = listed.describe_subject();
            table.row([provider, scope.to_owned(), subject, state, limit, time(at), evidence]);
        }
    }
    table.text()
}

/// The output of `show shaping`.
pub(super) fn tables(reply: &ListControllersReply, with_history: bool) -> CommandOutput {
    let (addresses, others): (Vec<_>, Vec<_>) =
        reply.controllers.iter().partition(|listed| listed.is_of_address());
    let mut parts = Vec::new();
    if !addresses.is_empty() || others.is_empty() {
        parts.push(address_table(&addresses, with_history));
    }
    if !others.is_empty() {
        parts.push(scoped_table(&others, with_history));
    }
    let mut end = format!("{} of {} controllers shown.\n", reply.controllers.len(), reply.total);
    if reply.total == 0 {
        end += "A provider gets a controller only if its <domain> has adaptive-shaping yes, and it \
                throttles mail.\n";
    }
    let all = |rows: &[&ListedController]| rows.iter().map(|it| data(it)).collect::<Value>();
    let data = json!({
        "title": "shaping",
        "controller": all(&addresses),
        "shown": addresses.len(),
        "total": reply.address_total,
        "scopedController": all(&others),
        "scopedShown": others.len(),
        "scopedTotal": reply.total.saturating_sub(reply.address_total),
    });
    CommandOutput::data(parts.join("\n") + &end, data)
}

/// A controller in the output of `--json`.
pub(crate) fn data(listed: &ListedController) -> Value {
    let adjustment = |one: &Adjustment| {
        let Limits { per_hour, connections } = one.limits.unwrap_or_default();
        json!({"time": time_zoned(one.at), "perHour": per_hour, "connections": connections,
               "evidence": one.evidence})
    };
    let controller = listed.state();
    let Limits { per_hour, connections } = controller.limits.unwrap_or_default();
    let until = Some(controller.fixed_until).filter(|until| (1..UNTIL_RESET).contains(until));
    let mut data = json!({
        "provider": controller.provider,
        "scope": listed.scope().name(),
        "state": text::state(controller),
        "perHour": per_hour,
        "fixedUntil": until.map(time_zoned),
        "reply": controller.reply,
        "adjustment": controller.adjustments.iter().map(adjustment).collect::<Vec<_>>(),
    });
    if listed.is_of_address() {
        data["source"] = json!(controller.source);
        data["connections"] = json!(connections);
    } else {
        data["domain"] = json!(Some(&listed.subject).filter(|domain| !domain.is_empty()));
        data["messagesPerConnection"] = json!(listed.messages_per_connection);
    }
    if !listed.tenant.is_empty() {
        data["tenant"] = json!(listed.tenant);
    }
    if let Some(suspects) = &listed.suspects {
        data["suspects"] = json!({"fromDomain": suspects.authors,
            "envelopeDomain": suspects.envelopes, "recipientDomain": suspects.recipients});
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{to_json, to_text};

    fn listed(scope: ControllerScope, subject: &str) -> ListedController {
        let is_connection = scope == ControllerScope::Connection;
        let controller = Controller {
            provider: "p.example".into(),
            source: if scope == ControllerScope::SourceAddress { subject } else { "" }.into(),
            limits: (!is_connection).then_some(Limits { per_hour: Some(600), connections: None }),
            reply: "421 \u{1b}slow".into(),
            ..Controller::default()
        };
        ListedController {
            scope: scope.into(),
            subject: subject.into(),
            controller: Some(controller),
            messages_per_connection: is_connection.then_some(20),
            ..ListedController::default()
        }
    }

    #[test]
    fn the_keys_of_addresses_have_no_other_controllers() {
        let controllers = vec![
            listed(ControllerScope::SenderDomain, "a.example"),
            listed(ControllerScope::SourceAddress, "192.0.2.1"),
            listed(ControllerScope::Connection, ""),
        ];
        let output =
            tables(&ListControllersReply { controllers, total: 9, address_total: 4 }, true);
        let lines: Vec<String> = to_text(&output)
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        let expected = [
            "provider source state msg-rate smtp-out since evidence",
            "p.example 192.0.2.1 adapting 600/h unlimited",
            "",
            "provider scope domain state limit since evidence",
            "p.example sender-domain a.example adapting 600/h",
            "p.example connection adapting 20 message(s)",
            "3 of 9 controllers shown.",
        ];
        assert_eq!(lines, expected);
        let json: Value = serde_json::from_str(&to_json(&output)).unwrap();
        for (pointer, expected) in [
            ("/controller/0/source", json!("192.0.2.1")),
            ("/shown", json!(1)),
            ("/total", json!(4)),
            ("/scopedController/0/domain", json!("a.example")),
            ("/scopedController/1/messagesPerConnection", json!(20)),
            ("/scopedTotal", json!(5)),
        ] {
            assert_eq!(json["data"].pointer(pointer), Some(&expected), "{pointer}");
        }
    }

    #[test]
    fn a_suggested_command_changes_only_its_controller() {
        for (scope, subject, expected) in [
            (ControllerScope::SourceAddress, "::1", "p.example --source ::1 --msg-rate RATE"),
            (
                ControllerScope::SenderDomain,
                "a",
                "set shaping p.example --sender a --msg-rate RATE",
            ),
            (ControllerScope::RecipientDomain, "[::1]", "--recipient '[::1]' --msg-rate RATE"),
            (ControllerScope::Connection, "", "reset shaping p.example --per-connection"),
        ] {
            let lines = explain(&listed(scope, subject));
            assert_eq!(lines[1], "  last cut after: 421 ?slow");
            assert!(lines[2].ends_with(expected), "{lines:?}");
        }
    }
}
