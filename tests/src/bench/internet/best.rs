//! Computes the best possible arrival time of each message.
//!
//! It is the time that a sender with one address achieves if it knows every limit, takes no time
//! itself, pipelines consecutive messages, and sends each receiver's mail in the order of its
//! submission. That sender wastes no attempt on an unknown user, a dead MX or broken TLS.

use super::model::{Kind, Model, RateWindow, Receiver};

/// TCP, the greeting and `EHLO`.
const SETUP_ROUND_TRIPS: f64 = 3.0;
/// `STARTTLS`, the handshake and the second `EHLO`.
const TLS_ROUND_TRIPS: f64 = 3.0;
/// The sender closes a connection that has been idle for this long.
const IDLE_S: f64 = 10.0;

/// The time for each message of the model. That of an undeliverable one means nothing.
pub(super) fn arrivals(model: &Model) -> Vec<f64> {
    let mut schedules: Vec<Schedule> =
        model.receivers.iter().map(|_| Schedule::default()).collect();
    let mut times = vec![0.0; model.mail.len()];
    for (message, time) in model.mail.iter().zip(&mut times).filter(|it| it.0.is_deliverable) {
        *time = schedules[message.receiver].add(&model.receivers[message.receiver], message.due_s);
    }
    times
}

/// The transactions with one receiver.
#[derive(Default)]
struct Schedule {
    /// For each open connection, the time from which it is free.
    free: Vec<f64>,
    window: RateWindow,
    /// No further transaction begins before this time.
    not_before: Option<f64>,
}

impl Schedule {
    /// Adds the next message, and returns the time of its arrival.
    fn add(&mut self, receiver: &Receiver, due: f64) -> f64 {
        let round_trip = receiver.round_trip_s;
        let tls = if receiver.kind == Kind::BrokenTls { 0.0 } else { TLS_ROUND_TRIPS };
        let setup = (SETUP_ROUND_TRIPS + tls) * round_trip + receiver.greeting_s;
        let screening = if receiver.kind == Kind::Postscreen { 2.0 * setup } else { 0.0 };
        let not_before = self.not_before.unwrap_or(due + screening);
        let ready = not_before.max(due + receiver.greylisting_s);
        self.free.retain(|free| free + IDLE_S > ready);
        self.free.sort_by(|a, b| b.total_cmp(a));
        let may_connect = self.free.len() < receiver.max_connections;
        let connected = if may_connect { due + setup } else { f64::INFINITY };
        let reused = self.free.pop_if(|free| *free <= connected.max(ready));
        let mut start = ready.max(reused.unwrap_or(connected));
        while let Err(later) = self.window.admit(receiver, start) {
            start = later;
        }
        self.not_before = Some(start);
        let free = start + round_trip + receiver.rcpt_s + receiver.dot_s;
        self.free.push(free);
        free + round_trip
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arrival times at a receiver that is one second away and answers at once.
    fn times(change: impl Fn(&mut Receiver), due: &[f64]) -> Vec<f64> {
        let home = Model::draw(1, 0).receivers.remove(0);
        let mut receiver = Receiver { round_trip_s: 1.0, dot_s: 0.0, ..home };
        change(&mut receiver);
        let mut schedule = Schedule::default();
        due.iter().map(|due| schedule.add(&receiver, *due)).collect()
    }

    #[test]
    fn connections_are_opened_reused_and_limited() {
        assert_eq!(times(|_| {}, &[0.0, 0.0, 10.0, 99.0]), [8.0, 8.0, 12.0, 107.0]);
        assert_eq!(times(|it| it.max_connections = 2, &[0.0; 5]), [8.0, 8.0, 9.0, 9.0, 10.0]);
    }

    #[test]
    fn mail_waits_for_the_delays_and_rate_limits() {
        assert_eq!(times(|it| it.greylisting_s = 60.0, &[0.0, 5.0]), [62.0, 67.0]);
        assert_eq!(times(|it| it.kind = Kind::Postscreen, &[0.0, 15.0]), [14.0, 17.0]);
        let limited =
            |kind| times(|it| (it.kind, it.max_per_minute) = (kind, 2), &[0.0, 30.0, 30.0, 30.0]);
        assert_eq!(limited(Kind::FixedRate), [8.0, 38.0, 68.0, 68.0]);
        assert_eq!(limited(Kind::SlidingRate), [8.0, 38.0, 68.0, 98.0]);
    }
}
