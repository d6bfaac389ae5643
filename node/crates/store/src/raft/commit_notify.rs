//! Rate limiting of commit index propagation to followers.
//!
//! openraft announces every commit immediately, which doubles the number of requests and makes
//! followers apply each entry separately. Followers need the commit index only to apply their
//! entries, and no client waits for that. Under load it is therefore sent only a few times a
//! second, piggybacked on entries where possible.
//!
//! Only the followers of the meta group, whose state affects how they handle mail, get requests for
//! the commit index alone. In the other groups, the next heartbeat carries it if no entry follows.

use std::time::Duration;

use convoy_base::id::GroupId;
use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use super::TypeConfig;
use super::convert::RaftLogId;

/// The minimum interval between two updates of the commit index.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

type Request = AppendEntriesRequest<TypeConfig>;

/// The rate limiter for the requests to one follower.
struct CommitThrottle<S> {
    input: S,
    /// Whether the commit index is worth a request without entries.
    sends_notices: bool,
    is_first: bool,
    sent_commit: Option<RaftLogId>,
    /// The earliest time for the next update of the commit index.
    next: Instant,
    /// An empty request with the latest commit index, sent if no entries arrive to carry it.
    pending: Option<Request>,
}

/// Wraps a stream of append requests so that the commit index is updated less often.
pub(super) fn throttle_commits<S>(
    group: GroupId,
    input: S,
) -> impl Stream<Item = Request> + Send + 'static
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    // Fuse the input: it may end while an update is held back, and would then be polled again after
    // that update was sent.
    let input = input.fuse();
    let (sends_notices, next) = (group == GroupId::META, Instant::now());
    let throttle = CommitThrottle {
        input,
        sends_notices,
        is_first: true,
        sent_commit: None,
        next,
        pending: None,
    };
    stream::unfold(throttle, |mut throttle| async move {
        let request = throttle.request().await?;
        throttle.is_first = false;
        Some((request, throttle))
    })
}

impl<S: Stream<Item = Request> + Unpin> CommitThrottle<S> {
    async fn request(&mut self) -> Option<Request> {
        loop {
            let request = match &self.pending {
                None => self.input.next().await?,
                Some(_) => match timeout_at(self.next, self.input.next()).await {
                    Ok(Some(request)) => request,
                    // The interval has passed or the input has ended: send the pending update.
                    Ok(None) | Err(_) => {
                        return self.pending.take().map(|notice| self.announce(notice));
                    }
                },
            };
            if request.leader_commit == self.sent_commit {
                return Some(request);
            }
            // The first request of a stream must be sent, because the leader waits for its reply.
            let is_worthwhile = self.sends_notices || self.is_first || !request.entries.is_empty();
            if is_worthwhile && Instant::now() >= self.next {
                return Some(self.announce(request));
            }
            if let Some(request) = self.hold_back(request) {
                return Some(request);
            }
        }
    }

    fn announce(&mut self, request: Request) -> Request {
        self.pending = None;
        self.sent_commit = request.leader_commit;
        self.next = Instant::now() + MIN_INTERVAL;
        request
    }

    /// Holds back the request's commit index for later, and returns the request if it has entries.
    fn hold_back(&mut self, mut request: Request) -> Option<Request> {
        let last = request.entries.last().map(|entry| entry.log_id);
        self.pending = self.sends_notices.then(|| Request {
            vote: request.vote,
            prev_log_id: last.or(request.prev_log_id),
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        });
        request.leader_commit = self.sent_commit;
        (!request.entries.is_empty()).then_some(request)
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;
    use openraft::impls::EntryPayload;

    use super::*;
    use crate::raft::convert::Entry;

    fn request(entry: Option<u64>, commit: u64) -> Request {
        let at = |index| RaftLogId::new_term_index(1, index);
        let entry = entry.map(|index| Entry::new(at(index), EntryPayload::Blank));
        Request {
            vote: openraft::Vote::new(1, 1),
            prev_log_id: Some(at(1)),
            entries: entry.into_iter().collect(),
            leader_commit: Some(at(commit)),
        }
    }

    /// Polling the stream after its end panics, which would close the connection that all groups
    /// share.
    #[tokio::test]
    async fn the_input_is_not_polled_after_it_ends_during_a_held_commit() {
        // This stream panics if it is polled after its end, as openraft's does.
        let input =
            stream::unfold(1, |n| async move { (n < 3).then(|| (request(None, n), n + 1)) });
        let sent: Vec<_> = throttle_commits(GroupId::META, Box::pin(input)).collect().await;
        assert_eq!(sent.len(), 2, "{sent:?}");
    }

    #[tokio::test]
    async fn a_commit_is_sent_immediately_after_a_pause_and_delayed_otherwise() {
        let at_once =
            [request(Some(2), 1), request(None, 2), request(Some(3), 2), request(None, 3)];
        let later = stream::once(Box::pin(async move {
            tokio::time::sleep(MIN_INTERVAL * 4).await;
            request(None, 4)
        }));
        let sent = throttle_commits(GroupId::META, stream::iter(at_once).chain(later));
        let commit = |request: &Request| request.leader_commit.map(|id| id.index());
        let sent: Vec<_> = sent.map(|r| (r.entries.len(), commit(&r))).collect().await;
        assert_eq!(sent, [(1, Some(1)), (1, Some(1)), (0, Some(3)), (0, Some(4))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_partition_sends_its_commits_only_in_the_first_request_and_with_entries() {
        let input = [request(None, 1), request(None, 2), request(Some(3), 2), request(None, 3)];
        let slowly = stream::iter(input).then(|request| async {
            tokio::time::sleep(MIN_INTERVAL * 2).await;
            request
        });
        let sent = throttle_commits(GroupId::partition(0), Box::pin(slowly));
        let commit = |request: &Request| request.leader_commit.map(|id| id.index());
        let sent: Vec<_> = sent.map(|r| (r.entries.len(), commit(&r))).collect().await;
        assert_eq!(sent, [(0, Some(1)), (1, Some(2))]);
    }
}
