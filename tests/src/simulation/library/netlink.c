/* rtnetlink(7) for a machine with one interface: its addresses can be listed, added and removed.
 *
 * The interface has no ARP, so a moved address needs no announcement. There are no routes.
 */
#include "world.h"
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <net/if_arp.h>

enum { INTERFACE = 2 };
static const char INTERFACE_NAME[] = "eth0";

typedef struct {
    struct nlmsghdr header;
    char payload[128];
} Message;

static Message message(int type, uint32_t sequence, const void *fixed, size_t size) {
    Message new = {.header = {NLMSG_LENGTH(size), (uint16_t)type, 0, sequence, 0}};
    memcpy(new.payload, fixed, size);
    return new;
}

static void add_attribute(Message *to, int type, const void *value, size_t size) {
    char *end = (char *)to + NLMSG_ALIGN(to->header.nlmsg_len);
    memcpy(end, &(struct rtattr){RTA_LENGTH(size), (uint16_t)type}, sizeof(struct rtattr));
    memcpy(end + RTA_LENGTH(0), value, size);
    to->header.nlmsg_len = NLMSG_ALIGN(to->header.nlmsg_len) + RTA_SPACE(size);
}

static void reply(Socket *socket, Message it) {
    push_datagram(socket, (Endpoint){0}, &it, it.header.nlmsg_len);
}

static Message of_link(uint32_t sequence) {
    enum { LOWER_UP = 1 << 16 };
    struct ifinfomsg link = {.ifi_type = ARPHRD_ETHER, .ifi_index = INTERFACE};
    link.ifi_flags = IFF_UP | IFF_NOARP | LOWER_UP;
    Message it = message(RTM_NEWLINK, sequence, &link, sizeof link);
    add_attribute(&it, IFLA_IFNAME, INTERFACE_NAME, sizeof INTERFACE_NAME);
    return it;
}

static Message of_address(const Address *address, int type, uint32_t sequence) {
    bool is_static = address->expires == NEVER;
    struct ifaddrmsg fixed = {address->ip.family, (uint8_t)address->prefix,
                              is_static ? IFA_F_PERMANENT : IFA_F_DEPRECATED,
                              (uint8_t)address->scope, INTERFACE};
    uint32_t left = is_static ? UINT32_MAX : (uint32_t)((address->expires - world->now) / SECOND);
    struct ifa_cacheinfo lifetimes = {.ifa_prefered = is_static ? left : 0, .ifa_valid = left};
    Message it = message(type, sequence, &fixed, sizeof fixed);
    add_attribute(&it, IFA_ADDRESS, address->ip.bytes, ip_size(address->ip));
    add_attribute(&it, IFA_CACHEINFO, &lifetimes, sizeof lifetimes);
    return it;
}

void announce_address(const Address *address, int type) {
    for (Socket *it = world->sockets; it < world->sockets + world->sockets_used; it++)
        if (it->protocol == NETLINK && it->is_subscribed && it->machine == address->machine)
            reply(it, of_address(address, type, 0));
}

static void dump(Socket *socket, const struct nlmsghdr *request) {
    if (request->nlmsg_type == RTM_GETLINK)
        reply(socket, of_link(request->nlmsg_seq));
    for (const Address *it = world->addresses; it < world->addresses + world->addresses_used; it++)
        if (request->nlmsg_type == RTM_GETADDR && it->machine == socket->machine)
            reply(socket, of_address(it, RTM_NEWADDR, request->nlmsg_seq));
    reply(socket, message(NLMSG_DONE, request->nlmsg_seq, &(int){0}, sizeof(int)));
}

/* Adds, renews or removes an address. Returns an error number. */
static int change(int machine, const struct nlmsghdr *request) {
    const struct ifaddrmsg *fixed = NLMSG_DATA(request);
    Address address = {{.family = fixed->ifa_family}, machine, fixed->ifa_prefixlen,
                       fixed->ifa_scope, NEVER};
    int left = (int)IFA_PAYLOAD(request);
    for (const struct rtattr *it = IFA_RTA(fixed); RTA_OK(it, left); it = RTA_NEXT(it, left)) {
        if (it->rta_type == IFA_LOCAL)
            memcpy(address.ip.bytes, RTA_DATA(it), ip_size(address.ip));
        const struct ifa_cacheinfo *lifetimes = RTA_DATA(it);
        if (it->rta_type == IFA_CACHEINFO)
            address.expires = world->now + lifetimes->ifa_valid * SECOND;
    }
    Address *known = find_address(machine, address.ip);
    if (fixed->ifa_index != INTERFACE)
        return ENODEV;
    if (request->nlmsg_type == RTM_DELADDR && !known)
        return EADDRNOTAVAIL;
    if (request->nlmsg_type == RTM_DELADDR)
        remove_address(known);
    else if (known && request->nlmsg_flags & NLM_F_EXCL)
        return EEXIST;
    else
        add_address(address);
    return 0;
}

void answer_netlink(Socket *socket, struct iovec requests) {
    int left = (int)requests.iov_len;
    for (struct nlmsghdr *it = requests.iov_base; NLMSG_OK(it, left); it = NLMSG_NEXT(it, left)) {
        if (it->nlmsg_type != RTM_NEWADDR && it->nlmsg_type != RTM_DELADDR) {
            dump(socket, it);
            continue;
        }
        struct nlmsgerr status = {-change(socket->machine, it), *it};
        if (status.error || it->nlmsg_flags & NLM_F_ACK)
            reply(socket, message(NLMSG_ERROR, it->nlmsg_seq, &status, sizeof status));
    }
}
