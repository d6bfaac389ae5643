//! Formatting of times and sizes for operators and scripts.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::admin::{DamagedFile, DeleteProgress, HistoryEventKind, SwitchReply};
pub use crate::escape::{is_bidi_control, plain, shell_word};
use crate::idn::to_ascii;
use crate::objects::{Pause, PauseTarget};
use crate::suggestion::mtactl;

/// The name of an event in the history, as commands and the API show it.
#[must_use]
pub const fn history_event(kind: HistoryEventKind) -> &'static str {
    match kind {
        HistoryEventKind::Unspecified => "unknown",
        HistoryEventKind::Accepted => "accepted",
        HistoryEventKind::Deferred => "deferred",
        HistoryEventKind::Delivered => "delivered",
        HistoryEventKind::Bounced => "bounced",
        HistoryEventKind::Deleted => "deleted",
        HistoryEventKind::RemoteBounce => "remote-bounce",
        HistoryEventKind::RemoteStatus => "remote-status",
        HistoryEventKind::Complaint => "complaint",
    }
}

/// Says what a deletion did, in one sentence.
#[must_use]
pub fn deletion(done: &DeleteProgress, with_dsn: bool) -> String {
    let mut text = format!("{} recipient(s) deleted", done.deleted);
    if with_dsn {
        text += &format!(", {} with a DSN", done.notified);
    }
    if done.in_flight > 0 {
        text += &format!("; {} more in flight may still arrive", done.in_flight);
    }
    if done.generated > 0 {
        text += &format!("; {} kept because they are DSNs or other generated mail", done.generated);
    }
    text + "."
}

/// What a pause applies to, as a noun.
#[must_use]
pub const fn pause_target(target: PauseTarget) -> &'static str {
    match target {
        PauseTarget::Unspecified => "",
        PauseTarget::Queue => "queue",
        PauseTarget::Job | PauseTarget::OwnJob => "job",
        PauseTarget::OwnTransmission => "transmission",
        PauseTarget::User | PauseTarget::RevokedUser => "user",
        PauseTarget::Tenant => "tenant",
        PauseTarget::SuspendedTenant => "suspended tenant",
    }
}

/// The [`pause_target`] of a pause.
#[must_use]
pub fn pause_kind(pause: &Pause) -> &'static str {
    pause_target(pause.target())
}

/// Says what is paused, and by whom, when and why if that is known.
#[must_use]
pub fn pause(pause: &Pause) -> String {
    let mut text = match pause.target() {
        PauseTarget::SuspendedTenant => format!("tenant {} was suspended", pause.name),
        _ => format!("{} {} was paused", pause_kind(pause), paused_name(pause)),
    };
    if let Some(note) = &pause.note {
        text += &format!(" by {} at {}", note.author, time(note.since));
        if note.until > 0 {
            text += &format!(", until {}", time(note.until));
        }
        if !note.reason.is_empty() {
            text += &format!(": {}", note.reason);
        }
    }
    if is_by_breaker(pause) {
        text += &format!(": {}", resume_command(pause));
    }
    plain(&text)
}

/// The author of the pauses and actions of circuit breakers.
pub const BREAKER_AUTHOR: &str = "circuit breaker";

/// Whether a circuit breaker has set this pause.
#[must_use]
pub fn is_by_breaker(pause: &Pause) -> bool {
    pause.note.as_ref().is_some_and(|note| note.author == BREAKER_AUTHOR)
}

/// The name of what is paused, with the tenant to which a job's pause is confined.
#[must_use]
pub fn paused_name(pause: &Pause) -> String {
    match pause.tenant.as_deref() {
        None | Some("") => pause.name.clone(),
        Some(tenant) => format!("{} of tenant {tenant}", pause.name),
    }
}

/// The command that ends a circuit breaker's pause, and no other.
#[must_use]
pub fn resume_command(pause: &Pause) -> String {
    let target = pause_kind(pause);
    match &pause.tenant {
        Some(tenant) => mtactl(&format!("resume {target} --tenant % %"), &[tenant, &pause.name]),
        None => mtactl(&format!("resume {target} %"), &[&pause.name]),
    }
}

/// The command that deletes the mail that a circuit breaker has paused. `delete` takes patterns and
/// cannot select mail without a tenant, so where it would match other mail too, this is its help.
#[must_use]
pub fn delete_command(pause: &Pause) -> String {
    let tenant = pause.tenant.as_deref().unwrap_or_default();
    match pause.target() {
        PauseTarget::Job => mtactl("delete --tenant %name --jobid %name", &[&tenant, &pause.name]),
        _ => mtactl("delete --tenant %name", &[&pause.name]),
    }
}

/// What the diagnosis of a queue adds to a circuit breaker's pause. Empty for other pauses.
#[must_use]
pub fn breaker_notes(pause: &Pause) -> Vec<String> {
    if !is_by_breaker(pause) {
        return Vec::new();
    }
    let target = pause_target(pause.target());
    vec![
        format!("this pause is shown for every queue; the {target} may have no mail in this one"),
        plain(&format!("to delete the {target}'s mail in all queues: {}", delete_command(pause))),
    ]
}

/// One sentence for each way in which a change went further, or less far, than its command says.
#[must_use]
pub fn caveats(reply: &SwitchReply) -> Vec<String> {
    let shared = reply.shared_queues.iter().map(|queues| {
        format!("The domain's mail is in {queues}, so this also affects the other domains there.")
    });
    let unconfirmed = reply.unconfirmed.iter().map(|gone| {
        format!("n{} has not confirmed the pause and may still send: {}.", gone.node, gone.reason)
    });
    let idle = reply.matches_nothing.then(|| "No queued mail matches this name.".to_owned());
    shared.chain(unconfirmed).chain(idle).map(|text| plain(&text)).collect()
}

/// Warns that the figures include other domains, if `pattern` names one domain and one of the
/// queues or domains in `shown` has another name.
#[must_use]
pub fn shared_queue<'a>(pattern: &str, shown: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let domain_of = |name: &'a str| name.split('/').next().unwrap_or_default();
    let asked = pattern.split('/').next().filter(|it| !it.is_empty() && !it.contains('*'))?;
    let own = to_ascii(asked);
    let shared = shown.into_iter().map(domain_of).find(|it| !it.eq_ignore_ascii_case(&own))?;
    Some(plain(&format!(
        "Mail for {asked} is in {shared}, whose figures include the other domains there."
    )))
}

/// Whether a queue pattern names one mail domain, and the address `rcpt` has another.
#[must_use]
pub fn is_of_other_domain(pattern: &str, rcpt: &str) -> bool {
    let asked = pattern.split('/').next().unwrap_or_default();
    let domain = rcpt.rsplit('@').next().unwrap_or_default();
    let is_domain = !asked.is_empty() && !asked.contains(['*', '{']) && !asked.ends_with(".rollup");
    is_domain && !to_ascii(asked).eq_ignore_ascii_case(&to_ascii(domain))
}

/// Warns that a selection includes recipients for which [`is_of_other_domain`] is true.
#[must_use]
pub fn other_domains(recipients: u64) -> String {
    format!(
        "{recipients} recipient(s) belong to other domains that share this queue; mtactl's --rcpt \
         selects one domain."
    )
}

/// Describes a damaged file in one sentence.
#[must_use]
pub fn damaged_file(file: &DamagedFile) -> String {
    let DamagedFile { node, kind, path, problem, repair } = file;
    format!("Damaged {kind} file on n{node} ({repair}): {path}: {problem}")
}

/// Formats a time as `YYYY-MM-DD HH:MM:SS` in the local zone. Returns an empty string for 0.
#[must_use]
pub fn time(at_ms: u64) -> String {
    strftime(at_ms, "%Y-%m-%d %H:%M:%S")
}

/// Like `time`, but with the zone offset, as in accounting files. Intended for scripts.
#[must_use]
pub fn time_zoned(at_ms: u64) -> String {
    strftime(at_ms, "%Y-%m-%d %H:%M:%S%z")
}

fn strftime(at_ms: u64, form: &str) -> String {
    if at_ms == 0 {
        return String::new();
    }
    let at = i64::try_from(at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    at.map(|at| at.to_zoned_datetime(TimeZone::system()).strftime(form).to_string())
        .unwrap_or_default()
}

/// Formats a size in kilobytes, rounded to one decimal.
#[must_use]
pub fn kbytes(bytes: u64) -> String {
    let tenths = (u128::from(bytes) * 10 + 512) / 1024;
    format!("{}.{}", tenths / 10, tenths % 10)
}

/// A size in kilobytes as a JSON number, rounded to one decimal.
#[must_use]
pub fn kb(bytes: u64) -> serde_json::Value {
    kbytes(bytes).parse::<f64>().map_or(serde_json::Value::Null, serde_json::Value::from)
}

/// Formats a duration as days and `HH:MM:SS`.
#[must_use]
pub fn uptime(seconds: u64) -> String {
    let (days, rest) = (seconds / 86_400, seconds % 86_400);
    format!("{days}  {}:{:02}:{:02}", rest / 3600, rest % 3600 / 60, rest % 60)
}

/// Formats a duration in its largest units: `4d12h`, `3h20m`, `35m`, `50s`.
#[must_use]
pub fn age(seconds: u64) -> String {
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m"),
        (0, _, _) => format!("{hours}h{minutes}m"),
        _ => format!("{days}d{hours}h"),
    }
}

/// Formats a percentage with one decimal. It is rounded down, so that 100.0 is never shown when
/// `part` is less than `whole`.
#[must_use]
pub fn percent(part: u64, whole: u64) -> String {
    let per_mille = u128::from(part) * 1000 / u128::from(whole.max(1));
    format!("{}.{}", per_mille / 10, per_mille % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kilobytes_are_rounded_to_tenths() {
        for (bytes, expected) in [(0, "0.0"), (51, "0.0"), (52, "0.1"), (1024, "1.0")] {
            assert_eq!(kbytes(bytes), expected);
        }
        assert_eq!(kbytes(u64::MAX), "18014398509481984.0");
        assert_eq!(kb(1536).to_string(), "1.5");
    }

    #[test]
    fn a_deletion_is_described_with_what_it_left() {
        let done = DeleteProgress { deleted: 5, notified: 4, ..DeleteProgress::default() };
        assert_eq!(deletion(&done, false), "5 recipient(s) deleted.");
        assert_eq!(deletion(&done, true), "5 recipient(s) deleted, 4 with a DSN.");
        assert_eq!(
            deletion(&DeleteProgress { in_flight: 2, generated: 1, ..done }, true),
            "5 recipient(s) deleted, 4 with a DSN; 2 more in flight may still arrive; 1 kept \
             because they are DSNs or other generated mail."
        );
    }

    #[test]
    fn zero_time_is_empty_and_uptime_shows_days() {
        assert_eq!(time(0), "");
        assert_eq!(uptime(90_061), "1  1:01:01");
    }

    #[test]
    fn ages_use_their_largest_units() {
        for (seconds, expected) in
            [(0, "0s"), (59, "59s"), (119, "1m"), (12_000, "3h20m"), (388_800, "4d12h")]
        {
            assert_eq!(age(seconds), expected);
        }
    }

    #[test]
    fn percentages_are_rounded_down() {
        for (part, whole, expected) in
            [(0, 0, "0.0"), (1, 3, "33.3"), (999_999, 1_000_000, "99.9"), (7, 7, "100.0")]
        {
            assert_eq!(percent(part, whole), expected);
        }
    }

    #[test]
    fn no_delete_command_is_offered_that_matches_more_than_a_pause() {
        for (target, tenant, name, expected) in [
            (PauseTarget::Job, Some("acme"), "a b", "--tenant acme --jobid 'a b'"),
            (PauseTarget::Job, Some("acme"), "-x", "--tenant acme --jobid=-x"),
            (PauseTarget::Job, Some("acme"), "s*", "--help"),
            (PauseTarget::Job, Some(""), "spring", "--help"),
            (PauseTarget::Tenant, None, "acme", "--tenant acme"),
        ] {
            let tenant = tenant.map(str::to_owned);
            let pause = Pause { target: target.into(), name: name.into(), note: None, tenant };
            assert_eq!(delete_command(&pause), format!("mtactl delete {expected}"));
            assert!(breaker_notes(&pause).is_empty(), "no breaker has set it");
        }
    }
}
