//! Keeps a restore from undoing what has happened to credentials and webhooks since the backup.
//!
//! In the cluster that made a backup, every difference is a later change, and its reason may have
//! been a leak. Such an item is restored only if the operator names it.

use std::collections::BTreeSet;

use convoy_config::diagnostic::without_secrets;
use convoy_proto::backup::Backup;
use convoy_proto::objects::stored_options::Options;
use convoy_proto::wildcard::matches;
use convoy_state::meta::webhooks::{key_of, value};

use super::history::Parts;
use super::kind::Kind;
use super::objects;

const CONFIGURATION: &str = "configuration";

/// A single node has no cluster id, but every cluster generates the first of its secrets itself.
pub(super) fn is_same_cluster(saved: &Backup, current: &Backup) -> bool {
    let own = saved.recipient_secrets.first();
    own.is_some() && own == current.recipient_secrets.first()
        || !saved.cluster_id.is_empty() && saved.cluster_id == current.cluster_id
}

/// Removes from `saved` what would undo a later change, unless a pattern of `revive` names it.
/// Returns what was removed, such as `user app`. Fails if a pattern names nothing in the backup.
pub(super) fn keep(
    saved: &mut Backup,
    current: &Backup,
    revive: &[String],
) -> Result<Vec<String>, String> {
    let objects = saved.objects.iter().filter_map(objects::identity).map(|it| it.1.to_owned());
    let names =
        Vec::from_iter(objects.chain(saved.webhooks.iter().map(|it| value(it).name.clone())));
    let is_known =
        |it: &&String| matches(it, CONFIGURATION) || names.iter().any(|name| matches(it, name));
    if let Some(unknown) = revive.iter().find(|it| !is_known(it)) {
        return Err(format!("nothing was restored: the backup has no `{unknown}` to revive"));
    }
    let mut kept = Vec::new();
    if !is_same_cluster(saved, current) {
        return Ok(kept);
    }
    let is_named = |name: &str| revive.iter().any(|pattern| matches(pattern, name));
    let changed = objects::KINDS.map(|kind| {
        let current = objects::of_kind(&current.objects, kind);
        let mut rows = objects::of_kind(&saved.objects, kind);
        rows.retain(|name, row| current.get(name) != Some(row) && !is_named(name));
        (kind, rows.into_keys().map(str::to_owned).collect::<BTreeSet<_>>())
    });
    for (kind, names) in changed {
        let noun = match kind {
            Kind::Users => "user",
            Kind::ApiKeys => "API key",
            Kind::DkimKeys => objects::DKIM_KEY,
            _ => continue,
        };
        saved.objects.retain(|row| {
            objects::identity(row).is_none_or(|(own, name)| own != kind || !names.contains(name))
        });
        kept.extend(names.iter().map(|name| format!("{noun} {name}")));
    }
    saved
        .options
        .retain(|row| !matches!(row.options, Some(Options::User(_))) || is_named(&row.name));
    let existing: BTreeSet<String> = current.webhooks.iter().map(key_of).collect();
    let deleted = saved
        .webhooks
        .extract_if(.., |it| !existing.contains(&key_of(it)) && !is_named(&value(it).name));
    kept.extend(deleted.map(|it| format!("webhook {}", value(&it).name)));
    if !is_named(CONFIGURATION) && !secret_lines(saved).is_subset(&secret_lines(current)) {
        saved.configurations.clear();
        kept.push(format!("{CONFIGURATION}, which has lost a password, key or webhook"));
    }
    Ok(kept)
}

/// The lines of the active configuration that hold a credential or define a webhook.
fn secret_lines(backup: &Backup) -> BTreeSet<String> {
    let bundle = backup.configurations.last().and_then(|row| Parts::of(backup).bundle(row));
    let lines = bundle.iter().flat_map(|it| it.files()).flat_map(|(_, text)| text.lines());
    let lines = lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    let is_secret =
        |line: &String| line.starts_with("http-webhook-url") || without_secrets(line) != *line;
    lines.filter(|line| !line.starts_with('#')).filter(is_secret).collect()
}
