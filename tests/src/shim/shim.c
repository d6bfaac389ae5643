/* Stands between a node and its disk and clock, by LD_PRELOAD.
 *
 * What to do is in a file that the harness writes and this library maps ($CHAOS_CONTROL): how much
 * longer a sync takes, how many of the next ones fail, how far the wall clock is off, and which
 * calls on which files hang. Without such a file, every sync takes $CHAOS_DELAY_US microseconds
 * longer.
 *
 * Which bytes of which file are on stable storage is told in another file ($CHAOS_SYNCED): after
 * each sync that worked, the file's device and number and its length before it. After the end of
 * the process the harness cuts every file to that length, as a power cut may do.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

struct control {
    volatile uint64_t delay_us;
    volatile uint64_t failures;
    volatile int64_t wall_ms;
    volatile uint64_t hanging;
    /* Calls hang only on files whose path starts with this. */
    char hanging_prefix[1024];
    /* Syncs take longer only on files whose path ends with this. */
    char slow_suffix[16];
};

/* The bits of `hanging`. */
enum { SYNCS = 1, WRITES = 2 };

static struct control none;
static struct control *control = &none;
static int synced = -1;

static int (*real_fsync)(int);
static int (*real_fdatasync)(int);
static int (*real_unlink)(const char *);
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_cond_timedwait)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);

__attribute__((constructor)) static void start(void) {
    real_fsync = dlsym(RTLD_NEXT, "fsync");
    real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    real_unlink = dlsym(RTLD_NEXT, "unlink");
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    /* Some versions of glibc give an obsolete variant to a caller that names no version. The
     * variant of a simulation has no version. */
    if (!getenv("SIMULATION_SEED"))
        real_cond_timedwait = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
    if (!real_cond_timedwait)
        real_cond_timedwait = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    const char *path = getenv("CHAOS_CONTROL");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (fd >= 0) {
        void *map = mmap(NULL, sizeof none, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        if (map != MAP_FAILED)
            control = map;
        close(fd);
    }
    const char *delay = getenv("CHAOS_DELAY_US");
    if (delay)
        none.delay_us = strtoull(delay, NULL, 10);
    path = getenv("CHAOS_SYNCED");
    if (path)
        synced = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
}

static void tell(const struct stat *file, uint64_t length) {
    uint64_t record[3] = {file->st_dev, file->st_ino, length};
    if (synced >= 0 && S_ISREG(file->st_mode) &&
        syscall(SYS_write, synced, record, sizeof record) < 0)
        abort();
}

static int read_path(int fd, char *path, size_t size) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return (int)readlink(link, path, size - 1);
}

static int is_slow(int fd) {
    int suffix = (int)strlen(control->slow_suffix);
    if (suffix == 0)
        return 1;
    char path[sizeof none.hanging_prefix] = {0};
    int length = read_path(fd, path, sizeof path);
    return length >= suffix && strcmp(path + length - suffix, control->slow_suffix) == 0;
}

/* Blocks for as long as this kind of call hangs on this file. */
static void hang(int fd, uint64_t call) {
    if (!(control->hanging & call))
        return;
    char path[sizeof none.hanging_prefix] = {0};
    if (read_path(fd, path, sizeof path) < 0)
        return;
    const char *prefix = control->hanging_prefix;
    while ((control->hanging & call) && strncmp(path, prefix, strlen(prefix)) == 0)
        usleep(20000);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    hang(fd, WRITES);
    return syscall(SYS_write, fd, bytes, count);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    hang(fd, WRITES);
    return syscall(SYS_writev, fd, parts, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    hang(fd, WRITES);
    return syscall(SYS_pwrite64, fd, bytes, count, offset);
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset) {
    return pwrite64(fd, bytes, count, offset);
}

/* Takes one of the failures that are left. */
static int fails(void) {
    uint64_t left = control->failures;
    while (left > 0) {
        if (__sync_bool_compare_and_swap(&control->failures, left, left - 1))
            return 1;
        left = control->failures;
    }
    return 0;
}

static int sync_with(int fd, int (*real)(int), long number) {
    hang(fd, SYNCS);
    struct stat before;
    int known = fstat(fd, &before) == 0;
    if (control->delay_us > 0 && is_slow(fd))
        usleep((useconds_t)control->delay_us);
    if (known && S_ISREG(before.st_mode) && fails()) {
        errno = EIO;
        return -1;
    }
    int done = real ? real(fd) : (int)syscall(number, fd);
    if (done == 0 && known)
        tell(&before, (uint64_t)before.st_size);
    return done;
}

int fsync(int fd) { return sync_with(fd, real_fsync, SYS_fsync); }

int fdatasync(int fd) { return sync_with(fd, real_fdatasync, SYS_fdatasync); }

/* The number of a removed file may come back for a new one, of which nothing is synced. */
int unlink(const char *path) {
    struct stat file;
    if (lstat(path, &file) == 0 && file.st_nlink == 1)
        tell(&file, 0);
    return real_unlink ? real_unlink(path) : (int)syscall(SYS_unlinkat, AT_FDCWD, path, 0);
}

static void shift(struct timespec *time, int64_t ms) {
    int64_t ns = time->tv_nsec + (ms % 1000) * 1000000;
    time->tv_sec += ms / 1000 + (ns >= 1000000000) - (ns < 0);
    time->tv_nsec = ns + (ns < 0 ? 1000000000 : 0) - (ns >= 1000000000 ? 1000000000 : 0);
}

/* The kernel compares a deadline with the true clock, so a wall-clock deadline is shifted back.
 * A deadline before 2001 is one of the monotonic clock. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex,
                           const struct timespec *deadline) {
    /* The allocator starts a thread before `start` has ended. That gets a spurious wakeup. */
    if (!real_cond_timedwait) {
        pthread_mutex_unlock(mutex);
        usleep(1000);
        return pthread_mutex_lock(mutex);
    }
    struct timespec real = *deadline;
    if (real.tv_sec > 1000000000)
        shift(&real, -control->wall_ms);
    return real_cond_timedwait(condition, mutex, &real);
}

int clock_gettime(clockid_t clock, struct timespec *out) {
    int done = real_clock_gettime ? real_clock_gettime(clock, out)
                                  : (int)syscall(SYS_clock_gettime, clock, out);
    if (done == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        shift(out, control->wall_ms);
    return done;
}

int gettimeofday(struct timeval *out, void *zone) {
    (void)zone;
    struct timespec now;
    int done = clock_gettime(CLOCK_REALTIME, &now);
    out->tv_sec = now.tv_sec;
    out->tv_usec = now.tv_nsec / 1000;
    return done;
}

time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out)
        *out = now.tv_sec;
    return now.tv_sec;
}
