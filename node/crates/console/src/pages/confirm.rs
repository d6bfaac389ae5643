//! The confirmations of destructive actions. Each counts what the action would affect.

use std::time::Duration;

use askama::Template;
use convoy_admin::calls::{Credentials, Jobs, Suppressions, Tenants};
use convoy_base::clock::Timestamp;
use convoy_proto::admin::{Filter, ListRow, QueuesRequest};
use convoy_proto::format;
use convoy_proto::jobs::ListJobsRequest;
use convoy_proto::objects::{CheckSuppressionRequest, GetRequest};
use tonic::Status;

use super::jobs;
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
const ALL_QUEUES: &str = "*/*";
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

pub(crate) async fn deletion(context: &Context) -> Response {
    let name = context.text("name");
    let (frame, back) = (Frame::new(context, "queues"), links::queue(&name));
    let question = count_queue(context, name).await;
    response::html(&ConfirmPage { frame, title: "Delete mail", action: "delete", back, question })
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
        fields: vec![("name", name), ("counted", counted.to_string())],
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
    let tenant = context.text("tenant");
    let id = context.parameters.exact("job").unwrap_or_default().to_owned();
    let (frame, back) = (Frame::new(context, "jobs"), links::to("jobs", "tenant", &tenant));
    let question = count_job(context, tenant, id).await;
    response::html(&ConfirmPage { frame, title: "Delete mail", action: "delete", back, question })
}

async fn count_job(context: &Context, tenant: String, id: String) -> Loaded<Question> {
    if !jobs::is_selectable(&tenant, &id) {
        return Err(Status::invalid_argument("a tenant and a job without * are required").into());
    }
    let counted = Timestamp::now().as_millis();
    let request = ListJobsRequest { tenant: Some(tenant.clone()), ..ListJobsRequest::default() };
    let reply = context.read(Jobs::list, request).await?;
    // The filter of the deletion ignores case.
    let selected = reply.jobs.iter().filter(|job| job.id.eq_ignore_ascii_case(&id));
    let amount = selected.map(|job| job.recipients).sum::<u64>().of("recipient");
    Ok(Question {
        text: format!("Delete {amount} from the job {id} of {tenant}?"),
        consequence: DELETION_CONSEQUENCE,
        warnings: Notice::of_missing(&reply.end.unwrap_or_default().missing),
        fields: vec![("tenant", tenant), ("job", id), ("counted", counted.to_string())],
        button: format!("Delete {amount}"),
    })
}

pub(crate) async fn user_deletion(context: &Context) -> Response {
    let (frame, back) = (Frame::new(context, "senders"), links::page("senders", &[]));
    let question = count_user(context, context.text("name")).await;
    // The action `delete` of an older node would ignore the user, and delete all mail.
    let (title, action) = ("Delete mail", "delete-user-mail");
    response::html(&ConfirmPage { frame, title, action, back, question })
}

async fn count_user(context: &Context, name: String) -> Loaded<Question> {
    if name.is_empty() {
        return Err(Status::invalid_argument("a user is required").into());
    }
    let (counted, mut count) = (Timestamp::now().as_millis(), 0_u64);
    let filter = Filter { user: name.clone(), ..in_queue(ALL_QUEUES) };
    let visit = |row: ListRow| count += u64::from(row.received_ms <= counted);
    let done = context.scan((filter, 0), COUNT_TIMEOUT, visit).await?;
    let is_exact = done.as_ref().is_some_and(|done| done.missing.is_empty());
    let amount = format!("{}{}", if is_exact { "" } else { "at least " }, count.of("recipient"));
    let uncounted = "Counting took too long. All queued mail of the user is deleted.";
    let warnings = match done {
        Some(done) => Notice::of_missing(&done.missing),
        None => vec![Notice::warning(uncounted)],
    };
    let queues = ALL_QUEUES.to_owned();
    Ok(Question {
        text: format!("Delete {amount} of the user {name}?"),
        consequence: DELETION_CONSEQUENCE,
        warnings,
        fields: vec![("name", queues), ("user", name.clone()), ("counted", counted.to_string())],
        button: format!("Delete {amount}"),
    })
}

pub(crate) async fn key_revocation(context: &Context) -> Response {
    let (frame, back) = (Frame::new(context, "credentials"), links::page("credentials", &[]));
    let name = context.text("name");
    let found = context.read(Credentials::get_api_key, GetRequest { name: name.clone() }).await;
    let question = found.map_err(Notice::from).map(|_| Question {
        text: format!("Revoke the API key {name}?"),
        consequence: "This cannot be undone. It does not stop the mail that is already queued.",
        warnings: Vec::new(),
        button: format!("Revoke {name}"),
        fields: vec![("name", name)],
    });
    let (title, action) = ("Revoke API key", "revoke-key");
    response::html(&ConfirmPage { frame, title, action, back, question })
}

pub(crate) async fn suspension(context: &Context) -> Response {
    let (frame, back) = (Frame::new(context, "tenants"), links::page("tenants", &[]));
    let question = count_tenant(context, context.text("name")).await;
    let title = "Suspend tenant";
    response::html(&ConfirmPage { frame, title, action: "suspend", back, question })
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
    let (tenant, address) = (context.text("tenant"), context.text("address"));
    let (frame, back) =
        (Frame::new(context, "suppression"), links::to("suppression", "tenant", &tenant));
    let question = count_entries(context, tenant, address).await;
    let title = "Remove suppression";
    response::html(&ConfirmPage { frame, title, action: "unsuppress", back, question })
}

async fn count_entries(context: &Context, tenant: String, address: String) -> Loaded<Question> {
    let request = CheckSuppressionRequest { tenant: tenant.clone(), address: address.clone() };
    let mut entries = context.read(Suppressions::check, request).await?.entries;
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
