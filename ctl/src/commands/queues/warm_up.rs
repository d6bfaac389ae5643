//! The commands `show warmup` and `set warm-up-day`.

use std::collections::HashMap;

use convoy_proto::admin::{WarmUpRow, WarmUpsReply, WarmUpsRequest};
use convoy_proto::warmup::warm_ups_client::WarmUpsClient;
use convoy_proto::warmup::{Hold, HoldsRequest, SetDayReply, SetDayRequest};
use serde_json::{Value, json};

use super::options::Warmup;
use crate::client::{Connection, admin_client};
use crate::commands::CommandStatus;
use crate::commands::tls::tlsrpt::date_of;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) const SET_DAY_EXAMPLES: &str = "Examples:
  mtactl set warm-up-day 4 gmail.com/news-new

Applies to all nodes, and also to a domain that has had no mail yet. Recipients that were counted
today stay counted. Tomorrow the schedule continues with its next day.";

pub(crate) async fn set_day(
    connection: &Connection,
    output: &Output,
    day: u32,
    queue: String,
) -> CommandStatus {
    let mut client = WarmUpsClient::new(connection.clone());
    let reply = client.set_day(SetDayRequest { queue, day }).await?.into_inner();
    let SetDayReply { domain, vmta, day, previous_day, limit } = reply;
    let state = format!("on day {day}, with a quota of {limit}/d");
    let message = if day == previous_day {
        format!("Nothing was changed: {domain}/{vmta} is already {state}.")
    } else {
        format!("{domain}/{vmta} is now {state}.")
    };
    let data = json!({
        "domain": domain,
        "vmta": vmta,
        "day": day,
        "previousDay": previous_day,
        "limit": limit,
        "changed": day != previous_day,
    });
    Ok(output.answer(&CommandOutput { data, ..CommandOutput::message(message) })?)
}

pub(crate) async fn warm_up(
    connection: Connection,
    output: &Output,
    options: &Warmup,
) -> CommandStatus {
    let pattern = options.pattern.clone().unwrap_or_default();
    let request = WarmUpsRequest { pattern: pattern.clone(), max_items: options.maxitems };
    let reply = admin_client(connection.clone()).warm_ups(request).await?.into_inner();
    Ok(output.answer(&render(&reply, &holds(connection, pattern).await?))?)
}

/// The last hold of each warm-up.
async fn holds(connection: Connection, pattern: String) -> Result<Vec<Hold>, Error> {
    let mut client = WarmUpsClient::new(connection).max_decoding_message_size(usize::MAX);
    Ok(client.holds(HoldsRequest { pattern }).await?.into_inner().holds)
}

fn render(reply: &WarmUpsReply, holds: &[Hold]) -> CommandOutput {
    let holds: HashMap<_, _> =
        holds.iter().map(|hold| ((&hold.domain, &hold.vmta), hold)).collect();
    let rows: Vec<_> =
        reply.rows.iter().map(|row| (row, holds.get(&(&row.domain, &row.vmta)).copied())).collect();
    let table = Columns::of(&reply.rows)
        .left("domain", |row| &row.domain)
        .left("cold vmta", |row| &row.vmta)
        .right("day", |row| row.day)
        .right("sent", |row| row.sent)
        .right("limit", |row| row.limit)
        .left("since", |row| date_of(row.first_day))
        .left("used", |row| date_of(row.last_day));
    let end = reply.end.clone().unwrap_or_default();
    let data = json!({
        "title": "warm-up",
        "warmUp": rows.iter().map(|(row, hold)| data(row, *hold)).collect::<Vec<_>>(),
        "shown": end.shown,
        "total": end.total,
    });
    let shown = format!("{} of {} domains shown.\n", end.shown, end.total);
    let notes: String = rows.iter().filter_map(|(_, hold)| hold.map(note)).collect();
    CommandOutput::data(table.text() + &shown + &notes, data)
}

fn note(Hold { domain, vmta, day, reason, .. }: &Hold) -> String {
    plain(&format!("{domain}/{vmta} repeats the quota of {}: {reason}", date_of(*day))) + "\n"
}

fn data(row: &WarmUpRow, hold: Option<&Hold>) -> Value {
    let mut data = json!({
        "domain": row.domain,
        "vmta": row.vmta,
        "day": row.day,
        "sent": row.sent,
        "limit": row.limit,
        "firstDay": date_of(row.first_day),
        "lastDay": date_of(row.last_day),
    });
    if let Some(hold) = hold {
        data["hold"] = json!({"day": date_of(hold.day), "reason": hold.reason});
    }
    data
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::ListEnd;

    use super::*;
    use crate::output::{to_json, to_text};

    #[test]
    fn each_domain_is_shown_with_its_warm_up_progress() {
        let row = |domain: &str, day, sent, limit| WarmUpRow {
            domain: domain.to_owned(),
            vmta: "new".to_owned(),
            day,
            sent,
            limit,
            first_day: 20_000,
            last_day: 20_000 + day - 1,
        };
        let rows = vec![row("yahoo.com", 3, 180, 400), row("gmx.de", 1, 0, 100)];
        let reply =
            WarmUpsReply { rows, end: Some(ListEnd { shown: 2, total: 7, missing: Vec::new() }) };
        let expected = "\
domain     cold vmta  day  sent  limit  since       used
yahoo.com  new          3   180    400  2024-10-04  2024-10-06
gmx.de     new          1     0    100  2024-10-04  2024-10-04
2 of 7 domains shown.
yahoo.com/new repeats the quota of 2024-10-05: slow down
";
        let hold = |domain: &str| Hold {
            domain: domain.to_owned(),
            vmta: "new".to_owned(),
            day: 20_001,
            reason: "slow down".to_owned(),
            ..Hold::default()
        };
        let answer = render(&reply, &[hold("yahoo.com"), hold("not-shown.example")]);
        assert_eq!(to_text(&answer), expected);
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        assert_eq!(json["data"]["warmUp"][0]["sent"], 180);
        assert_eq!(json["data"]["warmUp"][1]["firstDay"], "2024-10-04");
        let held = json!({"day": "2024-10-05", "reason": "slow down"});
        assert_eq!(
            [0, 1].map(|n: usize| &json["data"]["warmUp"][n]["hold"]),
            [&held, &Value::Null]
        );
    }
}
