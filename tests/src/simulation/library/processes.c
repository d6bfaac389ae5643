/* Starts and ends the processes of a simulation.
 *
 * The first process creates the shared state and starts all others. One of its threads, the
 * supervisor, stays outside the simulation: it passes on the turn of a process that has exited.
 */
#include "world.h"
#include <dlfcn.h>
#include <linux/futex.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>

/* A turn that takes this long in real time is stuck in a call that is not simulated. */
enum { STALL_MS = 120000, MAX_VARIABLES = 256 };
/* The machines have been up for this long when a simulation begins. */
static const Time UPTIME = 1000 * SECOND;
/* 2024-01-01. The seed adds a time of the day. */
static const Time FIRST_DAY = 1704067200 * SECOND;

World *world;
int own_process;
__thread int own_thread = -1;
/* The supervisor's epoll instance. */
static int exits;

void *find_next(const char *name) { return dlsym(RTLD_NEXT, name); }

_Noreturn void fatal(const char *what) {
    char text[200];
    int length = snprintf(text, sizeof text, "the simulation has failed in %s: %s\n",
                          program_invocation_short_name, what);
    KERNEL(write, LOG_FD, text, length);
    _exit(70);
}

int fail(int error) {
    errno = error;
    return -1;
}

int own_machine(void) { return world->processes[own_process].machine; }

static long number_in(const char *variable, long otherwise) {
    const char *text = getenv(variable);
    return text ? strtol(text, NULL, 10) : otherwise;
}

static void map_world(void) {
    world = mmap(NULL, sizeof *world, PROT_READ | PROT_WRITE, MAP_SHARED, WORLD_FD, 0);
    if (world == MAP_FAILED)
        fatal("cannot map the shared state");
}

/* A turn passes fastest on one CPU. Programs then also see the same number of CPUs everywhere. */
static void keep_to_one_cpu(long choice) {
    cpu_set_t allowed, one;
    sched_getaffinity(0, sizeof allowed, &allowed);
    choice %= CPU_COUNT(&allowed);
    CPU_ZERO(&one);
    for (int cpu = 0; cpu < CPU_SETSIZE; cpu++)
        if (CPU_ISSET(cpu, &allowed) && choice-- == 0)
            CPU_SET(cpu, &one);
    sched_setaffinity(0, sizeof one, &one);
    sched_setscheduler(0, SCHED_BATCH, &(struct sched_param){0});
}

static int add_process(void) {
    int index = 0;
    while (world->processes[index].is_used)
        if (++index == MAX_PROCESSES)
            fatal("too many processes");
    uint64_t random = next_random(&world->random);
    world->processes[index] = (Process){.is_used = true, .random = random};
    world->processes[index].main_thread = add_thread(index);
    return index;
}

/* Forgets the threads of a process, and closes its sockets. */
static void empty_process(int process) {
    for (int index = 0; index < world->threads_used; index++)
        if (world->threads[index].process == process)
            world->threads[index].state = NO_THREAD;
    for (Socket *it = world->sockets; it < world->sockets + world->sockets_used; it++)
        if (it->protocol != NO_SOCKET && it->process == process && it->descriptors > 0)
            release(it);
    world->must_poll = true;
}

static void remove_process(int process) {
    empty_process(process);
    KERNEL(close, world->processes[process].pidfd);
    world->processes[process].is_used = false;
}

static void *supervise(void *) {
    for (;;) {
        uint64_t switches = world->switches;
        struct epoll_event event;
        long count = KERNEL(epoll_pwait, exits, &event, 1, STALL_MS, NULL, 0);
        if (count == 0 && switches == world->switches)
            fatal("a thread has kept its turn for two minutes");
        if (count <= 0)
            continue;
        if (world->threads[world->current].process != (int)event.data.u32)
            fatal("a process has ended although it was not its turn");
        remove_process((int)event.data.u32);
        pass_turn();
    }
    return NULL;
}

static void create_world(void) {
    int memory = memfd_create("simulation", MFD_CLOEXEC);
    if (dup2(2, LOG_FD) < 0 || ftruncate(memory, sizeof *world) < 0 || dup2(memory, WORLD_FD) < 0)
        fatal("cannot create the shared state");
    map_world();
    keep_to_one_cpu(number_in("SIMULATION_CPU", 0));
    world->random = (uint64_t)number_in("SIMULATION_SEED", 0);
    world->logs_traffic = number_in("SIMULATION_TRAFFIC", 0);
    world->now = UPTIME;
    world->wall_origin = FIRST_DAY + (Time)(next_random(&world->random) % 86400) * SECOND;
    world->next_packet = NEVER;
    own_thread = world->processes[add_process()].main_thread;
    /* The kernel would deliver this signal at any moment. Tokio waits on pidfds instead. */
    sigset_t child;
    sigemptyset(&child);
    sigaddset(&child, SIGCHLD);
    pthread_sigmask(SIG_BLOCK, &child, NULL);
    exits = epoll_create1(EPOLL_CLOEXEC);
    pthread_t supervisor;
    if (NEXT(pthread_create)(&supervisor, NULL, supervise, NULL) != 0)
        fatal("cannot start the supervisor");
}

static void join_world(int index) {
    map_world();
    own_process = index;
    Process *process = &world->processes[index];
    if (process->has_attached) {
        /* The process has replaced its program, and still has the turn. */
        empty_process(index);
        world->current = own_thread = process->main_thread = add_thread(index);
        return;
    }
    own_thread = process->main_thread;
    process->machine = (int)number_in("SIMULATION_MACHINE", 0);
    __atomic_store_n(&process->has_attached, 1, __ATOMIC_RELEASE);
    KERNEL(futex, &process->has_attached, FUTEX_WAKE, 1, NULL);
    await_turn();
}

/* Makes this process a part of the simulation, unless it is already. */
void attach(void) {
    if (world)
        return;
    long index = number_in("SIMULATION_PROCESS", -1);
    if (index < 0)
        create_world();
    else
        join_world((int)index);
}

__attribute__((constructor)) static void start(void) {
    attach();
    for (int fd = 1; fd <= 2; fd++)
        if (lseek(fd, 0, SEEK_CUR) < 0)
            set_kind(fd, CHANNEL, NULL);
}

static bool has_exited(const Process *process, int timeout_ms) {
    return NEXT(poll)(&(struct pollfd){.fd = process->pidfd, .events = POLLIN}, 1, timeout_ms) > 0;
}

/* Until it attaches, a child may still have copies of the parent's descriptors. */
static void await_child(int index, pid_t pid) {
    Process *process = &world->processes[index];
    process->pid = pid;
    process->pidfd = (int)KERNEL(pidfd_open, pid, 0);
    while (!__atomic_load_n(&process->has_attached, __ATOMIC_ACQUIRE)) {
        if (has_exited(process, 0))
            fatal("a program has exited while it was loaded");
        KERNEL(futex, &process->has_attached, FUTEX_WAIT, 0, &(struct timespec){.tv_sec = 1});
    }
    struct epoll_event event = {.events = EPOLLIN, .data.u32 = index};
    KERNEL(epoll_ctl, exits, EPOLL_CTL_ADD, process->pidfd, &event);
}

static bool can_simulate(const char *program) {
    return strncmp(program, "mta", 3) == 0 || strcmp(program, "haproxy") == 0;
}

/* Those programs become a part of the simulation. Others run to their end within this turn. */
REPLACES int posix_spawnp(pid_t *pid, const char *file, const posix_spawn_file_actions_t *actions,
                          const posix_spawnattr_t *attributes, char *const arguments[],
                          char *const inherited[]) {
    bool is_simulated = own_process == 0 && can_simulate(basename(file));
    char *variables[MAX_VARIABLES] = {0}, place[40];
    int count = 0, index = is_simulated ? add_process() : -1;
    snprintf(place, sizeof place, "SIMULATION_PROCESS=%02d", index);
    variables[count++] = place;
    for (; *inherited && count < MAX_VARIABLES - 1; inherited++)
        if (is_simulated || strncmp(*inherited, "LD_PRELOAD=", 11) != 0)
            variables[count++] = *inherited;
    int error = NEXT(posix_spawnp)(pid, file, actions, attributes, arguments, variables);
    if (error && is_simulated)
        fatal("cannot start a program");
    if (is_simulated)
        await_child(index, *pid);
    else if (!error)
        waitid(P_PID, *pid, &(siginfo_t){0}, WEXITED | WNOWAIT);
    return error;
}

int send_signal(pid_t pid, int signal) {
    Process *process = world->processes + 1;
    while (!process->is_used || process->pid != pid)
        if (++process == world->processes + MAX_PROCESSES)
            return (int)KERNEL(kill, pid, signal);
    if (signal == SIGKILL) {
        KERNEL(epoll_ctl, exits, EPOLL_CTL_DEL, process->pidfd, NULL);
        KERNEL(kill, pid, signal);
        while (!has_exited(process, -1)) {
        }
        remove_process((int)(process - world->processes));
    } else if (signal == SIGSTOP || signal == SIGCONT) {
        process->is_stopped = signal == SIGSTOP;
    } else {
        process->pending_signal = signal;
        world->threads[process->main_thread].state = RUNNABLE;
    }
    return 0;
}

REPLACES int kill(pid_t pid, int signal) { return send_signal(pid, signal); }
