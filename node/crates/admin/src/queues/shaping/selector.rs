//! Parses the filter of a request about adaptive shaping, and selects the stored controllers that
//! match it.

use std::net::IpAddr;

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_proto::controllers::{ControllerFilter, ControllerScope, ListedController};
use convoy_proto::idn;
use convoy_proto::shaping::{Controller, ScopedController};
use convoy_state::meta::queue_pattern::QueuePattern;
use convoy_state::meta::shaping::Controllers;
use tonic::Status;

use crate::ports::Ports;
use crate::queues::filter::queues_or_all;
use crate::queues::selection::Selection;
use crate::rpc::reply::refused;

/// The longest pattern for a domain. It is compared with up to 10,000 domains.
const MAX_PATTERN_BYTES: usize = 255;

/// A stored controller of any scope.
pub(super) struct Row<'a> {
    pub(super) scope: ControllerScope,
    pub(super) state: &'a Controller,
    /// `None` for a source address.
    pub(super) scoped: Option<&'a ScopedController>,
}

impl Row<'_> {
    fn subject(&self) -> &str {
        self.scoped.map_or(&self.state.source, |row| &row.subject)
    }

    fn source(&self) -> Option<IpAddr> {
        self.state.source.parse().ok()
    }

    /// Whether `all` has a controller for the same provider and subject.
    pub(super) fn is_in(&self, all: &Controllers) -> bool {
        match self.scoped {
            Some(row) => all.scoped(&self.state.provider, row.scope(), &row.key()).is_some(),
            None => self.source().is_some_and(|it| all.get(&self.state.provider, it).is_some()),
        }
    }

    pub(super) fn listed(&self, all: &Controllers) -> ListedController {
        let of_connection = self.scoped.filter(|_| self.scope == ControllerScope::Connection);
        ListedController {
            scope: self.scope.into(),
            subject: self.subject().to_owned(),
            tenant: self.scoped.map(|row| row.tenant.clone()).unwrap_or_default(),
            controller: Some(self.state.clone()),
            messages_per_connection: of_connection.map(|row| row.messages_per_connection),
            suspects: self.source().and_then(|it| all.suspects(&self.state.provider, it)).cloned(),
        }
    }
}

enum Subject {
    Any,
    Address(IpAddr),
    /// A pattern in A-labels.
    Domain(String),
}

impl Subject {
    fn parse(scope: ControllerScope, text: &str) -> Result<Self, Status> {
        match scope {
            _ if text.is_empty() => Ok(Self::Any),
            ControllerScope::SourceAddress => {
                let invalid = |_| refused("the source is not an IP address");
                text.parse().map(Self::Address).map_err(invalid)
            }
            ControllerScope::SenderDomain | ControllerScope::RecipientDomain => {
                let is_foreign = |c: char| c == '@' || c.is_whitespace() || c.is_control();
                if text.len() > MAX_PATTERN_BYTES || text.contains(is_foreign) {
                    return Err(refused("name a domain, such as example.com, or a pattern with *"));
                }
                Ok(Self::Domain(idn::to_ascii(text.strip_suffix('.').unwrap_or(text))))
            }
            ControllerScope::Connection | ControllerScope::Unspecified => {
                Err(refused("a subject needs the scope of an address or a domain"))
            }
        }
    }

    fn matches(&self, row: &Row<'_>) -> bool {
        match self {
            Self::Any => true,
            Self::Address(wanted) => row.source() == Some(*wanted),
            Self::Domain(pattern) => idn::matches_domain(pattern, row.subject()),
        }
    }
}

/// A parsed `ControllerFilter`.
pub(super) struct Selector {
    queues: Selection,
    /// The virtual MTA, if the filter names exactly one.
    vmta: Option<String>,
    scope: ControllerScope,
    subject: Subject,
}

impl Selector {
    pub(super) async fn new(ports: &Ports, filter: ControllerFilter) -> Result<Self, Status> {
        let ControllerFilter { provider, scope, subject } = filter;
        // An unknown scope must not select all scopes.
        let scope = ControllerScope::try_from(scope).map_err(|_| refused("unknown scope"))?;
        let subject = Subject::parse(scope, &subject)?;
        let vmta = provider.split_once('/').map(|(_, vmta)| vmta.to_owned());
        let is_domain = !provider.is_empty() && vmta.is_none();
        let pattern = if is_domain { format!("{provider}/*") } else { provider };
        let queues = Selection::resolve(ports, queues_or_all(&pattern)?).await;
        Ok(Self { queues, vmta: vmta.filter(|vmta| !vmta.contains('*')), scope, subject })
    }

    /// For a change. A controller serves all virtual MTAs, so the filter must name none.
    pub(super) async fn for_change(
        ports: &Ports,
        filter: ControllerFilter,
    ) -> Result<Self, Status> {
        let domain = filter.provider.strip_suffix("/*").unwrap_or(&filter.provider);
        if domain.is_empty() || domain.contains('/') {
            return Err(refused(
                "name a domain, a rollup or '*', and choose addresses by --source",
            ));
        }
        Self::new(ports, filter).await
    }

    pub(super) fn select<'a>(&self, all: &'a Controllers, config: &Config) -> Vec<Row<'a>> {
        let addresses = all.all().map(|(_, state)| Row {
            scope: ControllerScope::SourceAddress,
            state,
            scoped: None,
        });
        let others = all.all_scoped().filter_map(|row| {
            let scope = ControllerScope::of_row(row.scope())?;
            Some(Row { scope, state: row.state(), scoped: Some(row) })
        });
        addresses.chain(others).filter(|row| self.matches(row, config)).collect()
    }

    fn matches(&self, row: &Row<'_>, config: &Config) -> bool {
        let queues = || QueuePattern::parse(&format!("{}/*", row.state.provider));
        (self.scope == ControllerScope::Unspecified || self.scope == row.scope)
            && self.subject.matches(row)
            && queues().is_ok_and(|queues| self.queues.touches(&queues))
            && self.vmta.as_deref().is_none_or(|vmta| applies_to(row, vmta, config))
    }
}

/// Whether a controller limits the queue of its provider and `vmta`.
fn applies_to(row: &Row<'_>, vmta: &str, config: &Config) -> bool {
    let queue = QueueName { domain: row.state.provider.clone(), vmta: vmta.to_owned() };
    let sources = config.vmtas.get(vmta).map(|vmta| &vmta.source_hosts[..]).unwrap_or_default();
    let is_used = |source: IpAddr| sources.iter().any(|it| it.address == source);
    is_shaped(config, &queue) && (sources.is_empty() || row.source().is_none_or(is_used))
}

pub(crate) fn is_shaped(config: &Config, queue: &QueueName) -> bool {
    config.queue(&queue.domain, &queue.vmta).adaptive_shaping.is_some()
}
