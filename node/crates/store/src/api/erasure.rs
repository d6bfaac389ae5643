//! Drives an erasure through the groups that this node leads.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, Locator};
use convoy_proto::erasure::{EraseRows, Findings, Place, StepResult};
use convoy_proto::{accounting, storage as proto};
use convoy_state::api::{Erase, ErasureStep, Inspect, Propose, ReportError, Withdraw};
use convoy_state::codec;
use convoy_state::command::Draft;
use convoy_state::erasure::queue::{self, Queued};
use convoy_state::erasure::{self, Obstacle, Owned, Person};
use convoy_state::machine::{CommandResult, Table};
use convoy_state::model::{Operation, Target};
use convoy_state::partition::keys;
use futures_util::future::BoxFuture;
use prost::Message as _;

use crate::proposer::{AckWhen, ProposalFailure};
use crate::queue::Queue;

/// How long a step waits for the outboxes to pass on their rows, and how often it looks.
const OUTBOX_WAIT: Duration = Duration::from_secs(15);
const OUTBOX_POLL: Duration = Duration::from_millis(50);
/// The most recipients that one command deletes.
const MAX_TARGETS: usize = 1000;

/// Why a group is not finished. No text has the address.
#[derive(Debug, thiserror::Error)]
enum Unfinished {
    #[error("the leader has changed")]
    LeaderChanged,
    #[error("too many commands are waiting to be committed")]
    Busy,
    #[error("a change was not committed: {0}")]
    NotCommitted(#[from] ReportError),
    #[error("the group has refused a change")]
    Refused,
    /// [`Queue::read`] has logged the error.
    #[error("the store cannot be read, or the node is stopping: see its log")]
    Unreadable,
    #[error("the id of message {0} cannot be decoded")]
    MessageId(Locator),
    #[error("the search of message {0} was aborted")]
    Aborted(Locator),
    #[error("its accounting rows were not collected in time (mtactl acct status)")]
    Outbox,
    #[error(transparent)]
    Row(#[from] Obstacle),
}

impl From<ProposalFailure> for Unfinished {
    fn from(failure: ProposalFailure) -> Self {
        match failure {
            ProposalFailure::Busy => Self::Busy,
            ProposalFailure::NotLeader | ProposalFailure::Unknown => Self::LeaderChanged,
            ProposalFailure::Stopping => ReportError::Stopping.into(),
            ProposalFailure::TooLarge => ReportError::TooLarge.into(),
        }
    }
}

type Result<T> = std::result::Result<T, Unfinished>;

impl Erase for Queue {
    fn erase(
        &self,
        person: Arc<Person>,
        step: ErasureStep,
        withdraw: Withdraw,
    ) -> BoxFuture<'_, StepResult> {
        Box::pin(async move {
            let ErasureStep { partitions, find_recipients, dry_run } = step;
            let mut result = StepResult::default();
            if partitions && !dry_run {
                // New mail must not be stored against a text that has the address.
                let (texts, person) = (Arc::clone(&self.texts), Arc::clone(&person));
                let forget = move || {
                    // The texts are those of all tenants, so a tenant removes only exact matches.
                    let is_wide = person.is_everywhere();
                    texts.forget_if(|it| {
                        if is_wide { person.is_anywhere_in(it) } else { person.is_in(it) }
                    })
                };
                result.memory_left = tokio::task::spawn_blocking(forget).await.is_err();
            }
            let (findings, bases) = (Findings::default(), HashMap::new());
            let recipients = find_recipients.then(Owned::default);
            let mut run = Run {
                queue: self,
                person,
                withdraw,
                dry_run,
                findings,
                bases,
                recipients,
                obstacle: None,
            };
            let mut groups: Vec<GroupId> = self.members.keys().copied().collect();
            groups.retain(|group| group.is_partition() == partitions);
            let mut searched = Vec::new();
            for group in groups {
                match self.index.term(group) {
                    Some(term) => searched.push((group, Box::pin(run.group(group, term)).await)),
                    None => result.left.push(group.0),
                }
            }
            let deadline = monotonic() + OUTBOX_WAIT;
            for (group, outcome) in searched {
                let outcome = match outcome {
                    Ok(index) if partitions && !dry_run => {
                        Box::pin(run.settle(group, index, deadline)).await
                    }
                    other => other.map(drop),
                };
                if let Err(cause) = outcome {
                    tracing::warn!("cannot finish an erasure in {group}: {cause}");
                    result.left.push(group.0);
                    result.causes.insert(group.0, cause.to_string());
                }
            }
            let owned = run.recipients.unwrap_or_default();
            result.recipients.extend(owned.recipients);
            result.verp_senders.extend(owned.verp_senders);
            StepResult { findings: Some(run.findings), ..result }
        })
    }
}

/// A step in progress.
struct Run<'a> {
    queue: &'a Queue,
    person: Arc<Person>,
    withdraw: Withdraw,
    dry_run: bool,
    findings: Findings,
    /// Whether the bases that have been read have the address, by id.
    bases: HashMap<Bytes, bool>,
    /// Set in a step that only finds recipients.
    recipients: Option<Owned>,
    /// Why a row of the current group may keep the address. Its other rows are erased regardless.
    obstacle: Option<Obstacle>,
}

impl Run<'_> {
    /// Erases the person from a group, and returns the index of its last command.
    async fn group(&mut self, group: GroupId, term: u64) -> Result<u64> {
        self.obstacle = None;
        if group.is_partition() {
            self.partition(group).await?;
        } else {
            // Once this command is applied, so are the rows that the outboxes have passed on.
            self.commit(group, EraseRows::default()).await?;
            self.records(group).await?;
        }
        // Earlier entries can have the address even if no row has it.
        let index = self.commit(group, EraseRows::default()).await?;
        if self.queue.index.term(group) != Some(term) {
            return Err(Unfinished::LeaderChanged);
        }
        self.obstacle.map_or(Ok(index), |obstacle| Err(obstacle.into()))
    }

    /// Returns the index of the applied command.
    async fn commit(&self, group: GroupId, command: EraseRows) -> Result<u64> {
        if self.dry_run {
            return Ok(0);
        }
        if group == GroupId::ACCOUNTING {
            let entry = accounting::Entry { erase: Some(command), ..Default::default() };
            return Ok(Propose::propose(self.queue, group, entry.encode_to_vec().into()).await?);
        }
        self.propose(group, Draft::erase(command)).await
    }

    async fn propose(&self, group: GroupId, draft: Draft) -> Result<u64> {
        let receipt = Box::pin(self.queue.propose(group, draft, AckWhen::Applied)).await?;
        if receipt.answer == Some(CommandResult::Refused) {
            return Err(Unfinished::Refused);
        }
        Ok(receipt.at.index)
    }

    async fn find_recipients(&mut self, group: GroupId, place: Place) -> Result<()> {
        let mut next = Some(Vec::<u8>::new());
        while let Some(from) = next {
            let person = Arc::clone(&self.person);
            let read = self.queue.read(group, move |state| {
                erasure::recipients(state.view(), &person, place, &from).map(Some)
            });
            let (found, after) = read.await.ok_or(Unfinished::Unreadable)?;
            self.recipients.get_or_insert_default().add(found);
            next = after;
        }
        Ok(())
    }

    async fn records(&mut self, group: GroupId) -> Result<()> {
        if self.recipients.is_some() && group == GroupId::ACCOUNTING {
            self.find_recipients(group, Place::History).await?;
            self.find_recipients(group, Place::Events).await?;
        } else if self.recipients.is_some() {
            self.find_recipients(group, Place::Suppressions).await?;
        } else if group == GroupId::ACCOUNTING {
            self.findings.history_events += self.place(group, Place::History).await?;
            self.findings.evidence += self.place(group, Place::Delays).await?;
            self.findings.stream_events += self.place(group, Place::Events).await?;
        } else {
            for command in erasure::announcements(&self.person) {
                self.commit(group, command).await?;
            }
            self.findings.suppressions += self.place(group, Place::Suppressions).await?;
            self.findings.actions += self.place(group, Place::Actions).await?;
            self.findings.evidence += self.place(group, Place::Evidence).await?;
            self.findings.kept_settings += self.place(group, Place::Settings).await?;
        }
        Ok(())
    }

    /// Returns the number of items that had the address.
    async fn place(&mut self, group: GroupId, place: Place) -> Result<u64> {
        let (mut next, mut count) = (Some(Vec::<u8>::new()), 0);
        while let Some(from) = next {
            let person = Arc::clone(&self.person);
            let read = self.queue.read(group, move |state| {
                erasure::find(state.view(), &person, place, &from).map(Some)
            });
            let page = read.await.ok_or(Unfinished::Unreadable)?;
            self.obstacle = self.obstacle.or(page.obstacle);
            if place != Place::Settings {
                for command in page.commands {
                    self.commit(group, command).await?;
                }
            }
            (next, count) = (page.next, count + page.count);
        }
        Ok(count)
    }

    async fn partition(&mut self, group: GroupId) -> Result<()> {
        if !self.dry_run {
            // Mail is accepted before it is applied. This empty command waits for all such mail.
            let nothing = Operation::Delete { targets: Vec::new() };
            self.propose(group, Draft::operation(&nothing)).await?;
        }
        let mut next = Some(Vec::<u8>::new());
        while let Some(from) = next {
            let person = Arc::clone(&self.person);
            let read = self.queue.read(group, move |state| {
                queue::page(state.view(), &person, group, &from).map(Some)
            });
            let page = read.await.ok_or(Unfinished::Unreadable)?;
            if !self.dry_run {
                Box::pin(self.delete(&page.messages)).await?;
            }
            for message in page.messages {
                Box::pin(self.message(message)).await?;
            }
            next = page.next;
        }
        Ok(())
    }

    /// Deletes the person's open recipients.
    async fn delete(&mut self, messages: &[Queued]) -> Result<()> {
        let mut all: Vec<Target> = Vec::new();
        for message in messages.iter().filter(|it| !it.own.is_empty()) {
            let at = message.at;
            let envelope = codec::read_envelope(&message.envelope).ok();
            let record = |number| {
                queue::deletion(&self.person, envelope.as_ref()?, number, Timestamp::now())
            };
            let target = |it: &u16| Target { locator: at, recipient: *it, record: record(*it) };
            all.extend(message.own.iter().map(target));
        }
        while !all.is_empty() {
            let targets = all.split_off(all.len().saturating_sub(MAX_TARGETS));
            // The withdrawal lasts until the deletion is applied.
            let withdrawal = (self.withdraw)(&targets);
            self.findings.in_flight +=
                targets.iter().filter(|it| withdrawal.is_in_flight(it)).count() as u64;
            Inspect::execute(self.queue, Operation::Delete { targets }).await?;
        }
        Ok(())
    }

    async fn message(&mut self, message: Queued) -> Result<()> {
        let at = message.at;
        self.findings.queued_recipients += message.own.len() as u64;
        if !message.has_others {
            return Ok(());
        }
        if message.has_erasable {
            let keys = vec![keys::message(at).into()];
            let command = erasure::command(&self.person, Place::Envelopes, keys, &message.envelope);
            self.commit(at.group, command).await?;
            self.findings.envelopes += 1;
        }
        let is_clean = Box::pin(self.clean_body(&message)).await?;
        if message.needs_address || !is_clean {
            let id = codec::read_message_id(&message.id).map_err(|_| Unfinished::MessageId(at))?;
            let kept = Findings {
                kept_messages: 1,
                kept_ids: vec![id.to_string()],
                ..Findings::default()
            };
            erasure::add(&mut self.findings, kept);
        }
        Ok(())
    }

    /// Parts a message from a base that has the address. Returns false if the message keeps the
    /// address, or may keep it because its body cannot be read.
    async fn clean_body(&mut self, message: &Queued) -> Result<bool> {
        let at = message.at;
        let Some(body) = Inspect::text(self.queue, at).await else {
            let is_finished = self.queue.read(at.group, move |state| {
                Ok(Some(state.row(Table::Message, &keys::message(at))?.is_none()))
            });
            return is_finished.await.ok_or(Unfinished::Unreadable);
        };
        let (person, text, queued) = (Arc::clone(&self.person), body.clone(), message.clone());
        let search = tokio::task::spawn_blocking(move || queued.names(&person, &text));
        if search.await.map_err(|_| Unfinished::Aborted(at))? {
            return Ok(false);
        }
        let Some(shared) = &message.shared else { return Ok(true) };
        if !self.base_has_address(at.group, shared).await? {
            return Ok(true);
        }
        if !self.dry_run {
            if self.queue.room.is_exhausted() {
                return Ok(false);
            }
            Box::pin(self.unshare(at, &message.id, &body)).await?;
        }
        self.findings.shared_bodies += 1;
        Ok(true)
    }

    /// A base that cannot be read counts as having the address. So does one with a longer address,
    /// because it may come from the person's own message.
    async fn base_has_address(&mut self, group: GroupId, base: &proto::SharedBody) -> Result<bool> {
        if let Some(known) = self.bases.get(&base.base_id) {
            return Ok(*known);
        }
        let (person, chunks) = (Arc::clone(&self.person), base.base.clone());
        let read = self.queue.read(group, move |state| {
            Ok(Some(state.pieces(&chunks)?.ok().is_none_or(|text| person.is_anywhere_in(&text))))
        });
        let has_address = read.await.ok_or(Unfinished::Unreadable)?;
        self.bases.insert(base.base_id.clone(), has_address);
        Ok(has_address)
    }

    async fn unshare(&self, at: Locator, id: &Bytes, body: &Bytes) -> Result<()> {
        let id = codec::read_message_id(id).map_err(|_| Unfinished::MessageId(at))?;
        let chunks = Box::pin(self.queue.store_chunks(at.group, id, body, None)).await?;
        self.propose(at.group, Draft::unshare(at, chunks)).await.map(drop)
    }

    /// Waits until the outbox has passed on its rows up to `index`, and then has their traces
    /// removed. The rows are not changed, because they carry suppression entries.
    async fn settle(&self, group: GroupId, index: u64, deadline: Instant) -> Result<()> {
        loop {
            let is_empty = self.queue.read(group, move |state| {
                let from = state.row(Table::State, keys::ACKNOWLEDGED)?.unwrap_or_default();
                let rows = state.rows(Table::Outbox, &from, &(index + 1).to_be_bytes(), 1)?;
                Ok(Some(rows.is_empty()))
            });
            if is_empty.await.ok_or(Unfinished::Unreadable)? {
                return self.commit(group, EraseRows::default()).await.map(drop);
            }
            if monotonic() >= deadline {
                return Err(Unfinished::Outbox);
            }
            convoy_state::api::Outbox::hurry(self.queue);
            tokio::time::sleep(OUTBOX_POLL).await;
        }
    }
}
