//! The `show warmup` command.

use convoy_schema::admin::{WarmUpRow, WarmUpsReply, WarmUpsRequest};
use serde_json::{Value, json};

use crate::cli::Warmup;
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::commands::tls::tlsrpt::date_of;
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Table};

pub(crate) async fn warm_up(mut client: Client, output: &Output, options: Warmup) -> CommandStatus {
    let pattern = options.pattern.unwrap_or_default();
    let request = WarmUpsRequest { pattern, max_items: options.maxitems };
    let reply = client.warm_ups(request).await?.into_inner();
    Ok(output.answer(&render(&reply))?)
}

fn render(reply: &WarmUpsReply) -> CommandOutput {
    let mut table = Table::new(&[
        ("domain", Align::Left),
        ("cold vmta", Align::Left),
        ("day", Align::Right),
        ("sent", Align::Right),
        ("limit", Align::Right),
        ("since", Align::Left),
        ("used", Align::Left),
    ]);
    for row in &reply.rows {
        table.row([
            row.domain.clone(),
            row.vmta.clone(),
            row.day.to_string(),
            row.sent.to_string(),
            row.limit.to_string(),
            date_of(row.first_day),
            date_of(row.last_day),
        ]);
    }
    let end = reply.end.clone().unwrap_or_default();
    let data = json!({
        "title": "warm-up",
        "warmUp": reply.rows.iter().map(data).collect::<Vec<_>>(),
        "shown": end.shown,
        "total": end.total,
    });
    let shown = format!("{} of {} domains shown.\n", end.shown, end.total);
    CommandOutput::data(table.text() + &shown, data)
}

fn data(row: &WarmUpRow) -> Value {
    json!({
        "domain": row.domain,
        "vmta": row.vmta,
        "day": row.day,
        "sent": row.sent,
        "limit": row.limit,
        "firstDay": date_of(row.first_day),
        "lastDay": date_of(row.last_day),
    })
}

#[cfg(test)]
mod tests {
    use convoy_schema::admin::ListEnd;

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
";
        let answer = render(&reply);
        assert_eq!(to_text(&answer), expected);
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        assert_eq!(json["data"]["warmUp"][0]["sent"], 180);
        assert_eq!(json["data"]["warmUp"][1]["firstDay"], "2024-10-04");
    }
}
