//! The released items of `convoy_proto::repeats`.

use convoy_proto::repeats::*;

use crate::shapes::prelude::*;

structs! {
    Submission { fingerprint: Bytes, message_id: Bytes, fate: i32 }
    TellReply {}
    TellRequest { submissions: Vec<Submission> }
}

open_structs! {
    repeats_client::RepeatsClient<Channel> {}
    repeats_server::RepeatsServer<()> {}
}

enums! {
    Fate { Unspecified, Stored, Forgotten }
}

constants! {
    repeats_server::SERVICE_NAME: &str;
}

service! {
    repeats_server::Repeats {
        tell(TellRequest) -> TellReply;
    }
}
