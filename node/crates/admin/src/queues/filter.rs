//! Recipient filter for `--queue --orig --rcpt --tenant --user --jobid --envid --older-than`.
//! Performs no I/O.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_message::address::{Address, unquoted};
use convoy_message::{Origin, Recipient};
use convoy_proto::admin as proto;
use convoy_proto::idn::matches_address;
use convoy_smtp::command::without_brackets;
use convoy_state::meta::own_pauses::OwnMail;
use convoy_state::meta::queue_pattern::{QueuePattern, matches};
use convoy_state::model::{OpenRecipient, Stored};
use tonic::Status;

use crate::rpc::reply::refused;

/// Conditions that a recipient must all meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    /// Pattern for the recipient's queue, or for its domain in a shared queue.
    pub queue: Option<QueuePattern>,
    /// Wildcard pattern for `MAIL FROM`; `<>` selects the null path.
    pub orig: Option<String>,
    /// Wildcard pattern for `RCPT TO`.
    pub rcpt: Option<String>,
    /// Wildcard pattern for the tenant. It never matches mail without a tenant.
    pub tenant: Option<String>,
    /// The exact name of the SMTP user who submitted the mail.
    pub user: Option<String>,
    /// The exact name of the API key with which the mail was submitted.
    pub api_key: Option<String>,
    /// Selects only mail without a tenant.
    pub without_tenant: bool,
    /// Wildcard pattern for the job id.
    pub job_id: Option<String>,
    /// One job or transmission, by its exact id.
    pub exact: Option<OwnMail>,
    /// Wildcard pattern for the envelope id.
    pub env_id: Option<String>,
    /// Minimum time in the queue.
    pub older_than: Option<Duration>,
    /// Selects only recipients whose last attempt has an unknown result.
    pub unknown: bool,
    /// Selects only mail that clients submitted.
    pub submitted: bool,
}

impl Filter {
    /// Parses the filter of a request. An empty field sets no condition.
    ///
    /// # Errors
    ///
    /// The queue is not a valid pattern, or an exact id is invalid.
    pub(crate) fn read(request: Option<&proto::Filter>) -> Result<Self, String> {
        let Some(request) = request else { return Ok(Self::default()) };
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let queue = given(&request.queue).map(|q| QueuePattern::parse_idn(&q)).transpose();
        Ok(Self {
            queue: queue.map_err(|error| error.to_string())?,
            exact: OwnMail::parse(&request.exact_job_id, &request.transmission_id)?,
            orig: given(&request.orig).map(bare),
            rcpt: given(&request.rcpt).map(bare),
            tenant: given(&request.tenant),
            user: given(&request.user),
            api_key: given(&request.api_key),
            without_tenant: request.without_tenant,
            job_id: given(&request.job_id),
            env_id: given(&request.env_id),
            older_than: (request.older_than_ms > 0)
                .then(|| Duration::from_millis(request.older_than_ms)),
            unknown: request.unknown,
            submitted: request.submitted,
        })
    }

    /// Whether the filter names a queue, job, tenant, user or key, as a command that changes mail must.
    pub(crate) const fn is_specific(&self) -> bool {
        self.queue.is_some()
            || self.job_id.is_some()
            || self.tenant.is_some()
            || self.user.is_some()
            || self.api_key.is_some()
            || self.without_tenant && self.exact.is_some()
    }

    /// The unfinished recipients of `stored` that match the filter.
    pub(crate) fn select<'a>(
        &'a self,
        stored: &'a Stored,
        now: Timestamp,
    ) -> impl Iterator<Item = (&'a OpenRecipient, &'a Recipient)> {
        let message_matches = self.matches_message(stored, now);
        stored
            .waiting
            .iter()
            .filter(move |waiting| message_matches && (!self.unknown || waiting.unknown.is_some()))
            .filter_map(|w| Some((w, stored.envelope.recipients.get(usize::from(w.recipient))?)))
            .filter(|(_, recipient)| self.matches_recipient(recipient))
            .filter(|(_, recipient)| self.tenant.is_none() || !recipient.is_archive)
    }

    fn matches_message(&self, stored: &Stored, now: Timestamp) -> bool {
        let envelope = &stored.envelope;
        let orig = envelope.sender.address().map(Address::unquoted).unwrap_or_default();
        self.orig.as_ref().is_none_or(|pattern| matches_address(pattern, &orig))
            && !(self.submitted && envelope.origin == Origin::Internal)
            && self.tenant.as_deref().is_none_or(|pattern| {
                envelope.tenant.as_deref().is_some_and(|tenant| matches(pattern, tenant))
            })
            && self.user.as_ref().is_none_or(|name| {
                matches!(&envelope.origin, Origin::Smtp { user: Some(user), .. } if user == name)
            })
            && self.api_key.as_ref().is_none_or(|name| {
                matches!(&envelope.origin, Origin::Api { key: Some(key), .. } if key == name)
            })
            && !(self.without_tenant && envelope.tenant.is_some())
            && matches_if_set(self.job_id.as_deref(), envelope.job.as_deref().unwrap_or_default())
            && matches_if_set(self.env_id.as_deref(), envelope.envid.as_deref().unwrap_or_default())
            && self.exact.as_ref().is_none_or(|mail| mail.selects(envelope))
            && self.older_than.is_none_or(|age| now.since(envelope.received_at) >= age)
    }

    fn matches_recipient(&self, recipient: &Recipient) -> bool {
        self.queue.as_ref().is_none_or(|pattern| pattern.selects(recipient))
            && self.rcpt.as_ref().is_none_or(|p| matches_address(p, &recipient.address.unquoted()))
    }
}

/// Parses the queue pattern of a `show` request, in which an empty text selects all queues.
pub(crate) fn queues_or_all(text: &str) -> Result<QueuePattern, Status> {
    match text {
        "" => Ok(QueuePattern::all()),
        text => QueuePattern::parse_idn(text).map_err(refused),
    }
}

fn matches_if_set(pattern: Option<&str>, text: &str) -> bool {
    pattern.is_none_or(|pattern| matches(pattern, text))
}

/// Strips an address's angle brackets and any unnecessary quotes.
fn bare(text: String) -> String {
    unquoted(without_brackets(&text)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored;

    const HOUR_MS: u64 = 3_600_000;

    fn check(request: proto::Filter, expected: &[u16]) {
        let filter = Filter::read(Some(&request)).unwrap();
        // Received an hour ago, to a@yahoo.com/{default}, b@gmail.com/{default}, c@yahoo.com/vm1.
        let stored = stored(1, 10 * HOUR_MS);
        let now = Timestamp(11 * HOUR_MS);
        let got: Vec<u16> = filter.select(&stored, now).map(|(w, _)| w.recipient).collect();
        assert_eq!(got, expected, "{request:?}");
    }

    fn filter(set: impl FnOnce(&mut proto::Filter)) -> proto::Filter {
        let mut filter = proto::Filter::default();
        set(&mut filter);
        filter
    }

    #[test]
    fn a_user_is_selected_by_its_exact_name() {
        let (mut stored, here) = (stored(1, 0), [127, 0, 0, 1].into());
        let (helo, user) = ("client".to_owned(), Some("app".to_owned()));
        stored.envelope.origin = Origin::Smtp { helo, client: here, local: here, user, tls: None };
        stored.envelope.tenant = Some("acme".to_owned());
        for (tenant, user, count) in
            [("", "app", 3), ("ac*", "app", 3), ("", "App", 0), ("", "*", 0), ("b", "app", 0)]
        {
            let request = filter(|f| (f.tenant, f.user) = (tenant.into(), user.into()));
            let filter = Filter::read(Some(&request)).unwrap();
            assert!(filter.is_specific());
            assert_eq!(filter.select(&stored, Timestamp(1)).count(), count, "{tenant} {user}");
        }
    }

    #[test]
    fn every_condition_that_is_given_must_hold() {
        check(filter(|_| ()), &[0, 1, 2]);
        check(filter(|f| f.queue = "yahoo.com".into()), &[0]);
        check(filter(|f| f.queue = "yahoo.com/*".into()), &[0, 2]);
        check(filter(|f| f.queue = "*/vm1".into()), &[2]);
        check(filter(|f| f.rcpt = "*@YAHOO.com".into()), &[0, 2]);
        check(filter(|f| f.rcpt = "<b@gmail.com>".into()), &[1]);
        check(filter(|f| f.rcpt = "\"b\"@*".into()), &[1]);
        check(filter(|f| f.orig = "sender@example.com".into()), &[0, 1, 2]);
        check(filter(|f| f.orig = "<sender@*>".into()), &[0, 1, 2]);
        check(filter(|f| f.orig = "<>".into()), &[]);
        check(filter(|f| f.orig = "other@*".into()), &[]);
        check(filter(|f| f.job_id = "job*".into()), &[0, 1, 2]);
        check(filter(|f| f.job_id = "job2".into()), &[]);
        check(filter(|f| f.tenant = "*".into()), &[]);
        check(filter(|f| f.env_id = "env1".into()), &[0, 1, 2]);
        check(filter(|f| f.older_than_ms = HOUR_MS), &[0, 1, 2]);
        check(filter(|f| f.older_than_ms = HOUR_MS + 1), &[]);
        check(
            filter(|f| {
                f.queue = "yahoo.com/*".into();
                f.rcpt = "c@*".into();
            }),
            &[2],
        );
    }
}
