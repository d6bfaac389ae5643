//! The groups of mail to which a hold can apply, from the smallest to the largest.
//!
//! A group combines a set of receivers with a set of senders, such as one job's mail to one domain,
//! or all mail to one provider. Each attempt is counted in several groups, so that the smallest one
//! that explains the failures can be held.

use convoy_proto::waves::{Fault, WaveScope};

use super::key::hash;

/// The narrowest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Receivers {
    Domain,
    Provider,
    Server,
    Host,
    Route,
    /// The domains that have one parent.
    Zone,
    All,
}

/// The narrowest comes first. Jobs and sender domains are those of one tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Senders {
    Job,
    Domain,
    Tenant,
    All,
}

impl Receivers {
    const EACH: [Self; 7] = [
        Self::Domain,
        Self::Provider,
        Self::Server,
        Self::Host,
        Self::Route,
        Self::Zone,
        Self::All,
    ];
}

impl Senders {
    const EACH: [Self; 4] = [Self::Job, Self::Domain, Self::Tenant, Self::All];
}

/// How wide a group is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Width(pub(super) Receivers, pub(super) Senders);

impl Width {
    pub(super) const ZONE: Self = Self(Receivers::Zone, Senders::All);

    /// The widths of the groups that can have `fault`, the narrowest first.
    pub(super) fn each(fault: Fault) -> impl Iterator<Item = Self> {
        let all = Receivers::EACH.into_iter().flat_map(|r| Senders::EACH.map(|s| Self(r, s)));
        all.filter(move |width| width.can_have(fault))
    }

    const fn can_have(self, fault: Fault) -> bool {
        let is_everywhere = matches!(self.0, Receivers::All);
        let is_sender = matches!(self.1, Senders::Domain);
        match fault {
            Fault::Domain => {
                matches!(self, Self(Receivers::Domain | Receivers::Zone, Senders::All))
            }
            _ if matches!(self.0, Receivers::Zone) => false,
            // Dead addresses everywhere are a bad list, unless they have just accepted mail.
            Fault::Receiver | Fault::Mailbox => !is_everywhere || is_sender,
            Fault::ByMail => !is_everywhere && matches!(self.1, Senders::Tenant | Senders::All),
            Fault::Sender => is_sender && (is_everywhere || matches!(self.0, Receivers::Provider)),
            Fault::Other | Fault::Connection => false,
        }
    }

    /// The scope of the group of this width that has `mail`. It keeps the route, so that a hold no
    /// longer applies to mail whose route has changed.
    pub(super) fn scope(self, mail: &WaveScope) -> WaveScope {
        let Self(receivers, senders) = self;
        let kept =
            |is_kept: bool, text: &str| if is_kept { text.to_owned() } else { String::new() };
        WaveScope {
            provider: kept(receivers <= Receivers::Provider, &mail.provider),
            domain: kept(receivers == Receivers::Domain, &mail.domain),
            server: kept(receivers == Receivers::Server, &mail.server),
            host: kept(receivers == Receivers::Host, &mail.host),
            zone: kept(receivers == Receivers::Zone, mail.parent()),
            route: kept(receivers <= Receivers::Route, &mail.route),
            job: kept(senders == Senders::Job, &mail.job),
            sender: kept(senders == Senders::Domain, &mail.sender),
            tenant: mail.tenant.clone().filter(|_| senders != Senders::All),
            ..WaveScope::default()
        }
    }
}

/// The hashes of the sets to which an attempt belongs; `None` where it has none, as without a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keys {
    receivers: [Option<u64>; Receivers::EACH.len()],
    senders: [Option<u64>; Senders::EACH.len()],
}

impl Keys {
    pub(super) fn of(mail: &WaveScope) -> Self {
        let WaveScope { provider, domain, tenant, server, host, route, sender, job, .. } = mail;
        let receiver = |set: Receivers| {
            let name: &str = match set {
                Receivers::Domain => domain,
                Receivers::Provider => provider,
                Receivers::Server | Receivers::Host if !route.is_empty() => return None,
                Receivers::Server => server,
                Receivers::Host => host,
                Receivers::Route => route,
                Receivers::Zone => mail.parent(),
                Receivers::All => return Some(0),
            };
            (!name.is_empty()).then(|| hash((set as u8, name, route)))
        };
        let of_tenant = |set: Senders| match set {
            Senders::Job => (!job.is_empty()).then(|| hash((0, tenant, job))),
            Senders::Domain => (!sender.is_empty()).then(|| hash((1, tenant, sender))),
            Senders::Tenant => Some(hash((2, tenant))),
            Senders::All => Some(0),
        };
        Self { receivers: Receivers::EACH.map(receiver), senders: Senders::EACH.map(of_tenant) }
    }

    pub(super) const fn receivers(&self, set: Receivers) -> Option<u64> {
        self.receivers[set as usize]
    }

    pub(super) const fn senders(&self, set: Senders) -> Option<u64> {
        self.senders[set as usize]
    }

    pub(super) fn group(&self, width: Width) -> Option<(u64, u64)> {
        self.receivers(width.0).zip(self.senders(width.1))
    }

    /// The group of all mail to the attempt's server, or to the narrowest known set beyond that.
    pub(super) fn of_server(&self) -> Option<Width> {
        let sets = [Receivers::Server, Receivers::Route, Receivers::Provider, Receivers::Domain];
        sets.into_iter().map(|set| Width(set, Senders::All)).find(|it| self.group(*it).is_some())
    }
}
