//! A simulated mailbox provider that throttles and bounces.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use crate::sink::{Behaviour, Observer, Received, Sink, Tls};

/// The reply to a recipient above the rate.
pub const SLOW_DOWN: &str = "451 4.7.650 The mail server has been temporarily rate limited";
/// The time that the provider takes for a message.
pub const MESSAGE_TIME: Duration = Duration::from_millis(100);

/// A provider with a token bucket for recipients, which holds those of one second, and a limit on
/// connections. It greylists addresses that contain `grey`, reports a full mailbox for `full`, and
/// rejects `unknown`.
pub struct Provider(Mutex<State>);

/// The limits and counters of a [`Provider`].
#[derive(Clone, Copy)]
pub struct State {
    /// The recipients per second that it accepts.
    pub rate: f64,
    /// The connections that it accepts at a time.
    pub max_connections: u32,
    tokens: f64,
    refilled: Instant,
    /// The connections that are open now.
    pub open: u32,
    /// The messages that it has accepted.
    pub delivered: u32,
    deferred: u32,
}

impl Provider {
    /// Starts a provider on loopback that accepts `rate` recipients per second.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub async fn start(rate: f64, max_connections: u32, tls: Tls) -> Result<(Arc<Self>, Sink)> {
        let (tokens, refilled) = (0.0, Instant::now());
        let state =
            State { rate, max_connections, tokens, refilled, open: 0, delivered: 0, deferred: 0 };
        let provider = Arc::new(Self(Mutex::new(state)));
        let observer = Some(Arc::clone(&provider) as Arc<dyn Observer>);
        let sink = Sink::start(Behaviour { observer, ..Behaviour::new(tls) }).await?;
        Ok((provider, sink))
    }

    /// The state, in which the caller may change the limits.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// The recipients that are delivered and the attempts that are deferred during `time`.
    pub async fn watch(&self, time: Duration) -> (f64, f64) {
        let before = *self.state();
        sleep(time).await;
        let after = *self.state();
        ((after.delivered - before.delivered).into(), (after.deferred - before.deferred).into())
    }
}

impl Observer for Provider {
    fn opened(&self, _: SocketAddr) -> Result<u32, String> {
        let mut state = self.state();
        if state.open >= state.max_connections {
            state.deferred += 1;
            return Err("421 4.7.0 mx.example too many connections".to_owned());
        }
        state.open += 1;
        Ok(0)
    }

    fn recipient(&self, argument: &str) -> Option<String> {
        if argument.contains("grey") {
            return Some("450 4.2.0 Greylisted, rate limit exceeded".to_owned());
        }
        if argument.contains("full") {
            return Some("452 4.2.2 Mailbox full".to_owned());
        }
        if argument.contains("unknown") {
            return Some("550 5.1.1 User unknown".to_owned());
        }
        let (mut state, now) = (self.state(), Instant::now());
        let refill = (now - state.refilled).as_secs_f64() * state.rate;
        (state.tokens, state.refilled) = ((state.tokens + refill).min(state.rate), now);
        if state.tokens < 1.0 {
            state.deferred += 1;
            return Some(SLOW_DOWN.to_owned());
        }
        state.tokens -= 1.0;
        None
    }

    fn arrived(&self, _: u32, _: &Received) -> (Duration, String) {
        self.state().delivered += 1;
        (MESSAGE_TIME, "250 2.0.0 taken".to_owned())
    }

    fn closed(&self, _: u32) {
        self.state().open -= 1;
    }
}
