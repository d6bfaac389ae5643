/* Knows what each descriptor of this process is, and directs reads and writes accordingly.
 *
 * A simulated socket has a real descriptor too, which reserves its number and keeps its flags.
 */
#include "world.h"
#include <limits.h>
#include <poll.h>
#include <stdarg.h>
#include <sys/eventfd.h>

static Descriptor descriptors[MAX_DESCRIPTORS];
int descriptors_used;

Descriptor *descriptor(int fd) {
    static Descriptor invalid;
    if (fd >= MAX_DESCRIPTORS)
        fatal("too many descriptors");
    return fd < 0 ? &invalid : &descriptors[fd];
}

void set_kind(int fd, Kind kind, Socket *socket) {
    if (fd < 0)
        return;
    *descriptor(fd) = (Descriptor){.kind = kind, .socket = socket};
    if (socket)
        socket->descriptors++;
    if (socket && fd >= descriptors_used)
        descriptors_used = fd + 1;
}

/* Wakes those who may wait for a real descriptor that has been used. */
void note_change(int fd) {
    const Descriptor *it = descriptor(fd);
    if (it->kind == CHANNEL)
        world->must_poll = true;
    else if (it->kind == WAKER)
        wake_pollers(own_process, it->poller);
}

REPLACES int eventfd(unsigned count, int flags) {
    int fd = (int)KERNEL(eventfd2, count, flags);
    set_kind(fd, WAKER, NULL);
    return fd;
}

static int as_channels(long result, const int fds[2]) {
    for (int n = 0; n < 2 && result == 0; n++)
        set_kind(fds[n], CHANNEL, NULL);
    return (int)result;
}

REPLACES int pipe2(int fds[2], int flags) { return as_channels(KERNEL(pipe2, fds, flags), fds); }

REPLACES int socketpair(int family, int type, int protocol, int fds[2]) {
    return as_channels(KERNEL(socketpair, family, type, protocol, fds), fds);
}

REPLACES int fcntl64(int fd, int command, ...) {
    va_list list;
    va_start(list, command);
    long argument = va_arg(list, long);
    va_end(list);
    int result = NEXT(fcntl64)(fd, command, argument);
    if (result >= 0 && (command == F_DUPFD || command == F_DUPFD_CLOEXEC)) {
        set_kind(result, descriptor(fd)->kind, descriptor(fd)->socket);
        descriptor(result)->original = descriptor(fd)->original ?: fd;
    }
    return result;
}

REPLACES int fcntl(int, int, ...) __attribute__((alias("fcntl64")));

REPLACES int close(int fd) {
    Socket *socket = descriptor(fd)->socket;
    if (socket && --socket->descriptors == 0)
        release(socket);
    note_change(fd);
    set_kind(fd, PLAIN, NULL);
    return (int)KERNEL(close, fd);
}

/* A blocking call on a channel must not wait in the kernel, where it would keep the turn. */
static bool await_channel(int fd, short event) {
    if (descriptor(fd)->kind != CHANNEL || KERNEL(fcntl, fd, F_GETFL) & O_NONBLOCK)
        return false;
    poll(&(struct pollfd){.fd = fd, .events = event}, 1, -1);
    return true;
}

REPLACES ssize_t readv(int fd, const struct iovec *parts, int count) {
    if (descriptor(fd)->socket)
        return socket_receive(fd, parts, count, 0, NULL);
    await_channel(fd, POLLIN);
    ssize_t result = KERNEL(readv, fd, parts, count);
    if (result > 0 && descriptor(fd)->kind == CHANNEL)
        note_change(fd);
    return result;
}

REPLACES ssize_t read(int fd, void *bytes, size_t count) {
    return readv(fd, &(struct iovec){bytes, count}, 1);
}

static ssize_t write_parts(int fd, const struct iovec *parts, int count) {
    Kind kind = descriptor(fd)->kind;
    if (kind == SOCKET)
        return socket_send(fd, parts, count, 0, NULL);
    if (kind == CONTROL)
        return execute(parts->iov_base, parts->iov_len) < 0 ? -1 : (ssize_t)parts->iov_len;
    for (int n = 0; n < count && kind == LOG; n++)
        copy_to_log(parts[n].iov_base, parts[n].iov_len);
    while (count > 1 && parts->iov_len == 0)
        parts++, count--;
    ssize_t result = await_channel(fd, POLLOUT)
                         ? KERNEL(write, fd, parts->iov_base, MIN(parts->iov_len, PIPE_BUF))
                         : KERNEL(writev, fd, parts, count);
    if (result > 0) {
        note_change(fd);
        note_write(fd);
    }
    return result;
}

REPLACES ssize_t writev(int fd, const struct iovec *parts, int count) {
    return write_parts(fd, parts, count);
}

REPLACES ssize_t write(int fd, const void *bytes, size_t count) {
    return write_parts(fd, &(struct iovec){(void *)bytes, count}, 1);
}
