//! The released items of `convoy_proto::indoubt`.

use convoy_proto::indoubt::*;

use crate::shapes::prelude::*;

structs! {
    Attempt {
        ticket: u64, group: u32, index: u64, slot: u32, term: u64, at_ms: u64,
        recipients: Vec<Recipient>,
    }
    Recipient { number: u32, attempts: u32 }
    TellReply { again: bool }
    TellRequest { run: u64, number: u64, whole: bool, begun: Vec<Attempt>, ended: Vec<u64> }
}

open_structs! {
    in_doubt_client::InDoubtClient<Channel> {}
    in_doubt_server::InDoubtServer<()> {}
}

constants! {
    in_doubt_server::SERVICE_NAME: &str;
}

service! {
    in_doubt_server::InDoubt {
        tell(TellRequest) -> TellReply;
    }
}
