//! The validated request and the deadlines of one `doctor` call.

use std::sync::Arc;
use std::time::Duration;

use convoy_config::Config;
use convoy_dns::Resolve;
use convoy_message::address::check_domain;
use convoy_proto::admin as proto;
use tokio::time::Instant;
use tonic::Status;

use crate::diagnose::preflight::deadline::UntilDeadline;
use crate::ports::Ports;
use crate::rpc::reply::refused;
use crate::tls::mta_sts_tlsrpt;

/// The time for all connections of a call.
const PROBE_TIMEOUT: Duration = Duration::from_secs(17);
/// The time for all DNS lookups of a call. Some depend on the result of a connection.
const DNS_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum number of sender domains that are checked.
pub(super) const DOMAINS_MAX: usize = 100;
/// The recipient domains whose MX hosts are probed, unless the request names one.
const PROBED_DOMAINS: [&str; 2] = ["gmail.com", "outlook.com"];

/// What all checks of one call on one node share.
pub(super) struct Call<'a> {
    pub(super) ports: &'a Ports,
    pub(super) config: Arc<Config>,
    pub(super) dns: Arc<dyn Resolve>,
    /// The sender domains that the request names.
    pub(super) domains: Vec<String>,
    /// The recipient domains to probe, in order.
    pub(super) probed: Vec<String>,
    /// The virtual MTAs to check, in order of name.
    pub(super) vmtas: Vec<String>,
    pub(super) probe_deadline: Instant,
}

impl<'a> Call<'a> {
    pub(super) fn new(ports: &'a Ports, request: &proto::DoctorRequest) -> Result<Self, Status> {
        let proto::DoctorRequest { domains, probe, vmta } = request;
        if domains.len() > DOMAINS_MAX {
            return Err(refused(format_args!("give at most {DOMAINS_MAX} domains")));
        }
        let config = ports.runtime.config();
        let mut vmtas: Vec<String> = match config.pools.get(vmta) {
            Some(pool) => pool.members.clone(),
            None if vmta.is_empty() => config.vmtas.keys().cloned().collect(),
            None if config.vmtas.contains_key(vmta) => vec![vmta.clone()],
            None => {
                let hint = config.vmta_hint(vmta);
                return Err(refused(format!("there is no virtual MTA or pool `{vmta}`{hint}")));
            }
        };
        vmtas.sort_unstable();
        let probed = match probe.as_str() {
            "" => PROBED_DOMAINS.map(str::to_owned).into(),
            probe => vec![domain(probe)?],
        };
        let domains = domains.iter().map(|text| domain(text)).collect::<Result<_, _>>()?;
        let (dns, now) = (ports.runtime.fresh_resolver()?, Instant::now());
        let dns = Arc::new(UntilDeadline { dns, deadline: now + DNS_TIMEOUT });
        Ok(Self { ports, config, dns, domains, probed, vmtas, probe_deadline: now + PROBE_TIMEOUT })
    }
}

/// A domain name in lower case and A-labels.
pub(super) fn domain(text: &str) -> Result<String, Status> {
    let name = mta_sts_tlsrpt::domain(text.trim())?;
    match check_domain(&name) {
        Ok(()) if !name.starts_with('[') => Ok(name),
        Ok(()) | Err(_) => Err(refused(format_args!("`{text}` is not a valid domain"))),
    }
}
