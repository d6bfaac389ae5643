//! The login sessions of this node. They are kept in memory, so a restart ends them.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_state::meta::directory::token_hash;

const MAX_SESSIONS: usize = 1000;
/// One key cannot displace the sessions of all others.
const MAX_SESSIONS_PER_KEY: usize = 20;
/// The idle time without `http-session-idle-time`.
const MAX_IDLE: Duration = Duration::from_secs(12 * 3600);
pub(crate) const MAX_AGE: Duration = Duration::from_secs(7 * 86_400);

/// How a request bears on the idle time of its session.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Idle {
    /// `http-session-idle-time`. Without it, a refresh counts as use.
    pub(crate) limit: Option<Duration>,
    /// Whether an open page has sent the request by itself.
    pub(crate) is_refresh: bool,
}

struct Session {
    /// The token of the API key, which is checked again on every request.
    token: String,
    opened: Timestamp,
    used: Timestamp,
}

impl Session {
    fn is_current(&self, now: Timestamp, max_idle: Duration) -> bool {
        now.since(self.used) < max_idle && now.since(self.opened) < MAX_AGE
    }
}

/// The sessions by the hash of their ids, so that the time of a lookup reveals nothing about an id.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<HashMap<Bytes, Session>>);

impl Sessions {
    /// Opens a session and returns its id. At a limit, the least recently used session ends.
    pub(crate) fn open(&self, token: &str, now: Timestamp) -> String {
        let mut sessions = self.0.lock();
        sessions.retain(|_, session| session.is_current(now, MAX_AGE));
        let of_key = sessions.values().filter(|session| session.token == token).count();
        let is_key_full = of_key >= MAX_SESSIONS_PER_KEY;
        if is_key_full || sessions.len() >= MAX_SESSIONS {
            let candidates = sessions.iter().filter(|(_, it)| !is_key_full || it.token == token);
            let oldest = candidates.min_by_key(|(_, it)| it.used).map(|(hash, _)| hash.clone());
            oldest.and_then(|hash| sessions.remove(&hash));
        }
        let id = format!("{:032x}", rand::random::<u128>());
        let session = Session { token: token.to_owned(), opened: now, used: now };
        sessions.insert(token_hash(id.as_bytes()), session);
        id
    }

    /// The token of a current session.
    pub(crate) fn resume(&self, id: &str, now: Timestamp, idle: Idle) -> Option<String> {
        let mut sessions = self.0.lock();
        let hash = token_hash(id.as_bytes());
        let session = sessions.get_mut(&hash)?;
        if !session.is_current(now, idle.limit.unwrap_or(MAX_IDLE)) {
            sessions.remove(&hash);
            return None;
        }
        if idle.limit.is_none() || !idle.is_refresh {
            session.used = now;
        }
        Some(session.token.clone())
    }

    pub(crate) fn close(&self, id: &str) {
        self.0.lock().remove(&token_hash(id.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn a_session_ends_when_it_is_idle_old_or_closed() {
        let sessions = Sessions::default();
        let [idle, busy, closed] = [(); 3].map(|()| sessions.open("key", Timestamp(0)));
        sessions.close(&closed);
        assert_eq!(sessions.resume(&closed, Timestamp(1), Idle::default()), None);
        assert_eq!(sessions.resume(&idle, Timestamp(12 * HOUR), Idle::default()), None);
        for hour in 1..7 * 24 {
            assert_eq!(
                sessions.resume(&busy, Timestamp(hour * HOUR), Idle::default()).as_deref(),
                Some("key")
            );
        }
        assert_eq!(sessions.resume(&busy, Timestamp(7 * 24 * HOUR), Idle::default()), None);
    }

    #[test]
    fn with_an_idle_time_only_the_user_keeps_a_session_alive() {
        let hour = Some(Duration::from_secs(3600));
        for (limit, is_refresh, lives) in
            [(hour, true, false), (hour, false, true), (None, true, true)]
        {
            let (sessions, idle) = (Sessions::default(), Idle { limit, is_refresh });
            let id = sessions.open("key", Timestamp(0));
            assert!(sessions.resume(&id, Timestamp(HOUR - 1), idle).is_some());
            assert_eq!(sessions.resume(&id, Timestamp(HOUR), idle).is_some(), lives, "{idle:?}");
        }
    }

    #[test]
    fn a_key_displaces_only_its_own_sessions() {
        let sessions = Sessions::default();
        let other = sessions.open("other", Timestamp(0));
        let own: Vec<_> = (1..=21).map(|at| sessions.open("key", Timestamp(at))).collect();
        let is_open = |id: &str| sessions.resume(id, Timestamp(100), Idle::default()).is_some();
        assert!(is_open(&other) && !is_open(&own[0]) && is_open(&own[1]));
    }

    #[test]
    fn the_number_of_sessions_is_bounded() {
        let sessions = Sessions::default();
        for n in 0..=MAX_SESSIONS {
            sessions.open(&n.to_string(), Timestamp(0));
        }
        assert_eq!(sessions.0.lock().len(), MAX_SESSIONS);
    }
}
