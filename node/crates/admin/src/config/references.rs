//! Finds broken references between the configuration and the replicated objects, such as a tenant
//! whose virtual MTA or content filter is not configured.
//!
//! Such a reference can stop mail. The configuration and the objects are validated and changed
//! separately, so neither's own check notices it.

use std::collections::{BTreeMap, BTreeSet};

use convoy_config::Config;
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_proto::objects::{DkimKey, DkimKeyState, Tenant, User};
use convoy_proto::tenant_lists::{is_all, is_none};
use convoy_state::meta::directory::Directory;

/// How many of those who need it are named for a missing thing.
const NAMED_MAX: usize = 10;

/// What is missing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Missing {
    /// The first of a tenant's virtual MTAs and pools, none of which is configured.
    LastVmta,
    Filter,
    Source,
    Tenant,
    SealingKey,
    /// A virtual MTA or pool of a tenant that still has another.
    FurtherVmta,
}

/// The names of those who need each missing thing.
type Needs = BTreeMap<(Missing, String), BTreeSet<String>>;

/// A warning for each missing thing.
#[must_use]
pub fn warnings(directory: &Directory, config: &Config) -> Vec<String> {
    let all = needs(directory, config, |_| true).into_iter();
    all.map(describe).map(|[_, statement, step]| format!("{statement}; {step}")).collect()
}

/// A finding for each missing thing without which a sender can submit nothing. A missing sealing
/// key has its own finding.
pub(crate) fn findings(directory: &Directory, config: &Config) -> Vec<HealthFinding> {
    let mut all = needs(directory, config, |tenant| !tenant.suspended);
    all.retain(|(what, _), _| !matches!(what, Missing::SealingKey | Missing::FurtherVmta));
    let finding = |[subject, statement, step]: [String; 3]| {
        Kind::SubmissionRefused.of(subject, statement).with_step(&step)
    };
    all.into_iter().map(describe).map(finding).collect()
}

fn needs(directory: &Directory, config: &Config, counts: fn(&Tenant) -> bool) -> Needs {
    let mut all = Needs::new();
    if config.is_part {
        return all;
    }
    let mut add = |what, name: &str, who: &str| {
        all.entry((what, name.to_owned())).or_default().insert(who.to_owned());
    };
    let exists = |name: &str| config.find_vmta(name).is_some() || config.find_pool(name).is_some();
    let tenants = directory.page::<Tenant>(None, "", usize::MAX);
    for tenant in tenants.iter().map(|entry| &entry.value).filter(|tenant| counts(tenant)) {
        let Tenant { name, vmtas, content_filters, .. } = tenant;
        let is_lost = |it: &&String| !is_none(vmtas) && !is_all(vmtas) && !exists(it);
        match vmtas.iter().filter(is_lost).collect::<Vec<_>>().as_slice() {
            lost @ [first, ..] if lost.len() == vmtas.len() => add(Missing::LastVmta, first, name),
            lost => lost.iter().for_each(|vmta| add(Missing::FurtherVmta, vmta, name)),
        }
        for filter in content_filters.iter().filter(|it| !config.content_filters.contains_key(*it))
        {
            add(Missing::Filter, filter, name);
        }
    }
    for entry in directory.page::<User>(None, "", usize::MAX) {
        let User { name, source, revoked, .. } = &entry.value;
        let is_in_use = !revoked && !config.users.contains_key(name);
        if is_in_use && !source.is_empty() && !config.has_named_source(source) {
            add(Missing::Source, source, name);
        }
    }
    for (source, tenant) in config.default_tenants() {
        if directory.get::<Tenant>(&tenant).is_none() {
            add(Missing::Tenant, &tenant, &source);
        }
    }
    for entry in directory.page::<DkimKey>(None, "", usize::MAX) {
        let key = &entry.value;
        if key.state() == DkimKeyState::Active
            && config.sealing.keys.check(&key.sealed_with).is_err()
        {
            add(Missing::SealingKey, &key.sealed_with, &key.name);
        }
    }
    all
}

/// The subject, the statement and the next step.
fn describe(((what, name), users): ((Missing, String), BTreeSet<String>)) -> [String; 3] {
    let named = users.iter().take(NAMED_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    let who = match users.len() {
        1 => format!(" {named}"),
        ..=NAMED_MAX => format!("s {named}"),
        count => format!("s {named} and {} more", count - NAMED_MAX),
    };
    let update = |option| format!("add it, or run `mtactl tenant update` with --{option}");
    let (noun, harm, step) = match what {
        Missing::LastVmta => {
            ("virtual MTA", format!("all new mail of tenant{who} is refused"), update("vmtas"))
        }
        Missing::FurtherVmta => {
            ("virtual MTA", format!("tenant{who} cannot send through it"), update("vmtas"))
        }
        Missing::Filter => {
            let harm = format!("all new mail of tenant{who} is refused");
            ("content filter", harm, update("content-filters"))
        }
        Missing::Source => {
            let step = "add it, or run `mtactl user update` with --source";
            ("source", format!("user{who} cannot log in"), step.to_owned())
        }
        Missing::Tenant => {
            let step = "run `mtactl tenant create`, or correct default-tenant";
            ("tenant", format!("new mail of source{who} is refused"), step.to_owned())
        }
        Missing::SealingKey => {
            let step = "add it to the sealing-key-file";
            ("sealing key", format!("the DKIM key{who} cannot sign"), step.to_owned())
        }
    };
    let lack = if what == Missing::Tenant { "does not exist" } else { "is not configured" };
    [format!("{noun} {name}"), format!("{harm}, because the {noun} {name} {lack}"), step]
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "<virtual-mta Kept>\n</virtual-mta>\n\
        <virtual-mta-pool pool>\nvirtual-mta Kept\n</virtual-mta-pool>\n\
        <content-filter scan>\nmilter 127.0.0.1:11332\n</content-filter>\n\
        <source apps>\n</source>\n";

    fn tenant(name: &str, vmtas: &str, filters: &str) -> Tenant {
        let [vmtas, content_filters] =
            [vmtas, filters].map(|all| all.split_whitespace().map(str::to_owned).collect());
        Tenant { name: name.into(), vmtas, content_filters, ..Tenant::default() }
    }

    fn user(name: &str, source: &str) -> User {
        User { name: name.into(), source: source.into(), ..User::default() }
    }

    #[test]
    fn what_exists_or_is_not_needed_is_not_reported() {
        let directory = Directory::default();
        for (name, vmtas) in [("a", ""), ("b", "none"), ("all", "*"), ("c", "kept pool {default}")]
        {
            directory.insert(tenant(name, vmtas, "scan"), "");
        }
        directory.insert(user("app", "apps"), "");
        directory.insert(User { revoked: true, ..user("old", "gone") }, "");
        let text = format!("{CONFIG}<source 192.0.2.1>\ndefault-tenant A\n</source>\n");
        assert_eq!(warnings(&directory, &Config::from_text(&text).unwrap()), [""; 0]);
    }

    #[test]
    fn each_missing_thing_is_named_once_with_those_who_need_it() {
        let directory = Directory::default();
        directory.insert(tenant("bank", "old older", ""), "");
        directory.insert(tenant("shop", "old", "gone"), "");
        directory.insert(tenant("news", "old pool", ""), "");
        directory.insert(Tenant { suspended: true, ..tenant("left", "retired", "") }, "");
        directory.insert(user("app", "lost"), "");
        let (name, sealed_with, state) =
            ("a.test/s".into(), "k1".into(), DkimKeyState::Active.into());
        directory.insert(DkimKey { name, sealed_with, state, ..DkimKey::default() }, "");
        let text = format!("{CONFIG}<source 192.0.2.1>\ndefault-tenant typo\n</source>\n");
        let config = Config::from_text(&text).unwrap();
        let found = warnings(&directory, &config);
        let harms: Vec<_> = found.iter().filter_map(|it| it.split(", because").next()).collect();
        let expected = [
            "all new mail of tenants bank, shop is refused",
            "all new mail of tenant left is refused",
            "all new mail of tenant shop is refused",
            "user app cannot log in",
            "new mail of source 192.0.2.1/32 is refused",
            "the DKIM key a.test/s cannot sign",
            "tenant news cannot send through it",
        ];
        assert_eq!(harms, expected);
        let subjects: Vec<_> =
            findings(&directory, &config).into_iter().map(|it| it.subject).collect();
        assert_eq!(
            subjects,
            ["virtual MTA old", "content filter gone", "source lost", "tenant typo"]
        );
    }
}
