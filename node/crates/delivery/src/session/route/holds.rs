//! Reports a failure that stops a whole queue, such as a failed connection, to the detection of
//! holds (see `crate::waves`).
//!
//! The queue makes no further attempt for a while, so the detector would never see enough failures.
//! One such failure therefore counts as several. If a recipient domain seems not to exist and is
//! held for that reason, its mail waits instead of bouncing.

use convoy_base::clock::Timestamp;
use convoy_message::{Reason, Status};
use convoy_proto::waves::{Fault, Wave, WaveScope};

use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::NodeFault;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::session::context::SessionContext;
use crate::waves::mail;
use crate::waves::origins::FAILURES;
use crate::waves::rates::RUN;

/// Counts the failure, and keeps the mail of a domain that is held from bouncing.
pub(super) async fn after_queue_failure(
    session: &SessionContext,
    failure: &mut QueueFailure,
    path: &DeliveryPath,
) {
    let (waves, verdict) = (&session.shared.waves, &failure.verdict);
    if !waves.hold_all(&session.config) {
        return;
    }
    if verdict.reason == Some(Reason::NoSuchDomain) && failure.bounces() && !session.is_rollup {
        let scope = WaveScope { domain: session.queue.domain.clone(), ..session.path_scope() };
        let (source, mut due) = (&session.shared.store.source, 0);
        for (group, _) in source.led() {
            due += source
                .due(group, session.queue.clone(), Timestamp(0), Timestamp::now(), RUN)
                .await
                .len();
        }
        let sum = mail::failure(scope.clone(), Fault::Domain, verdict.text(), due.clamp(1, RUN));
        let holds = |wave: &Wave| {
            wave.fault() == Fault::Domain
                && wave.is_active(Timestamp::now().0)
                && wave.has_mail(&scope)
        };
        let known = waves.ask(&session.config, vec![sum]).await;
        if known.iter().flatten().chain(waves.rows().iter()).any(holds) {
            failure.keep_waiting();
            failure.kind = FailureKind::RetryDns;
        }
        return;
    }
    // An attempt through another node still has the leader's ports and certificate authorities.
    let is_tls = matches!(verdict.outcome.status, Status(_, 7, _)) && verdict.of_reply().is_none();
    let is_local = is_tls || path.is_unconfirmed && verdict.node_fault == Some(NodeFault::NoReply);
    // The default address is lacking only if it is disabled, or if the node cannot bind to it.
    let is_explained = failure.kind == FailureKind::NoSource
        && (path.lacks_family
            || !session.sources().is_empty()
            || session.shared.backoff.has_disabled_sources());
    if is_local && !path.is_extra && !is_explained {
        session.count_unopened(None, verdict.text(), (FAILURES.div_ceil(2), false));
    } else if verdict.is_vague_deferral() {
        // No second node is tried, since this may be greylisting. So it takes twice the evidence.
        session.count_unopened(None, verdict.text(), (FAILURES.div_ceil(4), false));
    }
}
