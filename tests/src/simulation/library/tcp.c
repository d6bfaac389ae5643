/* TCP as programs see it: the handshake, retransmission, keep-alive probes, closing and resets.
 *
 * A packet carries all that its socket has to send, and is acknowledged in the same instant if the
 * way back is open. The timers are Linux's defaults. There is no congestion control.
 */
#include "world.h"
#include <arpa/inet.h>

static const Time MIN_LATENCY = 50 * MICROSECOND, JITTER = 200 * MICROSECOND;
static const Time FIRST_RETRY = 200 * MILLISECOND, FIRST_SYN_RETRY = SECOND;
static const Time MAX_RETRY = 120 * SECOND;
/* ARP gives up after three seconds, which is at the second retry. */
enum { SYN_RETRIES = 7, ARP_RETRIES = 2, RETRIES = 15 };
enum { LARGE_BYTES = 1000 };

Socket *peer_of(const Socket *socket) {
    Socket *peer = &world->sockets[socket->peer];
    return peer->protocol == TCP && peer->id == socket->peer_id ? peer : NULL;
}

static void send_after(Socket *socket, Time delay) {
    socket->due = world->now + delay;
    world->next_packet = MIN(world->next_packet, socket->due);
}

static void await_idleness(Socket *socket) {
    socket->due = NEVER;
    if (socket->keepalive)
        send_after(socket, socket->keep_idle * SECOND);
}

/* Sends what is new, unless that has to wait for a retransmission. */
void send_soon(Socket *socket) {
    Time delay = MIN_LATENCY + (Time)(next_random(&world->random) % JITTER);
    if (socket->retransmissions == 0 && world->now + delay < socket->due)
        send_after(socket, delay);
}

static void break_off(Socket *socket, int error) {
    log_traffic(socket, strerrorname_np(error), (struct iovec){0});
    socket->phase = BROKEN;
    socket->error = error;
    socket->due = NEVER;
    notify(socket);
    if (socket->descriptors == 0 && !socket->listener)
        socket->protocol = NO_SOCKET;
}

static void retry(Socket *socket, Time first, int most) {
    if (socket->retransmissions >= most)
        return break_off(socket, ETIMEDOUT);
    log_traffic(socket, "(no answer)", (struct iovec){0});
    send_after(socket, MIN(first << socket->retransmissions, MAX_RETRY));
    socket->retransmissions++;
}

static Fate forward(const Socket *socket) {
    const Socket *peer = peer_of(socket);
    bool is_large = peer && peer->sent - peer->arrived > LARGE_BYTES;
    Segment data = is_large ? LARGE_SEGMENT : ANY_SEGMENT;
    Segment segment = socket->phase == CONNECTING ? SYN_SEGMENT : data;
    return fate_of(socket->machine, socket->local.ip, socket->remote, segment);
}

static bool is_answered(const Socket *socket) {
    int other = machine_at(socket->machine, socket->remote.ip);
    return fate_of(other, socket->remote.ip, socket->local, ANY_SEGMENT) == PASSES &&
           machine_at(other, socket->local.ip) == socket->machine;
}

/* The word that a filter loads from a SYN segment: its flags, or a part of its destination. */
static uint32_t load(uint32_t offset, Ip to) {
    enum { TCP_FLAGS = 13, SYN = 2, DESTINATION_V4 = 16, DESTINATION_V6 = 24 };
    uint32_t word, at = offset - SKF_NET_OFF;
    at -= to.family == AF_INET ? DESTINATION_V4 : DESTINATION_V6;
    if (offset == TCP_FLAGS)
        return SYN;
    if (at > ip_size(to) - sizeof word)
        fatal("a socket filter reads a field that is not simulated");
    memcpy(&word, to.bytes + at, sizeof word);
    return ntohl(word);
}

static bool passes_filter(const Socket *listener, Ip to) {
    uint32_t value = 0;
    for (int at = 0; at < listener->filter_length; at++) {
        struct sock_filter step = world->filters[listener - world->sockets][at];
        if (BPF_CLASS(step.code) == BPF_LD)
            value = load(step.k, to);
        else if (step.code == (BPF_ALU | BPF_AND))
            value &= step.k;
        else if (step.code == (BPF_JMP | BPF_JEQ))
            at += value == step.k ? step.jt : step.jf;
        else if (step.code == BPF_RET)
            return step.k != 0;
        else
            fatal("a socket filter has an instruction that is not simulated");
    }
    return true;
}

static void establish(Socket *client, Socket *listener) {
    Socket *server = new_socket(TCP, client->family, listener->process);
    server->listener = listener->id;
    server->local = client->remote;
    server->remote = client->local;
    server->phase = client->phase = CONNECTED;
    server->peer = (int)(client - world->sockets);
    server->peer_id = client->id;
    client->peer = (int)(server - world->sockets);
    client->peer_id = server->id;
    client->retransmissions = 0;
    await_idleness(client);
    notify(client);
    notify(listener);
}

static void send_syn(Socket *socket) {
    Fate fate = forward(socket);
    if (fate == UNREACHABLE || (fate == NO_HOST && socket->retransmissions >= ARP_RETRIES))
        return break_off(socket, EHOSTUNREACH);
    if (fate == RESET)
        return break_off(socket, ECONNREFUSED);
    if (fate == PASSES && is_answered(socket)) {
        int other = machine_at(socket->machine, socket->remote.ip);
        Socket *listener = find_bound(TCP, other, socket->remote);
        if (!listener)
            return break_off(socket, ECONNREFUSED);
        if (passes_filter(listener, socket->remote.ip))
            return establish(socket, listener);
    }
    retry(socket, FIRST_SYN_RETRY, SYN_RETRIES);
}

/* The other end, unless it is gone or its address has moved to another machine. */
static Socket *receiver_of(const Socket *socket) {
    Socket *peer = peer_of(socket);
    bool is_open = peer && peer->phase == CONNECTED && (peer->descriptors > 0 || peer->listener);
    return is_open && peer->machine == machine_at(socket->machine, socket->remote.ip) ? peer : NULL;
}

static void arrive(Socket *socket, Socket *peer) {
    if (peer->arrived == peer->sent && peer->has_end == socket->is_closing)
        return;
    peer->arrived = peer->sent;
    peer->has_end = socket->is_closing;
    notify(peer);
}

static void note_answer(Socket *socket) {
    socket->retransmissions = socket->probes = 0;
    socket->is_unacknowledged = false;
    socket->has_closed = socket->is_closing;
    await_idleness(socket);
    if (socket->descriptors == 0 && socket->has_closed)
        socket->protocol = NO_SOCKET;
}

static void note_silence(Socket *socket) {
    if (socket->is_unacknowledged || socket->is_closing != socket->has_closed)
        retry(socket, FIRST_RETRY, RETRIES);
    else if (socket->probes++ < socket->keep_count)
        send_after(socket, socket->keep_interval * SECOND);
    else
        break_off(socket, ETIMEDOUT);
}

void transmit(Socket *socket) {
    if (socket->phase == CONNECTING)
        return send_syn(socket);
    Fate fate = forward(socket);
    Socket *peer = fate == PASSES ? receiver_of(socket) : NULL;
    bool has_answer = fate == PASSES && is_answered(socket);
    /* Without acknowledgements, only the first packet gets through. */
    if (peer && (has_answer || socket->retransmissions == 0))
        arrive(socket, peer);
    bool is_last_fin = socket->has_end && socket->is_closing && !socket->is_unacknowledged;
    if (fate == RESET || (has_answer && !peer && !is_last_fin))
        break_off(socket, socket->has_end ? EPIPE : ECONNRESET);
    else if (has_answer)
        note_answer(socket);
    else
        note_silence(socket);
}

/* A reset is sent once. If it is lost, the peer learns of it with its next packet. */
static void reset(Socket *socket) {
    Socket *peer = socket->phase == CONNECTED ? receiver_of(socket) : NULL;
    if (peer && forward(socket) == PASSES) {
        peer->arrived = socket->retransmissions == 0 ? peer->sent : peer->arrived;
        break_off(peer, ECONNRESET);
    }
    socket->protocol = NO_SOCKET;
}

/* Closes a socket for its process. */
void release(Socket *socket) {
    if (socket->protocol == TCP && socket->phase == CONNECTED)
        log_traffic(socket, "(closes)", (struct iovec){0});
    socket->descriptors = 0;
    for (int n = 0; n < world->sockets_used && socket->phase == LISTENING; n++)
        if (world->sockets[n].protocol == TCP && world->sockets[n].listener == socket->id)
            reset(&world->sockets[n]);
    if (socket->protocol != TCP || socket->phase != CONNECTED)
        socket->protocol = NO_SOCKET;
    else if (socket->read < socket->arrived || socket->resets_at_close)
        reset(socket);
    else if (socket->has_closed)
        socket->protocol = NO_SOCKET;
    else {
        socket->is_closing = true;
        send_soon(socket);
    }
}
