/* Threads, locks and sleep, as turns of the scheduler. */
#include "world.h"
#include <limits.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <sys/random.h>
#include <time.h>

/* One in this many threads that wake another loses its turn, as if it were preempted. */
enum { PREEMPTION = 4 };

static struct {
    void *(*run)(void *), *argument;
} starts[MAX_THREADS];
static pthread_key_t exit_key;

/* Other destructors may still wait, so a thread keeps its turn until the last round of them. */
static void leave(void *round) {
    if ((uintptr_t)round < PTHREAD_DESTRUCTOR_ITERATIONS) {
        pthread_setspecific(exit_key, (char *)round + 1);
        return;
    }
    Thread *thread = &world->threads[own_thread];
    wake(own_process, WAITING, (uintptr_t)thread, INT_MAX);
    thread->state = NO_THREAD;
    world->leaving_pid = getpid();
    world->leaving_tid = gettid();
    own_thread = -1;
    pass_turn();
}

static void *begin(void *index) {
    own_thread = (int)(intptr_t)index;
    await_turn();
    pthread_setspecific(exit_key, (void *)1);
    return starts[own_thread].run(starts[own_thread].argument);
}

REPLACES int pthread_create(pthread_t *handle, const pthread_attr_t *attributes,
                            void *(*run)(void *), void *argument) {
    static bool has_key;
    attach();
    has_key = has_key || pthread_key_create(&exit_key, leave) == 0;
    int index = add_thread(own_process);
    starts[index].run = run;
    starts[index].argument = argument;
    if (NEXT(pthread_create)(handle, attributes, begin, (void *)(intptr_t)index) != 0)
        fatal("cannot start a thread");
    world->threads[index].handle = *handle;
    return 0;
}

REPLACES int pthread_join(pthread_t handle, void **result) {
    for (Thread *it = world->threads; it < world->threads + world->threads_used; it++)
        while (it->state != NO_THREAD && it->process == own_process && it->handle == handle)
            block(WAITING, (uintptr_t)it, NEVER);
    return NEXT(pthread_join)(handle, result);
}

/* A lock is taken only if its holder waits. That is rare, so polling it saves replacing unlock. */
#define POLL_LOCK(attempt)                                                                         \
    int result;                                                                                    \
    for (Time pause = MICROSECOND; (result = (attempt)) == EBUSY;                                  \
         pause = MIN(2 * pause, MILLISECOND))                                                      \
        block(SLEEPING, 0, world->now + pause);                                                    \
    return result

REPLACES int pthread_mutex_lock(pthread_mutex_t *lock) { POLL_LOCK(pthread_mutex_trylock(lock)); }

REPLACES int pthread_rwlock_rdlock(pthread_rwlock_t *lock) {
    POLL_LOCK(pthread_rwlock_tryrdlock(lock));
}

REPLACES int pthread_rwlock_wrlock(pthread_rwlock_t *lock) {
    POLL_LOCK(pthread_rwlock_trywrlock(lock));
}

static int wait_for(pthread_cond_t *condition, pthread_mutex_t *lock, Time deadline) {
    pthread_mutex_unlock(lock);
    bool is_in_time = block(WAITING, (uintptr_t)condition, deadline);
    pthread_mutex_lock(lock);
    return is_in_time ? 0 : ETIMEDOUT;
}

REPLACES int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *lock) {
    return wait_for(condition, lock, NEVER);
}

REPLACES int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *lock,
                                    clockid_t clock, const struct timespec *deadline) {
    return wait_for(condition, lock, to_deadline(clock, deadline));
}

/* The clock is a private attribute of the condition. A deadline before 2001 is a monotonic one. */
REPLACES int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *lock,
                                    const struct timespec *deadline) {
    clockid_t clock = deadline->tv_sec > 1000000000 ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    return wait_for(condition, lock, to_deadline(clock, deadline));
}

REPLACES int pthread_cond_signal(pthread_cond_t *condition) {
    attach();
    wake(own_process, WAITING, (uintptr_t)condition, 1);
    return 0;
}

REPLACES int pthread_cond_broadcast(pthread_cond_t *condition) {
    attach();
    wake(own_process, WAITING, (uintptr_t)condition, INT_MAX);
    return 0;
}

REPLACES int sched_yield(void) {
    block(RUNNABLE, 0, NEVER);
    return 0;
}

static int sleep_until(Time deadline) {
    while (block(SLEEPING, 0, deadline)) {
    }
    return 0;
}

static Time after(const struct timespec *time) {
    attach();
    Time duration = from_timespec(time);
    return duration == NEVER ? NEVER : world->now + duration;
}

REPLACES int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time,
                             struct timespec *) {
    return sleep_until(flags & TIMER_ABSTIME ? to_deadline(clock, time) : after(time));
}

REPLACES int nanosleep(const struct timespec *time, struct timespec *) {
    return sleep_until(after(time));
}

REPLACES int usleep(useconds_t time) {
    return sleep_until(after(&(struct timespec){.tv_nsec = time * MICROSECOND}));
}

static long futex(uint32_t *word, int operation, uint32_t value, const struct timespec *time) {
    int command = operation & FUTEX_CMD_MASK;
    if (command == FUTEX_WAKE) {
        int woken = wake(own_process, WAITING, (uintptr_t)word, (int)MIN(value, INT_MAX));
        if (woken > 0 && own_thread >= 0 && next_random(&world->random) % PREEMPTION == 0)
            sched_yield();
        return woken;
    }
    if (command != FUTEX_WAIT && command != FUTEX_WAIT_BITSET)
        fatal("this futex operation is not simulated");
    if (*word != value)
        return fail(EAGAIN);
    clockid_t clock = operation & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    Time deadline = !time ? NEVER : command == FUTEX_WAIT ? after(time) : to_deadline(clock, time);
    return block(WAITING, (uintptr_t)word, deadline) ? 0 : fail(ETIMEDOUT);
}

/* Rust's locks, the allocator and the library for disk faults make these calls directly. */
REPLACES long syscall(long number, ...) {
    va_list list;
    va_start(list, number);
    long a[6];
    for (int n = 0; n < 6; n++)
        a[n] = va_arg(list, long);
    va_end(list);
    attach();
    switch (number) {
    case SYS_futex:
        return futex((uint32_t *)a[0], (int)a[1], (uint32_t)a[2], (struct timespec *)a[3]);
    case SYS_getrandom:
        return getrandom((void *)a[0], a[1], 0);
    case SYS_clock_gettime:
        return clock_gettime((clockid_t)a[0], (struct timespec *)a[1]);
    case SYS_write:
        return write((int)a[0], (void *)a[1], a[2]);
    case SYS_writev:
        return writev((int)a[0], (struct iovec *)a[1], (int)a[2]);
    case SYS_pwrite64:
        return pwrite64((int)a[0], (void *)a[1], a[2], a[3]);
    default:
        return NEXT(syscall)(number, a[0], a[1], a[2], a[3], a[4], a[5]);
    }
}
