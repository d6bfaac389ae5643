//! The outbox row that carries the report of a delay to the history. It is stored as a record that
//! no accounting file shows, with the report in a header.

use bytes::Bytes;
use convoy_proto::delays::DelayReport;
use convoy_proto::storage as proto;
use data_encoding::BASE64;
use prost::Message as _;

use crate::undecodable::{self, decode_or_log};

/// No header field of a message has such a name.
const HEADER: &str = ":delay";

/// Encodes the row for a report.
#[must_use]
pub fn delay_row(report: &DelayReport) -> Bytes {
    let value = BASE64.encode(&report.encode_to_vec());
    let record = proto::Record {
        kind: proto::RecordType::TransientQueue.into(),
        logged_at: report.at_ms,
        headers: vec![proto::Header { name: HEADER.to_owned(), value }],
        unlogged: true,
        ..proto::Record::default()
    };
    record.encode_to_vec().into()
}

/// The report in a row that [`delay_row`] has made.
pub(super) fn read_delay(row: &proto::Record) -> Option<DelayReport> {
    let is_carrier = row.unlogged && row.kind() == proto::RecordType::TransientQueue;
    let header = row.headers.first().filter(|header| is_carrier && header.name == HEADER)?;
    let bytes = BASE64.decode(header.value.as_bytes());
    let bytes = bytes.inspect_err(|error| undecodable::log::<DelayReport>(error)).ok()?;
    decode_or_log(bytes.as_slice())
}
