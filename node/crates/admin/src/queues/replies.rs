//! The calls behind `mtactl resolve --reply` and `mtactl acct replay`. They find the queue of each
//! SMTP reply, and delivery says what would follow from the reply there.

use std::sync::Arc;

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::Config;
use convoy_config::model::reply_table::is_negative;
use convoy_config::model::rollups::is_rollup;
use convoy_presentation::readings::REPLIES_MAX;
use convoy_proto::deferrals::{ExplainRepliesReply, ExplainReplyRequest, ReplyExplanation};
use convoy_state::codec::without_reason;
use tonic::Status;

use super::selection::one_queue;
use crate::ports::Ports;
use crate::rpc::reply::{off_thread, refused};

/// The longest reply that is read, in bytes.
const MAX_REPLY_BYTES: usize = 4_096;

pub(crate) async fn explain(
    ports: &Ports,
    mut request: ExplainReplyRequest,
) -> Result<ReplyExplanation, Status> {
    request.reply = request.reply.trim().to_owned();
    if !is_negative(&request.reply) || request.reply.len() > MAX_REPLY_BYTES {
        return Err(refused(format_args!(
            "give a reply that begins with a 4xx or 5xx code, of at most {MAX_REPLY_BYTES} bytes"
        )));
    }
    let vmta = if request.vmta.is_empty() { DEFAULT_VMTA } else { &request.vmta };
    let queue = ports.delivery.home(one_queue(&format!("{}/{vmta}", request.domain))?).await;
    (request.domain, request.vmta) = (queue.domain, queue.vmta);
    Ok(ports.delivery.explain_replies(&[request]).pop().unwrap_or_default())
}

pub(crate) async fn explain_all(
    ports: &Ports,
    mut replies: Vec<ExplainReplyRequest>,
) -> Result<ExplainRepliesReply, Status> {
    if replies.len() > REPLIES_MAX || replies.iter().any(|it| it.reply.len() > MAX_REPLY_BYTES) {
        return Err(refused(format_args!(
            "a request has at most {REPLIES_MAX} replies of {MAX_REPLY_BYTES} bytes"
        )));
    }
    let (config, delivery) = (ports.runtime.config(), Arc::clone(&ports.delivery));
    off_thread(move || {
        replies.iter_mut().for_each(|request| prepare(&config, request));
        ExplainRepliesReply { explanations: delivery.explain_replies(&replies) }
    })
    .await
}

/// Leaves only the server's words in a logged reply, and names its queue without a DNS lookup.
fn prepare(config: &Config, request: &mut ExplainReplyRequest) {
    let ExplainReplyRequest { domain, vmta, reply, host, .. } = request;
    reply.truncate(without_reason(reply).len());
    if vmta.is_empty() {
        DEFAULT_VMTA.clone_into(vmta);
    }
    let own = config.queue_domain(domain, vmta);
    // The MTA that wrote the log may have had other names for its rollups.
    let is_foreign = is_rollup(&own) && !config.is_queue_target(&own);
    let rollup = config.rollups.of(&[host.trim_end_matches('.')]).filter(|_| !host.is_empty());
    let rollup = rollup.filter(|_| is_foreign || config.may_roll_up(&own, vmta));
    let rollup = if is_foreign { rollup } else { config.roll_up(&own, vmta, rollup) };
    *domain = rollup.map_or(own, |rollup| rollup.name.clone());
}
