/* The device /dev/simulation, through which the harness (control.rs) changes the simulated world,
 * and the log that merges the logs of all nodes.
 */
#include "world.h"
#include <arpa/inet.h>
#include <ctype.h>

/* "*" and any other text that is no address give the address of no family. */
static Ip to_ip(const char *text) {
    Ip ip = {.family = strchr(text, ':') ? AF_INET6 : AF_INET};
    return inet_pton(ip.family, text, ip.bytes) == 1 ? ip : (Ip){0};
}

static int add_rule(const char *command) {
    Rule rule = {0};
    char source[48], destination[48], segment[8], fate[16];
    if (sscanf(command, "rule %d %d %47s %47s %hu %7s %15s", &rule.from, &rule.to, source,
               destination, &rule.destination.port, segment, fate) != 7)
        return fail(EINVAL);
    if (world->rules_used == MAX_RULES)
        return fail(ENOSPC);
    rule.source = to_ip(source);
    rule.destination.ip = to_ip(destination);
    rule.segment = !strcmp(segment, "Syn")     ? SYN_SEGMENT
                   : !strcmp(segment, "Large") ? LARGE_SEGMENT
                                               : ANY_SEGMENT;
    rule.fate = !strcmp(fate, "Reset")         ? RESET
                : !strcmp(fate, "NoRoute")     ? NO_ROUTE
                : !strcmp(fate, "Unreachable") ? UNREACHABLE
                                               : DROPPED;
    world->rules[world->rules_used++] = rule;
    return 0;
}

int execute(const char *text, size_t length) {
    char command[200] = {0}, ip[48];
    memcpy(command, text, MIN(length, sizeof command - 1));
    int first, second;
    if (sscanf(command, "address %d %47s %d", &first, ip, &second) == 3)
        add_address((Address){to_ip(ip), first, second, 0, NEVER});
    else if (sscanf(command, "has %d %47s", &first, ip) == 2)
        return find_address(first, to_ip(ip)) ? 0 : fail(ENOENT);
    else if (sscanf(command, "signal %d %d", &first, &second) == 2)
        return send_signal(first, second);
    else if (sscanf(command, "skip %d", &first) == 1)
        world->skip = first * SECOND;
    else if (sscanf(command, "unhashed %d", &first) == 1)
        world->unhashed_port = first;
    else if (strcmp(command, "heal") == 0)
        world->rules_used = 0;
    else
        return add_rule(command);
    return 0;
}

void describe_world(int fd) {
    dprintf(fd, "{\"digest\": %lu, \"turns\": %lu, ", world->digest, world->switches);
    dprintf(fd, "\"skipped_s\": %ld, \"address_conflicts\": %d}\n", world->skipped / SECOND,
            world->address_conflicts);
}

/* Each line gets the true time, because the clock of a node can be wrong. */
static void begin_line(int machine) {
    char who[16] = "harness", prefix[40];
    if (machine > 0)
        snprintf(who, sizeof who, "node%d", machine - 1);
    int length = snprintf(prefix, sizeof prefix, "%ld.%06ld %-7s ", world->now / SECOND,
                          world->now % SECOND / MICROSECOND, who);
    KERNEL(write, LOG_FD, prefix, length);
}

void copy_to_log(const char *text, size_t length) {
    static bool is_within_line;
    add_to_digest(text, length);
    for (const char *end = text + length, *next; text < end; text = next) {
        const char *newline = memchr(text, '\n', (size_t)(end - text));
        next = newline ? newline + 1 : end;
        if (!is_within_line)
            begin_line(own_machine());
        KERNEL(write, LOG_FD, text, next - text);
        is_within_line = !newline;
    }
}

/* Logs an event of a connection, or the beginning of the text that it sends. TLS is left out. */
void log_traffic(const Socket *socket, const char *event, struct iovec data) {
    const char *bytes = data.iov_base;
    if (!world->logs_traffic || (data.iov_len > 0 && !isgraph(*bytes)))
        return;
    char text[160] = {0}, local[48], remote[48], line[320];
    for (size_t at = 0; at < MIN(data.iov_len, sizeof text - 1); at++)
        text[at] = isprint(bytes[at]) ? bytes[at] : '.';
    inet_ntop(socket->family, socket->local.ip.bytes, local, sizeof local);
    inet_ntop(socket->family, socket->remote.ip.bytes, remote, sizeof remote);
    int length = snprintf(line, sizeof line, "%s:%d > %s:%d %s%s\n", local, socket->local.port,
                          remote, socket->remote.port, event, text);
    begin_line(socket->machine);
    KERNEL(write, LOG_FD, line, MIN((size_t)length, sizeof line - 1));
}
