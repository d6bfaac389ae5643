//! The circumstances under which a message is received. The other modules of `submission` add the
//! methods that compose it.

use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_config::settings::Config;
use convoy_dns::mx_cache::MxCache;
use convoy_message::schedule::Timing;

use crate::policy::sender_checks::CheckResults;
use crate::tenants::Tenants;
use crate::vmta::PoolRoundRobin;

/// The channel through which a message is submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubmitChannel {
    /// An SMTP connection.
    Smtp,
    /// The submission API.
    Api,
    /// A file in the pickup directory.
    Pickup,
}

/// The context in which one message is received.
pub(crate) struct Reception<'a> {
    pub(crate) config: &'a Config,
    pub(crate) tenants: &'a Tenants,
    /// The tenant of the client's user or API key. Without one, the source's `default-tenant`
    /// applies.
    pub(crate) tenant: Option<&'a str>,
    pub(crate) api_key: Option<&'a str>,
    pub(crate) round_robin: &'a PoolRoundRobin,
    /// The MX cache, used to group domains with common MX hosts into shared (rollup) queues.
    pub(crate) mx_cache: Option<&'a MxCache>,
    pub(crate) channel: SubmitChannel,
    pub(crate) client: IpAddr,
    /// The address that the client connected to.
    pub(crate) local: IpAddr,
    /// The results of the sender checks, or `None` if the source enables no checks.
    pub(crate) findings: Option<&'a CheckResults>,
    /// Whether the message is transactional, unless its header says otherwise.
    pub(crate) transactional: bool,
    /// The start time and the expiry of an API request.
    pub(crate) timing: Timing,
    pub(crate) id: MessageId,
    pub(crate) at: Timestamp,
}
