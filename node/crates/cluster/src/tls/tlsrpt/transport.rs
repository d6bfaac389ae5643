//! Transports for TLS reports: a message submitted to the queue, or an HTTPS POST.

use std::path::PathBuf;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{DEFAULT_VMTA, MessageId, QueueName};
use convoy_config::Config;
use convoy_config::settings::TlsReporting;
use convoy_http::client::{HttpsClient, HttpsError, HttpsRequest};
use convoy_message::address::{Address, ReversePath, domain_key};
use convoy_message::{Envelope, Notify, Recipient, RequireTls, received};
use convoy_state::model::Submission;
use convoy_tlsrpt::mail::{Letter, compose};
use convoy_tlsrpt::{Report, carry};

use super::builder::seconds_of;

/// Maximum number of bytes read from a web server's response.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The reason why a web server did not accept a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PostError {
    /// The server definitely does not have the report.
    NotReceived(String),
    /// The report was sent, but the outcome is unknown.
    Unknown(String),
}

/// A report that is ready to be sent.
pub(super) struct PendingReport<'a> {
    pub(super) config: &'a Config,
    pub(super) reporting: &'a TlsReporting,
    pub(super) report: &'a Report,
    pub(super) day: u32,
    pub(super) domain: &'a str,
    pub(super) id: MessageId,
    pub(super) now: Timestamp,
}

impl PendingReport<'_> {
    /// Builds a message that carries the report to these addresses. Returns `None` if none of them
    /// is usable.
    pub(super) fn mail(&self, to: &[String]) -> Option<Submission> {
        let read = |text: &String| Address::parse(text).ok().filter(Address::is_ascii);
        let recipients: Vec<Recipient> =
            to.iter().filter_map(read).map(|address| self.recipient(address)).collect();
        let names: Vec<String> = recipients.iter().map(|r| r.address.to_string()).collect();
        if names.is_empty() {
            return None;
        }
        let (start, end) = seconds_of(self.day);
        let body = Bytes::from(compose(&Letter {
            report: self.report,
            domain: self.domain,
            submitter: &domain_key(self.report.contact.rsplit('@').next().unwrap_or_default()),
            from: &self.reporting.author,
            to: &names.join(",\r\n\t"),
            date: &received::date(self.now),
            start,
            end,
        }));
        Some(Submission::new(self.envelope(recipients, &body), body))
    }

    fn recipient(&self, address: Address) -> Recipient {
        let domain = self.config.queue_domain(&address.domain_key(), DEFAULT_VMTA);
        let queue = QueueName { domain, vmta: DEFAULT_VMTA.to_owned() };
        Recipient {
            address,
            notify: Notify::Never,
            orcpt: None,
            queue,
            priority: None,
            is_archive: false,
        }
    }

    fn envelope(&self, recipients: Vec<Recipient>, body: &Bytes) -> Envelope {
        let sender = self.reporting.sender.as_deref().and_then(|text| Address::parse(text).ok());
        let sender = sender.map_or(ReversePath::Null, ReversePath::Address);
        Envelope {
            size_bytes: body.len() as u64,
            suppress_dsn: true,
            // A report about broken TLS must be deliverable without TLS.
            require_tls: RequireTls::NotRequired,
            ..Envelope::new(self.id, self.now, sender, recipients)
        }
    }

    /// Posts the report to a web server.
    ///
    /// # Errors
    ///
    /// Returns the reason why the report was not accepted.
    pub(super) async fn post(
        &self,
        web: &HttpsClient,
        (host, port, path): (&str, u16, &str),
        ca_file: Option<PathBuf>,
    ) -> Result<(), PostError> {
        let body = Some(("application/tlsrpt+gzip", Bytes::from(carry::pack(self.report))));
        let ask = HttpsRequest { host, port, path, body, most: MAX_RESPONSE_BYTES };
        let answered = web.ask(ask, ca_file).await.map_err(|error| match error {
            HttpsError::Unanswered(_) | HttpsError::Timeout | HttpsError::TooLarge(_) => {
                PostError::Unknown(error.to_string())
            }
            HttpsError::Name(..)
            | HttpsError::Failed(_)
            | HttpsError::Certificate(_)
            | HttpsError::Authorities(_) => PostError::NotReceived(error.to_string()),
        })?;
        match answered.status {
            200..=299 => Ok(()),
            status => Err(PostError::NotReceived(format!("the web server answered {status}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_submitter_is_the_domain_of_the_contact() {
        let config = Config::from_text("host-name mx.sender.test\ntls-report yes").unwrap();
        let reporting = config.server.tls_report.as_ref().unwrap();
        for (contact, submitter) in [
            (reporting.contact.as_str(), "mx.sender.test"),
            ("tls@Other.Test", "other.test"),
            ("\"a@b\"@other.test", "other.test"),
            ("tls@bücher.test", "xn--bcher-kva.test"),
        ] {
            let report = &Report { contact: contact.to_owned(), ..Report::default() };
            let (config, domain, id, now) = (&config, "x.test", MessageId(1), Timestamp(0));
            let pending = PendingReport { config, reporting, report, day: 1, domain, id, now };
            let mail = pending.mail(&["a@x.test".to_owned()]).unwrap();
            let text = String::from_utf8_lossy(&mail.body);
            assert!(text.contains(&format!("TLS-Report-Submitter: {submitter}\r\n")), "{text}");
            assert!(text.contains(&format!("filename=\"{submitter}!x.test!")), "{text}");
        }
    }
}
