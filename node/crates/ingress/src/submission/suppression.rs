//! The replicated suppression lists at submission: checks the recipients, and verifies the bounces
//! and complaints from which the lists and the circuit breakers may learn.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::model::learning::is_domain_bounce;
use convoy_config::model::pseudo_queues::{PseudoQueue, sends_nothing};
use convoy_config::model::reply_table::Echoes;
use convoy_config::settings::Config;
use convoy_message::annotation::SentCopy;
use convoy_message::learning::{Learned, is_same_address};
use convoy_message::outcome::Stage;
use convoy_message::signal::{Harm, ReportedCopy, Signal, name_hash};
use convoy_message::{Envelope, Record, RecordType};
use convoy_secret::recipient_token::{self, Purpose, SentTo};
use convoy_state::api::{Meta, SuppressionQuery, Suppressions};
use convoy_state::meta::model::Cluster;
use convoy_state::model::Submission;

/// How long after a message was sent a report about it is believed.
const REPORT_LIFETIME: Duration = Duration::from_secs(90 * 86_400);

/// The dependencies of ingress for suppression and unsubscribe requests.
#[derive(Clone)]
pub struct SuppressionDeps {
    /// The lists, as this node has applied them.
    pub lists: Arc<dyn Suppressions>,
    /// The meta group, which holds the lists and the secrets for tokens.
    pub meta: Arc<dyn Meta>,
}

/// Applies the lists to a message whose tenant is set.
pub(crate) async fn apply(
    deps: Option<&SuppressionDeps>,
    config: &Config,
    submission: &mut Submission,
) {
    let Submission { envelope, records, .. } = submission;
    // The rows of a report come after the receipt rows.
    if records.last().is_some_and(|row| row.report.is_some()) {
        if let Some(deps) = deps {
            let cluster = Arc::clone(&deps.meta.cluster().borrow());
            verify_report(&cluster, config, records);
        }
        let is_needed = |row: &Record| row.learned.is_some() || row.signal.is_some();
        records.retain(|row| deps.is_some() || !row.is_unlogged || is_needed(row));
    }
    let tenant = envelope.tenant.as_deref().unwrap_or_default();
    if let Some(deps) = deps.filter(|deps| deps.lists.may_have_entries(tenant)) {
        Box::pin(divert_suppressed(deps.lists.as_ref(), envelope)).await;
    }
}

/// Moves suppressed recipients to a pseudo-queue, where they bounce without a connection.
async fn divert_suppressed(lists: &dyn Suppressions, envelope: &mut Envelope) {
    let query = SuppressionQuery {
        tenant: envelope.tenant.clone().unwrap_or_default(),
        transactional: envelope.transactional,
        addresses: envelope.recipients.iter().map(|one| one.address.to_string()).collect(),
    };
    // If the lists cannot be read, the check before sending defers the message until they can.
    let Ok(entries) = lists.find(query).await else { return };
    // An archive copy is checked only before it is sent, against the global list.
    for (recipient, entry) in
        envelope.recipients.iter_mut().zip(entries).filter(|it| !it.0.is_archive)
    {
        if let Some(entry) = entry.filter(|_| !sends_nothing(&recipient.queue.domain)) {
            let list = if entry.tenant.is_empty() { "global" } else { "tenant" };
            recipient.queue.domain = PseudoQueue::Suppressed(list).to_string();
        }
    }
}

/// If a report returns a valid token, completes its rows from the token and lets one of them carry
/// an entry. The entry is always for the token's recipient, whichever address the report names.
fn verify_report(cluster: &Cluster, config: &Config, records: &mut [Record]) {
    let token = records.iter().find_map(|row| Some(row.report.as_ref()?.token.as_str()));
    let secrets = &cluster.recipient_secrets.0;
    let sent = token.and_then(|token| recipient_token::open(secrets, Purpose::Report, token));
    let is_recent = |at| Timestamp::now().since(Timestamp(at)) <= REPORT_LIFETIME;
    let sent = sent.filter(|sent| is_recent(sent.at) && !is_of_former_tenant(cluster, sent));
    let Some(sent) = sent else { return };
    let options = cluster.learning(config.learning.options(&sent.tenant), &sent.tenant);
    let mut has_learned = false;
    for row in records.iter_mut().filter(|row| row.report.is_some()) {
        if row.rcpt.is_empty() {
            row.rcpt.clone_from(&sent.address);
        }
        // A bounce for another address, such as a forwarding target, says nothing about this one.
        let is_complaint = row.kind == RecordType::FeedbackLoop;
        if !is_complaint && !is_same_address(&row.rcpt, &sent.address) {
            continue;
        }
        row.tenant.clone_from(&sent.tenant);
        row.tenant_created_ms = cluster.directory.tenant_created_at(&sent.tenant);
        row.sent_copy = Some(Box::new(sent_copy(&sent)));
        let Some(report) = &row.report else { continue };
        let is_on = if is_complaint { options.complaints } else { options.hard_bounces };
        let Some(harm) = report.harm else { continue };
        if !config.circuit_breakers.is_empty() {
            row.signal = Some(Signal::Report(harm, reported_copy(&sent)));
        }
        if is_on && harm != Harm::Block && !std::mem::replace(&mut has_learned, true) {
            row.learned = Some(if is_complaint {
                Learned::complaint(&sent.tenant, &sent.address, &report.feedback_type)
            } else if is_about_domain(row) {
                Learned::domain_bounce(&sent.tenant, &sent.address, &row.dsn_diag)
            } else if config.holds_failing_mail() {
                Learned::unconfirmed_bounce(&sent.tenant, &sent.address, &row.dsn_diag)
            } else {
                Learned::bounce(&sent.tenant, &sent.address, &row.dsn_diag)
            });
        }
    }
}

/// Whether a token is from the mail of a deleted tenant whose name another tenant has now.
pub(crate) fn is_of_former_tenant(cluster: &Cluster, sent: &SentTo) -> bool {
    sent.at < cluster.directory.tenant_created_at(&sent.tenant)
}

/// Whether the hard bounce in a report's row is about the recipient's domain.
fn is_about_domain(row: &Record) -> bool {
    let status = row.dsn_status.split(' ').next().unwrap_or_default();
    let echoes = Echoes::default().with_addresses([&row.orig, &row.rcpt]);
    is_domain_bounce(&format!("{status};{}", row.dsn_diag), Stage::Recipient, &echoes)
}

/// What the events of the token's message need of it.
pub(crate) fn sent_copy(sent: &SentTo) -> SentCopy {
    SentCopy { message: sent.message, recipient: sent.address.clone(), at: Timestamp(sent.at) }
}

fn reported_copy(sent: &SentTo) -> ReportedCopy {
    let id = name_hash(&format!("{} {} {} {}", sent.at, sent.job_hash, sent.tenant, sent.address));
    ReportedCopy { sent_at: Timestamp(sent.at), job_hash: sent.job_hash, id }
}
