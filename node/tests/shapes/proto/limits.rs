//! The released items of `convoy_proto::limits`.

use convoy_proto::limits::*;

use crate::shapes::prelude::*;

structs! {
    Answer {
        group: u32, number: u64, epoch: u64, learning: bool, right: Option<Nodes>, settled: bool,
        grants: Vec<Grant>,
    }
    Ask {
        group: u32, number: u64, heard: u64, epoch: u64, members: Option<Nodes>,
        right: Option<Nodes>, items: Vec<Item>,
    }
    Bound { key: String, units: u64, period_us: u64, step: u64, gap_us: u64 }
    Grant {
        bound: Option<Bound>, serial: u64, amount: Option<u64>, keep: bool, wait_us: Option<u64>,
    }
    Item {
        bound: Option<Bound>, amount: u64, epoch: u64, serial: u64, used: u64, wanted: u64,
        wait_us: u64,
    }
    Nodes { ids: Vec<u64> }
    ShareReply { answers: Vec<Answer> }
    ShareRequest { node_id: u64, incarnation: u64, asks: Vec<Ask> }
}

open_structs! {
    limits_client::LimitsClient<Channel> {}
    limits_server::LimitsServer<()> {}
}

constants! {
    limits_server::SERVICE_NAME: &str;
}

service! {
    limits_server::Limits {
        share(ShareRequest) -> ShareReply;
    }
}
