//! The confirmations of destructive actions. Each counts what the action would affect.

use std::time::Duration;

use askama::Template;
use convoy_admin::calls::{Credentials, Jobs, QueueStates, Tenants};
use convoy_base::clock::Timestamp;
use convoy_proto::admin::{Filter, ListRow, QueuesRequest};
use convoy_proto::backlog::ListWavesRequest;
use convoy_proto::format;
use convoy_proto::jobs::ListJobsRequest;
use convoy_proto::objects::GetRequest;
use tonic::Status;

use super::suppression;
use crate::calls::in_queue;
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const COUNT_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of queues whose counters are added up when counting takes too long.
const MAX_QUEUES: u32 = 1000;
const DELETION: (&str, &str) = ("Delete mail", "delete");
const DELETION_CONSEQUENCE: &str = "This cannot be undone. It applies to all nodes, and to the \
                                    mail that was queued when this page was opened. Mail that \
                                    arrived at about that time may be deleted without having been \
                                    counted.";

#[derive(Template)]
#[template(path = "confirm.html")]
struct ConfirmPage {
    frame: Frame,
    title: &'static str,
    /// The path to which the form posts.
    action: &'static str,
    back: String,
    question: Loaded<Question>,
}

struct Question {
    text: String,
    consequence: &'static str,
    warnings: Vec<Notice>,
    /// The hidden fields of the form.
    fields: Vec<(&'static str, String)>,
    button: String,
}

/// `back` is the page that follows, unless the link to the confirmation names its own.
fn page(
    context: &Context,
    (section, back): (&'static str, String),
    (title, action): (&'static str, &'static str),
    question: Loaded<Question>,
) -> Response {
    let back = context.parameters.exact("back").map_or(back, |url| links::local(url).to_owned());
    response::html(&ConfirmPage {
        frame: Frame::new(context, section),
        title,
        action,
        back,
        question,
    })
}

fn section(name: &'static str) -> (&'static str, String) {
    (name, links::page(name, &[]))
}

pub(crate) async fn deletion(context: &Context) -> Response {
    let name = context.text("name");
    page(context, ("queues", links::queue(&name)), DELETION, count_queue(context, name).await)
}

/// Counts with the filter of the deletion, because a name can also select mail in a shared queue.
async fn count_queue(context: &Context, name: String) -> Loaded<Question> {
    if name.is_empty() {
        return Err(Status::invalid_argument("a queue is required").into());
    }
    let (counted, mut count, mut of_others) = (Timestamp::now().as_millis(), 0_u64, 0);
    let visit = |row: ListRow| {
        count += u64::from(row.received_ms <= counted);
        of_others += u64::from(format::is_of_other_domain(&name, &row.rcpt));
    };
    let done = context.scan((in_queue(&name), 0), COUNT_TIMEOUT, visit).await?;
    let (amount, mut warnings) = match done {
        Some(done) if done.missing.is_empty() => (count.of("recipient"), Vec::new()),
        Some(done) => {
            (format!("at least {}", count.of("recipient")), Notice::of_missing(&done.missing))
        }
        None => from_counters(context, &name).await?,
    };
    warnings.extend((of_others > 0).then(|| Notice::warning(format::other_domains(of_others))));
    Ok(Question {
        text: format!("Delete {amount} from {name}?"),
        consequence: DELETION_CONSEQUENCE,
        warnings,
        fields: vec![("queue", name), ("counted", counted.to_string())],
        button: format!("Delete {amount}"),
    })
}

async fn from_counters(context: &Context, name: &str) -> Loaded<(String, Vec<Notice>)> {
    let request =
        QueuesRequest { pattern: name.into(), max_items: MAX_QUEUES, ..Default::default() };
    let (rows, end) = context.queues(request).await?;
    if end.total > end.shown {
        return Err(Status::invalid_argument("too many queues to count: use mtactl delete").into());
    }
    let mut warnings = Notice::of_missing(&end.missing);
    let names = rows.iter().map(|row| row.name.as_str());
    warnings.extend(format::shared_queue(name, names).map(Notice::warning));
    warnings.push(Notice::warning("Counting took too long, so this is the queue's counter."));
    let count: u64 = rows.iter().map(|row| row.recipients).sum();
    Ok((format!("about {}", count.of("recipient")), warnings))
}

pub(crate) async fn job_deletion(context: &Context) -> Response {
    page(context, section("jobs"), DELETION, count_job(context).await)
}

async fn count_job(context: &Context) -> Loaded<Question> {
    let (tenant, id) = (context.text("tenant"), context.exact("name"));
    let counted = Timestamp::now().as_millis();
    let request = ListJobsRequest { tenant: Some(tenant.clone()), ..ListJobsRequest::default() };
    let reply = context.read(Jobs::list, request).await?;
    let job = reply.jobs.iter().find(|job| job.id == id && !id.is_empty());
    let amount = job.ok_or_else(|| Status::not_found("the job has no queued mail"))?.recipients;
    let (amount, owner) = (amount.of("recipient"), if tenant.is_empty() { "" } else { " of " });
    Ok(Question {
        text: format!("Delete {amount} from the job {id}{owner}{tenant}?"),
        consequence: DELETION_CONSEQUENCE,
        warnings: Notice::of_missing(&reply.end.unwrap_or_default().missing),
        fields: vec![("tenant", tenant), ("job", id), ("counted", counted.to_string())],
        button: format!("Delete {amount}"),
    })
}

pub(crate) async fn user_deletion(context: &Context) -> Response {
    let filter = Filter { user: context.exact("name"), ..Filter::default() };
    page(context, section("senders"), DELETION, count_sender(context, filter, "user", "user").await)
}

pub(crate) async fn key_deletion(context: &Context) -> Response {
    let filter = Filter { api_key: context.exact("name"), ..Filter::default() };
    let question = count_sender(context, filter, "key", "API key").await;
    page(context, section("credentials"), DELETION, question)
}

async fn count_sender(
    context: &Context,
    filter: Filter,
    field: &'static str,
    kind: &str,
) -> Loaded<Question> {
    let name = context.exact("name");
    if name.is_empty() {
        return Err(Status::invalid_argument("a name is required").into());
    }
    let (counted, mut count) = (Timestamp::now().as_millis(), 0_u64);
    let visit = |row: ListRow| count += u64::from(row.received_ms <= counted);
    let done = context.scan((filter, 0), COUNT_TIMEOUT, visit).await?;
    let is_exact = done.as_ref().is_some_and(|done| done.missing.is_empty());
    let amount = format!("{}{}", if is_exact { "" } else { "at least " }, count.of("recipient"));
    let uncounted = || vec![Notice::warning("Counting took too long. All its mail is deleted.")];
    Ok(Question {
        text: format!("Delete {amount} of the {kind} {name}?"),
        consequence: DELETION_CONSEQUENCE,
        warnings: done.map_or_else(uncounted, |done| Notice::of_missing(&done.missing)),
        fields: vec![(field, name), ("counted", counted.to_string())],
        button: format!("Delete {amount}"),
    })
}

fn revocation(kind: &str, name: String, consequence: &'static str) -> Question {
    Question {
        text: format!("Revoke the {kind} {name}?"),
        consequence,
        warnings: Vec::new(),
        button: format!("Revoke {name}"),
        fields: vec![("name", name)],
    }
}

pub(crate) async fn user_revocation(context: &Context) -> Response {
    let name = context.exact("name");
    let found = context.read(Credentials::get_user, GetRequest { name: name.clone() }).await;
    let consequence = "It cannot log in until it is restored. This does not stop its queued mail.";
    let question = found.map(|_| revocation("user", name, consequence)).map_err(Notice::from);
    page(context, section("credentials"), ("Revoke user", "revoke-user"), question)
}

pub(crate) async fn key_revocation(context: &Context) -> Response {
    let name = context.exact("name");
    let found = context.read(Credentials::get_api_key, GetRequest { name: name.clone() }).await;
    let consequence = "This cannot be undone. It does not stop the mail that is already queued.";
    let question = found.map(|_| revocation("API key", name, consequence)).map_err(Notice::from);
    page(context, section("credentials"), ("Revoke API key", "revoke-key"), question)
}

pub(crate) async fn hold(context: &Context) -> Response {
    let name = context.text("name");
    let all = context.read(QueueStates::list_waves, ListWavesRequest {}).await;
    let question = all.and_then(|all| {
        let hold = all.waves.iter().find(|it| it.id.to_string() == name);
        let hold = hold.ok_or_else(|| Status::not_found("there is no such hold"))?;
        Ok(Question {
            text: format!("Confirm that the refusals of hold {name} are real?"),
            consequence: "Its mail gets a last attempt. What is refused again bounces, and may be \
                          suppressed. This cannot be undone.",
            warnings: [hold.headline(), hold.reply.clone()].map(Notice::warning).into(),
            button: "Confirm and bounce".to_owned(),
            fields: vec![("name", name)],
        })
    });
    page(
        context,
        section("queues"),
        ("Confirm hold", "confirm-hold"),
        question.map_err(Notice::from),
    )
}

pub(crate) async fn suspension(context: &Context) -> Response {
    let question = count_tenant(context, context.text("name")).await;
    page(context, section("tenants"), ("Suspend tenant", "suspend"), question)
}

async fn count_tenant(context: &Context, name: String) -> Loaded<Question> {
    let reply = context.read(Tenants::get, GetRequest { name: name.clone() }).await?;
    let (amount, warnings) = match reply.usage {
        Some(usage) => (usage.queued_recipients.of("queued recipient"), Vec::new()),
        None => ("uncounted mail".to_owned(), vec![Notice::warning(reply.usage_problem)]),
    };
    Ok(Question {
        text: format!("Suspend {name} and hold its {amount}?"),
        consequence: "Its submissions get a temporary error until the tenant is resumed.",
        warnings,
        button: format!("Suspend {name}"),
        fields: vec![("name", name)],
    })
}

pub(crate) async fn removal(context: &Context) -> Response {
    let question = count_entries(context, context.text("tenant"), context.text("name")).await;
    page(context, section("suppression"), ("Remove suppression", "unsuppress"), question)
}

async fn count_entries(context: &Context, tenant: String, address: String) -> Loaded<Question> {
    let all = suppression::of_address(context, tenant.clone(), address.clone()).await?;
    let mut entries: Vec<_> = all.into_iter().map(|it| it.0).collect();
    let is_domain = address.starts_with('@') || address.starts_with("*@");
    let wider = entries.extract_if(.., |it| !is_domain && it.address.starts_with('@')).count();
    let domain_stays = (wider > 0).then_some("The whole domain of the address stays suppressed.");
    let count = entries.iter().filter(|entry| entry.tenant == tenant).count();
    let amount = format!("{count} {}", if count == 1 { "entry" } else { "entries" });
    let list = if tenant.is_empty() { "the global list" } else { &format!("the list of {tenant}") };
    let stays = (count < entries.len()).then_some("The address stays on the global list.");
    Ok(Question {
        text: format!("Remove {amount} for {address} from {list}?"),
        consequence: match (is_domain, wider) {
            (true, _) => "The entries of single addresses in the domain stay.",
            (false, 0) => "This list will no longer stop mail to the address.",
            (false, _) => "Only the entries of the address itself are removed.",
        },
        warnings: stays.into_iter().chain(domain_stays).map(Notice::warning).collect(),
        button: format!("Remove {amount}"),
        fields: vec![("tenant", tenant), ("address", address)],
    })
}
