/* The state that all processes of a simulation share, and the functions of the library's parts.
 *
 * Only the thread whose turn it is touches this state, so none of it needs a lock. The library runs
 * inside the allocator and before constructors, so it never allocates.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

/* Marks a function that takes the place of the C library's. All other symbols are hidden. */
#define REPLACES __attribute__((visibility("default")))
/* The C library's own version of such a function. */
#define NEXT(name)                                                                                 \
    ({                                                                                             \
        static void *found;                                                                        \
        (__typeof__(&name))(found ? found : (found = find_next(#name)));                           \
    })
/* Makes a system call for real. */
#define KERNEL(name, ...) NEXT(syscall)(SYS_##name, __VA_ARGS__)
#define MIN(a, b) ((a) < (b) ? (a) : (b))

/* Nanoseconds since the simulated machines booted, or a duration. */
typedef int64_t Time;
#define MICROSECOND 1000L
#define MILLISECOND 1000000L
#define SECOND 1000000000L
#define NEVER INT64_MAX

enum {
    MAX_PROCESSES = 64,
    MAX_THREADS = 1024,
    MAX_SOCKETS = 4096,
    MAX_DESCRIPTORS = 4096,
    MAX_ADDRESSES = 256,
    MAX_RULES = 256,
    MAX_FILTER = 32,
    BUFFER_BYTES = 256 * 1024,
    /* The descriptors that every process inherits. */
    WORLD_FD = 1000,
    LOG_FD = 1001,
    /* In a rule, this matches every machine. */
    ANY = -1,
};

typedef enum { NO_THREAD, RUNNABLE, SLEEPING, WAITING, POLLING } ThreadState;

typedef struct {
    ThreadState state;
    int process;
    /* The address that a waiting thread waits on, or the descriptor that a polling one polls. */
    uintptr_t key;
    Time deadline;
    /* The futex on which the thread waits for its turn. */
    uint32_t has_turn;
    pthread_t handle;
} Thread;

typedef struct {
    pid_t pid;
    int machine, main_thread, pending_signal;
    /* A descriptor for it in the first process. */
    int pidfd;
    uint32_t has_attached;
    bool is_used, is_stopped;
    uint64_t random;
} Process;

/* An IPv4 address is in the first four bytes. */
typedef struct {
    uint8_t family, bytes[16];
} Ip;

typedef struct {
    Ip ip;
    uint16_t port;
} Endpoint;

typedef struct {
    Ip ip;
    int machine, prefix, scope;
    /* NEVER for a static address. */
    Time expires;
} Address;

/* What happens to a packet. */
typedef enum { PASSES, DROPPED, RESET, UNREACHABLE, NO_ROUTE, NO_HOST } Fate;
typedef enum { ANY_SEGMENT, SYN_SEGMENT, LARGE_SEGMENT } Segment;

/* The fate of the packets from one machine or address to another. Zeroes match everything. */
typedef struct {
    int from, to;
    Ip source;
    Endpoint destination;
    Segment segment;
    Fate fate;
} Rule;

typedef enum { NO_SOCKET, TCP, UDP, NETLINK } Protocol;
typedef enum { UNCONNECTED, LISTENING, CONNECTING, CONNECTED, BROKEN } Phase;

typedef struct {
    Protocol protocol;
    Phase phase;
    int family, machine, error;
    /* Its owner, and the number of descriptors there. A closed socket stays to send its data. */
    int process, descriptors;
    /* The epoll instance that watches it; 0 for none, and ANY for several. */
    int poller;
    /* Tells it from earlier sockets in the same place. */
    uint64_t id;
    /* Counts its events, for edge-triggered polling. */
    uint64_t version;
    /* When its next packet is sent. */
    Time due;
    Endpoint local, remote;
    int peer;
    uint64_t peer_id;
    /* The id of the listener that has yet to hand it out. */
    uint64_t listener;
    /* Positions in its receive buffer. The bytes from `arrived` to `sent` are in flight. */
    uint64_t read, arrived, sent;
    bool is_unacknowledged, is_closing, has_closed, has_end, is_subscribed, may_bind_any;
    bool resets_at_close;
    int retransmissions, probes, keepalive, keep_idle, keep_interval, keep_count, filter_length;
} Socket;

typedef struct {
    Time now, wall_origin, next_packet;
    /* How far the time jumps as soon as all threads wait and no packet is in flight. */
    Time skip, skipped;
    uint64_t random, digest, switches, socket_ids;
    /* How often a machine has added an address that another still had. */
    int address_conflicts;
    int current, threads_used, sockets_used, addresses_used, rules_used;
    uint16_t next_port;
    /* Set when a pipe or a Unix socket has changed. Only the kernel knows who waits for it. */
    bool must_poll;
    bool logs_traffic;
    /* The sizes of the packets from this port are not part of the digest. */
    int unhashed_port;
    /* A thread that has ended its last turn, and may still be running its exit code. */
    pid_t leaving_pid, leaving_tid;
    Process processes[MAX_PROCESSES];
    Thread threads[MAX_THREADS];
    Address addresses[MAX_ADDRESSES];
    Rule rules[MAX_RULES];
    Socket sockets[MAX_SOCKETS];
    struct sock_filter filters[MAX_SOCKETS][MAX_FILTER];
    uint8_t buffers[MAX_SOCKETS][BUFFER_BYTES];
} World;

/* What a descriptor of this process is. A CHANNEL is a real pipe or Unix socket. A DATED file gets
 * the simulated time as its modification time. */
typedef enum { PLAIN, SOCKET, CHANNEL, WAKER, CONTROL, LOG, DATED } Kind;

typedef struct {
    Kind kind;
    Socket *socket;
    /* The descriptor of which it is a duplicate, or 0. */
    int original;
    /* The epoll instance that watches it, and what that has last reported. */
    int poller;
    struct epoll_event interest;
    uint64_t reported;
} Descriptor;

extern World *world;
extern int own_process;
extern __thread int own_thread __attribute__((tls_model("initial-exec")));

/* processes.c */
void *find_next(const char *name);
_Noreturn void fatal(const char *what);
int fail(int error);
void attach(void);
int own_machine(void);
int send_signal(pid_t pid, int signal);

/* scheduler.c */
uint64_t next_random(uint64_t *state);
void add_to_digest(const void *bytes, size_t count);
int add_thread(int process);
void await_turn(void);
void pass_turn(void);
bool block(ThreadState state, uintptr_t key, Time deadline);
int wake(int process, ThreadState state, uintptr_t key, int most);
void wake_pollers(int process, int poller);

/* machine.c */
Time from_timespec(const struct timespec *time);
Time to_deadline(clockid_t clock, const struct timespec *time);
void note_write(int fd);

/* descriptors.c */
Descriptor *descriptor(int fd);
void set_kind(int fd, Kind kind, Socket *socket);
void note_change(int fd);
extern int descriptors_used;

/* polling.c */
uint32_t readiness(const Socket *socket);
void notify(Socket *socket);
uintptr_t wait_key(const Socket *socket);

/* network.c */
size_t ip_size(Ip ip);
bool same_ip(Ip a, Ip b);
bool is_unspecified(Ip ip);
Address *find_address(int machine, Ip ip);
bool has_ip(int machine, Ip ip);
int machine_at(int sender, Ip ip);
Ip source_for(int machine, Ip destination);
void add_address(Address address);
void remove_address(Address *address);
Fate fate_of(int sender, Ip source, Endpoint destination, Segment segment);
void send_due_packets(void);

/* buffers.c */
Socket *new_socket(Protocol protocol, int family, int process);
Socket *find_bound(Protocol protocol, int machine, Endpoint endpoint);
size_t append(Socket *socket, const struct iovec *parts, size_t count);
size_t take(Socket *socket, const struct iovec *parts, size_t count, int flags);
void push_datagram(Socket *socket, Endpoint from, const void *bytes, size_t count);
ssize_t take_datagram(Socket *socket, struct iovec part, int flags, Endpoint *from);

/* tcp.c */
Socket *peer_of(const Socket *socket);
void send_soon(Socket *socket);
void transmit(Socket *socket);
void release(Socket *socket);

/* sockets.c */
ssize_t socket_send(int fd, const struct iovec *parts, size_t count, int flags, const void *to);
ssize_t socket_receive(int fd, const struct iovec *parts, size_t count, int flags, Endpoint *from);

/* netlink.c */
void answer_netlink(Socket *socket, struct iovec requests);
void announce_address(const Address *address, int type);

/* control.c */
int execute(const char *text, size_t length);
void describe_world(int fd);
void copy_to_log(const char *text, size_t length);
void log_traffic(const Socket *socket, const char *event, struct iovec data);
