//! The released items of `convoy_proto::accounting`.

use convoy_proto::accounting::*;

use crate::shapes::prelude::*;

structs! {
    AcctFile {
        path: String, command: Vec<String>, records: Vec<Columns>, move_to: String,
        move_interval_s: u64, max_size_bytes: u64, delete_after_s: Option<u64>, iso_times: bool,
        user_string: String, world_readable: bool, queue_filter: Vec<QueuePattern>,
        header_maps: Vec<HeaderMap>, write_timeout_ms: u64, retry_interval_ms: u64,
        post_interval_s: Option<u64>, privacy: Option<Privacy>, count_moved: bool,
        escape_formulas: bool,
    }
    Batch { partition: u32, previous: Option<Position>, rows: Vec<Row> }
    CollectRequest { request: Option<collect_request::Request> }
    CollectResponse { partition: u32, upto: Option<Position>, rewind: bool }
    Columns { r#type: String, names: Vec<String> }
    Entry {
        now_ms: u64, utc_offset_s: i32, proposer: u64, layout: Option<Layout>, batches: Vec<Batch>,
        rotate: Option<Rotate>, founding: u64, posted: Vec<Posted>,
    }
    EventBounds { log_id: u64, removed: u64, last: u64, bytes: u64, oldest_ms: u64 }
    EventChunk { previous: u64, added_ms: u64, records: Vec<String> }
    FetchRequest { path: String, name: String, length_bytes: u64, checksum: u32, applied: u64 }
    FileChunk { bytes: Bytes }
    Finished {
        name: String, move_to: String, length_bytes: u64, counts: Vec<TypeCount>,
        checksum: Option<u32>,
    }
    HeaderMap { r#type: String, header: String, field: String }
    HindranceReply { reason: String }
    HindranceRequest {}
    HistoryBounds {
        hash_key: u64, first: u64, open: u64, open_segment: Option<HistorySegment>,
        closed_bytes: u64, first_closed_ms: u64, kept_since_ms: u64,
        coverage: Vec<PartitionCoverage>,
    }
    HistoryChunk { events: Vec<RecipientEvent> }
    HistorySegment {
        chunks: u32, terms: u64, bytes: u64, opened_ms: u64, closed_ms: u64,
        coverage: Vec<PartitionCoverage>,
    }
    HistorySettings { max_bytes: u64, max_age_ms: u64, privacy: Option<Privacy> }
    Layout {
        files: Vec<AcctFile>, event_stream: Option<AcctFile>, history: Option<HistorySettings>,
    }
    Ledger {
        founding: u64, applied: u64, now_ms: u64, series: Vec<Series>, marks: Vec<Mark>,
        latest_ms: u64, rewinds: Vec<Rewind>,
    }
    Mark { partition: u32, upto: Option<Position> }
    PartitionCoverage { partition: u32, after_index: u64, last_index: u64, last_number: u64 }
    Position { index: u64, n: u32 }
    Posted { path: String, name: String }
    Privacy { method: Option<privacy::Method> }
    Question { partition: u32 }
    QueuePattern { negated: bool, pattern: String }
    RecipientEvent {
        id: Bytes, message_id: String, sender: String, rcpt: String, job: String, tenant: String,
        event: Option<proto::admin::HistoryEvent>, is_only_recipient: bool,
    }
    Rewind { marks: Vec<Mark>, until_ms: u64 }
    Rotate { file: String }
    Rotated { files: Vec<String> }
    Row { position: Option<Position>, record: Bytes }
    Segment {
        name: String, length_bytes: u64, opened_ms: u64, rows: u64, last_row_ms: u64,
        counts: Vec<TypeCount>, checksum: Option<u32>, withheld: bool,
    }
    Series {
        path: String, date: String, next_number: u32, open: Option<Segment>,
        finished: Vec<Finished>, begun: Vec<String>, closed: Vec<Finished>, abandoned: Vec<String>,
        world_readable: bool, posts_from: String,
    }
    TypeCount { r#type: String, rows: u64 }
}

open_structs! {
    accounting_collector_client::AccountingCollectorClient<Channel> {}
    accounting_collector_server::AccountingCollectorServer<()> {}
    accounting_files_client::AccountingFilesClient<Channel> {}
    accounting_files_server::AccountingFilesServer<()> {}
}

enums! {
    collect_request::Request { Question(Question), Batch(Batch) }
    privacy::Method { Text(String), SiphashKey(Bytes), HmacSha256Key(Bytes) }
}

constants! {
    accounting_collector_server::SERVICE_NAME: &str;
    accounting_files_server::SERVICE_NAME: &str;
}

service! {
    accounting_collector_server::AccountingCollector {
        collect(Streaming<CollectRequest>) -> Self::CollectStream
            where CollectStream: CollectResponse;
        rotate(Rotate) -> Rotated;
        hindrance(HindranceRequest) -> HindranceReply;
    }
}

service! {
    accounting_files_server::AccountingFiles {
        fetch(FetchRequest) -> Self::FetchStream where FetchStream: FileChunk;
    }
}
