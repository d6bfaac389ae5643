//! The entries of one address, and the rules by which they are added and removed.
//!
//! Only the active entries stop mail. An entry that another one makes redundant is kept as a
//! covered entry, so that removing the other one, as when an import is undone, does not release the
//! address.

use convoy_base::clock::Timestamp;
use convoy_proto::objects::{EntryFilter, Suppression, SuppressionRow};
use prost::Message as _;

use super::reply;
use crate::meta::model::BadRow;

/// The maximum number of covered entries of an address.
const MAX_COVERED: usize = 6;

/// An entry without tenant and address, and the import that stored it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Item {
    pub(crate) entry: Suppression,
    /// Empty unless an import stored the entry.
    pub(crate) import_id: String,
}

impl Item {
    /// Tests all conditions but the domain, by which the caller has chosen the row.
    pub(crate) fn matches(&self, filter: &EntryFilter) -> bool {
        let Self { entry, import_id } = self;
        (filter.import_id.is_empty() || filter.import_id == *import_id)
            && (filter.source.is_empty() || filter.source == entry.source)
            && filter.since_ms.is_none_or(|since| entry.created_at >= since)
            && filter.until_ms.is_none_or(|until| entry.created_at < until)
            && (filter.reply.is_empty() || reply::is_in(&filter.reply, &entry.reason))
    }

    /// Whether this stops at least as much mail as `other`, for at least as long.
    fn covers(&self, other: &Self) -> bool {
        let end = |item: &Self| item.entry.expires_at.unwrap_or(u64::MAX);
        (!self.entry.allows_transactional || other.entry.allows_transactional)
            && end(self) >= end(other)
    }

    fn has_origin_of(&self, other: &Self) -> bool {
        self.import_id == other.import_id && self.entry.source == other.entry.source
    }
}

/// The conditions under which an entry is added.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    /// The entry joins the active ones instead of replacing them.
    pub(crate) keep_stronger: bool,
    /// The tenant itself makes the change.
    pub(crate) is_tenant: bool,
    /// The list protects learned entries.
    pub(crate) protects: bool,
    /// The cluster's format has covered entries.
    pub(crate) keeps_covered: bool,
    /// From format 7 on, only an entry of the same source replaces an unsubscribe or a complaint.
    pub(crate) keeps_opt_outs: bool,
}

impl Rules {
    fn is_protected(self, item: &Item) -> bool {
        self.protects && is_learned(&item.entry)
    }

    /// Whether the author of the change may remove or replace an entry.
    fn may_remove(self, item: &Item) -> bool {
        !(self.is_tenant && self.is_protected(item))
    }

    /// An entry that the tenant can remove must not take the place of a protected one.
    fn supersedes(self, one: &Item, other: &Item) -> bool {
        one.covers(other) && (self.is_protected(one) || !self.is_protected(other))
    }
}

/// The unexpired entries of an address.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Entries {
    pub(crate) active: Vec<Item>,
    pub(crate) covered: Vec<Item>,
}

impl Entries {
    /// Reads a row. Its covered entries end with its last active one.
    pub(crate) fn decode(value: &[u8], now: Timestamp) -> Result<Self, BadRow> {
        let row = SuppressionRow::decode(value).map_err(|_| BadRow("a suppressed address"))?;
        let mut ids = row.import_ids.into_iter();
        let mut read = |entries: Vec<Suppression>| -> Vec<Item> {
            let item = |entry| Item { entry, import_id: ids.next().unwrap_or_default() };
            entries.into_iter().map(item).filter(|item| !has_expired(&item.entry, now)).collect()
        };
        let active = read(row.entries);
        let covered = if active.is_empty() { Vec::new() } else { read(row.covered) };
        Ok(Self { active, covered })
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let split = |items: Vec<Item>| -> (Vec<Suppression>, Vec<String>) {
            items.into_iter().map(|item| (item.entry, item.import_id)).unzip()
        };
        let ((entries, mut import_ids), (covered, more)) =
            (split(self.active), split(self.covered));
        import_ids.extend(more);
        import_ids
            .truncate(import_ids.iter().rposition(|id| !id.is_empty()).map_or(0, |at| at + 1));
        SuppressionRow { entries, covered, import_ids }.encode_to_vec()
    }

    /// Adds an entry, and returns whether that changed the active ones.
    pub(crate) fn add(&mut self, mut new: Item, rules: Rules, now: Timestamp) -> bool {
        // A backup has no import ids, so its entries must not become copies of the imported ones.
        let is_restored = rules.keeps_opt_outs && rules.keep_stronger && new.import_id.is_empty();
        let is_copy = |old: &Item| !old.import_id.is_empty() && old.entry == new.entry;
        if is_restored && self.active.iter().chain(&self.covered).any(is_copy) {
            return false;
        }
        let source = new.entry.source.clone();
        let stays = |old: &Item| {
            rules.keeps_opt_outs && is_opt_out(&old.entry) && old.entry.source != source
        };
        let is_replaced = |old: &Item| !rules.keep_stronger && rules.may_remove(old) && !stays(old);
        let mut replaceable = self.active.iter().filter(|old| is_replaced(old));
        let is_repeated = replaceable.next().is_some_and(|old| is_same(&old.entry, &new.entry))
            && replaceable.next().is_none();
        if new.entry.created_at == 0 {
            new.entry.created_at = now.0;
        }
        if is_repeated {
            self.cover(new, rules);
            return false;
        }
        let mut displaced: Vec<_> = self.active.extract_if(.., |old| is_replaced(old)).collect();
        let is_active = !self.active.iter().any(|old| rules.supersedes(old, &new));
        let is_changed = is_active || !displaced.is_empty();
        if is_active {
            displaced.extend(self.active.extract_if(.., |old| rules.supersedes(&new, old)));
        }
        displaced.retain(|old| !old.has_origin_of(&new));
        let mut uncovered = Vec::new();
        // Undoing an import restores what it replaced. Any other replacement is final.
        if !rules.keep_stronger && new.import_id.is_empty() {
            displaced.retain(|old| new.covers(old));
            // An unsubscribe or complaint that is no longer covered takes effect again.
            uncovered.extend(self.covered.extract_if(.., |old| !new.covers(old)).filter(stays));
        }
        if is_active {
            self.active.push(new);
            self.active.sort_by_key(|item| item.entry.allows_transactional);
        } else {
            displaced.push(new);
        }
        displaced.into_iter().for_each(|item| self.cover(item, rules));
        for item in uncovered {
            self.add(item, Rules { keep_stronger: true, ..rules }, now);
        }
        is_changed
    }

    /// Keeps an entry as a covered one, unless an entry of the same origin covers it.
    fn cover(&mut self, item: Item, rules: Rules) {
        let mut all = self.active.iter().chain(&self.covered);
        if !rules.keeps_covered || all.any(|old| old.has_origin_of(&item) && old.covers(&item)) {
            return;
        }
        self.covered.retain(|old| !(old.has_origin_of(&item) && item.covers(old)));
        if self.covered.len() >= MAX_COVERED {
            // Repeated imports take each other's place, so that the earlier entries stay.
            let imported = self.covered.iter().rposition(|old| !old.import_id.is_empty());
            let Some(last) = imported else { return };
            self.covered.remove(last);
        }
        self.covered.push(item);
    }

    /// Removes the entries that match a filter, and returns their number. Covered entries take the
    /// place of an active one.
    pub(crate) fn remove(&mut self, filter: &EntryFilter, rules: Rules, now: Timestamp) -> u64 {
        let is_removed = |item: &mut Item| item.matches(filter) && rules.may_remove(item);
        let active = self.active.extract_if(.., is_removed).count();
        let covered = self.covered.extract_if(.., is_removed).count();
        if active > 0 {
            for item in std::mem::take(&mut self.covered) {
                self.add(item, Rules { keep_stronger: true, ..rules }, now);
            }
        }
        (active + covered) as u64
    }
}

fn is_same(old: &Suppression, new: &Suppression) -> bool {
    (old.expires_at, old.allows_transactional) == (new.expires_at, new.allows_transactional)
        && (&old.reason, &old.source) == (&new.reason, &new.source)
        && (new.created_at == 0 || new.created_at == old.created_at)
}

/// Whether an entry has one of the sources that the cluster gives to the entries that it learns.
#[must_use]
pub fn is_learned(entry: &Suppression) -> bool {
    matches!(entry.source.as_str(), "bounce" | "complaint" | "unsubscribe")
}

/// Whether an entry says that the recipient wants no mail.
#[must_use]
pub fn is_opt_out(entry: &Suppression) -> bool {
    matches!(entry.source.as_str(), "complaint" | "unsubscribe")
}

/// Whether an entry has expired.
#[must_use]
pub fn has_expired(entry: &Suppression, now: Timestamp) -> bool {
    entry.expires_at.is_some_and(|end| end <= now.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(5);

    /// Applies steps such as `bounce`, `import#1`, `import#2=` (which replaces) and `-#1`, and
    /// returns the active entries. The sources `unsubscribe` and `brief` give weaker entries.
    fn after(steps: &str, keeps_covered: bool) -> String {
        let mut row = Entries::default();
        for step in steps.split(' ') {
            let name = step.trim_matches(['-', '=']);
            let (source, import_id) = name.split_once('#').unwrap_or((name, ""));
            let (source, import_id) = (source.to_owned(), import_id.to_owned());
            let keep_stronger = !step.ends_with('=');
            let rules = Rules { keep_stronger, keeps_covered, ..Rules::default() };
            if step.starts_with('-') {
                row.remove(&EntryFilter { import_id, source, ..Default::default() }, rules, NOW);
            } else {
                let entry = Suppression {
                    allows_transactional: source == "unsubscribe",
                    expires_at: (source == "brief").then_some(9),
                    source,
                    ..Suppression::default()
                };
                row.add(Item { entry, import_id }, rules, NOW);
            }
            assert!(row.covered.len() <= MAX_COVERED, "{steps}");
            row = Entries::decode(&row.encode(), NOW).unwrap();
        }
        let name = |item: &Item| format!("{}#{}", item.entry.source, item.import_id);
        Vec::from_iter(row.active.iter().map(name)).join(" ")
    }

    #[test]
    fn a_removal_leaves_what_the_other_entries_ask_for() {
        for (steps, expected) in [
            ("import#1 -#1", ""),
            ("import#1 import#1 -#1", ""),
            ("import#1 -#2 -bounce", "import#1"),
            ("bounce import#1 -#1", "bounce#"),
            ("unsubscribe import#1", "import#1"),
            ("unsubscribe import#1 -#1", "unsubscribe#"),
            ("brief unsubscribe import#1 -#1", "brief# unsubscribe#"),
            ("import#1 complaint -#1", "complaint#"),
            ("import#1 unsubscribe -#1", "unsubscribe#"),
            ("import#1 import#2 -#1", "import#2"),
            ("import#1 import#2 -#2", "import#1"),
            ("import#1 import#2 -#2 -#1", ""),
            ("import#1 import#2= -#1", "import#2"),
            ("complaint brief#1=", "brief#1"),
            ("complaint brief#1= -#1", "complaint#"),
            ("import#1 manual= -#1", "manual#"),
            ("unsubscribe bounce -bounce", "unsubscribe#"),
            ("unsubscribe manual= -manual", "unsubscribe#"),
            ("complaint brief= import#1 -#1", "brief#"),
            ("unsubscribe a#1 a#2 a#3 a#4 a#5 a#6 a#7 bounce a#8 a#9 -a", "bounce#"),
            ("unsubscribe a#1 a#2 a#3 a#4 a#5 a#6 a#7 a#8 -a", "unsubscribe#"),
        ] {
            assert_eq!(after(steps, true), expected, "{steps}");
        }
    }

    #[test]
    fn an_older_format_has_no_covered_entries() {
        assert_eq!(after("unsubscribe bounce -bounce", false), "");
    }

    #[test]
    fn a_period_includes_its_start_but_not_its_end() {
        let entry = Suppression { created_at: 5, ..Suppression::default() };
        let item = Item { entry, import_id: String::new() };
        for (since, until, expected) in [(5, 6, true), (6, 9, false), (0, 5, false)] {
            let (since_ms, until_ms) = (Some(since), Some(until));
            let filter = EntryFilter { since_ms, until_ms, ..EntryFilter::default() };
            assert_eq!(item.matches(&filter), expected, "{since}..{until}");
        }
    }
}
