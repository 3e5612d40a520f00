// Replaces the C library's resolver for libpcap, so that an expression has the same meaning on every machine.
// Port and protocol names come from the tables below. Host, network and Ethernet names are never found.

#include <stdlib.h>
#include <string.h>

#include "names.h"

#define COUNT(table) (sizeof(table) / sizeof(*(table)))

// 0 means that the service does not use the protocol. The numbers agree with Debian 12.
static const struct {
    const char *name;
    unsigned short tcp, udp;
} SERVICES[] = {
    {"amqp", 5672, 0}, {"bgp", 179, 0}, {"bootpc", 0, 68}, {"bootps", 0, 67},
    {"chargen", 19, 19}, {"daytime", 13, 13}, {"dhcpv6-client", 0, 546}, {"dhcpv6-server", 0, 547},
    {"discard", 9, 9}, {"domain", 53, 53}, {"domain-s", 853, 853}, {"echo", 7, 7},
    {"finger", 79, 0}, {"ftp", 21, 0}, {"ftp-data", 20, 0}, {"ftps", 990, 0},
    {"git", 9418, 0}, {"http", 80, 0}, {"http-alt", 8080, 0}, {"https", 443, 443},
    {"imap", 143, 0}, {"imap2", 143, 0}, {"imaps", 993, 0}, {"ipp", 631, 0},
    {"ipsec-nat-t", 0, 4500}, {"isakmp", 0, 500}, {"kerberos", 88, 88}, {"l2tp", 0, 1701},
    {"ldap", 389, 389}, {"ldaps", 636, 636}, {"ldp", 646, 646}, {"mdns", 0, 5353},
    {"microsoft-ds", 445, 0}, {"ms-sql-m", 0, 1434}, {"ms-sql-s", 1433, 0}, {"ms-wbt-server", 3389, 0},
    {"mysql", 3306, 0}, {"netbios-dgm", 0, 138}, {"netbios-ns", 0, 137}, {"netbios-ssn", 139, 0},
    {"nfs", 2049, 2049}, {"nntp", 119, 0}, {"ntp", 0, 123}, {"openvpn", 1194, 1194},
    {"pop3", 110, 0}, {"pop3s", 995, 0}, {"postgresql", 5432, 0}, {"qotd", 17, 0},
    {"radius", 1812, 1812}, {"radius-acct", 1813, 1813}, {"redis", 6379, 0}, {"route", 0, 520},
    {"rsync", 873, 0}, {"rtsp", 554, 554}, {"sip", 5060, 5060}, {"sip-tls", 5061, 5061},
    {"smtp", 25, 0}, {"snmp", 161, 161}, {"snmp-trap", 162, 162}, {"socks", 1080, 0},
    {"ssh", 22, 0}, {"submission", 587, 0}, {"submissions", 465, 0}, {"sunrpc", 111, 111},
    {"syslog", 514, 514}, {"tacacs", 49, 49}, {"telnet", 23, 0}, {"tftp", 0, 69},
    {"time", 37, 37}, {"whois", 43, 0}, {"www", 80, 0}, {"x11", 6000, 0},
    {"xdmcp", 0, 177}, {"xmpp-client", 5222, 0}, {"xmpp-server", 5269, 0},
};

static const struct {
    const char *name;
    int number;
} PROTOCOLS[] = {
    {"ah", 51}, {"dccp", 33}, {"egp", 8}, {"eigrp", 88},
    {"esp", 50}, {"gre", 47}, {"icmp", 1}, {"igmp", 2},
    {"igp", 9}, {"ip", 0}, {"ipcomp", 108}, {"ipencap", 4},
    {"ipip", 94}, {"ipv6", 41}, {"ipv6-frag", 44}, {"ipv6-icmp", 58},
    {"ipv6-nonxt", 59}, {"ipv6-opts", 60}, {"ipv6-route", 43}, {"l2tp", 115},
    {"ospf", 89}, {"pim", 103}, {"rsvp", 46}, {"sctp", 132},
    {"tcp", 6}, {"udp", 17}, {"udplite", 136}, {"vrrp", 112},
};

// One allocation, which begins with the part that the caller frees.
struct answer {
    struct addrinfo info;
    struct sockaddr_in6 address;
};

// Returns the port of a name or a decimal number, or -1.
static long find_port(const char *service, int socket_type) {
    char *end;
    long number = strtol(service, &end, 10);
    if (end != service && *end == '\0') return number >= 0 && number <= 65535 ? number : -1;
    for (size_t i = 0; i < COUNT(SERVICES); i++) {
        long port = socket_type == SOCK_DGRAM ? SERVICES[i].udp : SERVICES[i].tcp;
        if (port != 0 && strcmp(service, SERVICES[i].name) == 0) return port;
    }
    return -1;
}

// libpcap asks either for a host or for a service. It parses IPv4 addresses itself.
int sluice_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
    struct sockaddr_in6 address = {.sin6_family = AF_INET6};
    if (host != NULL && inet_pton(AF_INET6, host, &address.sin6_addr) != 1) return EAI_NONAME;
    if (service != NULL) {
        long port = find_port(service, hints->ai_socktype);
        if (port < 0) return EAI_SERVICE;
        address.sin6_port = htons(port);
    }
    struct answer *answer = malloc(sizeof(*answer));
    if (answer == NULL) return EAI_MEMORY;
    answer->address = address;
    answer->info = (struct addrinfo){
        .ai_family = AF_INET6,
        .ai_addrlen = sizeof(address),
        .ai_addr = (struct sockaddr *)&answer->address,
    };
    *result = &answer->info;
    return 0;
}

void sluice_freeaddrinfo(struct addrinfo *info) {
    free(info);
}

int sluice_getprotobyname_r(const char *name, struct protoent *entry, char *buffer, size_t size, struct protoent **result) {
    (void)buffer, (void)size;
    *result = NULL;
    for (size_t i = 0; i < COUNT(PROTOCOLS); i++) {
        if (strcmp(name, PROTOCOLS[i].name) != 0) continue;
        *entry = (struct protoent){.p_proto = PROTOCOLS[i].number};
        *result = entry;
    }
    return 0;
}

struct hostent *sluice_gethostbyname(const char *name) {
    (void)name;
    return NULL;
}

int sluice_getnetbyname_r(const char *name, struct netent *entry, char *buffer, size_t size, struct netent **result, int *error) {
    (void)name, (void)entry, (void)buffer, (void)size;
    *result = NULL;
    *error = HOST_NOT_FOUND;
    return 0;
}

int sluice_ether_hostton(const char *name, void *address) {
    (void)name, (void)address;
    return -1;
}
