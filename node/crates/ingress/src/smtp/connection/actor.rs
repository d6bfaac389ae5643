//! The actor of an inbound SMTP connection.
//!
//! It owns the session, which ends TLS, drives the state machine and hands messages to the queue,
//! and it stops when that ends. It handles [`Order`]. A handler must not wait, so it only notes the
//! order, and the session obeys at the next point at which SMTP allows that.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use tokio::sync::Notify;

use crate::context::{IngressContext, Phase};
use crate::orders::Order;

/// What the session has been told.
#[derive(Default)]
pub(super) struct Orders {
    pub(super) drains: Cell<bool>,
    pub(super) closes: Cell<bool>,
    pub(super) reconfigures: Cell<bool>,
    /// Wakes a session that waits for its client.
    pub(super) changed: Notify,
}

pub(super) struct ConnectionActor {
    shared: Arc<IngressContext>,
    number: u64,
    orders: Rc<Orders>,
}

impl ConnectionActor {
    /// Starts an actor on this thread. `session` gets the connection's number and its orders.
    pub(super) fn start_with<F: Future<Output = ()> + 'static>(
        shared: Arc<IngressContext>,
        session: impl FnOnce(u64, Rc<Orders>) -> F,
    ) {
        Self::create(|context| {
            // No order may be lost, and only operators and changes of the node's health cause any.
            context.set_mailbox_capacity(0);
            let (number, orders) = (shared.next_connection(), Rc::new(Orders::default()));
            // The phase and the configuration are read afterwards, so that no change is missed.
            shared.sessions.add(number, context.address().recipient());
            let phase = *shared.phase.borrow();
            orders.drains.set(phase != Phase::Running);
            orders.closes.set(phase == Phase::Ending);
            let actor = Self { shared, number, orders: Rc::clone(&orders) };
            let session = session(number, orders).into_actor(&actor);
            context.spawn(session.map(|(), _, context| context.stop()));
            actor
        });
    }
}

impl Actor for ConnectionActor {
    type Context = Context<Self>;
}

impl Handler<Order> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, order: Order, _context: &mut Self::Context) {
        match order {
            Order::Drain => self.orders.drains.set(true),
            Order::Resume => self.orders.drains.set(false),
            Order::Close => self.orders.closes.set(true),
            Order::Reconfigure => return self.orders.reconfigures.set(true),
        }
        self.orders.changed.notify_one();
    }
}

/// Unlike `stopped`, this also runs after a panic.
impl Drop for ConnectionActor {
    fn drop(&mut self) {
        self.shared.sessions.remove(self.number);
    }
}
