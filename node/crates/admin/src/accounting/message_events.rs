//! The `MessageEvents` service, which reads the events of submitted mail from the collector.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::events::message_events_client::MessageEventsClient;
use convoy_proto::events::{MessageEventPage, ReadEventsRequest};
use convoy_proto::text_codec::complete_event;
use convoy_state::history::{EventQuery, EventsError};
use tonic::{Code, Request, Status};

use super::events::{MAX_WAIT, POLL_INTERVAL, has_all_events};
use super::history;
use super::lag::AccountingLag;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Connection, Scope};
use crate::rpc::reply::{Reply, refused};

/// Timeout for the collector's page, which may have to wait for the reads of other tenants.
const READ_DEADLINE: Duration = Duration::from_secs(5);

/// The page has the lag at the start of the call.
pub(crate) async fn read_with_lag(
    ports: &Ports,
    request: Request<ReadEventsRequest>,
) -> Reply<MessageEventPage> {
    let lag = AccountingLag::of(ports);
    let page = next_page(ports, Scope::of(&request), request.into_inner()).await?;
    Ok(lag.response(MessageEventPage { lag: lag.field(), ..page }))
}

fn check(ports: &Ports, request: &ReadEventsRequest) -> Result<(), Status> {
    EventQuery::new(request.clone()).map_err(refused)?;
    if Duration::from_millis(request.wait_ms.into()) > MAX_WAIT {
        return Err(refused(format_args!("a call waits at most {} s", MAX_WAIT.as_secs())));
    }
    history::check_enabled(ports)
}

/// Waits for events, or for a collector, as long as the request allows.
async fn next_page(
    ports: &Ports,
    scope: Scope,
    mut request: ReadEventsRequest,
) -> Result<MessageEventPage, Status> {
    check(ports, &request)?;
    let until = monotonic() + Duration::from_millis(std::mem::take(&mut request.wait_ms).into());
    loop {
        match read(ports, scope, &request).await {
            Ok(page) if page.more || !page.events.is_empty() || monotonic() >= until => {
                return Ok(page);
            }
            Ok(page) => request.after = page.position,
            Err(status) if status.code() == Code::Unavailable && monotonic() < until => {}
            Err(status) => return Err(status),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads one page from the collector, or with [`Scope::Here`] from this node's replica.
async fn read(
    ports: &Ports,
    scope: Scope,
    request: &ReadEventsRequest,
) -> Result<MessageEventPage, Status> {
    let collector = match scope {
        Scope::Here => Some(ports.meta.me()),
        Scope::Everywhere => ports.meta.leader(GroupId::ACCOUNTING),
    };
    let collector = collector.ok_or_else(|| Status::unavailable("no node is the collector"))?;
    if collector != ports.meta.me() {
        let mut page = read_there(ports, collector, request).await?;
        page.events.iter_mut().for_each(complete_event);
        return Ok(page);
    }
    let query = EventQuery::new(request.clone()).map_err(refused)?;
    let has_all = has_all_events(ports);
    history::replica(ports)?.events(query).await.map_err(|error| match error {
        EventsError::Invalid(text) => refused(text),
        EventsError::Ahead if has_all => Status::out_of_range(error.to_string()),
        EventsError::Ahead | EventsError::NotStarted => Status::unavailable(error.to_string()),
    })
}

async fn read_there(
    ports: &Ports,
    collector: NodeId,
    request: &ReadEventsRequest,
) -> Result<MessageEventPage, Status> {
    let ask = |connection: Connection| {
        let request = request.clone();
        async move {
            match MessageEventsClient::new(connection).read(request).await {
                Err(status) if status.code() == Code::OutOfRange => Ok(Err(status)),
                reply => reply.map(|reply| Ok(reply.into_inner())),
            }
        }
    };
    let (mut answers, missing) =
        fan_out::call_service_at(ports, READ_DEADLINE, |node| node == collector, ask).await;
    answers.pop().map(|(_, answer)| answer).unwrap_or_else(|| {
        let reason = missing.first().map_or("no answer", |gone| &gone.reason);
        Err(Status::unavailable(format!("the collector {collector}: {reason}")))
    })
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;
    use convoy_config::model::reply_table::{Cause, Echoes, is_negative};
    use convoy_message::outcome::Stage;
    use convoy_message::signal::Harm;
    use convoy_presentation::event_formats::{EventFormat, render};
    use convoy_proto::events::{EventType, MessageEvent};
    use serde_json::{Value, json};

    fn bounce() -> MessageEvent {
        MessageEvent {
            id: "17".into(),
            r#type: EventType::Bounce.into(),
            at_ms: 1500,
            tenant: "acme".into(),
            transmission_id: "T".into(),
            job: "welcome".into(),
            metadata: r#"{"user":7}"#.into(),
            recipient: "Ann@X.example".into(),
            status: "5.1.1".into(),
            reply: "550 5.1.1 unknown".into(),
            bounce_category: "bad-mailbox".into(),
            unverified: true,
            ..MessageEvent::default()
        }
    }

    #[test]
    fn a_batch_is_an_array_in_either_format() {
        let batch = |format, events: &[MessageEvent]| -> Value {
            serde_json::from_slice(&render(format, events)).unwrap()
        };
        let expected = json!({"msys": {"message_event": {
            "type": "bounce", "event_id": "17", "timestamp": "1", "subaccount_id": "acme",
            "transmission_id": "T", "campaign_id": "welcome", "rcpt_meta": {"user": 7},
            "rcpt_tags": [], "raw_rcpt_to": "Ann@X.example", "rcpt_to": "ann@x.example",
            "recipient_domain": "x.example", "bounce_class": "10", "error_code": "550",
            "reason": "550 5.1.1 unknown", "raw_reason": "550 5.1.1 unknown", "unverified": true,
        }}});
        let two = [bounce(), bounce()];
        assert_eq!(batch(EventFormat::SparkPost, &two), json!([expected, expected]));
        let own = batch(EventFormat::Convoy, &two);
        assert_eq!(own[1]["time"], "1970-01-01T00:00:01.500Z");
        assert_eq!([&own[1]["metadata"], &own[1]["sender"]], [&json!({"user": 7}), &Value::Null]);
        assert_eq!(batch(EventFormat::Convoy, &[]), json!([]));
        assert_eq!(batch(EventFormat::SparkPost, &[]), json!([{"msys": {}}]));
    }

    #[test]
    fn the_class_and_the_harm_of_every_example_agree_with_its_cause_and_stage() {
        let (config, echoes) = (Config::from_text("").unwrap(), Echoes::default());
        let examples = include_str!("../../../config/src/model/reply_table/examples.txt");
        let is_remote = |line: &&str| is_negative(line) && !line.contains("suppression list");
        for reply in examples.lines().filter(is_remote) {
            let reading = config.read_reply(reply, &echoes);
            for stage in [Stage::Session, Stage::Recipient, Stage::Content] {
                let status = format!("{}.0.0", &reply[..1]);
                let text = format!("{status};smtp;{reply}");
                let bounce_category = config.bounce_category_at(&text, stage).to_owned();
                let event =
                    MessageEvent { status, bounce_category, reply: reply.into(), ..bounce() };
                let value = EventFormat::SparkPost.value(&event);
                let class = value["msys"]["message_event"]["bounce_class"].as_str().unwrap();
                let is_dead = config.harm_of(&text, stage, &echoes) == Some(Harm::HardBounce);
                let may_be_dead = reading.cause == Cause::BadMailbox && stage != Stage::Session;
                let passes = reading.is_temporary || reading.cause == Cause::Rate;
                assert_eq!(class == "10", is_dead, "{stage:?} {reply}");
                assert!(may_be_dead || !is_dead, "{stage:?} {reply}");
                assert!(!passes || !class.starts_with(['1', '5']), "{class} {reply}");
                assert!(reading.cause != Cause::MailboxFull || class == "22", "{class} {reply}");
            }
        }
    }

    #[test]
    fn only_failures_have_a_bounce_class() {
        for (kind, category, class) in [
            (EventType::Delivery, "bad-mailbox", None),
            (EventType::SpamComplaint, "", None),
            (EventType::Delay, "bad-mailbox", Some("20")),
            (EventType::Delay, "other", Some("70")),
            (EventType::OutOfBand, "quota-issues", Some("22")),
            (EventType::Bounce, "the-operators-own", Some("40")),
            (EventType::PolicyRejection, "policy-related", Some("25")),
        ] {
            let event =
                MessageEvent { r#type: kind.into(), bounce_category: category.into(), ..bounce() };
            let value = EventFormat::SparkPost.value(&event);
            let fields = value["msys"].as_object().unwrap().values().next().unwrap();
            assert_eq!(fields["bounce_class"].as_str(), class, "{kind:?}");
        }
    }
}
