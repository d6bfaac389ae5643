//! The released items of `convoy_proto::peer`.

use convoy_proto::peer::*;

use crate::shapes::prelude::*;

structs! {
    Answer { answer: Option<answer::Answer> }
    AppendReply { result: Option<append_reply::Result> }
    AppendRequest {
        group: u32, vote: Option<proto::storage::Vote>, previous: Option<proto::storage::LogId>,
        entries: Vec<LogEntry>, committed: Option<proto::storage::LogId>, everywhere: u64,
    }
    BeatReply { index: u32, reply: Option<AppendReply>, time_ms: u64 }
    BeatRequest { beats: Vec<AppendRequest>, time_ms: u64 }
    FetchBodyReply { copy: i32, bytes: Bytes }
    FetchBodyRequest {
        group: u32, index: u64, part: u32, expected: Option<proto::storage::BodyPart>,
    }
    HelloReply { node_id: u64, level: u32, version: String }
    HelloRequest { node_id: u64, level: u32, version: String }
    LeadersReply { leaders: Vec<leaders_reply::Leader> }
    LeadersRequest { groups: Vec<u32> }
    LogEntry { id: Option<proto::storage::LogId>, payload: Option<log_entry::Payload> }
    MailVolume { messages: u64, recipients: u64, bytes: u64 }
    PositionReply {
        vote: Option<proto::storage::Vote>, last: Option<proto::storage::LogId>,
        floor: Option<proto::storage::LogId>, membership: Option<proto::storage::Membership>,
    }
    PositionRequest { group: u32 }
    ProposeReply { result: Option<propose_reply::Result> }
    ProposeRequest { part: Option<propose_request::Part> }
    ReleaseReply { released: bool }
    ReleaseRequest { group: u32, node_id: u64 }
    SnapshotFrame { frame: Option<snapshot_frame::Frame> }
    SnapshotReply { vote: Option<proto::storage::Vote> }
    TenantCountersReply { partitions: Vec<TenantRows> }
    TenantCountersRequest { after: HashMap<u32, u64>, tenant: Option<String> }
    TenantLedgerReply {
        partitions: Vec<TenantRows>, unapplied: Vec<UnappliedMessage>, reserved: Option<MailVolume>,
    }
    TenantLedgerRequest { tenant: String, ticket: u64, exceeds_share: bool }
    TenantRows { group: u32, applied: u64, rows: HashMap<String, proto::storage::TenantRow> }
    TransferLeaderReply { refused: Option<transfer_leader_reply::Refused> }
    TransferLeaderRequest {
        group: u32, from: Option<proto::storage::Vote>, to: u64,
        last: Option<proto::storage::LogId>,
    }
    UnappliedMessage { group: u32, index: u64, volume: Option<MailVolume> }
    VoteReply {
        vote: Option<proto::storage::Vote>, last: Option<proto::storage::LogId>, granted: bool,
    }
    VoteRequest {
        group: u32, vote: Option<proto::storage::Vote>, last: Option<proto::storage::LogId>,
        leadership_transfer: bool, pre_vote: bool,
    }
    answer::Nothing {}
    answer::Piece { index: u64, part: u32 }
    append_reply::Upto { id: Option<proto::storage::LogId> }
    leaders_reply::Leader { group: u32, node_id: u64, term: u64 }
    log_entry::Blank {}
    log_entry::Normal { payload: Bytes, bodies: Vec<Bytes>, format: u32 }
    propose_reply::Told { index: u64, slot: u32, answer: Option<Answer> }
    propose_request::Head {
        group: u32, command: Bytes, body_sizes: Vec<u64>, applied: bool, term: u64, rows: u64,
        format: u32,
    }
    snapshot_frame::Bodies { bodies: Vec<snapshot_frame::Body>, crc32: u32 }
    snapshot_frame::Body { index: u64, part: u32, bytes: Bytes }
    snapshot_frame::End { frames: u64 }
    snapshot_frame::FilePart { name: String, offset: u64, bytes: Bytes, crc32: u32 }
    snapshot_frame::Head {
        group: u32, vote: Option<proto::storage::Vote>, applied: Option<proto::storage::Applied>,
    }
    snapshot_frame::Row { key: Bytes, value: Bytes }
    snapshot_frame::Rows { table: u32, rows: Vec<snapshot_frame::Row>, crc32: u32 }
}

open_structs! {
    peer_client::PeerClient<Channel> {}
    peer_server::PeerServer<()> {}
}

enums! {
    Failure { Unspecified, Busy, NotLeader, Unknown, Stopping }
    answer::Answer {
        Done(answer::Nothing), Stored(proto::storage::Position),
        RepeatedMessage(proto::storage::Position), Changed(u64), Piece(answer::Piece),
        Refused(answer::Nothing), Number(u64),
    }
    append_reply::Result {
        Upto(append_reply::Upto), Conflict(proto::storage::LogId), HigherVote(proto::storage::Vote),
    }
    fetch_body_reply::Copy { Undecided, Intact, Missing, Released }
    log_entry::Payload {
        Blank(log_entry::Blank), Normal(log_entry::Normal), Membership(proto::storage::Membership),
    }
    propose_reply::Result { Told(propose_reply::Told), Failure(i32) }
    propose_request::Part { Head(propose_request::Head), Bytes(Bytes) }
    snapshot_frame::Frame {
        Head(snapshot_frame::Head), Rows(snapshot_frame::Rows), Bodies(snapshot_frame::Bodies),
        File(snapshot_frame::FilePart), End(snapshot_frame::End),
    }
    transfer_leader_reply::Refused { Vote(proto::storage::Vote), Last(proto::storage::LogId) }
}

constants! {
    peer_server::SERVICE_NAME: &str;
}

service! {
    peer_server::Peer {
        hello(HelloRequest) -> HelloReply;
        append(Streaming<AppendRequest>) -> Self::AppendStream where AppendStream: AppendReply;
        append_one(AppendRequest) -> AppendReply;
        beat(BeatRequest) -> Self::BeatStream where BeatStream: BeatReply;
        vote(VoteRequest) -> VoteReply;
        snapshot(Streaming<SnapshotFrame>) -> SnapshotReply;
        transfer_leader(TransferLeaderRequest) -> TransferLeaderReply;
        leaders(LeadersRequest) -> LeadersReply;
        release(ReleaseRequest) -> ReleaseReply;
        propose(Streaming<ProposeRequest>) -> ProposeReply;
    } provided {
        position(PositionRequest) -> PositionReply;
        fetch_body(FetchBodyRequest) -> FetchBodyReply;
        tenant_counters(TenantCountersRequest) -> TenantCountersReply;
        tenant_ledger(TenantLedgerRequest) -> TenantLedgerReply;
    }
}
