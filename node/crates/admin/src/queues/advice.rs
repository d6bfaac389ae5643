//! Advises on the SMTP replies that keep a queue's mail waiting. Performs no I/O, except in
//! `queued_replies`.

mod kind;
pub(crate) mod queued_replies;
mod remedy;

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::model::reply_table::{Echoes, is_negative};
use convoy_message::reply_urls;
use convoy_proto::admin::{Advice, AdviceKind, QueueRow};
use convoy_proto::text_codec::FailureEvent;

/// An older event no longer describes the queue.
const MAX_EVENT_AGE: Duration = Duration::from_secs(15 * 60);
const MAX_URLS: usize = 3;

/// A reply and its time, which is 0 if it is not known.
pub(crate) type TimedReply = (Timestamp, String);

/// The advice on the most serious reply among the queue's error, its recent events and `others`.
pub(crate) fn advise(
    config: &Config,
    row: &QueueRow,
    others: &[TimedReply],
    now: Timestamp,
) -> Option<Advice> {
    let Ok(queue) = row.name.parse::<QueueName>();
    let recipients = row.events.iter().filter_map(|event| FailureEvent::of(event)?.recipient);
    let echoes = Echoes::default().with_text(&queue.domain).with_addresses(recipients);
    let read = |reply: &str| config.read_reply(reply, &echoes);
    let judged = |(at, reply)| (kind::of(read(reply)), at, reply);
    let others = others.iter().map(|(at, reply)| (at.as_millis(), reply.as_str()));
    let standing = others.chain([(row.last_error_ms, row.last_error.as_str())]);
    let standing = standing.filter(|(_, text)| is_negative(text)).map(judged);
    let recent = row.events.iter().filter(|it| now.since(Timestamp(it.at_ms)) < MAX_EVENT_AGE);
    let recent = recent.filter_map(|event| Some((event.at_ms, FailureEvent::of(event)?.what)));
    let recent = recent.filter(|(_, text)| is_negative(text)).map(judged);
    // A bounce matters to the waiting mail only if its cause concerns the sender.
    let recent =
        recent.filter(|(kind, _, reply)| reply.starts_with('4') || *kind > AdviceKind::Content);
    let (_, reply_ms, reply) = standing.chain(recent).max()?;
    let mut urls: Vec<String> = reply_urls::find(reply).map(|(_, url)| url.to_owned()).collect();
    urls.dedup();
    urls.truncate(MAX_URLS);
    let remedy = remedy::for_reading(config, read(reply), row);
    Some(Advice { reply: reply.to_owned(), reply_ms, urls, ..remedy })
}

/// Whether an early retry after `reply` would do harm.
pub(crate) fn calls_for_waiting(config: &Config, reply: &str, echoes: &Echoes) -> bool {
    remedy::avoids_retry(kind::of(config.read_reply(reply, echoes)))
}

#[cfg(test)]
mod tests;
