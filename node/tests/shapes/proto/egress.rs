//! The released items of `convoy_proto::egress`.

use convoy_proto::egress::*;

use crate::shapes::prelude::*;

structs! {
    Connected { local: String }
    End {}
    Failed { reason: i32, phrase: String }
    Frame { frame: Option<frame::Frame> }
    Leave {}
    ProbeReply {}
    ProbeRequest {}
    Reset { phrase: String }
    Start { node_id: u64, source: Bytes, destination: Bytes, port: u32, connect_timeout_ms: u64 }
}

open_structs! {
    egress_client::EgressClient<Channel> {}
    egress_server::EgressServer<()> {}
}

enums! {
    failed::Reason { Unspecified, Server, Source, Busy, Stopping, Request }
    frame::Frame {
        Start(Start), Connected(Connected), Failed(Failed), Data(Bytes), Credit(u32), End(End),
        Reset(Reset), Leave(Leave),
    }
}

constants! {
    egress_server::SERVICE_NAME: &str;
}

service! {
    egress_server::Egress {
        open(Streaming<Frame>) -> Self::OpenStream where OpenStream: Frame;
        probe(ProbeRequest) -> ProbeReply;
    }
}
