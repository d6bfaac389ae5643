/* epoll and poll. The kernel still watches the real descriptors, but is never asked to wait. */
#include "world.h"
#include <poll.h>

static bool has_connection_for(const Socket *listener) {
    for (const Socket *it = world->sockets; it < world->sockets + world->sockets_used; it++)
        if (it->protocol == TCP && it->listener == listener->id)
            return true;
    return false;
}

uint32_t readiness(const Socket *socket) {
    uint32_t readable = socket->read < socket->arrived ? EPOLLIN : 0;
    if (socket->protocol != TCP)
        return readable | EPOLLOUT;
    if (socket->phase == LISTENING)
        return has_connection_for(socket) ? EPOLLIN : 0;
    if (socket->phase == BROKEN)
        return EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP | (socket->error ? EPOLLERR : 0);
    if (socket->phase != CONNECTED)
        return 0;
    const Socket *peer = peer_of(socket);
    bool is_full = peer && peer->sent - peer->read == BUFFER_BYTES;
    return readable | (socket->has_end ? EPOLLIN | EPOLLRDHUP : 0) | (is_full ? 0 : EPOLLOUT);
}

/* Tells the owner of a socket that something has happened to it. */
void notify(Socket *socket) {
    socket->version++;
    if (socket->descriptors == 0)
        return;
    wake_pollers(socket->process, socket->poller);
    if (!socket->poller)
        wake(socket->process, WAITING, wait_key(socket), MAX_THREADS);
}

REPLACES int epoll_ctl(int instance, int operation, int fd, struct epoll_event *interest) {
    Descriptor *it = descriptor(fd);
    /* Tokio registers through a duplicate of the descriptor on which it waits. */
    int poller = descriptor(instance)->original ?: instance;
    bool is_removed = operation == EPOLL_CTL_DEL;
    it->poller = is_removed ? 0 : poller;
    if (!is_removed)
        wake_pollers(own_process, poller);
    if (!it->socket)
        return (int)KERNEL(epoll_ctl, instance, operation, fd, interest);
    if (is_removed)
        return 0;
    if (!(interest->events & EPOLLET))
        fatal("level-triggered polling is not simulated");
    it->interest = *interest;
    it->reported = it->socket->version - 1;
    it->socket->poller = it->socket->descriptors > 1 ? ANY : poller;
    return 0;
}

static int collect(int poller, struct epoll_event *events, int most) {
    int count = (int)KERNEL(epoll_pwait, poller, events, most, 0, NULL, 0);
    for (int fd = 0; fd < descriptors_used && count >= 0 && count < most; fd++) {
        Descriptor *it = descriptor(fd);
        if (it->poller != poller || !it->socket || it->reported == it->socket->version)
            continue;
        it->reported = it->socket->version;
        uint32_t ready = readiness(it->socket) & (it->interest.events | EPOLLERR | EPOLLHUP);
        if (ready)
            events[count++] = (struct epoll_event){ready, it->interest.data};
    }
    return count;
}

static Time deadline_after(int timeout_ms) {
    attach();
    return timeout_ms < 0 ? NEVER : world->now + timeout_ms * MILLISECOND;
}

/* It gives up the turn even without a timeout, or a busy event loop would stop all others. */
REPLACES int epoll_wait(int poller, struct epoll_event *events, int most, int timeout_ms) {
    Time deadline = deadline_after(timeout_ms);
    int count = timeout_ms == 0 ? 0 : collect(poller, events, most);
    for (bool is_in_time = true; count == 0 && is_in_time;) {
        is_in_time = block(POLLING, (uintptr_t)poller, deadline);
        count = collect(poller, events, most);
    }
    return count;
}

static int poll_once(struct pollfd *all, nfds_t count) {
    int ready = 0;
    for (struct pollfd *it = all; it < all + count; it++) {
        const Socket *socket = descriptor(it->fd)->socket;
        if (socket)
            it->revents = (short)(readiness(socket) & (it->events | POLLERR | POLLHUP));
        else
            NEXT(poll)(it, 1, 0);
        ready += it->revents != 0;
    }
    return ready;
}

REPLACES int poll(struct pollfd *all, nfds_t count, int timeout_ms) {
    Time deadline = deadline_after(timeout_ms);
    int ready;
    while ((ready = poll_once(all, count)) == 0 && world->now < deadline)
        block(POLLING, (uintptr_t)ANY, deadline);
    return ready;
}

/* The key for which a blocking call waits. A socket's address would differ between processes. */
uintptr_t wait_key(const Socket *socket) { return (uintptr_t)(socket - world->sockets) + 1; }
