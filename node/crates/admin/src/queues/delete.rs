//! The `delete` call, with or without DSNs. It runs on this node first, then on each other node in
//! sequence.
//!
//! A recipient in flight may yet get the message, so only its attempt can say what happened. It is
//! put on hold, which prevents a retry even after a crash, and is deleted if it is still queued
//! when the attempt has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator};
use convoy_message::headers::Headers;
use convoy_message::{Class, Envelope, Origin, Outcome, Reason, Recipient, Record, RecordType};
use convoy_proto::admin as proto;
use convoy_proto::admin::DeleteProgress;
use convoy_proto::text_codec::DELETED;
use convoy_state::api::{ReportError, Withdrawal};
use convoy_state::codec::entry_size::SPLIT_BYTES;
use convoy_state::model::{BounceResult, OpenRecipient, Operation, Stored, Target};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::filter::Filter;
use super::paginate::{MessageCursor, TARGETS_PER_OPERATION, operate};
use super::recipients::{CHANGE_DEADLINE, target};
use crate::cluster::members::Leaders;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Peer, Scope};
use crate::rpc::reply::{Items, Stream, not_recorded, refused, stream};

/// How long a deletion with DSNs waits, in total, for deliveries in flight to end.
const IN_FLIGHT_WAIT: Duration = Duration::from_secs(2);
/// How often a deletion checks whether they have ended.
const IN_FLIGHT_POLL: Duration = Duration::from_millis(100);

/// Whether the senders of deleted mail get DSNs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dsn {
    None,
    Send,
}

/// Deletes the matching recipients. A minimum age counts back from `started`, when the call
/// arrived, so that a slow deletion does not reach newer mail.
pub(crate) fn delete(
    ports: &Arc<Ports>,
    scope: Scope,
    request: proto::DeleteRequest,
    dsn: Dsn,
    started: Timestamp,
) -> Result<Stream<DeleteProgress>, Status> {
    let filter = Filter::read(request.filter.as_ref()).map_err(refused)?;
    if !filter.is_specific() {
        return Err(Status::invalid_argument(
            "delete needs --tenant, --queue or --job; use --queue=*/* to select everything",
        ));
    }
    let ports = Arc::clone(ports);
    Ok(stream(move |items| async move {
        if scope == Scope::Everywhere {
            super::names::check_queue(&ports, request.filter.as_ref()).await?;
        }
        let leaders = Leaders::now(&ports, scope).await;
        let mut deletion = Deletion {
            ports: &ports,
            filter: &filter,
            accounted: !request.no_accounting,
            dsn,
            started,
            wait_left: if dsn == Dsn::Send { IN_FLIGHT_WAIT } else { Duration::ZERO },
            progress: DeleteProgress::default(),
            failed: BTreeMap::new(),
        };
        let Some(mut progress) = deletion.run(&items).await else { return Ok(()) };
        let (others, mut missing) = fan_out::others(&ports, scope);
        for (node, peer) in others {
            let mut request = request.clone();
            if let Some(filter) = request.filter.as_mut().filter(|it| it.older_than_ms > 0) {
                let elapsed_ms = Timestamp::now().0.saturating_sub(started.0);
                filter.older_than_ms = filter.older_than_ms.saturating_add(elapsed_ms);
            }
            if let Err(status) = delete_there(peer, &request, dsn, &mut progress, &items).await {
                missing.push(fan_out::missing(node, &fan_out::reason(&status)));
            }
        }
        if let Some((_, status)) = deletion.failed.pop_first() {
            return Err(status);
        }
        if scope == Scope::Everywhere && progress.deleted + progress.in_flight == 0 {
            super::names::check_exist(&ports, &filter).await?;
        }
        let missing = leaders.relevant(&ports, missing).await;
        let _gone = items.send(Ok(DeleteProgress { finished: true, missing, ..progress })).await;
        Ok(())
    }))
}

/// Runs the deletion on another node, and forwards its progress.
async fn delete_there(
    mut peer: Peer,
    request: &proto::DeleteRequest,
    dsn: Dsn,
    progress: &mut DeleteProgress,
    items: &Items<DeleteProgress>,
) -> Result<(), Status> {
    let before = progress.clone();
    let late = |_| fan_out::timed_out(CHANGE_DEADLINE);
    let called = match dsn {
        Dsn::None => timeout(fan_out::DEADLINE, peer.delete(request.clone())).await,
        Dsn::Send => timeout(fan_out::DEADLINE, peer.delete_with_dsn(request.clone())).await,
    };
    let mut theirs = called.map_err(late)??.into_inner();
    loop {
        let page = timeout(CHANGE_DEADLINE, theirs.message()).await.map_err(late)??;
        let page = page.ok_or_else(|| Status::unavailable("its reply was cut short"))?;
        progress.examined = before.examined + page.examined;
        progress.deleted = before.deleted + page.deleted;
        progress.notified = before.notified + page.notified;
        progress.in_flight = before.in_flight + page.in_flight;
        progress.generated = before.generated + page.generated;
        if page.finished || items.is_closed() {
            return Ok(());
        }
        let _gone = items.send(Ok(progress.clone())).await;
    }
}

/// A deletion on this node.
struct Deletion<'a> {
    ports: &'a Arc<Ports>,
    filter: &'a Filter,
    accounted: bool,
    dsn: Dsn,
    started: Timestamp,
    /// What is left of [`IN_FLIGHT_WAIT`].
    wait_left: Duration,
    progress: DeleteProgress,
    /// The partitions that were given up. The mail of all others is still deleted.
    failed: BTreeMap<GroupId, Status>,
}

impl Deletion<'_> {
    /// Deletes page by page. Returns `None` if the client disconnected.
    async fn run(&mut self, items: &Items<DeleteProgress>) -> Option<DeleteProgress> {
        let mut walk = MessageCursor::matching(self.ports, self.filter).await;
        while let Some(page) = walk.next().await {
            self.page(&page).await;
            self.progress.examined = walk.examined;
            if items.send(Ok(self.progress.clone())).await.is_err() {
                let deleted = self.progress.deleted;
                tracing::info!("delete stopped after {deleted} recipients: mtactl disconnected");
                return None;
            }
        }
        tracing::info!("{} recipients deleted on this node", self.progress.deleted);
        Some(self.progress.clone())
    }

    async fn page(&mut self, page: &[Stored]) {
        let (ports, filter, now) = (self.ports, self.filter, self.started);
        let (mut targets, mut logged_bytes) = (Vec::new(), 0);
        for stored in page {
            let selected: Vec<_> = filter.select(stored, now).collect();
            // The filter may match the DSNs of this deletion, or of an earlier run of it.
            if self.dsn == Dsn::Send && stored.envelope.origin == Origin::Internal {
                let is_older = stored.envelope.received_at < now;
                self.progress.generated += if is_older { selected.len() as u64 } else { 0 };
                continue;
            }
            let has_rows = self.accounted && selected.iter().any(|&(_, one)| wants_row(ports, one));
            let headers = match has_rows {
                true => headers(ports, stored.locator).await,
                false => Vec::new(),
            };
            for (waiting, recipient) in selected {
                let is_logged = has_rows && wants_row(ports, recipient);
                let record = Some(Record {
                    headers: headers.clone(),
                    is_unlogged: !is_logged,
                    ..deletion(ports, &stored.envelope, waiting, now)
                });
                targets.push(Target { record, ..target(stored, waiting) });
                // Each accounting record holds its own copy of the logged headers, so the records
                // of a whole page might not fit into memory. Delete in smaller batches when the
                // headers add up.
                logged_bytes += headers.iter().map(|(_, value)| value.len()).sum::<usize>();
                if logged_bytes >= SPLIT_BYTES {
                    self.remove(std::mem::take(&mut targets)).await;
                    logged_bytes = 0;
                }
            }
        }
        self.remove(targets).await;
    }

    async fn remove(&mut self, targets: Vec<Target>) {
        let mut groups: BTreeMap<GroupId, Vec<Target>> = BTreeMap::new();
        for target in targets {
            groups.entry(target.locator.group).or_default().push(target);
        }
        groups.retain(|group, _| !self.failed.contains_key(group));
        for (group, targets) in groups {
            if let Err(status) = self.remove_from(group, targets).await {
                self.failed.insert(group, status);
            }
        }
    }

    async fn remove_from(&mut self, group: GroupId, targets: Vec<Target>) -> Result<(), Status> {
        let term = self.ports.queue.leader_term(group).ok_or_else(not_leader)?;
        let removal = Removal { ports: Arc::clone(self.ports), group, term, dsn: self.dsn };
        let mut left = self.count(removal.begin(targets).await?);
        while !left.is_empty() && !self.wait_left.is_zero() {
            self.wait_left = self.wait_left.saturating_sub(IN_FLIGHT_POLL);
            left = self.count(removal.retry(left).await?);
        }
        if !left.is_empty() {
            self.progress.in_flight += left.len() as u64;
            tokio::spawn(removal.finish(left));
        }
        Ok(())
    }

    /// Adds `done` to the progress, and returns its recipients in flight.
    fn count(&mut self, done: BounceResult) -> Vec<Target> {
        self.progress.deleted += done.recipients;
        self.progress.notified += done.notified;
        done.in_flight
    }
}

/// Removes recipients from one partition. Only its leader knows which are in flight, and a result
/// can be lost with the leadership, so the removal is confined to one term.
struct Removal {
    ports: Arc<Ports>,
    group: GroupId,
    term: u64,
    dsn: Dsn,
}

impl Removal {
    /// Removes the targets that are not in flight, and puts the others on hold.
    async fn begin(&self, targets: Vec<Target>) -> Result<BounceResult, Status> {
        let withdrawal = self.ports.delivery.withdraw(&targets);
        let done = self.remove(targets, &withdrawal).await?;
        let held = done.in_flight.iter().map(|one| Target { record: None, ..*one }).collect();
        let hold = |targets| Operation::Hold { targets, held: true };
        operate(self.ports.queue.as_ref(), held, hold).await?;
        Ok(done)
    }

    /// After a short wait, removes the targets whose attempts have ended without a final result.
    async fn retry(&self, mut targets: Vec<Target>) -> Result<BounceResult, Status> {
        sleep(IN_FLIGHT_POLL).await;
        let withdrawal = self.ports.delivery.withdraw(&targets);
        // The row of the deletion follows that of the attempt.
        let now = Timestamp::now();
        for record in targets.iter_mut().filter_map(|target| target.record.as_mut()) {
            record.logged_at = now;
        }
        self.remove(targets, &withdrawal).await
    }

    /// Retries until no target is in flight. The timeouts of the attempts bound that time.
    async fn finish(self, mut targets: Vec<Target>) {
        while !targets.is_empty() {
            let (count, group) = (targets.len(), self.group);
            let Ok(done) = self.retry(targets).await else {
                tracing::warn!(
                    "cannot finish deleting {count} recipient(s) of {group} that were in flight: \
                     any that are still queued stay on hold until the deletion is repeated"
                );
                return;
            };
            targets = done.in_flight;
        }
    }

    async fn remove(
        &self,
        targets: Vec<Target>,
        withdrawal: &Withdrawal,
    ) -> Result<BounceResult, Status> {
        if self.ports.queue.leader_term(self.group) != Some(self.term) {
            return Err(not_leader());
        }
        let (in_flight, free): (Vec<_>, Vec<_>) =
            targets.into_iter().partition(|target| withdrawal.is_in_flight(target));
        let done = match self.dsn {
            Dsn::None => self.delete(free).await,
            Dsn::Send => {
                let unsupported = || Status::unimplemented("this node cannot send DSNs");
                self.ports.delivery.bounce_targets(free, outcome()).ok_or_else(unsupported)?.await
            }
        };
        let mut done = done.map_err(not_recorded)?;
        done.in_flight.extend(in_flight);
        Ok(done)
    }

    async fn delete(&self, mut targets: Vec<Target>) -> Result<BounceResult, ReportError> {
        let mut done = BounceResult::default();
        while !targets.is_empty() {
            let rest = targets.split_off(targets.len().min(TARGETS_PER_OPERATION));
            let operation = Operation::Delete { targets };
            done.recipients += self.ports.queue.execute_in_term(self.term, operation).await?;
            targets = rest;
        }
        Ok(done)
    }
}

fn not_leader() -> Status {
    not_recorded(ReportError::LostLeadership)
}

/// The outcome of a deleted recipient, for its accounting record and its DSN.
fn outcome() -> Outcome {
    Outcome {
        class: Class::Bounced,
        status: convoy_message::Status(5, 0, 0),
        reply: String::new(),
        reason: DELETED.to_owned(),
        mta: String::new(),
    }
}

/// Whether any accounting file records the recipient's deletion.
fn wants_row(ports: &Ports, recipient: &Recipient) -> bool {
    let config = ports.runtime.config();
    let queue = &recipient.queue;
    config.wants_records(RecordType::Bounce)
        && !config
            .queue(&queue.domain, &queue.vmta)
            .disable_acct_records
            .contains(&RecordType::Bounce)
}

/// The message's header fields that accounting files log in bounce records.
async fn headers(ports: &Ports, message: Locator) -> Vec<(String, String)> {
    let config = ports.runtime.config();
    let names = config.accounting_headers(RecordType::Bounce);
    if names.is_empty() {
        return Vec::new();
    }
    let text = ports.queue.text(message).await.unwrap_or_default();
    Headers::parse(&text).values(names)
}

/// Builds the accounting record of a deletion.
fn deletion(ports: &Ports, envelope: &Envelope, waiting: &OpenRecipient, now: Timestamp) -> Record {
    let number = usize::from(waiting.recipient);
    let config = ports.runtime.config();
    let mut record = Record::of(RecordType::Bounce, now, envelope, number);
    // Use the sender as rewritten by the virtual MTA, as the message's other rows do.
    if envelope.origin != Origin::Internal
        && let Some(sender) = config.sender_by(&record.vmta, &record.orig)
    {
        if let Some(old) = envelope.sender.address().filter(|_| record.from_domain.is_empty()) {
            record.from_domain = old.domain_key();
        }
        record.orig = sender;
    }
    let outcome = outcome();
    record.set_outcome(&outcome);
    record.reason = Some(Reason::Deleted);
    record.first_attempt_at = waiting.first_attempt_at;
    // Bounce category patterns are matched against the bare status code, followed by the
    // diagnostic.
    let text = format!("{};{}", outcome.status, record.dsn_diag);
    record.bounce_cat = config.bounce_category(&text).to_owned();
    record
}
