/* The socket calls, for TCP, UDP and netlink. Other sockets are the kernel's. */
#include "world.h"
#include <linux/netlink.h>
#include <netinet/in.h>
#include <netinet/tcp.h>

enum { FIRST_PORT = 32768, PORTS = 28232 };

static Endpoint to_endpoint(const void *address) {
    const struct sockaddr_in *v4 = address;
    const struct sockaddr_in6 *v6 = address;
    Endpoint endpoint = {.ip.family = (uint8_t)v4->sin_family, .port = ntohs(v4->sin_port)};
    const void *ip = v4->sin_family == AF_INET ? (void *)&v4->sin_addr : (void *)&v6->sin6_addr;
    memcpy(endpoint.ip.bytes, ip, ip_size(endpoint.ip));
    return endpoint;
}

static int to_address(Endpoint endpoint, void *address, socklen_t *length) {
    struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(endpoint.port)};
    struct sockaddr_in6 v6 = {.sin6_family = AF_INET6, .sin6_port = v4.sin_port};
    struct sockaddr_nl kernel = {.nl_family = AF_NETLINK};
    memcpy(&v4.sin_addr, endpoint.ip.bytes, sizeof v4.sin_addr);
    memcpy(&v6.sin6_addr, endpoint.ip.bytes, sizeof v6.sin6_addr);
    struct iovec chosen = endpoint.ip.family == AF_INET    ? (struct iovec){&v4, sizeof v4}
                          : endpoint.ip.family == AF_INET6 ? (struct iovec){&v6, sizeof v6}
                                                           : (struct iovec){&kernel, sizeof kernel};
    if (address) {
        memcpy(address, chosen.iov_base, MIN(*length, chosen.iov_len));
        *length = (socklen_t)chosen.iov_len;
    }
    return 0;
}

static int open_descriptor(Socket *socket, int flags) {
    int fd = (int)KERNEL(eventfd2, 0, SOCK_CLOEXEC | (flags & SOCK_NONBLOCK));
    if (fd < 0)
        fatal("too many open files");
    set_kind(fd, SOCKET, socket);
    return fd;
}

/* Waits for a change of a blocking socket. Returns false for a socket that must not block. */
static bool await_change(int fd, int flags) {
    if (flags & MSG_DONTWAIT || KERNEL(fcntl, fd, F_GETFL) & O_NONBLOCK)
        return false;
    block(WAITING, wait_key(descriptor(fd)->socket), NEVER);
    return true;
}

static int take_error(Socket *socket, int otherwise) {
    int error = socket->error ? socket->error : otherwise;
    socket->error = 0;
    return error;
}

REPLACES int socket(int family, int type, int protocol) {
    attach();
    if (family != AF_INET && family != AF_INET6 && family != AF_NETLINK) {
        int fd = (int)KERNEL(socket, family, type, protocol);
        set_kind(fd, CHANNEL, NULL);
        return fd;
    }
    /* A node without sock_diag reads /proc/net/tcp, which is simulated. */
    if (family == AF_NETLINK && protocol != NETLINK_ROUTE) {
        errno = EPROTONOSUPPORT;
        return -1;
    }
    bool is_stream = (type & ~(SOCK_CLOEXEC | SOCK_NONBLOCK)) == SOCK_STREAM;
    Protocol chosen = family == AF_NETLINK ? NETLINK : is_stream ? TCP : UDP;
    return open_descriptor(new_socket(chosen, family, own_process), type);
}

static void choose_port(Socket *socket) {
    while (socket->local.port == 0) {
        world->next_port = (world->next_port + 1) % PORTS;
        Endpoint local = {socket->local.ip, FIRST_PORT + world->next_port};
        if (!find_bound(socket->protocol, socket->machine, local))
            socket->local = local;
    }
}

REPLACES int bind(int fd, __CONST_SOCKADDR_ARG address, socklen_t length) {
    Socket *socket = descriptor(fd)->socket;
    if (!socket)
        return (int)KERNEL(bind, fd, address.__sockaddr__, length);
    if (socket->protocol == NETLINK)
        return 0;
    Endpoint local = to_endpoint(address.__sockaddr__);
    if (!is_unspecified(local.ip) && !socket->may_bind_any && !has_ip(socket->machine, local.ip))
        return fail(EADDRNOTAVAIL);
    if (local.port && find_bound(socket->protocol, socket->machine, local))
        return fail(EADDRINUSE);
    socket->local = local;
    choose_port(socket);
    return 0;
}

REPLACES int listen(int fd, int backlog) {
    Socket *socket = descriptor(fd)->socket;
    if (!socket)
        return (int)KERNEL(listen, fd, backlog);
    socket->phase = LISTENING;
    return 0;
}

static Socket *oldest_connection(const Socket *listener) {
    Socket *oldest = NULL;
    for (Socket *it = world->sockets; it < world->sockets + world->sockets_used; it++)
        if (it->protocol == TCP && it->listener == listener->id && (!oldest || it->id < oldest->id))
            oldest = it;
    return oldest;
}

REPLACES int accept4(int fd, __SOCKADDR_ARG address, socklen_t *length, int flags) {
    Socket *listener = descriptor(fd)->socket, *socket;
    if (!listener) {
        int accepted = (int)KERNEL(accept4, fd, address.__sockaddr__, length, flags);
        set_kind(accepted, CHANNEL, NULL);
        return accepted;
    }
    while (!(socket = oldest_connection(listener)))
        if (!await_change(fd, 0))
            return fail(EAGAIN);
    socket->listener = 0;
    to_address(socket->remote, address.__sockaddr__, length);
    return open_descriptor(socket, flags);
}

REPLACES int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t length) {
    Socket *socket = descriptor(fd)->socket;
    note_change(fd);
    if (!socket)
        return (int)KERNEL(connect, fd, address.__sockaddr__, length);
    if (socket->protocol == NETLINK)
        return 0;
    /* HAProxy calls it again to learn the result. */
    if (socket->phase == BROKEN)
        return fail(take_error(socket, ECONNABORTED));
    if (socket->phase != UNCONNECTED)
        return fail(socket->phase == CONNECTING ? EALREADY : EISCONN);
    socket->remote = to_endpoint(address.__sockaddr__);
    if (is_unspecified(socket->local.ip))
        socket->local.ip = source_for(socket->machine, socket->remote.ip);
    choose_port(socket);
    if (!has_ip(socket->machine, socket->local.ip))
        return fail(ENETUNREACH);
    if (fate_of(socket->machine, socket->local.ip, socket->remote, ANY_SEGMENT) == NO_ROUTE)
        return fail(EHOSTUNREACH);
    if (socket->protocol == UDP)
        return 0;
    socket->phase = CONNECTING;
    log_traffic(socket, "(connects)", (struct iovec){0});
    send_soon(socket);
    while (socket->phase == CONNECTING)
        if (!await_change(fd, 0))
            return fail(EINPROGRESS);
    return socket->phase == BROKEN ? fail(take_error(socket, ECONNRESET)) : 0;
}

REPLACES int shutdown(int fd, int how) {
    Socket *socket = descriptor(fd)->socket;
    note_change(fd);
    if (!socket)
        return (int)KERNEL(shutdown, fd, how);
    if (socket->phase != CONNECTED)
        return fail(ENOTCONN);
    if (how != SHUT_RD && !socket->is_closing) {
        socket->is_closing = true;
        send_soon(socket);
    }
    return 0;
}

REPLACES int getsockname(int fd, __SOCKADDR_ARG address, socklen_t *length) {
    const Socket *socket = descriptor(fd)->socket;
    return socket ? to_address(socket->local, address.__sockaddr__, length)
                  : (int)KERNEL(getsockname, fd, address.__sockaddr__, length);
}

REPLACES int getpeername(int fd, __SOCKADDR_ARG address, socklen_t *length) {
    const Socket *socket = descriptor(fd)->socket;
    if (!socket)
        return (int)KERNEL(getpeername, fd, address.__sockaddr__, length);
    bool has_peer = socket->protocol == TCP ? socket->phase == CONNECTED : socket->remote.port;
    return has_peer ? to_address(socket->remote, address.__sockaddr__, length) : fail(ENOTCONN);
}

/* Every option but the pending error reads as zero. */
REPLACES int getsockopt(int fd, int level, int name, void *value, socklen_t *length) {
    Socket *socket = descriptor(fd)->socket;
    if (!socket)
        return (int)KERNEL(getsockopt, fd, level, name, value, length);
    memset(value, 0, *length);
    if (level == SOL_SOCKET && name == SO_ERROR)
        *(int *)value = take_error(socket, 0);
    return 0;
}

static void set_filter(Socket *socket, const struct sock_fprog *program) {
    if (program->len > MAX_FILTER)
        fatal("a socket filter is too long");
    socket->filter_length = program->len;
    memcpy(world->filters[socket - world->sockets], program->filter,
           program->len * sizeof *program->filter);
}

static void set_keepalive(Socket *socket, int name, int value) {
    socket->keep_idle = name == TCP_KEEPIDLE ? value : socket->keep_idle;
    socket->keep_interval = name == TCP_KEEPINTVL ? value : socket->keep_interval;
    socket->keep_count = name == TCP_KEEPCNT ? value : socket->keep_count;
    if (socket->keepalive && socket->phase == CONNECTED && socket->due == NEVER)
        send_soon(socket);
}

/* The options for buffers, delays and the reuse of ports have no effect. */
REPLACES int setsockopt(int fd, int level, int name, const void *value, socklen_t length) {
    Socket *socket = descriptor(fd)->socket;
    if (!socket)
        return (int)KERNEL(setsockopt, fd, level, name, value, length);
    if (level == SOL_SOCKET && name == SO_ATTACH_FILTER) {
        set_filter(socket, value);
    } else if (level == SOL_SOCKET && name == SO_DETACH_FILTER) {
        socket->filter_length = 0;
    } else if (level == SOL_SOCKET && name == SO_KEEPALIVE) {
        socket->keepalive = *(const int *)value;
        socket->keep_idle = 7200, socket->keep_interval = 75, socket->keep_count = 9;
    } else if (level == SOL_SOCKET && name == SO_LINGER) {
        const struct linger *linger = value;
        socket->resets_at_close = linger->l_onoff && linger->l_linger == 0;
    } else if (level == SOL_TCP) {
        set_keepalive(socket, name, *(const int *)value);
    }
    socket->is_subscribed |= level == SOL_NETLINK && name == NETLINK_ADD_MEMBERSHIP;
    socket->may_bind_any |=
        (level == SOL_IP && name == IP_FREEBIND) || (level == SOL_IPV6 && name == IPV6_FREEBIND);
    return 0;
}

static ssize_t send_datagram(Socket *socket, struct iovec part, Endpoint to) {
    choose_port(socket);
    Endpoint from = socket->local;
    if (is_unspecified(from.ip))
        from.ip = source_for(socket->machine, to.ip);
    Fate fate = fate_of(socket->machine, from.ip, to, ANY_SEGMENT);
    if (fate == NO_ROUTE)
        return fail(EHOSTUNREACH);
    Socket *receiver = find_bound(UDP, machine_at(socket->machine, to.ip), to);
    if (fate == PASSES && receiver)
        push_datagram(receiver, from, part.iov_base, part.iov_len);
    return (ssize_t)part.iov_len;
}

static ssize_t send_bytes(Socket *socket, const struct iovec *parts, size_t count) {
    if (socket->phase == BROKEN || socket->is_closing)
        return fail(take_error(socket, EPIPE));
    if (!(readiness(socket) & EPOLLOUT))
        return fail(EAGAIN);
    Socket *peer = peer_of(socket);
    size_t done = peer ? append(peer, parts, count) : 0;
    for (size_t n = 0; n < count && !peer; n++)
        done += parts[n].iov_len;
    socket->is_unacknowledged = true;
    log_traffic(socket, "", *parts);
    send_soon(socket);
    return (ssize_t)done;
}

ssize_t socket_send(int fd, const struct iovec *parts, size_t count, int flags, const void *to) {
    Socket *socket = descriptor(fd)->socket;
    if (socket->protocol == UDP)
        return send_datagram(socket, *parts, to ? to_endpoint(to) : socket->remote);
    if (socket->protocol == NETLINK) {
        answer_netlink(socket, *parts);
        return (ssize_t)parts->iov_len;
    }
    ssize_t done;
    while ((done = send_bytes(socket, parts, count)) < 0 && errno == EAGAIN)
        if (!await_change(fd, flags))
            break;
    return done;
}

ssize_t socket_receive(int fd, const struct iovec *parts, size_t count, int flags, Endpoint *from) {
    Socket *socket = descriptor(fd)->socket;
    while (!(readiness(socket) & EPOLLIN))
        if (!await_change(fd, flags))
            return fail(EAGAIN);
    if (socket->protocol != TCP)
        return take_datagram(socket, *parts, flags, from);
    Socket *peer = peer_of(socket);
    if (peer && socket->sent - socket->read == BUFFER_BYTES)
        notify(peer);
    size_t done = take(socket, parts, count, flags);
    return done == 0 && socket->error && !socket->has_end ? fail(take_error(socket, 0))
                                                          : (ssize_t)done;
}

static ssize_t transferred(int fd, ssize_t count) {
    if (count > 0)
        note_change(fd);
    return count;
}

REPLACES ssize_t sendto(int fd, const void *bytes, size_t count, int flags,
                        __CONST_SOCKADDR_ARG to, socklen_t length) {
    if (!descriptor(fd)->socket)
        return transferred(fd, KERNEL(sendto, fd, bytes, count, flags, to.__sockaddr__, length));
    return socket_send(fd, &(struct iovec){(void *)bytes, count}, 1, flags, to.__sockaddr__);
}

REPLACES ssize_t send(int fd, const void *bytes, size_t count, int flags) {
    return sendto(fd, bytes, count, flags, (struct sockaddr *)NULL, 0);
}

REPLACES ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    if (!descriptor(fd)->socket)
        return transferred(fd, KERNEL(sendmsg, fd, message, flags));
    return socket_send(fd, message->msg_iov, message->msg_iovlen, flags, message->msg_name);
}

REPLACES ssize_t recvfrom(int fd, void *bytes, size_t count, int flags, __SOCKADDR_ARG from,
                          socklen_t *length) {
    struct sockaddr *address = from.__sockaddr__;
    if (!descriptor(fd)->socket)
        return transferred(fd, KERNEL(recvfrom, fd, bytes, count, flags, address, length));
    Endpoint sender = descriptor(fd)->socket->remote;
    ssize_t done = socket_receive(fd, &(struct iovec){bytes, count}, 1, flags, &sender);
    to_address(sender, address, length);
    return done;
}

REPLACES ssize_t recv(int fd, void *bytes, size_t count, int flags) {
    return recvfrom(fd, bytes, count, flags, (struct sockaddr *)NULL, NULL);
}
