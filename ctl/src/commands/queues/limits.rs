//! The `show limits` command.

use convoy_proto::admin::{LimitRow, LimitState, LimitsReply, LimitsRequest};
use serde_json::{Value, json};

use super::options::Limits;
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) async fn limits(mut client: Client, output: &Output, options: Limits) -> CommandStatus {
    let pattern = options.pattern.unwrap_or_default();
    let request = LimitsRequest { pattern, max_items: options.maxitems };
    let reply = client.limits(request).await?.into_inner();
    output.check_names_if(reply.rows.is_empty());
    Ok(output.answer(&render(&reply))?)
}

fn render(reply: &LimitsReply) -> CommandOutput {
    let table = Columns::of(&reply.rows)
        .left("limit", |row| &row.name)
        .left("queue", |row| &row.queue)
        .left("source", |row| &row.source)
        .right("cluster", |row| amount(row, row.limit))
        .left("at", |row| node(row.node))
        .right("share", |row| amount(row, row.granted))
        .right("used", |row| if row.period_ms == 0 { row.used.to_string() } else { String::new() })
        .left("from", |row| node(row.coordinator))
        .left("state", |row| state(row.state()));
    let end = reply.end.clone().unwrap_or_default();
    let data = json!({
        "title": "limits",
        "limit": reply.rows.iter().map(data).collect::<Vec<_>>(),
        "shown": end.shown,
        "total": end.total,
        "missing": missing::data(&end.missing),
    });
    let shown = format!("{} of {} limits shown.\n", end.shown, end.total);
    let text = format!("{}{shown}{}", table.text(), missing::text(&end.missing));
    CommandOutput::data(text, data)
}

/// Formats a node id, or returns an empty string for 0 (unknown).
fn node(number: u64) -> String {
    if number == 0 { String::new() } else { format!("n{number}") }
}

/// Formats a connection count or a rate in the syntax of the configuration.
pub(crate) fn amount(row: &LimitRow, units: u64) -> String {
    let units =
        if row.name.ends_with("data-volume-rate") { size(units) } else { units.to_string() };
    match row.period_ms / 1000 {
        0 => units,
        1 => format!("{units}/s"),
        60 => format!("{units}/m"),
        3600 => format!("{units}/h"),
        86_400 => format!("{units}/d"),
        seconds => format!("{units}/{seconds}s"),
    }
}

/// Formats a byte count in the largest unit (K, M, G or T) in which the number is at least 10 or is
/// exact.
fn size(bytes: u64) -> String {
    let units = [("T", 40), ("G", 30), ("M", 20), ("K", 10)];
    let fits = |shift: u32| bytes >> shift >= 10 || (bytes > 0 && bytes.trailing_zeros() >= shift);
    match units.into_iter().find(|(_, shift)| fits(*shift)) {
        Some((unit, shift)) => format!("{}{unit}", bytes >> shift),
        None => bytes.to_string(),
    }
}

const fn state(state: LimitState) -> &'static str {
    match state {
        LimitState::Unspecified => "",
        LimitState::Alone => "alone",
        LimitState::Granted => "granted",
        LimitState::Learning => "learning",
        LimitState::SafeShare => "safe share",
        LimitState::Nothing => "nothing",
    }
}

fn data(row: &LimitRow) -> Value {
    json!({
        "name": row.name,
        "queue": row.queue,
        "source": row.source,
        "limit": row.limit,
        "periodSeconds": row.period_ms / 1000,
        "granted": row.granted,
        "used": row.used,
        "coordinator": row.coordinator,
        "node": row.node,
        "state": state(row.state()),
    })
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::ListEnd;

    use super::*;
    use crate::output::{to_json, to_text};

    #[test]
    fn volumes_are_shown_in_configuration_syntax() {
        for (bytes, expected) in [
            (0, "0"),
            (5000, "5000"),
            (5 << 10, "5K"),
            (10 << 30, "10G"),
            (3 << 29, "1536M"),
            ((10 << 30) / 3, "3413M"),
            (1 << 40, "1T"),
        ] {
            assert_eq!(size(bytes), expected);
        }
        let name = "max-data-volume-rate".to_owned();
        let row = LimitRow { name, period_ms: 7_200_000, ..LimitRow::default() };
        assert_eq!(amount(&row, 10 << 30), "10G/7200s");
    }

    #[test]
    fn limits_are_listed_and_rates_show_their_period() {
        let row = |name: &str, period_ms, state: LimitState| LimitRow {
            name: name.into(),
            queue: "yahoo.com/v1".into(),
            limit: 20,
            period_ms,
            granted: 7,
            used: if period_ms == 0 { 2 } else { 0 },
            coordinator: 3,
            node: 2,
            state: state.into(),
            ..LimitRow::default()
        };
        let reply = LimitsReply {
            rows: vec![
                row("max-smtp-out", 0, LimitState::Granted),
                row("max-msg-rate", 3_600_000, LimitState::SafeShare),
            ],
            end: Some(ListEnd {
                shown: 2,
                total: 9,
                missing: vec![convoy_proto::admin::Missing { node: 1, reason: "gone".into() }],
            }),
        };
        let expected = "\
limit         queue         source  cluster  at  share  used  from  state
max-smtp-out  yahoo.com/v1               20  n2      7     2  n3    granted
max-msg-rate  yahoo.com/v1             20/h  n2    7/h        n3    safe share
2 of 9 limits shown.
missing: n1: gone
";
        let answer = render(&reply);
        assert_eq!(to_text(&answer), expected);
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        assert_eq!(json["data"]["limit"][1]["periodSeconds"], 3600);
        assert_eq!(json["data"]["limit"][0]["state"], "granted");
    }
}
