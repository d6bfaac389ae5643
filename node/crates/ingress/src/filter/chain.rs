//! Runs the filters of a submission in order, and turns their verdicts and failures into one result.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use convoy_base::fair_share::Party;
use convoy_base::id::MessageId;
use convoy_config::model::content_filter::{ContentFilter, FilterServer, OnFailure};
use convoy_config::settings::{Config, SourceSettings};
use convoy_message::Origin;
use convoy_message::headers::Headers;
use convoy_proto::objects::Tenant;
use convoy_smtp::reply::Reply;
use convoy_state::api::Inbox;
use convoy_state::meta::directory::{Directory, Entry};
use convoy_state::model::Submission;
use tokio::sync::OnceCell;
use tracing::{info, warn};

use super::failure::{Failure, printable};
use super::header::{self, HeaderEdit};
use super::milter::client::{Peer, SmtpDetails};
use super::servers::FilterServers;
use super::verdict::{Changes, FilterDecision, Message};
use crate::policy::sender_checks::{ClientName, SenderChecks};
use crate::tenants::refusal::RefusalKind;
use crate::tenants::{Tenants, rules};
use crate::vmta::{self, Selection, VmtaChoice};

/// After this many timeouts in a row, a filter is not asked about the other messages of a merge,
/// each of which would wait as long.
const MAX_TIMEOUTS: u32 = 3;

/// What the filters have decided about a message that is to be stored.
#[derive(Debug, Default)]
pub(crate) struct Amendments {
    headers: Vec<HeaderEdit>,
    pub(crate) vmta: Option<VmtaChoice>,
    pub(crate) hold_reason: Option<String>,
}

impl Amendments {
    /// Applies the header changes to a header section, which may end in the blank line.
    pub(crate) fn edit(&self, section: Vec<u8>) -> Vec<u8> {
        if self.headers.is_empty() {
            return section;
        }
        [&*header::edited(&section, &self.headers), b"\r\n"].concat()
    }
}

/// A message that no filter has refused.
#[derive(Debug)]
pub(crate) enum Scanned {
    Passed(Amendments),
    /// An earlier attempt has stored the message. It is neither scanned nor stored again.
    AlreadyStored,
}

impl Scanned {
    /// The approximate memory that the result occupies.
    pub(crate) fn size_bytes(&self) -> u64 {
        let Self::Passed(Amendments { headers, hold_reason, .. }) = self else { return 0 };
        let edits: usize = headers.iter().map(HeaderEdit::size_bytes).sum();
        (edits + hold_reason.as_ref().map_or(0, String::len)) as u64
    }
}

struct Link {
    filter: Arc<ContentFilter>,
    /// The number of timeouts in a row.
    timeouts: AtomicU32,
}

/// The parts of the node that a scan uses.
#[derive(Clone, Copy)]
pub(crate) struct ScanDeps<'a> {
    pub(crate) inbox: &'a dyn Inbox,
    pub(crate) checks: &'a SenderChecks,
    pub(crate) filters: &'a FilterServers,
    pub(crate) directory: &'a Directory,
}

/// The filters of one submission: those of its source, then those of its tenant.
pub(crate) struct Chain {
    links: Vec<Link>,
    source: String,
    tenant: Option<Arc<Entry<Tenant>>>,
    directory: Directory,
    session: Option<Arc<SmtpDetails>>,
    /// Looked up once for all messages, and only for milters.
    client_name: OnceCell<ClientName>,
}

impl Chain {
    /// Returns `None` if the submission has no filters. `tenant` is that of the client's credential.
    ///
    /// # Errors
    ///
    /// Returns a temporary rejection if the tenant or one of its filters does not exist.
    pub(crate) fn of(
        config: &Config,
        tenants: &Tenants,
        tenant: Option<&str>,
        settings: &SourceSettings,
    ) -> Result<Option<Self>, Reply> {
        let tenant = tenants.find(tenant, settings)?;
        let of_tenant = tenant.iter().flat_map(|tenant| &tenant.value.content_filters);
        let mut links: Vec<Link> = Vec::new();
        for name in settings.content_filters.iter().chain(of_tenant) {
            // Validation of the configuration ensures that a source's filters exist.
            let Some(filter) = config.content_filters.get(name) else {
                let tenant = tenant.as_ref().map_or("", |tenant| &tenant.value.name);
                let text =
                    format!("the content filter {name} of tenant {tenant} is not configured");
                return Err(tenants.refuse(RefusalKind::NoFilter, text));
            };
            if !links.iter().any(|link| link.filter.name == *name) {
                links.push(Link { filter: Arc::clone(filter), timeouts: AtomicU32::new(0) });
            }
        }
        Ok((!links.is_empty()).then(|| Self {
            directory: tenants.directory().clone(),
            links,
            source: settings.name.clone(),
            tenant,
            session: None,
            client_name: OnceCell::new(),
        }))
    }

    /// Adds the details of the SMTP session, if the submission has come by SMTP.
    pub(crate) fn with_session(self, session: Option<Arc<SmtpDetails>>) -> Self {
        Self { session, ..self }
    }

    /// The number of messages that every filter can scan at a time.
    pub(crate) fn max_connections(&self) -> usize {
        self.links.iter().map(|link| link.filter.max_connections as usize).min().unwrap_or(1)
    }

    /// The memory for scanning a message: its draft, and a copy in base64 for a hook.
    pub(crate) fn memory_for(&self, size_bytes: u64) -> u64 {
        let is_hook = |link: &Link| matches!(link.filter.server, FilterServer::Hook(_));
        size_bytes + if self.links.iter().any(is_hook) { size_bytes / 3 * 4 } else { 0 }
    }

    /// Has each filter scan a draft, with the changes of the filters before it.
    ///
    /// # Errors
    ///
    /// Returns the reply for a message that is rejected or deferred.
    pub(crate) async fn scan(
        &self,
        shared: ScanDeps<'_>,
        config: &Config,
        party: &Party,
        Submission { envelope, body: text, .. }: &Submission,
    ) -> Result<Scanned, Reply> {
        if shared.inbox.is_repetition(envelope.id).await {
            return Ok(Scanned::AlreadyStored);
        }
        let body = &text[Headers::parse(text).body_offset()..];
        let first_vmta = envelope.recipients.first().map(|first| &first.queue.vmta);
        let selected = envelope.vmta_pool.as_ref().or(first_vmta).map_or("", String::as_str);
        let peer = self.peer(shared, party, &envelope.origin).await;
        let mut amendments = Amendments::default();
        for link in &self.links {
            let header = &header::edited(text, &amendments.headers);
            let vmta = match &amendments.vmta {
                Some(VmtaChoice::One(name) | VmtaChoice::Pool(name)) => name,
                None => selected,
            };
            let (source, host_name) = (&self.source, &config.server.host_name);
            let message = Message { envelope, header, body, source, vmta, host_name };
            let answer = link.ask(shared, party, message, peer).await;
            let answer = answer.and_then(|verdict| Ok((self.route(config, &verdict)?, verdict)));
            shared.filters.count(&link.filter, answer.as_ref().map(|(_, verdict)| verdict));
            match answer {
                Ok((vmta, verdict)) => {
                    amendments.vmta = vmta.or(amendments.vmta);
                    link.follow(verdict, &self.describe(envelope.id), &mut amendments)?;
                }
                Err(failure) => {
                    link.fail(&failure, &self.describe(envelope.id), &mut amendments)?
                }
            }
        }
        Ok(Scanned::Passed(amendments))
    }

    async fn peer(&self, shared: ScanDeps<'_>, party: &Party, origin: &Origin) -> Peer<'_> {
        let is_milter = |link: &Link| matches!(link.filter.server, FilterServer::Milter(_));
        if !self.links.iter().any(is_milter) {
            return Peer::default();
        }
        let client = match origin {
            Origin::Smtp { client, .. } | Origin::Api { client, .. } => *client,
            Origin::Pickup { .. } | Origin::Internal => Ipv4Addr::LOCALHOST.into(),
        };
        let look_up = || Box::pin(shared.checks.client_name(client, party));
        let name = self.client_name.get_or_init(look_up).await;
        Peer { name: Some(name), session: self.session.as_deref() }
    }

    /// Looks up the virtual MTA or pool that a verdict names, among those of the tenant.
    fn route(
        &self,
        config: &Config,
        verdict: &FilterDecision,
    ) -> Result<Option<VmtaChoice>, Failure> {
        let (FilterDecision::Accept(changes) | FilterDecision::Hold(changes, _)) = verdict else {
            return Ok(None);
        };
        let Some(name) = &changes.vmta else { return Ok(None) };
        let unknown = || Failure::Invalid(format!("unknown virtual MTA \"{}\"", printable(name)));
        let choice = vmta::find(config, name).ok_or_else(unknown)?;
        let Some(tenant) = &self.tenant else { return Ok(Some(choice)) };
        let allowed = rules::route(
            config,
            &self.directory,
            &tenant.value,
            Selection { choice, is_default: false },
        );
        allowed.map(Some).map_err(|refusal| Failure::Invalid(refusal.text))
    }

    /// Names a message in the log. A refused message is found nowhere else, so this says whose it is.
    fn describe(&self, id: MessageId) -> String {
        match &self.tenant {
            Some(tenant) => format!("message {id} of tenant {}", tenant.value.name),
            None => format!("message {id} from source {}", self.source),
        }
    }
}

impl Link {
    async fn ask(
        &self,
        shared: ScanDeps<'_>,
        party: &Party,
        message: Message<'_>,
        peer: Peer<'_>,
    ) -> Result<FilterDecision, Failure> {
        if self.timeouts.load(Ordering::Relaxed) >= MAX_TIMEOUTS {
            return Err(Failure::TimedOut);
        }
        let has_tenants = shared.directory.count::<Tenant>() > 0;
        let answer = shared.filters.ask(&self.filter, party, has_tenants, message, peer).await;
        if answer == Err(Failure::TimedOut) {
            self.timeouts.fetch_add(1, Ordering::Relaxed);
        } else {
            self.timeouts.store(0, Ordering::Relaxed);
        }
        answer
    }

    /// Logs a verdict on `message`, and carries it out.
    fn follow(
        &self,
        verdict: FilterDecision,
        message: &str,
        amendments: &mut Amendments,
    ) -> Result<(), Reply> {
        let name = &self.filter.name;
        let changes = match verdict {
            FilterDecision::Accept(changes) => {
                info!("content filter {name}: accept {message}{}", summary(&changes));
                changes
            }
            FilterDecision::Hold(changes, why) => {
                let why = suffix(&why);
                info!("content filter {name}: hold {message}{}{why}", summary(&changes));
                amendments.hold_reason.get_or_insert(format!("held by content filter {name}{why}"));
                changes
            }
            FilterDecision::Defer(why) => {
                let why = suffix(&why);
                info!("content filter {name}: defer {message}{why}");
                return Err(Reply::new(451, 7, 1, format!("deferred by content filter{why}")));
            }
            FilterDecision::Reject(why) => {
                let why = suffix(&why);
                info!("content filter {name}: reject {message}{why}");
                return Err(Reply::new(550, 7, 1, format!("rejected by content filter{why}")));
            }
        };
        amendments.headers.extend(changes.headers);
        Ok(())
    }

    /// Logs a failure to scan `message`, and applies `on-failure`.
    fn fail(
        &self,
        failure: &Failure,
        message: &str,
        amendments: &mut Amendments,
    ) -> Result<(), Reply> {
        let ContentFilter { name, server, on_failure, .. } = &*self.filter;
        // A sender can overload a filter or provoke an invalid answer, and must not escape it so.
        let action = match (failure, *on_failure) {
            (Failure::Busy, _) | (Failure::Invalid(_), OnFailure::Accept) => OnFailure::Defer,
            (_, action) => action,
        };
        let log = |result| {
            warn!("content filter {name} at {server} failed, {message} {result}: {failure}")
        };
        match action {
            OnFailure::Accept => log("passes unscanned"),
            OnFailure::Hold => {
                log("is held");
                let reason = format!("held because content filter {name} failed: {failure}");
                amendments.hold_reason.get_or_insert(reason);
            }
            OnFailure::Defer => {
                log("is deferred");
                return Err(Reply::new(451, 3, 0, "content filter unavailable, try again later"));
            }
        }
        Ok(())
    }
}

fn suffix(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(": {reason}") }
}

fn summary(Changes { headers, vmta }: &Changes) -> String {
    let headers = (!headers.is_empty()).then(|| format!(", {} header change(s)", headers.len()));
    let vmta = vmta.as_ref().map(|name| format!(", virtual MTA {name}"));
    headers.into_iter().chain(vmta).collect()
}
