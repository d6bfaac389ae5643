//! Decides which queue gets a domain's mail, if `queue-to` or an MX rollup names a shared queue.
//!
//! A queue has one set of settings. A domain whose own `<domain>` lines differ from those of the
//! shared queue therefore keeps a queue of its own. That queue inherits all other settings from the
//! shared queue, and counts against its limits.
//!
//! A built-in rollup must not change what a line means. A domain therefore also keeps its queue, and
//! shares no limit, if `<domain *>` gives each domain a limit or `queue-filter` names the domain.

use std::sync::Arc;

use convoy_base::id::QueueName;

use crate::builder::domain::domain_settings;
use crate::checker;
use crate::model::pseudo_queues::sends_nothing;
use crate::model::rollups::{Rollup, is_rollup};
use crate::resolve::layers::View;
use crate::schema::directive::{Scope, Support};
use crate::settings::{Config, DeliveryType, DomainSettings};
use crate::syntax::idn;
use crate::syntax::network::literal_address;

/// The directives that are read for the domain itself, whichever queue has its mail.
const NOT_OF_QUEUE: [&str; 4] =
    ["queue-to", "disable-mx-rollup", "dsn-format", "deliver-local-dsn"];
/// The directives that have no effect without `use-starttls`.
const NEED_TLS: [&str; 5] =
    ["require-starttls", "use-dane", "use-mta-sts", "smtp-client-certificate", "smtp-tls-ca-file"];
/// The limits and quotas of which each queue has its own.
const LIMITS: [&str; 11] = [
    "max-smtp-out",
    "max-smtp-out-per-source-ip",
    "max-msg-rate",
    "max-connect-rate",
    "max-data-volume-rate",
    "max-cold-virtual-mta-msg",
    "smtp-out-rampup-interval",
    "source-ip-max-smtp-out",
    "source-ip-max-msg-rate",
    "source-ip-max-connect-rate",
    "source-ip-max-data-volume-rate",
];
/// The maximum number of domains whose rollup is remembered.
const MAX_KNOWN_ROLLUPS: usize = 100_000;

/// The directives of a queue that the specific sections of `view` set.
fn own_directives<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'static str> + 'a {
    let rows = view.specific().flat_map(|layer| layer.lines()).map(|line| line.row);
    let names = rows.filter(|row| !matches!(row.support, Support::Moot(_))).map(|row| row.name);
    names.filter(|name| !NOT_OF_QUEUE.contains(name))
}

fn has_same_value(one: &View<'_>, other: &View<'_>, name: &str) -> bool {
    match (one.all(name), other.all(name)) {
        ([], _) | (_, []) => one.value(name) == other.value(name),
        (one, other) => one.iter().map(|it| &it.values).eq(other.iter().map(|it| &it.values)),
    }
}

impl Config {
    /// The domain of the queue that receives mail for a recipient domain, in lower case: the value
    /// of `queue-to` if that queue has the domain's settings, and otherwise the domain itself.
    #[must_use]
    pub fn queue_domain(&self, domain: &str, vmta: &str) -> String {
        let own = idn::key(domain);
        let fits = |_: &String| {
            self.is_queue_target(&own)
                || !self.differs(&own, &self.shared_domains(&own, vmta), vmta)
        };
        self.queue_to(&own, vmta).filter(fits).unwrap_or(own)
    }

    /// The value of `queue-to` for a domain, in lower case.
    #[must_use]
    pub fn queue_to(&self, domain: &str, vmta: &str) -> Option<String> {
        let view = self.rules.has_redirections.then(|| self.rules.domains.view(domain, vmta))?;
        view.text("queue-to").map(|target| idn::key(&target))
    }

    /// The domain whose MX hosts get the mail of a queue that has no `smtp-hosts`.
    #[must_use]
    pub fn mx_domain(&self, domain: &str, vmta: &str) -> String {
        let has_mx = |target: &String| {
            !is_rollup(target) && self.settings_over(target, &[], vmta).smtp_hosts.is_empty()
        };
        self.inherited_target(domain, vmta).filter(has_mx).unwrap_or_else(|| domain.to_owned())
    }

    /// Whether the queue belongs to a rollup if the hosts of its [`Self::mx_domain`] match one.
    #[must_use]
    pub fn may_roll_up(&self, domain: &str, vmta: &str) -> bool {
        if self.rollups.is_empty() || sends_nothing(domain) {
            return false;
        }
        let target = self.inherited_target(domain, vmta);
        let domain = target.as_deref().unwrap_or(domain);
        if is_rollup(domain) || literal_address(domain).is_some() {
            return false;
        }
        // The global sections decide for most virtual MTAs, whose settings need not be built.
        let vmta = if self.vmta_index.with_own_routes.contains(vmta) { vmta } else { "" };
        let settings = self.settings_over(domain, &[], vmta);
        !settings.disable_mx_rollup
            && settings.smtp_hosts.is_empty()
            && settings.delivery_type == DeliveryType::Smtp
    }

    /// Whether the configuration defines a rollup, or has a section for one. Otherwise no written
    /// limit or quota depends on the rollup of a domain.
    #[must_use]
    pub fn names_rollups(&self) -> bool {
        self.rollups.has_written() || self.rules.domains.names_rollup
    }

    /// Takes the rollup that an MX lookup has found for a queue that [`Self::may_roll_up`], and
    /// returns it if the mail must move there. Otherwise [`Self::queue`] inherits from it.
    pub fn roll_up<'r>(
        &self,
        domain: &str,
        vmta: &str,
        found: Option<&'r Rollup>,
    ) -> Option<&'r Rollup> {
        let stays = found.is_some_and(|rollup| self.stays_out_of(&rollup.name, domain, vmta));
        if !stays && !self.has_own_settings(domain, vmta) && !self.is_queue_target(domain) {
            return found;
        }
        let subject = self.mx_domain(domain, vmta);
        let mut known = self.rules.known_rollups.lock();
        let Some(rollup) = found else {
            known.remove(&subject);
            return None;
        };
        if known.len() >= MAX_KNOWN_ROLLUPS {
            known.clear();
        }
        known.insert(subject, rollup.name.clone());
        drop(known);
        found.filter(|_| {
            !stays && agree(&self.view(domain, vmta), &self.rules.domains.view(&rollup.name, vmta))
        })
    }

    /// The queues whose settings a queue inherits and whose limits it shares, the nearest first.
    #[must_use]
    pub fn shared_queues(&self, queue: &QueueName) -> Vec<QueueName> {
        let domains = self.shared_domains(&queue.domain, &queue.vmta).into_iter();
        let domains = domains.filter(|it| !self.stays_out_of(it, &queue.domain, &queue.vmta));
        domains.map(|domain| QueueName { domain, vmta: queue.vmta.clone() }).collect()
    }

    /// The layers of a queue's settings.
    pub(crate) fn view(&self, domain: &str, vmta: &str) -> View<'_> {
        self.view_over(domain, &self.shared_domains(domain, vmta), vmta)
    }

    pub(super) fn shared_domains(&self, domain: &str, vmta: &str) -> Vec<String> {
        let target = self.inherited_target(domain, vmta);
        let rollup =
            self.rules.known_rollups.lock().get(target.as_deref().unwrap_or(domain)).cloned();
        let applies = |rollup: &String| {
            (self.has_own_settings(domain, vmta) || self.stays_out_of(rollup, domain, vmta))
                && self.may_roll_up(domain, vmta)
        };
        target.into_iter().chain(rollup.filter(applies)).collect()
    }

    pub(super) fn settings_over(
        &self,
        domain: &str,
        shared: &[String],
        vmta: &str,
    ) -> Arc<DomainSettings> {
        let build = || domain_settings(&self.view_over(domain, shared, vmta));
        self.rules.domains.settings(domain, shared, vmta, build)
    }

    fn view_over(&self, domain: &str, shared: &[String], vmta: &str) -> View<'_> {
        let own = self.rules.domains.view(domain, vmta);
        let Some((next, rest)) = shared.split_first() else { return own };
        let mut inherited = self.view_over(next, rest, vmta);
        if !inherited.flag("use-starttls") && own_directives(&own).any(|it| NEED_TLS.contains(&it))
        {
            inherited.mask("use-starttls");
        }
        own.over(inherited)
    }

    /// Whether a domain needs other settings than the first of its `shared` queues has.
    fn differs(&self, domain: &str, shared: &[String], vmta: &str) -> bool {
        shared.split_first().is_some_and(|(next, rest)| {
            !agree(&self.view_over(domain, shared, vmta), &self.view_over(next, rest, vmta))
        })
    }

    /// Whether a built-in rollup, of which the configuration says nothing, would change what a line
    /// means for a domain.
    fn stays_out_of(&self, rollup: &str, domain: &str, vmta: &str) -> bool {
        if !self.rollups.named(rollup).is_some_and(|it| it.is_built_in) {
            return false;
        }
        let view = self.rules.domains.view(rollup, vmta);
        let is_changed = |name: &str| {
            let is_default = view.value(name) == checker::default(Scope::Domain, name).first();
            view.written(name).is_some() && !is_default
        };
        // This includes a few domains that the pattern does not match.
        let is_filtered = |pattern: &String| {
            pattern.split(['*', '[', ']']).all(|part| domain.contains(part.trim_matches('.')))
        };
        view.specific().next().is_none()
            && (LIMITS.into_iter().any(is_changed)
                || self.rules.filtered_domains.iter().any(is_filtered))
    }

    fn has_own_settings(&self, domain: &str, vmta: &str) -> bool {
        own_directives(&self.rules.domains.view(domain, vmta)).next().is_some()
    }

    /// The `queue-to` of a domain with settings of its own. The queue of a domain that `queue-to`
    /// names is a shared queue itself, and inherits from no other target.
    fn inherited_target(&self, domain: &str, vmta: &str) -> Option<String> {
        let inherits =
            |_: &String| !self.is_queue_target(domain) && self.has_own_settings(domain, vmta);
        self.queue_to(domain, vmta).filter(inherits)
    }
}

/// Whether the view of a domain has the values of the `shared` view that it inherits from.
fn agree(own: &View<'_>, shared: &View<'_>) -> bool {
    own_directives(own).all(|name| has_same_value(own, shared, name))
}
