//! Silences, which keep findings from being announced for a time.

use convoy_base::id::NodeId;
use convoy_proto::admin::{HealthFinding, ObjectsAwaitRequest};
use convoy_proto::finding::{Area, names};
use convoy_proto::notifications::notification_change::Kind;
use convoy_proto::notifications::{
    NotificationChange, SetSilenceReply, SetSilenceRequest, Silence,
};
use convoy_proto::storage::command::Kind::ChangeNotifications;
use convoy_state::machine::CommandResult;
use tonic::Status;

use crate::actions::{Arguments, Summary, Words, changed};
use crate::cluster::addresses::find_node;
use crate::objects::commit::directory;
use crate::ports::Ports;
use crate::rpc::applied::applied_here;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{not_recorded, refused};

const MAX_DURATION_MS: u64 = 90 * 86_400_000;
const MAX_SUBJECT_BYTES: usize = 1000;

pub(super) fn active(ports: &Ports) -> Vec<Silence> {
    let (state, now) = (directory(ports).notifications(), ports.meta.now().0);
    state.silences.iter().filter(|silence| silence.until > now).cloned().collect()
}

fn covers(silence: &Silence, finding: &HealthFinding) -> bool {
    silence.name == finding.name
        && (silence.subject.is_empty() || silence.subject == finding.subject)
}

/// Sets the time until which each finding is silenced.
pub(crate) fn mark(ports: &Ports, findings: &mut [HealthFinding]) {
    let silences = active(ports);
    for finding in findings {
        let end = silences.iter().filter(|it| covers(it, finding)).map(|it| it.until).max();
        finding.silenced_until_ms = end.unwrap_or(0);
    }
}

/// Replaces host names by the ids that subjects have. A provider, a virtual MTA or a webhook may
/// have the name of a node, so their subjects stay.
fn with_node_ids(name: &str, subject: &str, find: impl Fn(&str) -> Option<NodeId>) -> String {
    let area = HealthFinding { name: name.to_owned(), ..HealthFinding::default() }.area();
    if matches!(area, Some(Area::Sending | Area::External | Area::Address)) {
        return subject.to_owned();
    }
    let replace = |word: &str| {
        let node = find(word).filter(|_| word.contains(char::is_alphabetic));
        node.map_or_else(|| word.to_owned(), |node| node.to_string())
    };
    subject.split(' ').map(replace).collect::<Vec<_>>().join(" ")
}

pub(crate) async fn set(
    ports: &Ports,
    scope: Scope,
    request: SetSilenceRequest,
    author: String,
) -> Result<SetSilenceReply, Status> {
    if scope == Scope::Here {
        return Err(refused("all nodes share the silences: leave out --local"));
    }
    let SetSilenceRequest { name, subject, duration_ms } = request;
    let Some(name) = names().find(|known| known.eq_ignore_ascii_case(&name)) else {
        let known = names().collect::<Vec<_>>().join(", ");
        return Err(refused(format!("no finding has this name; expected: {known}")));
    };
    if duration_ms > MAX_DURATION_MS {
        return Err(refused("a silence lasts at most 90d"));
    }
    if subject.len() > MAX_SUBJECT_BYTES {
        return Err(refused(format!("a subject has at most {MAX_SUBJECT_BYTES} bytes")));
    }
    let until = if duration_ms == 0 { 0 } else { ports.meta.now().0 + duration_ms };
    let cluster = ports.meta.cluster().borrow().clone();
    let subject = with_node_ids(name, &subject, |word| {
        let is_own = ports.runtime.config().server.host_name.eq_ignore_ascii_case(word);
        let alone = (is_own && cluster.members.len() < 2).then(|| ports.meta.me());
        find_node(&cluster, word).ok().or(alone)
    });
    let silence = Silence { name: name.to_owned(), subject, until, author };
    let change = NotificationChange { kind: Some(Kind::Silence(silence.clone())) };
    let proposed = ports.meta.propose_command(ChangeNotifications(change)).await;
    let (Some(CommandResult::Number(changes)), index) = proposed.map_err(not_recorded)? else {
        return Err(Status::resource_exhausted("too many silences: see `mtactl notify show`"));
    };
    applied_here(ports, ObjectsAwaitRequest { index }).await?;
    let (all, _) = ports.monitor.findings.all();
    let matches = all.iter().filter(|it| covers(&silence, it)).count() as u64;
    Ok(SetSilenceReply { silence: Some(silence), changed: changes > 0, matches })
}

impl Arguments for SetSilenceRequest {
    fn add_to(&self, words: Words) -> Words {
        let verb = if self.duration_ms == 0 { "unsilence" } else { "silence" };
        let words = words.word(verb).word(&self.name).option("subject", &self.subject);
        words.duration("for", self.duration_ms)
    }
}

impl Summary for SetSilenceReply {
    fn summary(&self) -> String {
        changed(self.changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_stands_for_its_node() {
        for (name, subject, expected) in [
            ("NodeDown", "mx3", "n3"),
            ("NodeDown", "", ""),
            ("LinkSlow", "n1 mx3", "n1 n3"),
            ("MailStranded", "mx3", "mx3"),
            ("NotificationFailing", "3 (mail, a.test)", "3 (mail, a.test)"),
        ] {
            let find = |word: &str| matches!(word, "mx3" | "3" | "").then_some(NodeId(3));
            assert_eq!(with_node_ids(name, subject, find), expected);
        }
    }
}
