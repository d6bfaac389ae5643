//! The `show deferrals` command, which shows whose mail the providers defer.

use clap::Args;
use convoy_proto::deferrals::deferrals_client::DeferralsClient;
use convoy_proto::deferrals::{
    self as proto, CauseCount, Row, ShowDeferralsReply, ShowDeferralsRequest,
};
use convoy_proto::format::percent;
use serde_json::{Value, json};

use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::format::or_dash;
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl show deferrals gmail.com
  mtactl --json show deferrals '*.fr' --maxitems 0

Counts the recipients of the last hour's SMTP attempts on all nodes. A domain also selects the
rollup that it belongs to. A message counts for the domain of its From field and for that of its
envelope sender.

Columns:
  share  the deferrals as a percentage of the attempts
  cause  the most frequent cause of the deferrals, or without any, of the bounces
  scope  what the replies with that cause are about, if they say so";

/// Maximum size of a reply. All rows of a large cluster exceed tonic's default.
const MAX_REPLY_BYTES: usize = 256 << 20;

/// Options of `show deferrals`.
#[derive(Args, Debug)]
pub(crate) struct ShowDeferrals {
    /// A domain, a rollup or a pattern with *; all providers by default
    provider: Option<String>,
    /// Maximum number of rows in each table, those with the most deferrals first; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 10)]
    maxitems: u32,
}

pub(crate) async fn show(
    connection: Connection,
    output: &Output,
    options: &ShowDeferrals,
) -> CommandStatus {
    let mut client = DeferralsClient::new(connection).max_decoding_message_size(MAX_REPLY_BYTES);
    let provider = options.provider.clone().unwrap_or_default();
    let reply = client.show(ShowDeferralsRequest { provider, max_items: options.maxitems }).await?;
    output.check_names_if(reply.get_ref().providers.as_ref().is_none_or(|it| it.rows.is_empty()));
    Ok(output.answer(&render(reply.into_inner()))?)
}

fn render(reply: ShowDeferralsReply) -> CommandOutput {
    let tables = [
        ("provider", reply.providers.unwrap_or_default()),
        ("sender", reply.senders.unwrap_or_default()),
        ("job", reply.jobs.unwrap_or_default()),
        ("tenant", reply.tenants.unwrap_or_default()),
    ];
    let mut data = json!({"title": "deferrals", "missing": missing::data(&reply.missing)});
    for (key, table) in &tables {
        data[*key] = table.rows.iter().map(row_data).collect();
        data["total"][*key] = table.total.into();
    }
    // Without jobs or tenants, their tables would only repeat the total.
    let has_names =
        |table: &proto::Table| table.total > 1 || table.rows.iter().any(|row| !row.name.is_empty());
    let shown = tables.iter().filter(|(_, table)| has_names(table));
    let shown: Vec<_> = shown.map(|(heading, table)| text(heading, table)).collect();
    let text = match shown.is_empty() {
        true => "No attempt was counted in the last hour. For a queue that waits as a whole, see \
                 `mtactl why`.\n"
            .to_owned(),
        false => shown.join("\n"),
    };
    CommandOutput::data(text + &missing::text(&reply.missing), data)
}

const fn attempts(row: &Row) -> u64 {
    row.delivered + row.deferred + row.bounced
}

fn text(heading: &str, rows: &proto::Table) -> String {
    let table = Columns::of(&rows.rows)
        .left(heading, |row| match row.tenant.as_str() {
            "" => or_dash(&row.name),
            tenant => format!("{} ({tenant})", or_dash(&row.name)),
        })
        .right("attempts", attempts)
        .right("deferred", |row| row.deferred)
        .right("share", |row| percent(row.deferred, attempts(row)) + "%")
        .right("bounced", |row| row.bounced)
        .left("cause", |row| or_dash(row.causes.first().map_or("", |it| it.cause.as_str())))
        .left("scope", |row| or_dash(row.causes.first().map_or("", |it| it.scope.as_str())));
    match rows.total.saturating_sub(rows.rows.len() as u64) {
        0 => table.text(),
        more => format!("{}{more} more: use --maxitems.\n", table.text()),
    }
}

fn row_data(row: &Row) -> Value {
    let cause = |count: &CauseCount| {
        let CauseCount { cause, scope, deferred, bounced } = count;
        json!({"name": cause, "scope": scope, "deferred": deferred, "bounced": bounced})
    };
    let mut data = json!({
        "name": row.name,
        "attempts": attempts(row),
        "delivered": row.delivered,
        "deferred": row.deferred,
        "bounced": row.bounced,
        "deferredPercent": (row.deferred * 1000 / attempts(row).max(1)) as f64 / 10.0,
        "cause": row.causes.iter().map(cause).collect::<Vec<_>>(),
    });
    if row.dimension() == proto::Dimension::Job {
        data["tenant"] = row.tenant.as_str().into();
    }
    data
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::Missing;

    use super::*;

    #[test]
    fn a_table_is_shown_if_it_has_names_and_says_what_it_leaves_out() {
        let cause = CauseCount { cause: "rate".into(), deferred: 2, ..CauseCount::default() };
        let unnamed = Row { delivered: 1, deferred: 2, causes: vec![cause], ..Row::default() };
        let job = Row {
            dimension: proto::Dimension::Job.into(),
            name: "spring\u{7}".into(),
            tenant: "acme".into(),
            ..unnamed.clone()
        };
        let shown = render(ShowDeferralsReply {
            jobs: Some(proto::Table { rows: vec![job], total: 3 }),
            tenants: Some(proto::Table { rows: vec![unnamed], total: 1 }),
            missing: vec![Missing { node: 2, reason: "too old".into() }],
            ..ShowDeferralsReply::default()
        });
        let expected = "job             attempts  deferred  share  bounced  cause  scope\n\
                        spring? (acme)         3         2  66.6%        0  rate   -\n\
                        2 more: use --maxitems.\n\
                        missing: n2: too old\n";
        assert_eq!(shown.text, expected);
        let job = &shown.data["job"][0];
        assert!(job["deferredPercent"] == 66.6 && job["tenant"] == "acme", "{job}");
        assert!(shown.data["total"]["job"] == 3 && shown.data["tenant"][0]["attempts"] == 3);
        assert!(render(ShowDeferralsReply::default()).text.starts_with("No attempt"));
    }
}
