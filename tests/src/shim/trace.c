/* Records every change of a file or directory, and every sync, in $CHAOS_TRACE, by LD_PRELOAD.
 *
 * Only the file system of the working directory is traced. A change and its record are made under
 * one lock, so the records have the order of the changes. `trace.rs` reads them.
 */
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum kind { CREATE, MKDIR, LINK, REMOVE, RENAME, WRITE, TRUNCATE, SYNC_BEGIN, SYNC_END };

static int trace = -1;
static dev_t device;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct timespec locked_at;

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("CHAOS_TRACE");
    struct stat here;
    if (!path || stat(".", &here) != 0)
        abort();
    device = here.st_dev;
    trace = syscall(SYS_openat, AT_FDCWD, path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
}

/* The harness takes the file lock too, so that it never kills a process within a change. */
static void lock(void) {
    pthread_mutex_lock(&mutex);
    while (flock(trace, LOCK_EX) != 0 && errno == EINTR)
        continue;
    clock_gettime(CLOCK_MONOTONIC, &locked_at);
}

static long unlock(long result) {
    int error = errno;
    flock(trace, LOCK_UN);
    pthread_mutex_unlock(&mutex);
    errno = error;
    return result;
}

static void record(enum kind kind, uint64_t inode, uint64_t value, const void *data, size_t size) {
    uint64_t ns = locked_at.tv_sec * UINT64_C(1000000000) + locked_at.tv_nsec;
    uint64_t head[] = {kind, ns, inode, value, size};
    struct iovec parts[] = {{head, sizeof head}, {(void *)data, size}};
    if (trace >= 0 && syscall(SYS_writev, trace, parts, 2) != (long)(sizeof head + size))
        abort();
}

/* The inode number of a traced file or directory, or 0. An empty path means `at` itself. */
static uint64_t inode_of(int at, const char *path) {
    struct stat file;
    if (fstatat(at, path, &file, AT_EMPTY_PATH) != 0 || file.st_dev != device)
        return 0;
    return S_ISREG(file.st_mode) || S_ISDIR(file.st_mode) ? file.st_ino : 0;
}

struct entry {
    uint64_t directory;
    char name[NAME_MAX + 1];
};

static struct entry entry_of(int at, const char *path) {
    char copy[PATH_MAX];
    snprintf(copy, sizeof copy, "%s", path);
    struct entry entry = {inode_of(at, dirname(copy)), ""};
    snprintf(copy, sizeof copy, "%s", path);
    snprintf(entry.name, sizeof entry.name, "%s", basename(copy));
    return entry;
}

/* Records the change of a directory entry, unless `result` is a failure. */
static long changed(enum kind kind, int at, const char *path, long result) {
    if (result >= 0) {
        struct entry entry = entry_of(at, path);
        record(kind, entry.directory, inode_of(at, path), entry.name, strlen(entry.name));
    }
    return result;
}

static int open_with(int at, const char *path, int flags, va_list rest) {
    int has_mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
    mode_t mode = has_mode ? va_arg(rest, mode_t) : 0;
    if (!(flags & (O_CREAT | O_TRUNC)))
        return syscall(SYS_openat, at, path, flags, mode);
    lock();
    uint64_t existing = inode_of(at, path);
    int fd = syscall(SYS_openat, at, path, flags, mode);
    if (!existing)
        changed(CREATE, at, path, fd);
    else if (fd >= 0 && (flags & O_TRUNC))
        record(TRUNCATE, existing, 0, NULL, 0);
    return unlock(fd);
}

int openat(int at, const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int fd = open_with(at, path, flags, rest);
    va_end(rest);
    return fd;
}

int open(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int fd = open_with(AT_FDCWD, path, flags, rest);
    va_end(rest);
    return fd;
}

int mkdir(const char *path, mode_t mode) {
    lock();
    return unlock(changed(MKDIR, AT_FDCWD, path, syscall(SYS_mkdirat, AT_FDCWD, path, mode)));
}

int linkat(int from_at, const char *from, int at, const char *path, int flags) {
    lock();
    return unlock(changed(LINK, at, path, syscall(SYS_linkat, from_at, from, at, path, flags)));
}

int unlinkat(int at, const char *path, int flags) {
    lock();
    return unlock(changed(REMOVE, at, path, syscall(SYS_unlinkat, at, path, flags)));
}

int unlink(const char *path) { return unlinkat(AT_FDCWD, path, 0); }

int rmdir(const char *path) { return unlinkat(AT_FDCWD, path, AT_REMOVEDIR); }

int renameat2(int from_at, const char *from, int to_at, const char *to, unsigned flags) {
    lock();
    int result = syscall(SYS_renameat2, from_at, from, to_at, to, flags);
    if (result == 0) {
        struct entry old = entry_of(from_at, from), new = entry_of(to_at, to);
        char names[2 * sizeof old.name];
        int size = snprintf(names, sizeof names, "%s/%s", old.name, new.name);
        record(RENAME, old.directory, new.directory, names, size);
    }
    return unlock(result);
}

int renameat(int from_at, const char *from, int to_at, const char *to) {
    return renameat2(from_at, from, to_at, to, 0);
}

int rename(const char *from, const char *to) { return renameat(AT_FDCWD, from, AT_FDCWD, to); }

ssize_t write(int fd, const void *bytes, size_t count) {
    uint64_t inode = inode_of(fd, "");
    if (!inode)
        return syscall(SYS_write, fd, bytes, count);
    lock();
    ssize_t written = syscall(SYS_write, fd, bytes, count);
    if (written > 0)
        record(WRITE, inode, lseek(fd, 0, SEEK_CUR) - written, bytes, written);
    return unlock(written);
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset) {
    lock();
    ssize_t written = syscall(SYS_pwrite64, fd, bytes, count, offset);
    if (written > 0)
        record(WRITE, inode_of(fd, ""), offset, bytes, written);
    return unlock(written);
}

int ftruncate(int fd, off_t length) {
    lock();
    /* RocksDB truncates each file to its own length when it closes it. */
    struct stat file;
    int is_change = fstat(fd, &file) == 0 && file.st_size != length;
    int result = syscall(SYS_ftruncate, fd, length);
    if (result == 0 && is_change)
        record(TRUNCATE, inode_of(fd, ""), length, NULL, 0);
    return unlock(result);
}

static void record_sync(enum kind kind, int fd) {
    lock();
    record(kind, inode_of(fd, ""), syscall(SYS_gettid), NULL, 0);
    unlock(0);
}

/* The next library is `shim.c`, which may delay the call. */
static int sync_with(const char *name, int fd) {
    int (*next)(int) = dlsym(RTLD_NEXT, name);
    record_sync(SYNC_BEGIN, fd);
    int result = next(fd);
    if (result == 0)
        record_sync(SYNC_END, fd);
    return result;
}

int fsync(int fd) { return sync_with("fsync", fd); }

int fdatasync(int fd) { return sync_with("fdatasync", fd); }

int open64(const char *, int, ...) __attribute__((alias("open")));
int openat64(int, const char *, int, ...) __attribute__((alias("openat")));
ssize_t pwrite64(int, const void *, size_t, off64_t) __attribute__((alias("pwrite")));
int ftruncate64(int, off64_t) __attribute__((alias("ftruncate")));
