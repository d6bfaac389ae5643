//! Converts the results of lookups to replies and back. A malformed reply is a failure.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_dns::dnssec::{Canonical, DnssecError, Security, Signed, SignedHost};
use convoy_dns::tlsa::Tlsa;
use convoy_dns::{DnsError, Mx};
use convoy_proto::machine::lookup_record::{self, Data};
use convoy_proto::machine::{LookupRecord, LookupReply, LookupStatus, lookup_reply};
use convoy_tls::mta_sts::{Policy, StsAnswer};
use convoy_tls::tlsrpt_event::ResultType;

const FETCH_FAILURES: [(LookupStatus, ResultType); 3] = [
    (LookupStatus::StsFetchError, ResultType::StsPolicyFetchError),
    (LookupStatus::StsPolicyInvalid, ResultType::StsPolicyInvalid),
    (LookupStatus::StsWebpkiInvalid, ResultType::StsWebpkiInvalid),
];

/// The result of a lookup.
pub(super) trait Wire {
    fn encode(self) -> LookupReply;
    fn decode(reply: LookupReply) -> Self;
}

/// One record of a result.
trait Record: Sized {
    fn into_data(self) -> Data;
    fn from_data(data: Data) -> Option<Self>;
}

pub(super) fn failure(error: String) -> LookupReply {
    LookupReply { error, ..empty(LookupStatus::Failed) }
}

fn empty(status: LookupStatus) -> LookupReply {
    LookupReply { status: status.into(), ..LookupReply::default() }
}

fn found<T: Record>(records: Vec<T>) -> LookupReply {
    let records = records.into_iter().map(|it| LookupRecord { data: Some(it.into_data()) });
    LookupReply { records: records.collect(), ..empty(LookupStatus::Found) }
}

fn records_of<T: Record>(reply: LookupReply) -> Result<Vec<T>, String> {
    let records: Option<Vec<T>> = match reply.status() {
        LookupStatus::Failed => return Err(reply.error),
        LookupStatus::Found => reply.records.into_iter().map(|it| T::from_data(it.data?)).collect(),
        _ => None,
    };
    records.ok_or_else(|| "the other node's reply is malformed".to_owned())
}

const fn security_of(is_secure: bool) -> Security {
    if is_secure { Security::Secure } else { Security::Insecure }
}

impl<T: Record> Wire for Result<Vec<T>, DnsError> {
    fn encode(self) -> LookupReply {
        match self {
            Ok(records) => found(records),
            Err(DnsError::NoSuchDomain) => empty(LookupStatus::NoSuchDomain),
            Err(DnsError::NoRecords) => empty(LookupStatus::NoRecords),
            Err(DnsError::Temporary(error)) => failure(error),
        }
    }

    fn decode(reply: LookupReply) -> Self {
        match reply.status() {
            LookupStatus::NoSuchDomain => Err(DnsError::NoSuchDomain),
            LookupStatus::NoRecords => Err(DnsError::NoRecords),
            _ => records_of(reply).map_err(DnsError::Temporary),
        }
    }
}

impl<T: Record> Wire for Result<Signed<T>, DnssecError> {
    fn encode(self) -> LookupReply {
        match self {
            Ok(Signed { records, security }) => {
                LookupReply { is_secure: security == Security::Secure, ..found(records) }
            }
            Err(DnssecError::Bogus) => empty(LookupStatus::Bogus),
            Err(DnssecError::Failed(error)) => failure(error),
        }
    }

    fn decode(reply: LookupReply) -> Self {
        if reply.status() == LookupStatus::Bogus {
            return Err(DnssecError::Bogus);
        }
        let security = security_of(reply.is_secure);
        Ok(Signed { records: records_of(reply).map_err(DnssecError::Failed)?, security })
    }
}

impl Wire for Result<SignedHost, DnssecError> {
    fn encode(self) -> LookupReply {
        let canonical = self.as_ref().ok().and_then(|host| host.canonical.clone());
        let canonical = canonical.map(|Canonical { name, first }| lookup_reply::Canonical {
            name,
            is_first_secure: first == Security::Secure,
        });
        LookupReply { canonical, ..self.map(|host| host.addresses).encode() }
    }

    fn decode(mut reply: LookupReply) -> Self {
        let canonical = reply.canonical.take();
        let canonical =
            canonical.map(|it| Canonical { name: it.name, first: security_of(it.is_first_secure) });
        let addresses: Result<Signed<IpAddr>, DnssecError> = Wire::decode(reply);
        Ok(SignedHost { addresses: addresses?, canonical })
    }
}

impl Wire for StsAnswer {
    fn encode(self) -> LookupReply {
        match self {
            Self::None => empty(LookupStatus::NoRecords),
            Self::Policy(policy) => {
                let (id, text) = (policy.id.clone(), policy.lines().join("\n"));
                let policy = Some(lookup_reply::Policy { id, text });
                LookupReply { policy, ..empty(LookupStatus::Found) }
            }
            Self::FetchFailed { result, detail } => {
                let known = FETCH_FAILURES.iter().find(|pair| pair.1 == result);
                let status = known.map_or(LookupStatus::StsFetchError, |pair| pair.0);
                LookupReply { error: detail, ..empty(status) }
            }
        }
    }

    fn decode(reply: LookupReply) -> Self {
        let status = reply.status();
        if let Some(&(_, result)) = FETCH_FAILURES.iter().find(|pair| pair.0 == status) {
            return Self::FetchFailed { result, detail: reply.error };
        }
        let policy =
            reply.policy.and_then(|it| Some(Policy::parse(&it.text).ok()?.with_id(&it.id)));
        match (status, policy) {
            (LookupStatus::NoRecords, _) => Self::None,
            (LookupStatus::Found, Some(policy)) => Self::Policy(Arc::new(policy)),
            _ => Self::unknown(),
        }
    }
}

impl Record for String {
    fn into_data(self) -> Data {
        Data::Text(self)
    }

    fn from_data(data: Data) -> Option<Self> {
        if let Data::Text(text) = data { Some(text) } else { None }
    }
}

impl Record for IpAddr {
    fn into_data(self) -> Data {
        Data::Address(self.to_string())
    }

    fn from_data(data: Data) -> Option<Self> {
        if let Data::Address(text) = data { text.parse().ok() } else { None }
    }
}

impl Record for Mx {
    fn into_data(self) -> Data {
        Data::Mx(lookup_record::Mx { preference: self.preference.into(), host: self.host })
    }

    fn from_data(data: Data) -> Option<Self> {
        let Data::Mx(mx) = data else { return None };
        Some(Self { preference: mx.preference.try_into().ok()?, host: mx.host })
    }
}

impl Record for Tlsa {
    fn into_data(self) -> Data {
        Data::Tlsa(
            [&[self.usage, self.selector, self.matching][..], &self.data[..]].concat().into(),
        )
    }

    fn from_data(data: Data) -> Option<Self> {
        let Data::Tlsa(bytes) = data else { return None };
        let (&[usage, selector, matching], data) = bytes.split_first_chunk::<3>()?;
        Some(Self { usage, selector, matching, data: data.to_vec() })
    }
}
