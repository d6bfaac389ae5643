//! The forms of a notification: mail, a chat message, and alerts. Performs no I/O.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_presentation::event_formats::time;
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_proto::format::{plain, time_zoned};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::tracker::{Notification, is_about_quorum};

/// Alertmanager ends an alert that is not repeated within this time.
const ALERT_LIFETIME: Duration = Duration::from_secs(900);
const MAX_TEXT_BYTES: usize = 600;
/// Mattermost splits a message of more than 16,383 characters.
const MAX_CHAT_BYTES: usize = 15_000;

/// A text as it may leave the cluster: one short line, without mail addresses or chat mentions.
pub(super) fn public(text: &str) -> String {
    let words = text.split(' ').map(|word| if word.contains('@') { "***" } else { word });
    let text = plain(&words.collect::<Vec<_>>().join(" "));
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned()
}

/// A text that may have a name, which must not look like a suggested command.
fn prose(text: &str) -> String {
    public(text).replace('`', "'")
}

/// The next step, unless masking or the markup of a chat or of Alertmanager's receivers could
/// change its command. The finding may come from an older node, so the step is judged as a whole.
fn next_step(finding: &HealthFinding) -> String {
    let (step, shown) = (&finding.next_step, public(&finding.next_step));
    let is_inert = |c: char| c.is_alphanumeric() || " `'-_.,:;/=+*%{}()".contains(c);
    // Once a breaker's pause has ended, a name with `*` is a pattern that resumes other jobs.
    let may_select_others = finding.is(Kind::BreakerTripped) && step.contains('*');
    let is_whole = shown == *step && step.chars().all(is_inert) && !step.contains("  ");
    match (is_whole && !may_select_others) || !step.contains("mtactl ") {
        true => shown,
        false => "see the next step in `mtactl top`".to_owned(),
    }
}

/// A subject as a label. A label identifies an alert or a series, so a hash tells apart the
/// subjects of which a part is hidden.
pub(crate) fn subject_label(subject: &str) -> String {
    let shown = public(subject);
    if shown == subject {
        return shown;
    }
    let hash = Sha256::digest(subject);
    format!("{shown} #{:08x}", u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]))
}

/// The first line, which is also the subject of a mail. It has no text from a finding but a name.
pub(super) fn title(host: &str, notification: &Notification) -> String {
    let part = |(findings, verb): (&Vec<HealthFinding>, &str)| match findings.as_slice() {
        [] => None,
        [only] => Some(format!("{}{verb}", only.name)),
        [first, others @ ..] => Some(format!("{} and {} more{verb}", first.name, others.len())),
    };
    let parts = [(&notification.begun, ""), (&notification.ended, " ended")];
    let parts: Vec<_> = parts.into_iter().filter_map(part).collect();
    format!("Convoy at {host}: {}", parts.join("; "))
}

/// The lines about the findings that have begun or ended.
pub(super) fn lines(notification: &Notification) -> Vec<String> {
    let named = |it: &HealthFinding| {
        let is_reporter = is_about_quorum(it) && !it.subject.is_empty();
        let role = if is_reporter { "reported by " } else { "" };
        prose(format!("{} {role}{}", it.name, it.subject).trim_end())
    };
    let mut lines = Vec::new();
    for finding in &notification.begun {
        let (level, since) = (finding.severity().to_uppercase(), time_zoned(finding.since_ms));
        lines.push(format!("{level} {}, since {since}", named(finding)));
        lines.push(format!("  {}", prose(&finding.evidence)));
        if !finding.next_step.is_empty() {
            lines.push(format!("  Next: {}", next_step(finding)));
        }
    }
    lines.extend(notification.ended.iter().map(|finding| format!("ENDED {}", named(finding))));
    lines
}

/// The body for an incoming webhook of Slack or Mattermost.
pub(super) fn chat(host: &str, notification: &Notification) -> Value {
    let text = format!("{}\n{}", title(host, notification), lines(notification).join("\n"));
    // Mattermost would show `[words](URL)` in a job's name as a link or an image.
    let text = text.replace("](", "] (");
    let mut text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    if text.len() > MAX_CHAT_BYTES {
        text.truncate(text[..text.floor_char_boundary(MAX_CHAT_BYTES)].rfind('\n').unwrap_or(0));
        text += "\nThe rest is left out: see `mtactl cluster status`.";
    }
    json!({ "text": text })
}

/// The body for Alertmanager. Its labels identify an alert, so they are the same on every node.
pub(super) fn alerts(
    cluster: &str,
    notification: &Notification,
    now: Timestamp,
    ended_at: Timestamp,
) -> Value {
    let alert = |finding: &HealthFinding, end: Timestamp| {
        json!({
            "labels": {
                "alertname": finding.name,
                "severity": finding.severity(),
                "subject": subject_label(&finding.subject),
                "service": "convoy",
                "cluster": cluster,
            },
            "annotations": {
                "summary": prose(&finding.evidence),
                "description": next_step(finding),
            },
            "startsAt": time(finding.since_ms.min(end.0)),
            "endsAt": time(end.0),
        })
    };
    let firing = notification.begun.iter().chain(&notification.ongoing);
    let ended = notification.ended.iter().map(|finding| alert(finding, ended_at));
    let earlier = notification.ended_earlier.iter().map(|(it, age)| alert(it, ended_at - *age));
    firing.map(|finding| alert(finding, now + ALERT_LIFETIME)).chain(ended).chain(earlier).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_form_has_an_address_and_a_chat_message_is_bounded() {
        let text = format!("<!channel> 550 <ann@a.example> {}", "é".repeat(400));
        let finding = Kind::WebhookFailing.of(&text, &text).with_step(&text);
        let all = Notification { begun: vec![finding; 20], ..Notification::default() };
        let message = chat("mta", &all).to_string();
        assert!(message.len() < 16_000 && message.contains("left out") && !message.contains('<'));
        let posted = alerts("c", &all, Timestamp(1), Timestamp(1)).to_string();
        for form in [message, posted, lines(&all).concat()] {
            assert!(form.contains("550 ***") && !form.contains("a.example"), "{form}");
        }
    }

    #[test]
    fn subjects_that_differ_in_a_hidden_address_are_different_alerts() {
        let subjects = ["user ann@a.example", "user bob@a.example", "user app"];
        let begun = subjects.map(|it| Kind::SenderUnusual.of(it, "")).to_vec();
        let all = Notification { begun, ..Notification::default() };
        let posted = alerts("c", &all, Timestamp(1), Timestamp(1));
        let [ann, bob, app] = [0_usize, 1, 2].map(|at| &posted[at]["labels"]["subject"]);
        assert_ne!(ann, bob);
        assert_eq!(app.as_str(), Some("user app"));
    }

    #[test]
    fn a_command_is_whole_or_left_out_in_every_form() {
        let long = "a".repeat(600);
        let changed = ["a@b ; c", "a&b", "<a>", "a](b", "a  b", "a\nb", "*", "a\u{a0}b", &long];
        for name in changed.into_iter().chain(["Spring sale; day 2"]) {
            let step = format!("run `mtactl resume job '{name}'`");
            let finding = Kind::BreakerTripped.of("job `id`", "job `id`").with_step(&step);
            let all = Notification { begun: vec![finding], ..Notification::default() };
            let posted = alerts("c", &all, Timestamp(1), Timestamp(1))[0]["annotations"].clone();
            for form in [chat("mta", &all).to_string(), posted.to_string(), lines(&all).concat()] {
                let is_kept = !changed.contains(&name);
                assert_eq!([form.contains("resume"), form.contains(&step)], [is_kept; 2], "{form}");
                assert!(!form.contains("`id`"), "{form}");
            }
        }
    }

    #[test]
    fn a_repeated_end_is_the_same_alert_with_the_same_times() {
        let (finding, at) = (Kind::NodeDown.of("n2", "x").since(1000), Timestamp(90_000));
        let first = Notification { ended: vec![finding.clone()], ..Notification::default() };
        let age = Duration::from_secs(60);
        let again = Notification { ended_earlier: vec![(finding, age)], ..Notification::default() };
        assert_eq!(alerts("c", &again, at + age, at + age), alerts("c", &first, at, at));
        assert!(lines(&again).is_empty());
    }

    #[test]
    fn a_name_does_not_become_a_link_in_a_chat() {
        let begun = vec![Kind::BreakerTripped.of("job ![fix](//a.example)", "")];
        let message = chat("mta", &Notification { begun, ..Notification::default() }).to_string();
        assert!(message.contains("job ![fix] (//a.example)"), "{message}");
    }
}
