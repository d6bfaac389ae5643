//! When other members are told what is committed.
//!
//! Raft tells them of each commit at once: as many requests again as there are entries, and each
//! entry is applied for itself. They need it to apply what they have, and nobody waits for that, so
//! under load commits are told a few times a second, along with entries where there are any.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use super::TypeConfig;
use super::convert::RaftLogId;

/// Between two commits that are told.
const APART: Duration = Duration::from_millis(50);

type Request = AppendEntriesRequest<TypeConfig>;

/// What goes to one member.
struct Telling<S> {
    input: S,
    told: Option<RaftLogId>,
    /// When the next commit may be told.
    next: Instant,
    /// Tells the latest commit if no entries come to go along with it.
    notice: Option<Request>,
}

/// The same requests, with fewer commits.
pub(super) fn seldom<S>(input: S) -> impl Stream<Item = Request> + Send + 'static
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    // It may end while a commit is held back, and is asked once more after that has been told.
    let input = input.fuse();
    let telling = Telling { input, told: None, next: Instant::now(), notice: None };
    stream::unfold(telling, |mut telling| async move {
        let request = telling.request().await?;
        Some((request, telling))
    })
}

impl<S: Stream<Item = Request> + Unpin> Telling<S> {
    async fn request(&mut self) -> Option<Request> {
        loop {
            let request = match &self.notice {
                None => self.input.next().await?,
                Some(_) => match timeout_at(self.next, self.input.next()).await {
                    Ok(Some(request)) => request,
                    // Time is up, or nothing more will come.
                    Ok(None) | Err(_) => return self.notice.take().map(|notice| self.tell(notice)),
                },
            };
            if request.leader_commit == self.told {
                return Some(request);
            }
            if Instant::now() >= self.next {
                return Some(self.tell(request));
            }
            if let Some(request) = self.hold_back(request) {
                return Some(request);
            }
        }
    }

    fn tell(&mut self, request: Request) -> Request {
        self.notice = None;
        self.told = request.leader_commit;
        self.next = Instant::now() + APART;
        request
    }

    /// Keeps the commit for later, and gives the entries, if there are any.
    fn hold_back(&mut self, mut request: Request) -> Option<Request> {
        let last = request.entries.last().map(|entry| entry.log_id);
        self.notice = Some(Request {
            vote: request.vote,
            prev_log_id: last.or(request.prev_log_id),
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        });
        request.leader_commit = self.told;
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

    #[tokio::test]
    async fn an_end_amid_a_held_commit_is_met_once() {
        // It panics when it is polled after its end, as the one of openraft does.
        let input =
            stream::unfold(1, |n| async move { (n < 3).then(|| (request(None, n), n + 1)) });
        let sent: Vec<_> = seldom(Box::pin(input)).collect().await;
        assert_eq!(sent.len(), 2, "{sent:?}");
    }

    #[tokio::test]
    async fn a_commit_is_told_at_once_after_a_while_and_else_a_little_later() {
        let at_once =
            [request(Some(2), 1), request(None, 2), request(Some(3), 2), request(None, 3)];
        let later = stream::once(Box::pin(async move {
            tokio::time::sleep(APART * 4).await;
            request(None, 4)
        }));
        let sent = seldom(stream::iter(at_once).chain(later));
        let commit = |request: &Request| request.leader_commit.map(|id| id.index());
        let sent: Vec<_> = sent.map(|r| (r.entries.len(), commit(&r))).collect().await;
        assert_eq!(sent, [(1, Some(1)), (1, Some(1)), (0, Some(3)), (0, Some(4))]);
    }
}
