// The resolver functions of names.c. Their signatures are those of glibc.
#pragma once

#ifdef _WIN32
#include <winsock2.h>
#include <ws2tcpip.h>
#else
#include <arpa/inet.h>
#include <netdb.h>
#endif

int sluice_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result);
void sluice_freeaddrinfo(struct addrinfo *info);
int sluice_getprotobyname_r(const char *name, struct protoent *entry, char *buffer, size_t size, struct protoent **result);
struct hostent *sluice_gethostbyname(const char *name);
int sluice_getnetbyname_r(const char *name, struct netent *entry, char *buffer, size_t size, struct netent **result, int *error);
int sluice_ether_hostton(const char *name, void *address);
