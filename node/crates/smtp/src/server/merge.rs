//! Mail merge handlers: the effect of the merge commands in each state, and reception of the parts.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Instant;

use super::action::Action;
use super::data_reader::{Body, DataError, DataReader};
use super::limits;
use super::state::{Content, MailState, Merge, NextVariables, Part, Server, State, Transfer};
use super::transfer::data_error_reply;
use crate::command::{MailFrom, RcptTo};
use crate::incoming::{Greeting, HEADROOM_BYTES};
use crate::merge::{Batch, MergeCommand, MergeRecipient, Variables};
use crate::reply::Reply;

impl Server {
    /// Executes a merge command. `more_follows` is true if the client has already sent further
    /// input.
    pub(super) fn execute_merge(
        &mut self,
        now: Instant,
        mail_state: MailState,
        command: MergeCommand,
        more_follows: bool,
    ) {
        match command {
            MergeCommand::Acknowledge(on) => {
                self.session.suppression.set(!on);
                self.send_idle(Reply::new(250, 0, 0, "ok"));
                self.await_command(now, mail_state);
            }
            MergeCommand::Begin(mut mail) => {
                if let Some(greeting) = self.begin_transaction(now, mail_state, &mut mail) {
                    let claim = self.claim(&greeting, &mail);
                    let verp = mail.verp || self.settings().verp_default;
                    let mail_state = MailState::Merging(Box::new(Merge::new(greeting, mail, verp)));
                    self.open_transaction(now, claim, Reply::new(250, 1, 0, "XMRG ok"), mail_state);
                }
            }
            MergeCommand::Define(variables) => self.define(now, mail_state, variables),
            // As with DATA, the client must wait for the reply.
            MergeCommand::Part { .. } if more_follows => self.close_for_bad_pipelining(),
            MergeCommand::Part { number, last } => self.part(now, mail_state, number, last),
        }
    }

    fn define(&mut self, now: Instant, mail_state: MailState, variables: Variables) {
        let MailState::Merging(mut merge) = mail_state else {
            return self.out_of_order(now, mail_state, "send XMRG first");
        };
        match merge.define(variables) {
            Ok(()) => self.send(&Reply::new(250, 0, 0, "XDFN ok")),
            Err(reply) => self.send_error(reply),
        }
        self.await_command(now, MailState::Merging(merge));
    }

    pub(super) fn merge_rcpt(&mut self, now: Instant, mut merge: Box<Merge>, mut rcpt: RcptTo) {
        // Remove the pending variables even if this recipient is rejected, so that they are not
        // applied to the next recipient.
        let next = std::mem::take(&mut merge.next);
        self.adapt_recipient(&merge.mail, &mut rcpt.address);
        let address = rcpt.address.clone();
        let added = match self.rcpt_refusal(&merge.mail, &rcpt) {
            Some(reply) => Err(reply),
            None => merge.add(next, |mail, verp, variables| {
                self.merge_recipient(mail, verp, rcpt, variables)
            }),
        };
        match added {
            Ok(()) => self.send(&Reply::new(250, 1, 5, format!("<{address}> ok"))),
            Err(reply) => self.refuse_recipient(reply),
        }
        self.await_command(now, MailState::Merging(merge));
    }

    fn merge_recipient(
        &self,
        mail: &MailFrom,
        verp: bool,
        rcpt: RcptTo,
        variables: Variables,
    ) -> Result<MergeRecipient, Reply> {
        let mut personal = MergeRecipient::new(mail, verp, rcpt, variables)
            .map_err(|error| Reply::new(553, 1, 7, format!("bad return path: {error}")))?;
        self.adapt_path(mail.smtputf8, &mut personal.sender);
        if !mail.smtputf8 && !personal.sender.is_ascii() && !self.infers_smtputf8() {
            return Err(super::commands::needs_smtputf8());
        }
        Ok(personal)
    }

    fn part(&mut self, now: Instant, mail_state: MailState, number: u16, last: bool) {
        let MailState::Merging(merge) = mail_state else {
            return self.out_of_order(now, mail_state, "send XMRG first");
        };
        if let Some(reply) = self.session.suppression.take_refusal() {
            self.send_error(reply);
            return self.await_command(now, MailState::Idle(merge.greeting));
        }
        let Some(content) = &merge.content else {
            self.send(&data_error_reply(DataError::OutOfMemory));
            return self.await_command(now, MailState::Idle(merge.greeting));
        };
        if content.recipients.is_empty() {
            self.send_error(Reply::new(554, 5, 1, "no valid recipients"));
            return self.await_command(now, MailState::Merging(merge));
        }
        if content.parts.contains_key(&number) {
            return self.out_of_order(now, MailState::Merging(merge), "this part came before");
        }
        let before: usize = content.parts.values().map(Bytes::len).sum();
        let body = Body::new(self.max_message_bytes().saturating_sub(before as u64), None);
        self.send(&Reply::plain(354, "send part"));
        let (reader, transfer) =
            (DataReader::new(body, self.bare_line_ends()), Transfer::start(now));
        self.state = State::Part(Box::new(Part { merge, number, last, reader, transfer }));
    }

    pub(super) fn receive_part(
        &mut self,
        now: Instant,
        mut part: Box<Part>,
        input: &[u8],
    ) -> usize {
        let (octets, ended) = part.reader.read(input);
        if ended {
            self.end_part(now, *part);
        } else {
            part.transfer.add(now, octets);
            self.state = State::Part(part);
        }
        octets
    }

    fn end_part(&mut self, now: Instant, part: Part) {
        let Part { mut merge, number, last, reader, transfer: _ } = part;
        if let Err(fault) = merge.add_part(number, reader.body) {
            self.send(&data_error_reply(fault));
            return self.await_command(now, MailState::Idle(merge.greeting));
        }
        if last {
            return self.complete_merge(now, *merge);
        }
        self.send(&Reply::new(250, 6, 0, "part ok"));
        self.await_command(now, MailState::Merging(merge));
    }

    /// Submits a completely received merge, or rejects it if a part is missing.
    fn complete_merge(&mut self, now: Instant, merge: Merge) {
        let Merge { greeting, mail, content, verp: _, next: _ } = merge;
        let Content { mut recipients, parts, held_bytes: _ } = content.unwrap_or_default();
        // An address gets a second message only with other values.
        let mut named = std::collections::HashSet::new();
        let is_first: Vec<bool> = recipients
            .iter()
            .map(|it| {
                named.insert((it.rcpt.address.mailbox(), it.sender.to_string(), &it.variables))
            })
            .collect();
        let mut is_first = is_first.into_iter();
        recipients.retain(|_| is_first.next() == Some(true));
        let batch = Batch {
            greeting: greeting.clone(),
            settings: Arc::clone(self.settings()),
            tls: self.session.tls.clone(),
            user: self.session.user().map(str::to_owned),
            mail,
            recipients,
            parts,
            has_names: true,
        };
        if let Some(number) = batch.missing_part() {
            self.send_error(Reply::new(554, 5, 1, format!("part {number} is missing")));
            return self.await_command(now, MailState::Idle(greeting));
        }
        if let Some(to) = batch.mismatched_recipient().map(|one| &one.rcpt.address) {
            let text = format!(
                "a variable of <{to}> is not UTF-8, as the template is: save the file as UTF-8"
            );
            self.send_error(Reply::new(554, 6, 0, text));
            return self.await_command(now, MailState::Idle(greeting));
        }
        self.state = State::AwaitSubmit(greeting);
        self.next = Some(Action::SubmitMerge(Box::new(batch)));
    }
}

impl Default for NextVariables {
    fn default() -> Self {
        Self::Defined(Variables::default())
    }
}

impl Merge {
    fn new(greeting: Greeting, mail: MailFrom, verp: bool) -> Self {
        Self {
            greeting,
            mail,
            verp,
            next: NextVariables::default(),
            content: Some(Content::default()),
        }
    }

    fn define(&mut self, variables: Variables) -> Result<(), Reply> {
        if self.has_parts() {
            return Err(parts_begun_reply());
        }
        let defined = match &mut self.next {
            NextVariables::Defined(known) => known.extend(variables),
            NextVariables::Refused => return Err(variables_refused_reply()),
        };
        if defined {
            return Ok(());
        }
        self.next = NextVariables::Refused;
        Err(Reply::new(552, 3, 4, "too many variables, the limit is 64 KB"))
    }

    fn add(
        &mut self,
        next: NextVariables,
        build: impl FnOnce(&MailFrom, bool, Variables) -> Result<MergeRecipient, Reply>,
    ) -> Result<(), Reply> {
        if self.has_parts() {
            return Err(parts_begun_reply());
        }
        let NextVariables::Defined(variables) = next else { return Err(variables_refused_reply()) };
        let Some(content) = &mut self.content else {
            return Err(data_error_reply(DataError::OutOfMemory));
        };
        if content.recipients.len() >= limits::MAX_RECIPIENTS
            || content.held_bytes >= limits::MAX_MERGE_BYTES
        {
            return Err(Reply::new(452, 5, 3, "too many recipients"));
        }
        let personal = build(&self.mail, self.verp, variables)?;
        content.held_bytes += personal.held_bytes();
        content.recipients.push(personal);
        Ok(())
    }

    fn add_part(&mut self, number: u16, body: Body) -> Result<(), DataError> {
        let Some(content) = &mut self.content else { return Err(DataError::OutOfMemory) };
        match body {
            Body::Kept { buffer, .. } => {
                let mut bytes = buffer.into_whole();
                content.held_bytes += bytes.len();
                content.parts.insert(number, bytes.split_off(HEADROOM_BYTES).freeze());
                Ok(())
            }
            Body::Dropped(fault) => Err(fault),
        }
    }

    fn has_parts(&self) -> bool {
        self.content.as_ref().is_some_and(|content| !content.parts.is_empty())
    }

    /// Handles a line that could not be parsed. Ensures that variables meant for one recipient are
    /// not applied to the next, and that a recipient is rejected if one of its `XDFN` lines could
    /// not be parsed.
    pub(super) fn on_parse_error(&mut self, line: &[u8]) {
        let verb = line.get(..4).unwrap_or_default();
        if verb.eq_ignore_ascii_case(b"RCPT") {
            self.next = NextVariables::default();
        } else if verb.eq_ignore_ascii_case(b"XDFN") {
            self.next = NextVariables::Refused;
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.content.as_ref().map_or(0, |content| content.held_bytes)
    }

    /// Discards everything received so far, to free memory.
    pub(super) fn shed(&mut self) {
        self.content = None;
    }
}

impl Part {
    pub(super) fn held_bytes(&self) -> usize {
        self.merge.held_bytes() + self.reader.body.held_bytes()
    }

    pub(super) fn shed(&mut self) {
        self.merge.shed();
        self.reader.body.drop_for(DataError::OutOfMemory);
    }
}

fn parts_begun_reply() -> Reply {
    Reply::new(503, 5, 1, "parts have begun already")
}

fn variables_refused_reply() -> Reply {
    Reply::new(503, 5, 1, "variables of this recipient were refused")
}
