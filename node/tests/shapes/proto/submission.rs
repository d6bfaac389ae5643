//! The released items of `convoy_proto::submission`.

use convoy_proto::submission::*;

use crate::shapes::prelude::*;

structs! {
    RejectedRecipient { address: String, reply: String }
    SubmitReply {
        message_id: String, accepted: u32, rejected: Vec<RejectedRecipient>, warnings: Vec<String>,
    }
    SubmitRequest {
        sender: String, recipients: Vec<String>, message: Bytes, vmta: String, job_id: String,
        env_id: String, tenant: String, transactional: bool, idempotency_key: String,
    }
}

open_structs! {
    submission_client::SubmissionClient<Channel> {}
    submission_server::SubmissionServer<()> {}
}

constants! {
    submission_server::SERVICE_NAME: &str;
}

service! {
    submission_server::Submission {
        submit(SubmitRequest) -> SubmitReply;
    }
}
