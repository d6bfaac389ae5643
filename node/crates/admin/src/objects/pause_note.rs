//! The note of a pause: who has asked for it, why, and until when.

use convoy_proto::admin as proto;
use convoy_proto::objects::PauseNote;
use tonic::Status;

use crate::ports::Ports;
use crate::rpc::reply::refused;

const MAX_REASON_BYTES: usize = 300;
const MAX_DURATION_DAYS: u64 = 365;

pub(crate) fn note(
    ports: &Ports,
    request: &proto::PauseRequest,
    author: String,
) -> Result<PauseNote, Status> {
    let reason = request.reason.trim().to_owned();
    if reason.len() > MAX_REASON_BYTES || reason.contains(char::is_control) {
        return Err(refused(format_args!(
            "a reason is one line of up to {MAX_REASON_BYTES} bytes"
        )));
    }
    if request.duration_ms > MAX_DURATION_DAYS * 86_400_000 {
        return Err(refused(format_args!("a timed pause lasts at most {MAX_DURATION_DAYS} days")));
    }
    let since = ports.meta.now().as_millis();
    let until = if request.duration_ms == 0 { 0 } else { since + request.duration_ms };
    Ok(PauseNote { author, reason, since, until, ..Default::default() })
}
