/* One link with all machines on it: who has which address, and what happens to a packet. */
#include "world.h"
#include <linux/rtnetlink.h>

static const Ip LOOPBACK_V4 = {AF_INET, {127, 0, 0, 1}}, LOOPBACK_V6 = {AF_INET6, {[15] = 1}};

size_t ip_size(Ip ip) { return ip.family == AF_INET6 ? 16 : 4; }

bool same_ip(Ip a, Ip b) { return memcmp(&a, &b, sizeof a) == 0; }

bool is_unspecified(Ip ip) { return same_ip(ip, (Ip){.family = ip.family}); }

static bool is_loopback(Ip ip) {
    return ip.family == AF_INET ? ip.bytes[0] == 127 : same_ip(ip, LOOPBACK_V6);
}

/* Of two machines that have an address, ANY finds the one that has added it later. */
Address *find_address(int machine, Ip ip) {
    for (int index = world->addresses_used - 1; index >= 0; index--) {
        Address *it = &world->addresses[index];
        if (same_ip(it->ip, ip) && (machine == ANY || it->machine == machine))
            return it;
    }
    return NULL;
}

bool has_ip(int machine, Ip ip) { return is_loopback(ip) || find_address(machine, ip); }

/* The machine that gets the sender's packets for this address, or -1. */
int machine_at(int sender, Ip ip) {
    const Address *address = find_address(ANY, ip);
    return has_ip(sender, ip) ? sender : address ? address->machine : -1;
}

/* The source address that the kernel would choose. It is unspecified if there is none. */
Ip source_for(int machine, Ip destination) {
    if (is_loopback(destination))
        return destination.family == AF_INET ? LOOPBACK_V4 : LOOPBACK_V6;
    if (has_ip(machine, destination))
        return destination;
    for (const Address *it = world->addresses; it < world->addresses + world->addresses_used; it++)
        if (it->machine == machine && it->ip.family == destination.family && it->expires == NEVER)
            return it->ip;
    return (Ip){.family = destination.family};
}

/* Adds an address to its machine, or changes its lifetime. */
void add_address(Address address) {
    Address *place = find_address(address.machine, address.ip);
    if (!place) {
        if (world->addresses_used == MAX_ADDRESSES)
            fatal("too many addresses");
        world->address_conflicts += find_address(ANY, address.ip) != NULL;
        place = &world->addresses[world->addresses_used++];
    }
    *place = address;
    world->next_packet = MIN(world->next_packet, address.expires);
    announce_address(place, RTM_NEWADDR);
}

void remove_address(Address *address) {
    announce_address(address, RTM_DELADDR);
    const Address *end = world->addresses + --world->addresses_used;
    memmove(address, address + 1, (size_t)(end - address) * sizeof *address);
}

static bool applies(const Rule *rule, int sender, Ip source, Endpoint destination) {
    return (rule->from == ANY || rule->from == sender) &&
           (rule->to == ANY || rule->to == machine_at(sender, destination.ip)) &&
           (!rule->source.family || same_ip(rule->source, source)) &&
           (!rule->destination.ip.family || same_ip(rule->destination.ip, destination.ip)) &&
           (!rule->destination.port || rule->destination.port == destination.port);
}

Fate fate_of(int sender, Ip source, Endpoint destination, Segment segment) {
    if (!has_ip(sender, source))
        return NO_ROUTE;
    for (const Rule *rule = world->rules; rule < world->rules + world->rules_used; rule++)
        if (applies(rule, sender, source, destination) &&
            (rule->segment == ANY_SEGMENT || rule->segment == segment))
            return rule->fate;
    return machine_at(sender, destination.ip) < 0 ? NO_HOST : PASSES;
}

/* Also removes the addresses whose lifetime is over. */
void send_due_packets(void) {
    world->next_packet = NEVER;
    for (int index = world->addresses_used - 1; index >= 0; index--) {
        Address *it = &world->addresses[index];
        if (it->expires <= world->now)
            remove_address(it);
        else
            world->next_packet = MIN(world->next_packet, it->expires);
    }
    for (Socket *it = world->sockets; it < world->sockets + world->sockets_used; it++) {
        if (it->protocol == TCP && it->due <= world->now)
            transmit(it);
        if (it->protocol == TCP)
            world->next_packet = MIN(world->next_packet, it->due);
    }
}
