//! Keeps a [`Snapshot`] current. A notification from the kernel only says that the tables must be
//! read again, so lost notifications need no other treatment than received ones.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use convoy_base::serial::Mutex;
use tokio::sync::watch::{Receiver, Sender, channel};

use crate::netlink::{Netlink, messages};
use crate::snapshot::Snapshot;

/// The current snapshot, and a signal when it changes.
pub type Snapshots = Receiver<Arc<Snapshot>>;

const GROUPS: [u32; 5] = [
    libc::RTNLGRP_LINK,
    libc::RTNLGRP_IPV4_IFADDR,
    libc::RTNLGRP_IPV6_IFADDR,
    libc::RTNLGRP_IPV4_ROUTE,
    libc::RTNLGRP_IPV6_ROUTE,
];
/// Room for the notifications of one renewal of all addresses, if `net.core.rmem_max` allows it.
const BUFFER_BYTES: usize = 2 * 1024 * 1024;
/// The minimum time between two readings.
const READING_PAUSE: Duration = Duration::from_millis(50);
const ERROR_PAUSE: Duration = Duration::from_secs(1);

static SHARED: Mutex<Option<Snapshots>> = Mutex::new(None);

/// Follows the machine's interfaces and addresses. All callers share one thread, which the first
/// call starts. No privilege is needed.
///
/// # Errors
///
/// Fails if the process may not use netlink.
pub fn watch() -> io::Result<Snapshots> {
    let mut shared = SHARED.lock();
    let mut snapshots = match shared.as_ref() {
        Some(snapshots) => snapshots.clone(),
        None => {
            let (subscription, snapshots) = Subscription::open(BUFFER_BYTES)?;
            thread::Builder::new().name("interfaces".into()).spawn(|| subscription.run())?;
            shared.insert(snapshots).clone()
        }
    };
    snapshots.mark_unchanged();
    Ok(snapshots)
}

pub(crate) struct Subscription {
    notifications: Netlink,
    requests: Netlink,
    sender: Sender<Arc<Snapshot>>,
    is_complete: bool,
}

impl Subscription {
    pub(crate) fn open(buffer_bytes: usize) -> io::Result<(Self, Snapshots)> {
        let (sender, snapshots) = channel(Arc::default());
        let notifications = Netlink::subscribe(&GROUPS, buffer_bytes)?;
        let requests = Netlink::open()?;
        let mut subscription = Self { notifications, requests, sender, is_complete: false };
        subscription.read()?;
        Ok((subscription, snapshots))
    }

    pub(crate) fn run(mut self) {
        loop {
            if self.is_complete {
                self.wait_for_change();
            }
            if let Err(error) = self.read() {
                tracing::warn!("cannot read the machine's addresses: {error}");
                thread::sleep(ERROR_PAUSE);
            }
            thread::sleep(READING_PAUSE);
        }
    }

    /// Also returns on an error, such as `ENOBUFS`, which means that notifications were lost.
    fn wait_for_change(&mut self) {
        let known = Arc::clone(&self.sender.borrow());
        while let Ok(mut received) = self.notifications.receive() {
            if received.any(|message| is_change(&known, message.message_type(), message.payload()))
            {
                return;
            }
        }
    }

    fn read(&mut self) -> io::Result<()> {
        self.is_complete = false;
        // After an overflow, the kernel reports no further loss until the socket has been emptied.
        self.notifications.discard();
        let reading = self.requests.snapshot()?;
        let known = Arc::clone(&self.sender.borrow());
        self.is_complete = reading.is_complete;
        let current =
            if reading.is_complete { reading.value } else { reading.value.completed_from(&known) };
        if current != *known {
            self.sender.send_replace(Arc::new(current));
        }
        Ok(())
    }
}

fn is_change(known: &Snapshot, kind: u16, payload: &[u8]) -> bool {
    match kind {
        libc::RTM_NEWADDR => messages::address(payload)
            .is_some_and(|address| !known.entries(address.ip).contains(&address)),
        libc::RTM_NEWLINK => {
            messages::link(payload).is_some_and(|link| known.link(link.index) != Some(&link))
        }
        libc::RTM_NEWROUTE | libc::RTM_DELROUTE => {
            messages::local_route(payload).is_some() || messages::gateways(payload).is_some()
        }
        libc::RTM_DELADDR | libc::RTM_DELLINK => true,
        _ => false,
    }
}
