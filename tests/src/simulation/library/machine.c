/* What a program can learn of its machine: the time, random numbers and files of the kernel. */
#include "world.h"
#include <dlfcn.h>
#include <sched.h>
#include <stdarg.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>

/* If this device exists, AWS-LC takes its seed from the kernel instead of from the CPU's jitter. */
static const char VM_GENERATION[] = "/dev/sysgenid";
static const char CONTROL_DEVICE[] = "/dev/simulation";

Time from_timespec(const struct timespec *time) {
    return time->tv_sec >= NEVER / SECOND / 2 ? NEVER : time->tv_sec * SECOND + time->tv_nsec;
}

static Time origin(clockid_t clock) {
    attach();
    return clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE ? world->wall_origin : 0;
}

Time to_deadline(clockid_t clock, const struct timespec *time) {
    Time deadline = from_timespec(time);
    return deadline == NEVER ? NEVER : deadline - origin(clock);
}

REPLACES int clock_gettime(clockid_t clock, struct timespec *time) {
    Time now = origin(clock);
    now += world->now;
    *time = (struct timespec){now / SECOND, now % SECOND};
    return 0;
}

REPLACES int gettimeofday(struct timeval *time, void *) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *time = (struct timeval){now.tv_sec, now.tv_nsec / MICROSECOND};
    return 0;
}

REPLACES time_t time(time_t *seconds) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (seconds)
        *seconds = now.tv_sec;
    return now.tv_sec;
}

REPLACES int sched_getcpu(void) { return 0; }

REPLACES ssize_t getrandom(void *bytes, size_t count, unsigned) {
    attach();
    for (size_t at = 0; at < count; at += 8) {
        uint64_t word = next_random(&world->processes[own_process].random);
        memcpy((char *)bytes + at, &word, MIN(count - at, sizeof word));
    }
    return (ssize_t)count;
}

REPLACES int getentropy(void *bytes, size_t count) { return getrandom(bytes, count, 0) < 0; }

/* std::random_device of C++, which would ask the CPU. */
REPLACES unsigned _ZNSt13random_device9_M_getvalEv(void *) {
    unsigned value;
    return getrandom(&value, sizeof value, 0) < 0 ? 0 : value;
}

/* RocksDB does without the kernel's UUIDs. */
REPLACES FILE *fopen64(const char *path, const char *mode) {
    return NEXT(fopen64)(strcmp(path, "/proc/sys/kernel/random/uuid") == 0 ? "" : path, mode);
}

REPLACES int stat(const char *path, struct stat *status) {
    return fstatat(AT_FDCWD, strcmp(path, VM_GENERATION) == 0 ? "/dev/zero" : path, status, 0);
}

static void print_endpoint(int fd, Endpoint endpoint) {
    uint32_t words[4];
    memcpy(words, endpoint.ip.bytes, sizeof words);
    for (size_t n = 0; n < ip_size(endpoint.ip) / 4; n++)
        dprintf(fd, "%08X", words[n]);
    dprintf(fd, ":%04X ", endpoint.port);
}

/* The columns of /proc/net/tcp up to the unanswered probes, for the connections that have any. */
static void print_connections(int fd, int family) {
    for (const Socket *it = world->sockets; it < world->sockets + world->sockets_used; it++) {
        if (it->protocol != TCP || it->phase != CONNECTED || it->machine != own_machine() ||
            it->family != family || it->retransmissions + it->probes == 0)
            continue;
        dprintf(fd, "0: ");
        print_endpoint(fd, it->local);
        print_endpoint(fd, it->remote);
        dprintf(fd, "01 0:0 0:0 %08X 0 %d\n", it->retransmissions, it->probes);
    }
}

/* Any other file of the kernel is empty, since it would differ between runs. */
static int open_kernel_file(const char *path) {
    int fd = memfd_create("kernel", MFD_CLOEXEC);
    if (strcmp(path, CONTROL_DEVICE) == 0)
        describe_world(fd);
    else if (strcmp(path, "/proc/uptime") == 0)
        dprintf(fd, "%ld.%02ld 0\n", world->now / SECOND, world->now % SECOND / (SECOND / 100));
    else if (strcmp(path, "/proc/sys/kernel/random/boot_id") == 0)
        dprintf(fd, "00000000-0000-0000-0000-%012d\n", own_machine());
    else if (strcmp(path, "/proc/sys/kernel/hostname") == 0)
        dprintf(fd, "machine%d.example\n", own_machine());
    else if (strcmp(path, "/proc/meminfo") == 0)
        dprintf(fd, "MemTotal: 8388608 kB\n");
    else if (strcmp(path, "/proc/self/status") == 0)
        dprintf(fd, "VmRSS: 131072 kB\n");
    else if (strncmp(path, "/proc/self/net/tcp", 18) == 0)
        print_connections(fd, path[18] == '6' ? AF_INET6 : AF_INET);
    lseek(fd, 0, SEEK_SET);
    return fd;
}

static bool has_name(const char *path, const char *name) { return !strcmp(basename(path), name); }

REPLACES int open64(const char *path, int flags, ...) {
    va_list list;
    va_start(list, flags);
    int mode = flags & (O_CREAT | O_TMPFILE) ? va_arg(list, int) : 0;
    va_end(list);
    attach();
    bool is_control = strcmp(path, CONTROL_DEVICE) == 0, is_written = flags & O_ACCMODE;
    if (is_control || strncmp(path, "/proc/", 6) == 0 || strncmp(path, "/sys/", 5) == 0) {
        int fd = open_kernel_file(is_written ? "" : path);
        set_kind(fd, is_control ? CONTROL : PLAIN, NULL);
        return fd;
    }
    const char *real = strcmp(path, VM_GENERATION) == 0 ? "/dev/zero" : path;
    int fd = (int)KERNEL(openat, AT_FDCWD, real, flags, mode);
    bool is_log = is_written && (has_name(path, "mtad.log") || has_name(path, "steps"));
    bool is_dated = is_written && strstr(path, "/spool/store/") == NULL;
    set_kind(fd, is_log ? LOG : is_dated ? DATED : PLAIN, NULL);
    if (flags & O_TRUNC || flags & O_EXCL)
        note_write(fd);
    return fd;
}

/* The clock is that of the library for faults, if there is one, since a kernel's can be wrong too. */
void note_write(int fd) {
    static __typeof__(&clock_gettime) read_clock;
    if (descriptor(fd)->kind != DATED && descriptor(fd)->kind != LOG)
        return;
    read_clock = read_clock ?: dlsym(RTLD_DEFAULT, "clock_gettime");
    struct timespec times[2] = {{.tv_nsec = UTIME_OMIT}};
    read_clock(CLOCK_REALTIME, &times[1]);
    futimens(fd, times);
}

REPLACES ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    ssize_t result = KERNEL(pwrite64, fd, bytes, count, offset);
    if (result > 0)
        note_write(fd);
    return result;
}

REPLACES int open(const char *, int, ...) __attribute__((alias("open64")));
