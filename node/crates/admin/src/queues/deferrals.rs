//! The `Deferrals` service: the last hour's results by provider, sender domain, job and tenant, and
//! the cause and scope of given SMTP replies.
//!
//! The results come from the replicated table of outcomes. If that is unavailable, the nodes' own
//! counts in memory are used.

mod stored;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::model::reply_table::{self, Echoes};
use convoy_presentation::readings::{REPLIES_MAX, smtp_reply};
use convoy_proto::deferrals::deferrals_client::DeferralsClient;
use convoy_proto::deferrals::{
    CauseCount, CountRequest, Dimension, ReadRepliesReply, ReadRepliesRequest, Reading, Row,
    ShowDeferralsReply, ShowDeferralsRequest, SmtpReply, Table,
};
use convoy_state::meta::queue_pattern::QueuePattern;
use tonic::{Request, Response, Status};

use super::filter::queues_or_all;
use super::selection::Selection;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{Reply, off_thread, refused};
use crate::text_codec::without_note;

/// How long the table of outcomes may take before the nodes' own counts are used.
const TABLE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn read_replies(
    ports: &Ports,
    request: Request<ReadRepliesRequest>,
) -> Reply<ReadRepliesReply> {
    let replies = request.into_inner().replies;
    if replies.len() > REPLIES_MAX {
        return Err(refused(format_args!("a request has at most {REPLIES_MAX} replies")));
    }
    let config = ports.runtime.config();
    let readings = off_thread(move || replies.iter().map(|it| read(&config, it)).collect()).await?;
    Ok(Response::new(ReadRepliesReply { readings }))
}

pub(crate) async fn show(
    ports: &Ports,
    scope: Scope,
    request: ShowDeferralsRequest,
) -> Result<ShowDeferralsReply, Status> {
    let patterns = patterns(ports, &request.provider).await?;
    let stored = match scope {
        Scope::Here => None,
        Scope::Everywhere => {
            let is_selected = selector(&patterns)?;
            let rows = stored::rows(ports, (patterns != ["*/*"]).then_some(&is_selected));
            tokio::time::timeout(TABLE_TIMEOUT, Box::pin(rows)).await.ok().flatten()
        }
    };
    // If the table has answered, the nodes are asked for no rows. The latest attempts of a node
    // that does not answer may not have been collected, so it is still listed as missing.
    let wanted = CountRequest { patterns: if stored.is_some() { Vec::new() } else { patterns } };
    let others = fan_out::call_service(ports, scope, fan_out::DEADLINE, |connection| {
        let client = DeferralsClient::new(connection);
        let mut client = client.max_decoding_message_size(fan_out::MAX_REPLY_BYTES);
        let wanted = wanted.clone();
        async move { Ok(client.count(wanted).await?.into_inner().rows) }
    });
    let (own, (others, missing)) = tokio::join!(count(ports, &wanted), others);
    let mut rows = stored.unwrap_or(own?);
    rows.extend(others.into_iter().flat_map(|(_, rows)| rows));
    let reply = off_thread(move || tables(rows, request.max_items)).await?;
    Ok(ShowDeferralsReply { missing, ..reply })
}

/// The patterns of the queues that hold a provider's mail. They are found on one node, so that all
/// nodes count the same queues.
async fn patterns(ports: &Ports, provider: &str) -> Result<Vec<String>, Status> {
    let domain = provider.strip_suffix("/*").unwrap_or(provider);
    if domain.contains('/') {
        return Err(refused("name a domain or a rollup: the counts cover all virtual MTAs"));
    }
    let own = format!("{}/*", if provider.is_empty() { "*" } else { domain });
    let selection = Selection::resolve(ports, queues_or_all(&own)?).await;
    let shared = selection.shared().iter().filter_map(QueuePattern::single_domain);
    Ok(shared.map(|domain| format!("{domain}/*")).chain([own]).collect())
}

/// This node's rows.
pub(crate) async fn count(ports: &Ports, request: &CountRequest) -> Result<Vec<Row>, Status> {
    let (is_selected, delivery) = (selector(&request.patterns)?, Arc::clone(&ports.delivery));
    off_thread(move || sum(delivery.last_hour(&is_selected))).await
}

/// A test of whether a provider matches any of the patterns.
fn selector(patterns: &[String]) -> Result<impl Fn(&str) -> bool + use<>, Status> {
    let patterns = patterns.iter().map(|it| queues_or_all(it)).collect::<Result<Vec<_>, _>>()?;
    Ok(move |provider: &str| {
        let queue = QueueName { domain: provider.to_owned(), vmta: "*".to_owned() };
        patterns.iter().any(|pattern| pattern.matches(&queue))
    })
}

/// Adds up the rows that have the same name.
fn sum(rows: Vec<Row>) -> Vec<Row> {
    let mut sums: HashMap<_, Row> = HashMap::new();
    for row in rows {
        match sums.entry((row.dimension, row.name.clone(), row.tenant.clone())) {
            Entry::Occupied(sum) => add(sum.into_mut(), row),
            Entry::Vacant(place) => {
                place.insert(row);
            }
        }
    }
    sums.into_values().collect()
}

fn add(sum: &mut Row, row: Row) {
    sum.delivered += row.delivered;
    sum.deferred += row.deferred;
    sum.bounced += row.bounced;
    for count in row.causes {
        let is_same = |it: &&mut CauseCount| it.cause == count.cause && it.scope == count.scope;
        match sum.causes.iter_mut().find(is_same) {
            Some(known) => {
                known.deferred += count.deferred;
                known.bounced += count.bounced;
            }
            None => sum.causes.push(count),
        }
    }
}

fn tables(rows: Vec<Row>, max_items: u32) -> ShowDeferralsReply {
    let mut rows = sum(rows);
    rows.sort_unstable_by(|a, b| order(a).cmp(&order(b)));
    let most = if max_items == 0 { usize::MAX } else { max_items as usize };
    let table = |dimension: Dimension| {
        let all = rows.iter().filter(|row| row.dimension == i32::from(dimension));
        let total = all.clone().count() as u64;
        Some(Table { rows: all.take(most).cloned().map(with_sorted_causes).collect(), total })
    };
    ShowDeferralsReply {
        providers: table(Dimension::Provider),
        senders: table(Dimension::Sender),
        jobs: table(Dimension::Job),
        tenants: table(Dimension::Tenant),
        missing: Vec::new(),
    }
}

fn order(row: &Row) -> (Reverse<[u64; 3]>, &str, &str) {
    (Reverse([row.deferred, row.bounced, row.delivered]), &row.name, &row.tenant)
}

fn with_sorted_causes(mut row: Row) -> Row {
    let key =
        |it: &CauseCount| (Reverse([it.deferred, it.bounced]), it.cause.clone(), it.scope.clone());
    row.causes.sort_by_cached_key(key);
    row
}

fn read(config: &Config, reply: &SmtpReply) -> Reading {
    let SmtpReply { text, sender, rcpt } = smtp_reply(&reply.text, &reply.sender, &reply.rcpt);
    if !reply_table::is_negative(&text) {
        return Reading::default();
    }
    let echoes = Echoes::default().with_address(&sender).with_address(&rcpt);
    let reading = config.read_reply(without_note(&text), &echoes);
    let scope = reading.scope.map_or("", reply_table::Scope::name);
    Reading { cause: reading.cause.name().to_owned(), scope: scope.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(dimension: Dimension, name: &str, delivered: u64, causes: &[(&str, u64)]) -> Row {
        let cause = |&(cause, deferred): &(&str, u64)| CauseCount {
            cause: cause.to_owned(),
            deferred,
            ..CauseCount::default()
        };
        Row {
            dimension: dimension.into(),
            name: name.to_owned(),
            delivered,
            deferred: causes.iter().map(|(_, deferred)| deferred).sum(),
            causes: causes.iter().map(cause).collect(),
            ..Row::default()
        }
    }

    #[test]
    fn rows_and_causes_are_summed_before_they_are_ranked() {
        use Dimension::{Job, Sender};
        let of_tenant = Row { tenant: "acme".to_owned(), ..row(Job, "a", 0, &[("rate", 1)]) };
        let rows = vec![
            row(Sender, "quiet", 900, &[]),
            row(Sender, "b", 1, &[("rate", 9)]),
            row(Sender, "a", 1, &[("greylisting", 4), ("rate", 3)]),
            row(Sender, "a", 2, &[("rate", 3)]),
            row(Job, "a", 5, &[]),
            of_tenant.clone(),
        ];
        let reply = tables(rows, 2);
        let first = row(Sender, "a", 3, &[("rate", 6), ("greylisting", 4)]);
        let rows = vec![first, row(Sender, "b", 1, &[("rate", 9)])];
        assert_eq!(reply.senders, Some(Table { rows, total: 3 }));
        let rows = vec![of_tenant, row(Job, "a", 5, &[])];
        assert_eq!(reply.jobs, Some(Table { rows, total: 2 }));
        assert_eq!(reply.tenants, Some(Table::default()));
    }

    #[test]
    fn only_the_servers_own_words_in_a_negative_reply_are_read() {
        let config = Config::from_text("reply-cause /go away/ rate scope=sender-domain\n").unwrap();
        for (text, cause, scope) in [
            ("451 go away", "rate", "sender-domain"),
            ("451 go away (bounced by smtp-pattern-list a)", "rate", "sender-domain"),
            ("554 no (bounced by smtp-pattern-list go away)", "unknown", ""),
            ("554 no mail for greylisted", "unknown", ""),
            ("250 go away", "", ""),
            ("message expired", "", ""),
            ("", "", ""),
        ] {
            let reading = read(&config, &smtp_reply(text, "", "greylisted@a.example"));
            assert_eq!((&*reading.cause, &*reading.scope), (cause, scope), "{text}");
        }
    }
}
