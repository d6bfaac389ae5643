//! The `show rates` command: current rates of deliveries, deferrals and bounces.

use std::time::Duration;

use convoy_proto::admin as proto;
use convoy_proto::admin::{Rate, RatesReply, RatesRequest};
use serde_json::{Value, json};

use super::options::{Rates, RatesBy};
use super::why::of_all_vmtas;
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{ALL_MAIL_NOTE, duration};
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) async fn rates(mut client: Client, output: &Output, options: Rates) -> CommandStatus {
    let by = match options.by {
        RatesBy::Domain => proto::RatesBy::Domain,
        RatesBy::Vmta => proto::RatesBy::Vmta,
        RatesBy::Queue => proto::RatesBy::Queue,
    };
    let pattern = options.pattern.map(of_all_vmtas).unwrap_or_default();
    let request = RatesRequest { pattern, by: by.into(), max_items: options.maxitems };
    let reply = client.rates(request).await?.into_inner();
    output.check_names_if(reply.rates.is_empty());
    Ok(output.answer(&render(options.by, &reply))?)
}

fn render(by: RatesBy, reply: &RatesReply) -> CommandOutput {
    let by = match by {
        RatesBy::Domain => "domain",
        RatesBy::Vmta => "vmta",
        RatesBy::Queue => "queue",
    };
    let all = Rate { name: "total".to_owned(), ..reply.all.clone().unwrap_or_default() };
    let table = Columns::of(reply.rates.iter().chain([&all]))
        .left(by, |rate| &rate.name)
        .right("delivered", |rate| per_minute(rate.delivered, reply.window_ms))
        .right("deferred", |rate| per_minute(rate.deferred, reply.window_ms))
        .right("bounced", |rate| per_minute(rate.bounced, reply.window_ms));
    let end = reply.end.clone().unwrap_or_default();
    let window = duration(Duration::from_millis(reply.window_ms));
    let footer = format!(
        "{} of {} lines shown: recipients per minute, in the last {window}.\n{ALL_MAIL_NOTE}\n",
        end.shown, end.total
    );
    let rate = |rate: &Rate| data(rate, reply.window_ms);
    let tree = json!({
        "title": "rates",
        "by": by,
        "rate": reply.rates.iter().map(rate).collect::<Vec<_>>(),
        "all": rate(&all),
        "shown": end.shown,
        "total": end.total,
        "missing": missing::data(&end.missing),
    });
    CommandOutput::data(table.text() + &footer + &missing::text(&end.missing), tree)
}

/// Formats a count over `window_ms` as a rate per minute, rounded to one decimal.
fn per_minute(count: u64, window_ms: u64) -> String {
    let window_ms = u128::from(window_ms.max(1));
    let tenths = (u128::from(count) * 600_000 + window_ms / 2) / window_ms;
    format!("{}.{}", tenths / 10, tenths % 10)
}

fn data(rate: &Rate, window_ms: u64) -> Value {
    let number =
        |count| per_minute(count, window_ms).parse::<f64>().map_or(Value::Null, Value::from);
    json!({
        "name": rate.name,
        "deliveredPerMin": number(rate.delivered),
        "deferredPerMin": number(rate.deferred),
        "bouncedPerMin": number(rate.bounced),
    })
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{ListEnd, Missing};

    use super::*;
    use crate::output::to_text;

    #[test]
    fn rates_are_shown_as_a_table_with_a_total() {
        let rate = |name: &str, delivered, deferred, bounced| Rate {
            name: name.into(),
            delivered,
            deferred,
            bounced,
        };
        let missing = vec![Missing { node: 3, reason: "connection refused".into() }];
        let reply = RatesReply {
            window_ms: 300_000,
            all: Some(rate("", 6002, 25, 1)),
            rates: vec![rate("yahoo.rollup", 6000, 24, 0), rate("a.example", 2, 1, 0)],
            end: Some(ListEnd { shown: 2, total: 3, missing }),
        };
        let expected = "\
domain        delivered  deferred  bounced
yahoo.rollup     1200.0       4.8      0.0
a.example           0.4       0.2      0.0
total            1200.4       5.0      0.2
2 of 3 lines shown: recipients per minute, in the last 5m.
Totals include DSNs and reports, sent or received; bounced includes suppressed.
missing: n3: connection refused
";
        let answer = render(RatesBy::Domain, &reply);
        assert_eq!(to_text(&answer), expected);
        assert_eq!(answer.data["rate"][0]["deliveredPerMin"], 1200.0);
        assert_eq!(answer.data["all"]["bouncedPerMin"], 0.2);
    }
}
