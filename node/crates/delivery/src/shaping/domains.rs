//! The domains by which throttled mail is told apart, and the subjects of narrow controllers.

use std::mem::take;

use convoy_proto::shaping::{Flow, Scope, ScopedController};
use convoy_state::meta::shaping::Controllers;

/// A sender domain or a recipient domain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Subject {
    pub(super) scope: Scope,
    pub(super) domain: String,
    /// Each tenant's use of a sender domain is a subject of its own. Otherwise this is empty.
    pub(super) tenant: String,
}

impl Subject {
    /// The subject for a domain in one of `FIELDS` of a tenant's mail.
    pub(super) fn new(field: usize, domain: String, tenant: &str) -> Self {
        let scope = FIELDS[field];
        let tenant = if scope == Scope::SenderDomain { tenant } else { "" };
        Self { scope, domain, tenant: tenant.to_owned() }
    }

    /// The stored controller of this subject at `provider`.
    pub(super) fn row<'a>(
        &self,
        provider: &str,
        stored: &'a Controllers,
    ) -> Option<&'a ScopedController> {
        stored.scoped(provider, self.scope, &ScopedController::key_of(&self.domain, &self.tenant))
    }
}

/// The scopes of the author's, the envelope sender's and the recipient's domain. Where several of
/// them explain the evidence equally well, the first is chosen: it usually has the least mail.
const FIELDS: [Scope; 3] = [Scope::SenderDomain, Scope::SenderDomain, Scope::RecipientDomain];

/// The domains of some mail, in the order of `FIELDS`. A missing one is empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Domains(pub(super) [Subject; 3]);

impl Domains {
    /// Moves the domains out of a flow.
    pub(super) fn split_off(mut flow: Flow) -> (Self, Flow) {
        let mut names = [&mut flow.author, &mut flow.envelope, &mut flow.recipient].map(take);
        let tenant = take(&mut flow.tenant);
        let subject = |at: usize| Subject::new(at, take(&mut names[at]), &tenant);
        (Self(std::array::from_fn(subject)), flow)
    }

    /// The tenant of this mail; may be empty.
    pub(super) fn tenant(&self) -> &str {
        &self.0[0].tenant
    }

    /// The subjects whose controllers would apply to this mail, each once.
    pub(super) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        let [author, envelope, recipient] = &self.0;
        let all = [Some(author), (envelope != author).then_some(envelope), Some(recipient)];
        all.into_iter().flatten().filter(|subject| !subject.domain.is_empty())
    }

    /// Whether a controller of one of `subjects` would apply to this mail.
    pub(super) fn has_any(&self, subjects: &[Subject]) -> bool {
        self.0.iter().any(|own| subjects.contains(own))
    }
}

/// The recipients of a flow that were throttled for any reason.
pub(super) const fn throttled(flow: &Flow) -> u64 {
    flow.unexplained + flow.of_author + flow.of_envelope + flow.of_sender + flow.of_recipient
}

/// The evidence for undoing a cut that the mail of `culprits` has caused.
pub(super) fn acquittal(culprits: &[Subject]) -> String {
    let names: Vec<_> = culprits.iter().map(|subject| subject.domain.as_str()).collect();
    format!("only the mail of {} was throttled", names.join(", "))
}
