/* The table of sockets, and their receive buffers. A sender writes into its peer's buffer. */
#include "world.h"

/* Precedes each datagram in a buffer. */
typedef struct {
    Endpoint from;
    size_t length;
} Header;

Socket *new_socket(Protocol protocol, int family, int process) {
    Socket *socket = world->sockets;
    while (socket->protocol != NO_SOCKET)
        if (++socket == world->sockets + MAX_SOCKETS)
            fatal("too many sockets");
    world->sockets_used += socket == world->sockets + world->sockets_used;
    *socket = (Socket){.protocol = protocol, .family = family, .process = process, .due = NEVER};
    socket->machine = world->processes[process].machine;
    socket->id = ++world->socket_ids;
    socket->local.ip.family = (uint8_t)family;
    return socket;
}

/* The listener or the UDP socket that gets a machine's packets for this endpoint. */
Socket *find_bound(Protocol protocol, int machine, Endpoint endpoint) {
    for (Socket *it = world->sockets; it < world->sockets + world->sockets_used; it++) {
        bool is_open = it->protocol == protocol && (protocol != TCP || it->phase == LISTENING);
        if (is_open && it->machine == machine && it->local.port == endpoint.port &&
            it->family == endpoint.ip.family &&
            (is_unspecified(it->local.ip) || same_ip(it->local.ip, endpoint.ip)))
            return it;
    }
    return NULL;
}

/* Copies up to `most` bytes between the parts and the ring, from this position on. */
static size_t copy(Socket *socket, uint64_t position, const struct iovec *parts, size_t count,
                   size_t most, bool is_writing) {
    uint8_t *ring = world->buffers[socket - world->sockets];
    size_t done = 0;
    for (const struct iovec *part = parts; part < parts + count; part++) {
        for (size_t at = 0, length; at < part->iov_len && done < most; at += length) {
            size_t offset = (position + done) % BUFFER_BYTES;
            length = MIN(MIN(part->iov_len - at, most - done), BUFFER_BYTES - offset);
            uint8_t *bytes = (uint8_t *)part->iov_base + at;
            memcpy(is_writing ? ring + offset : bytes, is_writing ? bytes : ring + offset, length);
            done += length;
        }
    }
    return done;
}

/* Adds as many bytes as fit. They cannot be read until they have arrived. */
size_t append(Socket *socket, const struct iovec *parts, size_t count) {
    size_t room = BUFFER_BYTES - (socket->sent - socket->read);
    size_t done = copy(socket, socket->sent, parts, count, room, true);
    socket->sent += done;
    if (!world->unhashed_port || socket->remote.port != world->unhashed_port)
        add_to_digest(&socket->sent, sizeof socket->sent);
    return done;
}

size_t take(Socket *socket, const struct iovec *parts, size_t count, int flags) {
    size_t done = copy(socket, socket->read, parts, count, socket->arrived - socket->read, false);
    socket->read += flags & MSG_PEEK ? 0 : done;
    return done;
}

/* A datagram arrives at once, or is lost if the buffer is full. */
void push_datagram(Socket *socket, Endpoint from, const void *bytes, size_t count) {
    Header header = {from, count};
    if (socket->sent - socket->read + sizeof header + count > BUFFER_BYTES)
        return;
    append(socket, (struct iovec[]){{&header, sizeof header}, {(void *)bytes, count}}, 2);
    socket->arrived = socket->sent;
    notify(socket);
}

ssize_t take_datagram(Socket *socket, struct iovec part, int flags, Endpoint *from) {
    Header header = {0};
    copy(socket, socket->read, &(struct iovec){&header, sizeof header}, 1, sizeof header, false);
    size_t done = copy(socket, socket->read + sizeof header, &part, 1, header.length, false);
    socket->read += flags & MSG_PEEK ? 0 : sizeof header + header.length;
    if (from)
        *from = header.from;
    return (ssize_t)done;
}
