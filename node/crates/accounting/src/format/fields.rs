//! The field table of accounting files: each field's name, the record types that have it and the
//! source of its value, plus the default columns that `*` expands to.

use std::borrow::Cow;
use std::cell::RefCell;

use convoy_base::clock::Timestamp;
use convoy_message::Record;
use convoy_message::RecordType::{
    self, Bounce, Delivery, FeedbackLoop, Receipt, RemoteBounce, RemoteStatus, Transient,
    TransientQueue,
};
use jiff::tz::Offset;

/// The name of the column that holds the message ID.
pub(crate) const MESSAGE_ID: &str = "messageId";

/// The per-file settings that affect field values.
#[derive(Clone, Debug)]
pub(crate) struct ValueOptions<'a> {
    /// `iso-times`: whether times are written as dates instead of Unix seconds.
    pub iso_times: bool,
    /// Offset in seconds east of UTC of the time zone in which dates are written.
    pub utc_offset_s: i32,
    /// The file's `user-string` setting.
    pub user_string: &'a str,
    /// Cache of the last date formatted for this file.
    pub last_date: &'a DateCache,
}

/// A one-entry cache of a formatted date, keyed by second and UTC offset. It hits often, because
/// mail that is sent immediately is queued and logged in the same second, as are the neighbouring
/// rows.
#[derive(Debug, Default)]
pub(crate) struct DateCache(RefCell<Option<(u64, i32, String)>>);

impl DateCache {
    /// Formats `at` as `YYYY-MM-DD HH:MM:SS±ZZZZ`.
    fn text(&self, at: Timestamp, utc_offset_s: i32) -> String {
        let mut last = self.0.borrow_mut();
        if let Some((second, offset_s, text)) = &*last
            && (*second, *offset_s) == (at.as_secs(), utc_offset_s)
        {
            return text.clone();
        }
        let text = local(at, utc_offset_s).strftime("%Y-%m-%d %H:%M:%S%z").to_string();
        *last = Some((at.as_secs(), utc_offset_s, text.clone()));
        text
    }
}

impl ValueOptions<'_> {
    /// Formats a time as a date or as Unix seconds, depending on `iso-times`.
    fn time(&self, at: Timestamp) -> String {
        if !self.iso_times {
            return at.as_secs().to_string();
        }
        self.last_date.text(at, self.utc_offset_s)
    }

    fn optional_time(&self, at: Option<Timestamp>) -> Cow<'static, str> {
        at.map_or(Cow::Borrowed(""), |at| Cow::Owned(self.time(at)))
    }
}

/// Converts `at` to a time zone with the fixed offset `utc_offset_s` from UTC.
pub(crate) fn local(at: Timestamp, utc_offset_s: i32) -> jiff::ZonedDateTime {
    let offset = Offset::from_seconds(utc_offset_s).unwrap_or(Offset::UTC);
    let millis = i64::try_from(at.as_millis()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(millis)
        .unwrap_or(jiff::Timestamp::MAX)
        .to_zoned_datetime(offset.to_time_zone())
}

type Value = for<'a> fn(&'a Record, &ValueOptions<'a>) -> Cow<'a, str>;

/// The definition of an accounting field.
pub(crate) struct Field {
    /// The field's name in the configuration and in header lines.
    pub name: &'static str,
    /// The record types that have the field. For other types its column is empty.
    pub types: &'static [RecordType],
    /// Extracts the field's value from a record.
    pub value: Value,
}

const DBT: &[RecordType] = &[Delivery, Bounce, Transient];
const DBT_R: &[RecordType] = &[Delivery, Bounce, Transient, Receipt];
const DBT_TQ: &[RecordType] = &[Delivery, Bounce, Transient, TransientQueue];
const DBT_TQ_R: &[RecordType] = &[Delivery, Bounce, Transient, TransientQueue, Receipt];
const DBT_TQ_REMOTE: &[RecordType] =
    &[Delivery, Bounce, Transient, TransientQueue, RemoteBounce, RemoteStatus];
const DBT_REMOTE: &[RecordType] = &[Delivery, Bounce, Transient, RemoteBounce, RemoteStatus];
const DBT_R_REMOTE: &[RecordType] =
    &[Delivery, Bounce, Transient, Receipt, RemoteBounce, RemoteStatus];
const ALL_EXCEPT_TQ: &[RecordType] =
    &[Delivery, Bounce, Transient, Receipt, RemoteBounce, RemoteStatus, FeedbackLoop];
const REMOTE: &[RecordType] = &[RemoteBounce, RemoteStatus];
const REPORTS: &[RecordType] = &[RemoteBounce, RemoteStatus, FeedbackLoop];

macro_rules! text {
    ($field:ident) => {
        |r, _| Cow::Borrowed(r.$field.as_str())
    };
}

const fn field(name: &'static str, types: &'static [RecordType], value: Value) -> Field {
    Field { name, types, value }
}

/// Accessor for a field that only exists in rows created from an inbound bounce or FBL report.
macro_rules! reported {
    ($field:ident) => {
        |r, _| Cow::Borrowed(r.report.as_ref().map_or("", |report| report.$field.as_str()))
    };
}

/// All fields except `header_X` and `arf_X`.
pub(crate) const FIELDS: &[Field] = &[
    field("type", &RecordType::ALL, |r, _| Cow::Borrowed(r.kind.short())),
    field("timeLogged", &RecordType::ALL, |r, s| Cow::Owned(s.time(r.logged_at))),
    field("timeQueued", DBT, |r, s| s.optional_time(r.queued_at)),
    field("timeFirstAttempt", DBT, |r, s| s.optional_time(r.first_attempt_at)),
    // The Goodmail imprint time, which PowerMTA dropped in 4.5. Old configurations still name it,
    // mostly to exclude it.
    field("timeImprinted", DBT, |_, _| Cow::Borrowed("")),
    field("totalSecondsQueued", DBT, total_seconds_queued),
    field("orig", ALL_EXCEPT_TQ, text!(orig)),
    field("rcpt", ALL_EXCEPT_TQ, text!(rcpt)),
    field("orcpt", DBT_R_REMOTE, text!(orcpt)),
    field("dsnAction", &[Delivery, Bounce, Transient, RemoteStatus], text!(dsn_action)),
    field("dsnStatus", DBT_TQ_REMOTE, text!(dsn_status)),
    field("dsnDiag", DBT_TQ_REMOTE, text!(dsn_diag)),
    field("dsnMta", DBT_TQ_REMOTE, text!(dsn_mta)),
    field("dsnReportingMta", REMOTE, reported!(reporting_mta)),
    field("bounceCat", DBT_REMOTE, text!(bounce_cat)),
    field("srcType", DBT_R_REMOTE, text!(src_type)),
    field("srcMta", DBT_R_REMOTE, text!(src_mta)),
    field("dlvType", DBT_TQ, text!(dlv_type)),
    field(
        "dlvSourceIp",
        &[Delivery, Bounce, Transient, TransientQueue, FeedbackLoop],
        text!(dlv_source_ip),
    ),
    field("dlvDestinationIp", DBT_TQ, text!(dlv_destination_ip)),
    field("dlvEsmtpAvailable", DBT, text!(dlv_esmtp_available)),
    field("dlvSize", DBT, |r, _| {
        r.dlv_size.map_or(Cow::Borrowed(""), |size| Cow::Owned(size.to_string()))
    }),
    field("vmta", DBT_TQ_R, text!(vmta)),
    field("jobId", DBT_R, text!(job_id)),
    field("envId", ALL_EXCEPT_TQ, text!(env_id)),
    field("queue", DBT_TQ, text!(queue)),
    field("vmtaPool", DBT_R, text!(vmta_pool)),
    field("rcvSourceIp", &[Receipt], text!(rcv_source_ip)),
    field("rcvDestinationIp", &[Receipt], text!(rcv_destination_ip)),
    field("rcvSmtpUser", DBT_R, text!(rcv_smtp_user)),
    field("rcvTlsProtocol", DBT_R, text!(rcv_tls_protocol)),
    field("rcvTlsCipher", DBT_R, text!(rcv_tls_cipher)),
    field("dlvTlsProtocol", DBT, text!(dlv_tls_protocol)),
    field("dlvTlsCipher", DBT, text!(dlv_tls_cipher)),
    field("dlvTlsVerdict", DBT_TQ, text!(dlv_tls_verdict)),
    field("dlvTlsPolicy", DBT_TQ, text!(dlv_tls_policy)),
    field("dlvTlsGroup", DBT, text!(dlv_tls_group)),
    field("dmarcAlignment", DBT, text!(dmarc_alignment)),
    // Specific to Convoy: `mtactl show message` uses this column to find the rows of finished
    // messages.
    field(MESSAGE_ID, DBT_R, |r, _| {
        r.message.map_or(Cow::Borrowed(""), |id| Cow::Owned(id.to_string()))
    }),
    // Write an empty value rather than `no`, so that the row is identical to that written by a node
    // whose version lacks this field.
    field("possibleDuplicate", DBT, |r, _| {
        Cow::Borrowed(if r.possible_duplicate { "yes" } else { "" })
    }),
    field("tenant", ALL_EXCEPT_TQ, text!(tenant)),
    field("userString", DBT_TQ_R, |_, s| Cow::Borrowed(s.user_string)),
    field("repSourceIp", &[FeedbackLoop], text!(rcv_destination_ip)),
    field("feedbackType", &[FeedbackLoop], reported!(feedback_type)),
    field("format", REPORTS, reported!(format)),
    field("userAgent", &[FeedbackLoop], reported!(user_agent)),
    field("reportingMta", &[FeedbackLoop], reported!(reporting_mta)),
    field("reportedDomain", &[FeedbackLoop], reported!(reported_domain)),
];

fn total_seconds_queued<'a>(record: &'a Record, _: &ValueOptions<'a>) -> Cow<'a, str> {
    record.queued_at.map_or(Cow::Borrowed(""), |queued| {
        Cow::Owned(record.logged_at.as_secs().saturating_sub(queued.as_secs()).to_string())
    })
}

/// Finds a field by name, ignoring case.
pub(crate) fn find(name: &str) -> Option<&'static Field> {
    FIELDS.iter().find(|field| field.name.eq_ignore_ascii_case(name))
}

/// The value of the message header `name`, matched case-insensitively.
pub(crate) fn header<'a>(record: &'a Record, name: &str) -> &'a str {
    named(&record.headers, name)
}

/// The value of the field `name` of the inbound report, matched case-insensitively.
pub(crate) fn report_field<'a>(record: &'a Record, name: &str) -> &'a str {
    record.report.as_ref().map_or("", |report| named(&report.fields, name))
}

fn named<'a>(all: &'a [(String, String)], name: &str) -> &'a str {
    all.iter()
        .find(|(n, _)| n == name)
        .or_else(|| all.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)))
        .map_or("", |(_, value)| value.as_str())
}

/// The columns that `*` expands to, excluding `type`.
#[rustfmt::skip]
pub(crate) const fn default_columns(kind: RecordType) -> &'static [&'static str] {
    match kind {
        Delivery | Bounce | Transient => &[
            "timeLogged", "timeQueued", "orig", "rcpt", "orcpt", "dsnAction", "dsnStatus",
            "dsnDiag", "dsnMta", "bounceCat", "srcType", "srcMta", "dlvType", "dlvSourceIp",
            "dlvDestinationIp", "dlvEsmtpAvailable", "dlvSize", "vmta", "jobId", "envId", "queue",
            "vmtaPool",
        ],
        TransientQueue => &[
            "timeLogged", "dsnStatus", "dsnDiag", "dsnMta", "dlvType", "dlvSourceIp",
            "dlvDestinationIp", "vmta", "queue",
        ],
        Receipt => &[
            "timeLogged", "orig", "rcpt", "orcpt", "srcType", "srcMta", "rcvSourceIp",
            "rcvDestinationIp", "vmta", "jobId", "envId", "vmtaPool",
        ],
        RemoteBounce => &[
            "timeLogged", "orig", "rcpt", "orcpt", "dsnStatus", "dsnDiag", "dsnMta",
            "dsnReportingMta", "bounceCat", "srcType", "srcMta", "envId", "format",
        ],
        RemoteStatus => &[
            "timeLogged", "orig", "rcpt", "orcpt", "dsnAction", "dsnStatus", "dsnDiag", "dsnMta",
            "dsnReportingMta", "bounceCat", "srcType", "srcMta", "envId",
        ],
        FeedbackLoop => &[
            "timeLogged", "repSourceIp", "feedbackType", "format", "userAgent", "envId", "orig",
            "rcpt", "reportingMta", "dlvSourceIp", "reportedDomain", "header_From",
            "header_Return-Path", "header_X-job", "header_Subject",
        ],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_columns_are_fields_of_their_type() {
        for kind in RecordType::ALL {
            for name in default_columns(kind) {
                if name.starts_with("header_") {
                    continue;
                }
                let field = find(name).expect(name);
                assert_eq!(field.name, *name);
                assert!(field.types.contains(&kind), "{name} in {}", kind.short());
            }
        }
    }

    /// Convoy-specific fields and TLS fields appear only if they are listed explicitly.
    #[test]
    fn tls_fields_are_not_default_columns() {
        for kind in RecordType::ALL {
            assert!(default_columns(kind).iter().all(|name| !name.contains("Tls")));
        }
    }

    /// The code that parses FBL complaints collects exactly these headers.
    #[test]
    fn default_complaint_columns_match_the_collected_headers() {
        let columns = default_columns(FeedbackLoop).iter();
        let headers: Vec<_> = columns.filter_map(|name| name.strip_prefix("header_")).collect();
        assert_eq!(headers, convoy_config::schema::record_fields::COMPLAINT_HEADERS);
    }

    #[test]
    fn field_names_are_unique() {
        for (i, field) in FIELDS.iter().enumerate() {
            assert!(FIELDS[i + 1..].iter().all(|f| !f.name.eq_ignore_ascii_case(field.name)));
        }
    }

    #[test]
    fn times_are_written_in_the_given_zone() {
        let last_date = &DateCache::default();
        let check = |iso_times, utc_offset_s, expected: &str| {
            let style = ValueOptions { iso_times, utc_offset_s, user_string: "", last_date };
            assert_eq!(style.time(Timestamp(1_464_477_051_999)), expected);
        };
        check(true, 0, "2016-05-28 23:10:51+0000");
        check(true, 7200, "2016-05-29 01:10:51+0200");
        check(true, 7200, "2016-05-29 01:10:51+0200");
        check(true, -12_600, "2016-05-28 19:40:51-0330");
        check(false, 7200, "1464477051");
        let next_second = last_date.text(Timestamp(1_464_477_052_000), -12_600);
        assert_eq!(next_second, "2016-05-28 19:40:52-0330");
    }

    #[test]
    fn seconds_queued_never_go_below_zero() {
        let check = |queued: Option<u64>, expected: &str| {
            let mut record = Record::new(Delivery, Timestamp(5_000));
            record.queued_at = queued.map(Timestamp);
            let last_date = &DateCache::default();
            let style =
                ValueOptions { iso_times: true, utc_offset_s: 0, user_string: "", last_date };
            assert_eq!(total_seconds_queued(&record, &style), expected);
        };
        check(None, "");
        check(Some(2_000), "3");
        check(Some(9_000), "0");
    }

    /// The configuration parser accepts exactly the fields that the collector can fill.
    #[test]
    fn configuration_accepts_exactly_the_known_fields() {
        let sorted = |mut types: Vec<RecordType>| {
            types.sort();
            types
        };
        for (name, types) in convoy_config::schema::record_fields::FIELDS {
            let field = find(name).unwrap_or_else(|| {
                panic!("the configuration accepts {name}, but it is not in the field table")
            });
            assert_eq!(sorted(field.types.to_vec()), sorted(types.to_vec()), "{name}");
        }
        for field in FIELDS {
            let known = convoy_config::schema::record_fields::FIELDS
                .iter()
                .any(|(name, _)| *name == field.name);
            assert!(known, "{} cannot be configured", field.name);
        }
    }
}
