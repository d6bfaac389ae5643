//! The released items of `convoy_proto::join`.

use convoy_proto::join::*;

use crate::shapes::prelude::*;

structs! {
    JoinReply {
        node_id: u64, cluster: String, certificate: String, authority: String, partitions: u32,
        members: Vec<join_reply::Member>,
    }
    JoinRequest {
        secret: Bytes, address: String, name: String, level: u32, version: String,
        public_key: Bytes, oldest_level: u32, greeting: Bytes, zone: String,
    }
    join_reply::Member { node_id: u64, address: String }
}

open_structs! {
    join_client::JoinClient<Channel> {}
    join_server::JoinServer<()> {}
}

constants! {
    join_server::SERVICE_NAME: &str;
}

service! {
    join_server::Join {
        join(JoinRequest) -> JoinReply;
    }
}
