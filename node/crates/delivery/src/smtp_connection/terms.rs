//! The terms on which a connection was opened. A queue may take over another queue's connection
//! only if it would have opened one on the same terms.
//!
//! That means to the same host, from the same source, and with the same credentials and TLS policy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_config::settings::SourceHost;
use convoy_config::{Config, DomainSettings};
use convoy_dns::mx_route::Candidate;
use convoy_message::RequireTls;
use convoy_tls::policy::{Dane, PolicyInput};

use crate::route::origin::Origin;
use crate::tls::policy_lookup::HostTlsPolicy;

/// The part of the terms by which connections are looked up.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Hop {
    pub(super) address: SocketAddr,
    /// The server's name, which is also the name for SNI and for certificate verification.
    host: String,
    vmta: String,
    source: Option<IpAddr>,
    /// The node through which the connection is tunnelled.
    node: Option<NodeId>,
    policy: PolicyInput,
}

/// Everything that determines how a queue connects to a host.
pub(crate) struct Terms {
    pub(super) hop: Hop,
    /// The source address with its EHLO name and proxy.
    source: Option<SourceHost>,
    config: Arc<Config>,
    settings: Arc<DomainSettings>,
}

impl Terms {
    /// The terms of a connection from `origin` to `candidate`, or `None` if it cannot be shared.
    pub(crate) fn of(
        (config, settings): (&Arc<Config>, &Arc<DomainSettings>),
        vmta: &str,
        origin: Origin<'_>,
        candidate: &Candidate,
        tls: &HostTlsPolicy,
    ) -> Option<Self> {
        let policy = tls.situation;
        // With DANE, the names that a certificate may have depend on the recipient domain (RFC 7672
        // 3.2.2).
        let is_general = policy.dane != Dane::Usable && policy.require == RequireTls::Unasked;
        is_general.then(|| Self {
            hop: Hop {
                address: candidate.address,
                host: candidate.host.clone(),
                vmta: vmta.to_owned(),
                source: origin.address(),
                node: origin.node,
                policy,
            },
            source: origin.source.cloned(),
            config: Arc::clone(config),
            settings: Arc::clone(settings),
        })
    }

    pub(super) fn uses_starttls(&self) -> bool {
        self.settings.use_starttls
    }

    pub(super) fn agree_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config)
            && self.hop == other.hop
            && self.source == other.source
            && (Arc::ptr_eq(&self.settings, &other.settings)
                || connect_alike(&self.settings, &other.settings))
    }
}

/// Compares the settings that a connection keeps once it is open, and the limits on its use.
fn connect_alike(a: &DomainSettings, b: &DomainSettings) -> bool {
    macro_rules! same {
        ($($field:ident),+ $(,)?) => { $(a.$field == b.$field)&&+ };
    }
    same!(use_starttls, require_starttls, implicit_tls, tls, reuse_ssl_session)
        && same!(auth, oauth, use_unencrypted_plain_auth)
        && same!(max_msg_per_connection, max_errors_per_connection, connection_idle_timeout)
        && same!(ignore_8bitmime, ignore_chunking, ignore_pipelining, ignore_dsn)
        && same!(data_send_timeout, smtp_data_termination_timeout)
        && same!(smtp_multiple_line_response_timeout, pix_bug_workaround)
        && same!(smtp_pattern_list, adaptive_shaping, log_commands)
}
