//! Throttles a process with SIGSTOP and SIGCONT, as a CPU limit or a busy hypervisor does.

use std::os::fd::OwnedFd;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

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
        let pid = Pid::from_raw(i32::try_from(pid)?).context("not a process id")?;
        // Unlike its id, a process's descriptor cannot come to mean another process.
        let process = pidfd_open(pid, PidfdFlags::empty())?;
        let (stop, stops) = channel();
        let thread = std::thread::spawn(move || alternate(&process, stopped, running, &stops));
        Ok(Self { stop, thread: Some(thread) })
    }
}

fn alternate(process: &OwnedFd, stopped: Duration, running: Duration, stops: &Receiver<()>) {
    let goes_on_after = |time| stops.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
    while pidfd_send_signal(process, Signal::STOP).is_ok() {
        let goes_on = goes_on_after(stopped.mul_f64(rand::random_range(0.8..1.2)));
        if pidfd_send_signal(process, Signal::CONT).is_err() || !goes_on || !goes_on_after(running)
        {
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
