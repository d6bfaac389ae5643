//! Summarises replies for the action log, without any token or key that they contain. Performs no
//! I/O.

use convoy_proto::admin::list_item::Item;
use convoy_proto::admin::{self, ConfigOutcome, Missing};
use convoy_proto::format::{caveats, deletion, time};
use convoy_proto::{addresses, backup, objects, webhooks};

use crate::dkim_key_state::describe;
use crate::rpc::reply::Stream;

/// The reply to an action.
pub(crate) trait Summary {
    /// What the action did.
    fn summary(&self) -> String;
}

/// An item of a streamed reply. The last item has the summary.
pub(crate) trait Progress: Summary {
    fn is_last(&self) -> bool;

    /// What is known to be done, as a clause to append if the action ends after this item.
    fn so_far(&self) -> String;
}

const DONE: &str = "done";

pub(crate) fn changed(is_changed: bool) -> String {
    if is_changed { DONE } else { "nothing was changed" }.to_owned()
}

/// Appends the nodes on which a command was not, or not fully, carried out.
fn except(text: impl Into<String>, missing: &[Missing]) -> String {
    let node = |gone: &Missing| format!("; n{} did not answer: {}", gone.node, gone.reason);
    text.into() + &missing.iter().map(node).collect::<String>()
}

/// Appends the nodes that kept their previous files.
fn refused_by(text: String, nodes: impl Iterator<Item = u64>) -> String {
    text + &nodes.map(|node| format!("; refused by n{node}")).collect::<String>()
}

fn unless_refused(objections: &[String], otherwise: String) -> String {
    if objections.is_empty() { otherwise } else { format!("objections: {}", objections.join("; ")) }
}

macro_rules! summaries {
    ($($reply:ty: |$r:pat_param| $summary:expr;)*) => {
        $(impl Summary for $reply {
            fn summary(&self) -> String {
                let $r = self;
                $summary
            }
        })*
    };
}

summaries! {
    admin::SwitchReply: |r| switched(r);
    convoy_proto::erasure::EraseReply: |r| erased(r);
    convoy_proto::jobs::ControlReply: |r| match (r.running, r.incomplete, r.cancelled) {
        (true, _, count) => format!("{count} recipient(s) deleted so far; the deletion continues"),
        (_, true, count) => format!("not confirmed by all nodes; {count} recipient(s) deleted"),
        (_, _, 0) => changed(r.changed),
        (_, _, count) => format!("{count} recipient(s) deleted"),
    };
    convoy_proto::shaping::ChangeReply: |r| changed(r.changed > 0);
    admin::ScheduleReply: |r| {
        except(format!("{} of {} matching queues scheduled", r.scheduled, r.matching), &r.missing)
    };
    admin::DeleteProgress: |r| {
        except(deletion(r, r.notified > 0).trim_end_matches('.'), &r.missing)
    };
    admin::ListItem: |r| match &r.item {
        Some(Item::Done(r)) => except(format!("{} recipient(s) changed", r.recipients), &r.missing),
        Some(Item::Row(_) | Item::Examined(_)) | None => String::new(),
    };
    Stream<admin::ContentPiece>: |_| "shown".to_owned();
    Stream<admin::TraceLine>: |_| "started".to_owned();
    Stream<admin::SendTestItem>: |_| "queued".to_owned();
    admin::ClearDnsCacheReply: |r| except(DONE, &r.missing);
    admin::ForgetBrokenTlsReply: |r| except(format!("{} host(s)", r.forgotten), &r.missing);
    admin::StsRefreshReply: |_| DONE.to_owned();
    admin::StsForgetReply: |r| changed(r.forgotten > 0);
    admin::RotateAcctReply: |r| format!("{} file(s) rotated", r.rotated);
    admin::RotateLogReply: |r| except(DONE, &r.missing);
    admin::ReloadReply: |r| {
        let own = if r.applied { DONE } else { "refused: the configuration has errors" };
        let refusing = r.others.iter().filter(|other| !other.applied);
        refused_by(except(own, &r.missing), refusing.map(|other| other.node))
    };
    admin::CertReloadReply: |r| {
        let refusing = r.nodes.iter().filter(|one| !one.refused.is_empty());
        refused_by(except(DONE, &r.missing), refusing.map(|one| one.node))
    };
    admin::ResetCountersReply: |r| except(DONE, &r.missing);
    admin::DrainReply: |r| format!("{} group(s) handed over, {} kept", r.handed_over, r.kept);
    admin::BalanceReply: |r| except(format!("{} group(s) moved", r.moved), &r.missing);
    admin::ConfigPushReply: |r| pushed(r);
    admin::ConfigShowReply: |_| "shown".to_owned();
    admin::ConfigDiffReply: |_| "shown".to_owned();
    admin::ClusterInitReply: |r| format!("cluster {} created", r.cluster);
    admin::ClusterTokenReply: |r| format!("issued, valid until {}", time(r.expires_ms));
    admin::ClusterOperatorReply: |r| format!("issued, valid until {}", time(r.expires_ms));
    admin::OperatorRevokeReply: |r| format!("{} certificate(s) revoked", r.revoked);
    admin::SetStandingReply: |r| unless_refused(&r.objections, DONE.to_owned());
    admin::TransferGroupReply: |_| DONE.to_owned();
    admin::SetReplicationFactorReply: |r| format!("done; the factor was {}", r.previous);
    admin::ClusterAuthorityReply: |_| DONE.to_owned();
    admin::ClusterUpgradeReply: |r| unless_refused(&r.objections, changed(r.raised));
    addresses::AssignReply: |r| {
        let moving = r.groups.iter().filter(|group| group.node != group.previous_node);
        format!("{} group(s) reassigned", moving.count())
    };
    backup::SaveReply: |r| format!("{} bytes, without suppression lists", r.file.len());
    backup::RestoreReply: |r| {
        let items: u64 = r.restored.iter().map(|count| count.items).sum();
        let configuration = r.configuration.iter().map(|it| format!("; {}", pushed(it)));
        format!("{items} item(s) restored{}", configuration.collect::<String>())
    };
    webhooks::WebhookReply: |r| changed(r.changed);
    webhooks::RetryWebhookReply: |r| format!("{} skipped event(s) to retry", r.skipped);
    webhooks::TestWebhookReply: |r| match r.error.as_str() {
        "" => format!("accepted with status {}", r.status),
        error => format!("not accepted: {error}"),
    };
    objects::DeleteReply: |_| DONE.to_owned();
    objects::TenantReply: |r| changed(r.changed);
    objects::SenderDomainReply: |r| changed(r.changed);
    objects::UserReply: |r| changed(r.changed);
    objects::ApiKeyReply: |r| changed(r.changed);
    objects::DkimKeyReply: |r| {
        let key = r.key.iter().map(|key| format!("; {} ({})", key.name, describe(key)));
        changed(r.changed) + &key.collect::<String>()
    };
    objects::AddSuppressionsReply: |r| {
        format!("{} changed, {} unchanged, {} skipped", r.changed, r.unchanged, r.skipped.len())
    };
    objects::ImportEntriesReply: |r| {
        let counts = r.result.as_ref().map(Summary::summary).unwrap_or_default();
        if r.import_id.is_empty() { counts } else { format!("{counts}; import {}", r.import_id) }
    };
    objects::RemoveEntriesReply: |r| format!("{} removed", r.removed);
    objects::RemoveSuppressionsReply: |r| format!("{} removed", r.removed);
}

fn switched(reply: &admin::SwitchReply) -> String {
    let still = reply.still_held_by.iter().map(|rule| format!("still held by {rule}"));
    let parts = std::iter::once(changed(reply.changed)).chain(still).chain(caveats(reply));
    parts.collect::<Vec<_>>().join("; ")
}

fn erased(reply: &convoy_proto::erasure::EraseReply) -> String {
    let found = reply.findings.clone().unwrap_or_default();
    let places = [
        (found.queued_recipients, "queued recipient(s)"),
        (found.envelopes, "envelope(s)"),
        (found.shared_bodies, "message(s) with a shared body"),
        (found.history_events, "history event(s)"),
        (found.stream_events, "stream record(s)"),
        (found.suppressions, "suppression(s)"),
        (found.actions, "action(s)"),
        (found.evidence, "text(s) of evidence"),
        (found.recent_errors, "recent error(s)"),
        (found.kept_messages, "message(s) that keep the address"),
        (found.kept_settings, "setting(s) that keep the address"),
    ];
    let places = places.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<_> = places.map(|(count, what)| format!("{count} {what}")).collect();
    let counts = if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") };
    match reply.unfinished.as_slice() {
        [] => format!("finished; found {counts}"),
        groups => format!("not finished in {}; found {counts}", groups.join(", ")),
    }
}

fn pushed(reply: &admin::ConfigPushReply) -> String {
    match reply.outcome() {
        ConfigOutcome::Pushed => format!("version {} is active", reply.version),
        _ if !reply.missing.is_empty() => "asked the client for further files".to_owned(),
        other => format!("no version was activated: {}", other.as_str_name().to_lowercase()),
    }
}

impl Progress for admin::DeleteProgress {
    fn is_last(&self) -> bool {
        self.finished
    }

    fn so_far(&self) -> String {
        format!("; at least {} recipient(s) deleted", self.deleted)
    }
}

impl Progress for admin::ListItem {
    fn is_last(&self) -> bool {
        matches!(self.item, Some(Item::Done(_)))
    }

    fn so_far(&self) -> String {
        String::new()
    }
}
