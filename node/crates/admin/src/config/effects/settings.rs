//! Compares the effective settings of queues in two configurations. No I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_base::clock::monotonic;
use convoy_base::id::QueueName;
use convoy_config::model::pseudo_queues::{PseudoQueue, sends_nothing};
use convoy_config::model::rollups::is_rollup;
use convoy_config::{Config, DomainSettings};
use convoy_proto::admin::SettingChange;

/// The protocol documents these two numbers.
const MAX_CHANGES: usize = 200;
const MAX_NAMED_QUEUES: usize = 5;
const MAX_TIME: Duration = Duration::from_secs(3);
/// How much of the end of its public key identifies a DKIM key.
const KEY_CHARS: usize = 16;

/// Queues of one virtual MTA that match the same `<domain>` sections.
struct Group<'a> {
    /// The old and the new settings.
    settings: [Arc<DomainSettings>; 2],
    queues: Vec<&'a QueueName>,
    recipients: u64,
}

/// The changes for `queues`, those for most recipients first, and whether there may be more.
pub(super) fn changes(
    old: &Config,
    new: &Config,
    queues: &[(QueueName, u64)],
) -> (Vec<SettingChange>, bool) {
    let (deadline, mut is_incomplete) = (monotonic() + MAX_TIME, false);
    let mut all: BTreeMap<[String; 3], SettingChange> = BTreeMap::new();
    for group in groups(old, new, queues) {
        if monotonic() > deadline {
            is_incomplete = true;
            break;
        }
        for difference in differences(old, new, &group) {
            let change = all.entry(difference).or_default();
            change.recipients += group.recipients;
            let named = group.queues.iter().take(MAX_NAMED_QUEUES - change.queues.len());
            change.queues.extend(named.map(ToString::to_string));
        }
    }
    let mut all: Vec<_> = all
        .into_iter()
        .map(|([name, before, after], change)| SettingChange { name, before, after, ..change })
        .collect();
    all.sort_by_key(|change| Reverse(change.recipients));
    is_incomplete |= all.len() > MAX_CHANGES;
    all.truncate(MAX_CHANGES);
    (all, is_incomplete)
}

/// Groups the queues, which share their cached settings if they match the same sections.
fn groups<'a>(old: &Config, new: &Config, queues: &'a [(QueueName, u64)]) -> Vec<Group<'a>> {
    let mut groups: HashMap<_, Group<'a>> = HashMap::new();
    let is_sent = |domain: &str| {
        !sends_nothing(domain) || PseudoQueue::of(domain) == Some(PseudoQueue::Scheduled)
    };
    for (queue, size) in queues.iter().filter(|(queue, _)| is_sent(&queue.domain)) {
        let settings = [old, new].map(|config| config.queue(&queue.domain, &queue.vmta));
        let key = (&queue.vmta, settings.each_ref().map(Arc::as_ptr));
        let group =
            groups.entry(key).or_insert(Group { settings, queues: Vec::new(), recipients: 0 });
        group.queues.push(queue);
        group.recipients += size;
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| (Reverse(group.recipients), group.queues[0]));
    groups
}

/// The name, the old value and the new value of each setting that differs.
fn differences(old: &Config, new: &Config, group: &Group<'_>) -> Vec<[String; 3]> {
    let [mut before, mut after] = [old, new].map(|config| effective(config, group.queues[0]));
    // Passwords are masked, so their texts are always equal.
    if let [Some(one), Some(other)] = group.settings.each_ref().map(|it| it.auth.as_ref())
        && one.password != other.password
    {
        after.insert("auth-password".to_owned(), "another password".to_owned());
    }
    // Which domains a rollup gains or loses depends on their MX records, which are not looked up.
    let may_move = |it: &&QueueName| is_rollup(&it.domain) || new.may_roll_up(&it.domain, &it.vmta);
    if old.rollups != new.rollups && group.queues.iter().any(may_move) {
        let other = "another list, which may move mail to a queue with other limits";
        before.insert("mx-rollup-list".to_owned(), "the current list".to_owned());
        after.insert("mx-rollup-list".to_owned(), other.to_owned());
    }
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let difference = |name: &String| {
        let [one, other] = [&before, &after].map(|all| all.get(name).cloned().unwrap_or_default());
        (one != other).then(|| [name.clone(), one, other])
    };
    names.into_iter().filter_map(difference).collect()
}

/// The settings of a queue, of its virtual MTA and of the server that decide how its mail is sent.
fn effective(config: &Config, queue: &QueueName) -> BTreeMap<String, String> {
    let of_queue = config.show_settings(&queue.domain, &queue.vmta).into_iter();
    let of_vmta = config.show_vmta(&queue.vmta).into_iter();
    let mut all: BTreeMap<String, String> = of_queue
        .map(|(name, value, _)| (name, value))
        .chain(of_vmta.map(|(name, value)| (format!("{name} of the virtual MTA"), value)))
        .chain(config.show_outbound())
        .collect();
    let pools = config.pools.values().filter(|pool| pool.members.contains(&queue.vmta));
    let mut pools: Vec<&str> = pools.map(|pool| pool.name.as_str()).collect();
    pools.sort_unstable();
    all.insert("virtual-mta-pool".to_owned(), pools.join(", "));
    for key in config.domain_keys.of(&queue.vmta) {
        let public = config.signing_keys.get(&key.file.path).and_then(|key| key.public());
        let public = STANDARD.encode(public.unwrap_or_default());
        let end = &public[public.len().saturating_sub(KEY_CHARS)..];
        let keys = all.entry(format!("domain-key for {}", key.domains)).or_default();
        let comma = if keys.is_empty() { "" } else { ", " };
        *keys += &format!("{comma}{} (p=...{end})", key.selector);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config([top, vmta, domain]: [&str; 3]) -> Config {
        let text = format!(
            "{top}\n<virtual-mta v>\n{vmta}\n</virtual-mta>\n<virtual-mta w>\n</virtual-mta>\n\
             <domain a.test>\n{domain}\n</domain>\n"
        );
        Config::from_text(&text).unwrap()
    }

    fn changed(old: [&str; 3], new: [&str; 3]) -> Vec<SettingChange> {
        let queues = [("a.test/v", 1), ("b.test/v", 2), ("c.test/v", 4), ("a.test/w", 8)];
        let queues = queues.map(|(name, size)| (name.parse::<QueueName>().unwrap(), size));
        changes(&config(old), &config(new), &queues).0
    }

    #[test]
    fn a_change_counts_only_the_queues_that_it_concerns() {
        for (new, name, recipients) in [
            (["", "", "max-msg-rate 5/h"], "max-msg-rate", 9),
            (["", "", "smtp-hosts relay.test"], "smtp-hosts", 9),
            (["", "smtp-source-host 192.0.2.1", ""], "smtp-source-host of the virtual MTA", 7),
            (["", "domain-key s,x.test,/k", ""], "domain-key for x.test", 7),
            (["mx-connection-limit *.mx.test 2", "", ""], "mx-connection-limit *.mx.test", 15),
        ] {
            let found = changed([""; 3], new);
            let found: Vec<_> = found.iter().map(|it| (it.name.as_str(), it.recipients)).collect();
            // A route also ends the default of DANE.
            let found: Vec<_> = found.into_iter().filter(|it| it.0 != "use-dane").collect();
            assert_eq!(found, [(name, recipients)]);
        }
        let unused = "<domain d.test>\nmax-smtp-out 1\n</domain>";
        assert!(changed([""; 3], [unused, "", ""]).is_empty());
    }

    #[test]
    fn other_rollups_concern_the_mail_that_goes_to_mx_hosts() {
        let list = "<mx-rollup-list>\nmx *.mx.test big.rollup\n</mx-rollup-list>";
        let route = "smtp-hosts r.test";
        let found = changed(["", "", route], [list, "", route]);
        let found: Vec<_> = found.iter().map(|it| (it.name.as_str(), it.recipients)).collect();
        assert_eq!(found, [("mx-rollup-list", 6)]);
        assert!(changed([list, "", ""], [list, "", ""]).is_empty());
    }

    #[test]
    fn scheduled_mail_is_compared_but_mail_that_only_bounces_is_not() {
        let (old, new) = (config([""; 3]), config(["", "smtp-source-host 192.0.2.1", ""]));
        let queue = |domain: &str| QueueName { domain: domain.to_owned(), vmta: "v".to_owned() };
        let (found, _) =
            changes(&old, &new, &[(queue("{scheduled}"), 3), (queue("{malformed}"), 4)]);
        let found: Vec<_> = found.iter().map(|it| (it.name.as_str(), it.recipients)).collect();
        assert_eq!(found, [("smtp-source-host of the virtual MTA", 3)]);
    }

    #[test]
    fn a_new_password_is_reported_but_not_shown() {
        let [old, new] =
            [1, 2].map(|n| format!("smtp-hosts r.test\nauth-username u\nauth-password secret{n}"));
        let found = format!("{:?}", changed(["", "", &old], ["", "", &new]));
        assert!(found.contains("auth-password") && !found.contains("secret"), "{found}");
    }
}
