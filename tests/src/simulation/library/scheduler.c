/* Decides which thread runs, and advances the time.
 *
 * One thread of all processes runs at a time, until it waits or wakes another. The seed chooses the
 * next among the runnable ones. If there is none, the time jumps to the next deadline.
 */
#include "world.h"
#include <limits.h>
#include <linux/futex.h>
#include <signal.h>

/* Each turn takes this long, so that a thread that spins on the clock comes to an end. */
static const Time TURN = 2 * MICROSECOND;

/* SplitMix64. */
uint64_t next_random(uint64_t *state) {
    uint64_t bits = *state += 0x9e3779b97f4a7c15;
    bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
    bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
    return bits ^ bits >> 31;
}

/* Two runs with the same digest have had the same turns, packets and logs. */
void add_to_digest(const void *bytes, size_t count) {
    for (size_t at = 0; at < count; at += 8) {
        uint64_t word = 0;
        memcpy(&word, (const char *)bytes + at, MIN(count - at, sizeof word));
        word ^= world->digest;
        world->digest = next_random(&word);
    }
}

int add_thread(int process) {
    int index = 0;
    while (index < world->threads_used && world->threads[index].state != NO_THREAD)
        index++;
    if (index == MAX_THREADS)
        fatal("too many threads");
    world->threads_used += index == world->threads_used;
    world->threads[index] = (Thread){.state = RUNNABLE, .process = process};
    return index;
}

/* Returns a runnable thread, or -1 and the earliest deadline. */
static int choose_runnable(Time *earliest) {
    int runnable[MAX_THREADS], count = 0;
    for (int index = 0; index < world->threads_used; index++) {
        Thread *thread = &world->threads[index];
        if (thread->state == NO_THREAD)
            continue;
        if (thread->deadline <= world->now || (thread->state == POLLING && world->must_poll))
            thread->state = RUNNABLE;
        if (world->processes[thread->process].is_stopped)
            continue;
        if (thread->state == RUNNABLE)
            runnable[count++] = index;
        else
            *earliest = MIN(*earliest, thread->deadline);
    }
    world->must_poll = false;
    return count > 0 ? runnable[next_random(&world->random) % count] : -1;
}

static int choose(void) {
    world->now += TURN;
    for (;;) {
        if (world->next_packet <= world->now)
            send_due_packets();
        Time earliest = world->next_packet;
        int chosen = choose_runnable(&earliest);
        if (chosen >= 0)
            return chosen;
        if (earliest == NEVER)
            fatal("all threads wait without a deadline");
        bool skips = world->skip > 0 && world->next_packet > world->now + MILLISECOND;
        world->now = skips ? world->now + world->skip : earliest;
        if (skips) {
            world->skipped += world->skip;
            world->skip = 0;
        }
    }
}

void pass_turn(void) {
    int next = choose();
    add_to_digest((Time[]){world->now, next}, 2 * sizeof(Time));
    world->switches++;
    world->current = next;
    /* From this store on, the state belongs to the next thread. */
    __atomic_store_n(&world->threads[next].has_turn, 1, __ATOMIC_RELEASE);
    if (next != own_thread)
        KERNEL(futex, &world->threads[next].has_turn, FUTEX_WAKE, 1, NULL);
}

void await_turn(void) {
    uint32_t *has_turn = &world->threads[own_thread].has_turn;
    while (!__atomic_exchange_n(has_turn, 0, __ATOMIC_ACQUIRE))
        KERNEL(futex, has_turn, FUTEX_WAIT, 0, NULL);
    while (world->leaving_tid && KERNEL(tgkill, world->leaving_pid, world->leaving_tid, 0) == 0)
        KERNEL(sched_yield, 0);
    world->leaving_tid = 0;
    Process *process = &world->processes[own_process];
    int signal = process->pending_signal;
    if (signal && own_thread == process->main_thread) {
        process->pending_signal = 0;
        raise(signal);
    }
}

/* Lets other threads run. Returns false if the deadline has passed; a wake-up can be spurious. */
bool block(ThreadState state, uintptr_t key, Time deadline) {
    attach();
    if (own_thread < 0 || world->current != own_thread)
        fatal("a thread waits although it is not its turn");
    int error = errno;
    Thread *thread = &world->threads[own_thread];
    thread->state = state;
    thread->key = key;
    thread->deadline = deadline;
    pass_turn();
    await_turn();
    errno = error;
    return world->now < deadline;
}

/* Wakes threads that wait for this key, or for any if it is ANY. Returns how many there were. */
int wake(int process, ThreadState state, uintptr_t key, int most) {
    int woken = 0;
    for (int index = 0; index < world->threads_used && woken < most; index++) {
        Thread *thread = &world->threads[index];
        bool has_key = thread->key == key || thread->key == (uintptr_t)ANY || key == (uintptr_t)ANY;
        if (thread->state == state && thread->process == process && has_key) {
            thread->state = RUNNABLE;
            woken++;
        }
    }
    return woken;
}

void wake_pollers(int process, int poller) { wake(process, POLLING, (uintptr_t)poller, INT_MAX); }
