//! The rule for who sees recipients, and the masking of addresses for all other callers.
//!
//! The calls that list or search recipients need the role `operator`. The calls of `monitor` can
//! still return an address, in a single message or in the reply of a remote server. The table below
//! has the fields where that can happen.

use std::any::Any;
use std::collections::HashSet;
use std::sync::LazyLock;

use convoy_base::id::{Peer, Role};
use convoy_proto::admin::{self, domain_item, queue_item};
use convoy_proto::{
    backlog, controllers, delays, lookups, objects, shaping, warmup, waves, webhooks,
};
use futures_util::StreamExt as _;
use regex::{Captures, Regex};
use tokio::sync::mpsc;
use tonic::Request;

use super::reply::Stream;

/// The local part of an address with its `@`, which is percent-encoded within a URL.
static LOCAL_PART: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?:"(?:[^"\\]|\\.)*"|[^\s<>"(),;:\[\]]+)(@|%40)"#).expect("the pattern is valid")
});

/// A word that could be a local part. A domain matches with its `@`, and so equals no local part.
static WORD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"@?\w+(?:[.'+-]+\w+)*").expect("the pattern is valid"));

/// The local parts of the addresses in `text`, in lower case, with and without a `+` suffix.
fn local_parts(text: &str) -> HashSet<String> {
    let mut parts = HashSet::new();
    for found in LOCAL_PART.find_iter(text) {
        let local = found.as_str().trim_end_matches("%40");
        let Some(word) = WORD.find_iter(local).last() else { continue };
        let word = word.as_str().to_lowercase();
        parts.extend(word.split_once('+').map(|(mailbox, _)| mailbox.to_owned()));
        parts.insert(word);
    }
    parts
}

/// The extension of a request whose caller sees recipients whatever its role is: an API key with
/// a scope for the route.
#[derive(Clone, Copy)]
pub(crate) struct SeesRecipients;

/// Whether recipients are hidden from a user, an API key or a certificate with this role.
pub(crate) fn applies_to_role(role: Role) -> bool {
    role < Role::Operator
}

/// Whether recipients are hidden from the caller.
pub(crate) fn applies_to<T>(request: &Request<T>) -> bool {
    let Some(Peer::Operator { role, .. }) = request.extensions().get::<Peer>() else {
        return false;
    };
    applies_to_role(*role) && request.extensions().get::<SeesRecipients>().is_none()
}

/// A part of a reply that can have a recipient's address.
pub(crate) trait Redact {
    /// Replaces the local part of each address with `***`, also where a text repeats it alone.
    fn redact(&mut self);
}

impl Redact for String {
    fn redact(&mut self) {
        let parts = local_parts(self);
        let mask = |word: &Captures<'_>| {
            let is_local_part = parts.contains(&word[0].to_lowercase());
            if is_local_part { "***".to_owned() } else { word[0].to_owned() }
        };
        let masked = |text: &str| {
            WORD.replace_all(&LOCAL_PART.replace_all(text, "***$1"), mask).into_owned()
        };
        // A masked command could lose a quote or select other mail, so it is left out.
        let (whole, statement) = (masked(self), self.split(": mtactl ").next().unwrap_or_default());
        *self = if whole.ends_with(&self[statement.len()..]) { whole } else { masked(statement) };
    }
}

/// A next step names no recipient, and stays whole.
impl Redact for admin::HealthFinding {
    fn redact(&mut self) {
        self.statement.redact();
        self.evidence.redact();
        match self.next_step.clone().as_str() {
            "" => self.text.redact(),
            step => *self = std::mem::take(self).with_step(step),
        }
    }
}

impl<T: Redact> Redact for Vec<T> {
    fn redact(&mut self) {
        self.iter_mut().for_each(T::redact);
    }
}

impl<T: Redact> Redact for Option<T> {
    fn redact(&mut self) {
        self.iter_mut().for_each(T::redact);
    }
}

/// Implements [`Redact`] for messages, given their fields.
macro_rules! redacted {
    ($($message:ty: $($field:ident),+;)*) => {
        $(impl Redact for $message {
            fn redact(&mut self) {
                $(self.$field.redact();)+
            }
        })*

        fn redact_message(reply: &mut dyn Any) {
            $(if let Some(message) = reply.downcast_mut::<$message>() {
                message.redact();
            })*
        }
    };
}

// A sender is included because VERP puts the recipient into it.
redacted! {
    admin::AcctRow: rcpt, diag;
    admin::Advice: reply, summary, steps, urls;
    admin::AdviceStep: text;
    admin::ClusterStatusReply: all_findings;
    admin::DisabledSource: reason;
    admin::DisabledSourcesReply: sources, diversions;
    admin::DomainRow: last_error;
    admin::HistoryEvent: remote, reply;
    admin::HistoryReply: timelines;
    admin::MessageReply: orig, env_id, recipients, outcomes;
    admin::OverviewReply: headline, findings, external_findings, all_findings, providers, waves;
    admin::PausesReply: pauses;
    admin::ProviderOverview: trouble, last_error;
    admin::QueueEvent: text;
    admin::QueueRow: last_error, events, mode_reason, waiting_for, pauses, advice;
    admin::RecipientState: rcpt, last_reply, waiting_for;
    admin::Timeline: message_id, sender, rcpt, events;
    backlog::ListWavesReply: waves;
    backlog::ListedQueue: row, state;
    backlog::QueueState: waiting, last_error, waves, stuck;
    backlog::QueueStatesReply: queues;
    backlog::Stuck: reply;
    backlog::Waiting: text;
    controllers::ListControllersReply: controllers;
    controllers::ListedController: controller;
    delays::Delay: text;
    delays::DelaysReply: timelines;
    delays::TimelineDelays: delays;
    lookups::FoundMessage: message, history;
    objects::Diversion: evidence;
    objects::Pause: note;
    objects::PauseNote: reason;
    objects::Tenant: pause_note, suspension_note;
    objects::TenantPage: tenants;
    objects::TenantReply: tenant;
    shaping::Adjustment: evidence;
    shaping::Controller: reply, adjustments;
    shaping::ShowReply: controllers;
    warmup::Hold: reason;
    warmup::HoldsReply: holds;
    waves::Wave: text, reply, evidence;
    webhooks::Webhook: status;
    webhooks::WebhookAttempt: error;
    webhooks::WebhookPage: webhooks;
    webhooks::WebhookReply: webhook;
    webhooks::WebhookStatus: error, attempts;
}

/// Masks the addresses in the reply of any call.
pub(crate) fn redact_reply(reply: &mut dyn Any) {
    redact_message(reply);
    redact_stream(reply, |item: &mut admin::QueueItem| {
        if let Some(queue_item::Item::Row(row)) = &mut item.item {
            row.redact();
        }
    });
    redact_stream(reply, |item: &mut admin::DomainItem| {
        if let Some(domain_item::Item::Row(row)) = &mut item.item {
            row.redact();
        }
    });
}

fn redact_stream<T: Send + 'static>(reply: &mut dyn Any, redact: fn(&mut T)) {
    let Some(stream) = reply.downcast_mut::<Stream<T>>() else { return };
    let (items, redacted) = mpsc::channel(1);
    let mut original = std::mem::replace(stream, Stream::new(redacted));
    tokio::spawn(async move {
        while let Some(mut item) = original.next().await {
            item.iter_mut().for_each(redact);
            if items.send(item).await.is_err() {
                break;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_that_holds_a_warm_up_is_masked() {
        let reason = r#"192.0.2.1 got "452 <ann@x.example>: slow down""#.to_owned();
        let hold = warmup::Hold { reason, ..warmup::Hold::default() };
        let mut reply = warmup::HoldsReply { holds: vec![hold] };
        redact_reply(&mut reply);
        assert_eq!(reply.holds[0].reason, r#"192.0.2.1 got "452 <***@x.example>: slow down""#);
    }

    #[test]
    fn a_local_part_that_stands_alone_is_masked() {
        for (text, expected) in [
            ("<z.gone@x.example> left; z.gone unknown", "<***@x.example> left; *** unknown"),
            ("'ANN' (ann+a%40x.example): /home/ann.", "'***' (***%40x.example): /home/***."),
            ("ann@ann: cannot plan anna", "***@ann: cannot plan anna"),
            ("ann unknown", "ann unknown"),
        ] {
            let mut text = text.to_owned();
            text.redact();
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn a_command_is_whole_or_left_out() {
        for (text, expected) in [
            ("waits: mtactl resume job 'a@b ; c'", "waits"),
            ("waits: mtactl resume job 'mtactl@b ; c'", "waits"),
            ("<why@b> is full: mtactl why b", "<***@b> is full"),
            ("<ann@b> is full: mtactl why b", "<***@b> is full: mtactl why b"),
        ] {
            let mut text = text.to_owned();
            text.redact();
            assert_eq!(text, expected);
        }
        let kind = convoy_proto::finding::Kind::BreakerTripped;
        let mut finding = kind.of("", "550 ann@b").with_step("run `mtactl resume job 'a@b ; c'`");
        finding.redact();
        assert_eq!(finding.text, "550 ***@b; next: run `mtactl resume job 'a@b ; c'`");
    }

    #[test]
    fn every_form_of_a_local_part_is_masked() {
        for local in ["ann", "O'Neil+x", "\u{e5}sa", r#""a \" @b""#, "bounce-ann=x.example"] {
            for frame in ["{}@x.example", "452 <{}@x.example>: full", "see {}%40x.example, {}@y"] {
                let mut text = frame.replace("{}", local);
                text.redact();
                assert_eq!(text, frame.replace("{}", "***"));
            }
        }
    }
}
