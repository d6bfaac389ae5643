//! The rules of the providers, and the findings that result from checking them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use convoy_base::id::QueueName;
use convoy_mailauth::auth_results::Verdict;
use convoy_proto::admin::{PreflightFinding, PreflightStatus};

/// The fix for a finding that is unknown because of the DNS.
pub(crate) const RETRY_DNS: &str = "check the name servers of that name, and try again";
/// The fix for a message without a single author domain.
pub(super) const ONE_AUTHOR: &str = "write one From field with one address";
/// Maximum length in bytes of one string of a TXT record (RFC 1035 3.3.14).
const TXT_STRING_MAX: usize = 255;

/// A mailbox provider with rules for bulk senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Provider {
    Gmail,
    Yahoo,
    Outlook,
}

impl Provider {
    pub(super) const ALL: [Self; 3] = [Self::Gmail, Self::Yahoo, Self::Outlook];

    const fn name(self) -> &'static str {
        match self {
            Self::Gmail => "Gmail",
            Self::Yahoo => "Yahoo",
            Self::Outlook => "Outlook",
        }
    }

    /// The recipient that stands for the provider's users.
    pub(super) const fn recipient(self) -> &'static str {
        match self {
            Self::Gmail => "recipient@gmail.com",
            Self::Yahoo => "recipient@yahoo.com",
            Self::Outlook => "recipient@outlook.com",
        }
    }
}

/// The subject of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    /// Whether the message would leave at all.
    Delivery,
    Spf,
    /// Whether an SPF record allows every address.
    OpenSpf,
    Dkim,
    Dmarc,
    Alignment,
    ReverseDns,
    Tls,
    Unsubscribe,
    Header,
    SenderDomain,
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::Delivery => "delivery",
            Self::Spf | Self::OpenSpf => "spf",
            Self::Dkim => "dkim",
            Self::Dmarc => "dmarc",
            Self::Alignment => "alignment",
            Self::ReverseDns => "reverse-dns",
            Self::Tls => "tls",
            Self::Unsubscribe => "unsubscribe",
            Self::Header => "header",
            Self::SenderDomain => "sender",
        }
    }

    const fn required_by(self) -> &'static [Provider] {
        match self {
            Self::Delivery => &[],
            Self::Spf | Self::Dkim | Self::Dmarc | Self::Alignment => &Provider::ALL,
            Self::ReverseDns | Self::Unsubscribe => &[Provider::Gmail, Provider::Yahoo],
            Self::OpenSpf | Self::Tls | Self::Header | Self::SenderDomain => &[Provider::Gmail],
        }
    }

    pub(super) fn finding(
        self,
        status: PreflightStatus,
        detail: impl Into<String>,
        fix: impl Into<String>,
    ) -> Finding {
        let (detail, fix) = (detail.into(), fix.into());
        Finding { check: self, status, detail, fix, address: None, missing_spf: None }
    }

    pub(super) fn pass(self, detail: impl Into<String>) -> Finding {
        self.finding(PreflightStatus::Pass, detail, "")
    }

    pub(super) fn warning(self, detail: impl Into<String>, fix: impl Into<String>) -> Finding {
        self.finding(PreflightStatus::Warning, detail, fix)
    }

    pub(super) fn unknown(self, detail: impl Into<String>, fix: impl Into<String>) -> Finding {
        self.finding(PreflightStatus::Unknown, detail, fix)
    }

    pub(super) fn fail(self, detail: impl Into<String>, fix: impl Into<String>) -> Finding {
        self.finding(PreflightStatus::Fail, detail, fix)
    }
}

/// One result for one copy of the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(super) check: Check,
    pub(crate) status: PreflightStatus,
    pub(crate) detail: String,
    pub(crate) fix: String,
    pub(super) address: Option<IpAddr>,
    /// A domain without an SPF record, and the term that this source needs. A domain may have only
    /// one record, so the report writes the fix from the terms of all sources.
    pub(super) missing_spf: Option<(String, SpfTerm)>,
}

/// The term of an SPF record that allows a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SpfTerm {
    Address(IpAddr),
    SmartHost,
}

impl SpfTerm {
    pub(crate) fn text(self) -> String {
        match self {
            Self::Address(IpAddr::V4(address)) => format!("ip4:{address}"),
            Self::Address(IpAddr::V6(address)) => format!("ip6:{address}"),
            Self::SmartHost => "include:RELAY".to_owned(),
        }
    }

    /// The end of a fix that has this term.
    pub(super) const fn note(self) -> &'static str {
        match self {
            Self::Address(_) => "",
            Self::SmartHost => "; ask the operator of the smart host for the name RELAY",
        }
    }
}

/// The fix that publishes a TXT record, split into strings that a zone file accepts.
pub(crate) fn publish_txt(name: &str, record: &str) -> String {
    let quoted = |text: &[u8]| format!("\"{}\"", String::from_utf8_lossy(text));
    let strings: Vec<_> = record.as_bytes().chunks(TXT_STRING_MAX).map(quoted).collect();
    format!("publish {name} TXT {}", strings.join(" "))
}

fn publish_spf(domain: &str, terms: &BTreeSet<SpfTerm>) -> String {
    let texts: Vec<_> = terms.iter().map(|term| term.text()).collect();
    let note = terms.last().map_or("", |term| term.note());
    publish_txt(domain, &format!("v=spf1 {} ~all", texts.join(" "))) + note
}

/// The name of a result in the reply.
pub(super) const fn result_name(verdict: Verdict) -> &'static str {
    if matches!(verdict, Verdict::TempError) { "unknown" } else { verdict.name() }
}

/// The findings for all copies. Those with the same text are merged.
#[derive(Default)]
pub(super) struct Report(BTreeMap<(Check, String, String), Merged>);

#[derive(Default)]
struct Merged {
    status: PreflightStatus,
    required_by: BTreeSet<Provider>,
    queues: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
    missing_spf: Option<(String, BTreeSet<SpfTerm>)>,
}

impl Report {
    /// Adds the findings for one copy. If it goes to a known provider, a rule that this provider
    /// does not have gives at most a warning.
    pub(super) fn add(&mut self, queue: &QueueName, to: Option<Provider>, findings: Vec<Finding>) {
        for Finding { check, mut status, detail, fix, address, missing_spf } in findings {
            let merged = self.0.entry((check, detail, fix)).or_default();
            let all = check.required_by();
            match to {
                None => merged.required_by.extend(all),
                Some(provider) if all.contains(&provider) => merged.required_by.extend([provider]),
                Some(_) if check == Check::Delivery => {}
                Some(_) => status = status.min(PreflightStatus::Warning),
            }
            merged.status = merged.status.max(status);
            merged.queues.insert(queue.to_string());
            merged.addresses.extend(address);
            if let Some((domain, term)) = missing_spf {
                merged.missing_spf.get_or_insert_with(|| (domain, BTreeSet::new())).1.insert(term);
            }
        }
    }

    /// The findings, ordered by check.
    pub(super) fn finish(self) -> Vec<PreflightFinding> {
        let finding = |((check, detail, fix), merged): ((Check, _, _), Merged)| PreflightFinding {
            check: check.name().to_owned(),
            status: merged.status.into(),
            detail,
            fix: merged.missing_spf.map_or(fix, |(domain, terms)| publish_spf(&domain, &terms)),
            required_by: merged.required_by.iter().map(|one| one.name().to_owned()).collect(),
            queues: merged.queues.into_iter().collect(),
            addresses: merged.addresses.iter().map(IpAddr::to_string).collect(),
        };
        self.0.into_iter().map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_record_is_split_into_strings_of_255_bytes() {
        let (first, rest) = ("x".repeat(255), "x".repeat(155));
        assert_eq!(publish_txt("a", &first), format!("publish a TXT \"{first}\""));
        let expected = format!("publish a TXT \"{first}\" \"{rest}\"");
        assert_eq!(publish_txt("a", &"x".repeat(410)), expected);

        let terms = (1..=20).map(|last| SpfTerm::Address([192, 0, 2, last].into())).collect();
        let fix = publish_spf("a", &terms);
        assert_eq!(fix.matches("\" \"").count(), 1, "{fix}");
        assert_eq!(fix.replace("\" \"", "").matches(" ip4:192.0.2.").count(), 20, "{fix}");
    }
}
