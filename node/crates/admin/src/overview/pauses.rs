//! The findings about pauses that may have been forgotten. A node counts only the mail of the
//! partitions that it leads.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_proto::format::pause_kind;
use convoy_proto::format::{is_by_breaker, paused_name, resume_command};
use convoy_proto::objects::Pause;
use convoy_proto::pauses::PauseType;
use convoy_state::api::Inspect;
use convoy_state::meta::queue_pattern::{QueuePattern, matches};

const FORGOTTEN_AFTER: Duration = Duration::from_secs(24 * 3600);

/// One finding for each old pause that has no end and holds mail. It leaves out the pause's reason,
/// which can name a recipient.
pub(super) fn forgotten(store: &dyn Inspect, all: &[Pause], now: Timestamp) -> Vec<HealthFinding> {
    let old: Vec<_> = all.iter().filter_map(|it| Some((it, start_if_old(it, now)?))).collect();
    if old.is_empty() {
        return Vec::new();
    }
    let (queues, jobs, tenants) = (store.queues(), store.tenant_jobs(), store.queued_by_tenant());
    let mut findings = Vec::new();
    for (pause, since_ms) in old {
        let held: u64 = match PauseType::of(pause) {
            Some(PauseType::Queue) => {
                let Ok(pattern) = QueuePattern::parse_idn(&pause.name) else { continue };
                queues.iter().filter(|it| pattern.matches(&it.0)).map(|it| it.1.recipients).sum()
            }
            Some(PauseType::Job | PauseType::TenantJob) => {
                let owned = jobs
                    .iter()
                    .filter(|it| pause.tenant.as_ref().is_none_or(|name| *name == it.0.tenant));
                owned.filter(|it| matches(&pause.name, &it.0.id)).map(|it| it.1.recipients).sum()
            }
            Some(PauseType::Tenant) => {
                tenants.iter().filter(|it| &*it.0 == pause.name.as_str()).map(|it| it.1).sum()
            }
            _ => 0,
        };
        if held > 0 {
            let subject = format!("{} {}", pause_kind(pause), paused_name(pause));
            let evidence = format!("{subject} has been paused for over a day, and holds mail");
            let step = format!("see `mtactl show pauses`, then run `{}`", resume_command(pause));
            let finding = Kind::PauseForgotten.of(subject, evidence).since(since_ms);
            findings.push(finding.harming(held).with_step(&step));
        }
    }
    findings
}

/// A circuit breaker's pause has a finding of its own.
fn start_if_old(pause: &Pause, now: Timestamp) -> Option<u64> {
    let note = pause.note.as_ref().filter(|it| it.since > 0 && it.until == 0)?;
    let is_old = now.since(Timestamp(note.since)) > FORGOTTEN_AFTER;
    (is_old && !is_by_breaker(pause)).then_some(note.since)
}

#[cfg(test)]
mod tests {
    use convoy_proto::objects::PauseNote;

    use super::*;
    use crate::testing::{Store, stored};

    #[test]
    fn only_an_old_pause_without_an_end_that_holds_mail_is_forgotten() {
        let (store, now) = (Store::default(), Timestamp(100_000_000));
        store.insert(stored(1, 1000));
        for (kind, name, since, until, expected) in [
            (PauseType::Queue, "gmail.com/*", 1, 0, "queue gmail.com/*"),
            (PauseType::Queue, "gmail.com/*", 99_000_000, 0, ""),
            (PauseType::Queue, "gmail.com/*", 1, 200_000_000, ""),
            (PauseType::Queue, "empty.example/*", 1, 0, ""),
            (PauseType::Job, "job*", 1, 0, "job job*"),
            (PauseType::Job, "other", 1, 0, ""),
            (PauseType::TenantJob, "job1", 1, 0, ""),
        ] {
            let note = PauseNote { since, until, reason: "a@b.test".into(), ..Default::default() };
            let found = forgotten(&store, &[kind.pause("acme", name, Some(note))], now);
            assert!(found.iter().all(|it| it.is_advisory && !it.text.contains('@')));
            assert_eq!(found.into_iter().map(|it| it.subject).collect::<String>(), expected);
        }
    }
}
