//! Throttles a process with SIGSTOP and SIGCONT, as a CPU limit or a busy hypervisor does.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::simulation::control;

/// Throttles a process until it is dropped. The process then runs freely.
#[derive(Debug)]
#[must_use = "the throttling ends when this is dropped"]
pub struct Throttle {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Throttle {
    /// Alternately stops the process for `stopped`, give or take a fifth, and lets it run for
    /// `running`. The variation keeps several processes from being stopped in step.
    ///
    /// # Errors
    ///
    /// Fails if the process does not exist.
    pub fn start(pid: u32, stopped: Duration, running: Duration) -> Result<Self> {
        let id = Pid::from_raw(i32::try_from(pid)?).context("not a process id")?;
        // Unlike its id, a process's descriptor cannot come to mean another process.
        let process = pidfd_open(id, PidfdFlags::empty())?;
        let send = move |signal| {
            if control::is_simulated() {
                return control::signal(pid, signal).is_ok();
            }
            pidfd_send_signal(&process, signal).is_ok()
        };
        let (stop, stops) = channel();
        let thread = std::thread::spawn(move || alternate(send, stopped, running, &stops));
        Ok(Self { stop, thread: Some(thread) })
    }
}

fn alternate(
    send: impl Fn(Signal) -> bool,
    stopped: Duration,
    running: Duration,
    stops: &Receiver<()>,
) {
    let goes_on_after = |time| stops.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
    while send(Signal::STOP) {
        let goes_on = goes_on_after(stopped.mul_f64(rand::random_range(0.8..1.2)));
        if !send(Signal::CONT) || !goes_on || !goes_on_after(running) {
            return;
        }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // Sending fails if the thread has ended with the process.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
