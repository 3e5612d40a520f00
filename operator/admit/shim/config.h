// Configures the build of libpcap, in place of its configure script.
#pragma once

#ifdef __linux__
#define _GNU_SOURCE
#endif

// The system headers must declare the resolver before the macros below rename it.
#include "names.h"

#define PACKAGE_VERSION "1.10"
#define BUILDING_PCAP 1
#define INET6 1
#define HAVE_SOCKLEN_T 1
#define HAVE_STRERROR 1

#ifdef _WIN32
// Skips wspiapi.h, which would rename getaddrinfo again.
#define _WSPIAPI_H_
#else
#define HAVE_ASPRINTF 1
#define HAVE_VASPRINTF 1
#define HAVE_STRTOK_R 1
#endif

#ifdef __linux__
#define HAVE_GNU_STRERROR_R 1
#elif defined(__APPLE__)
#define HAVE_STRLCAT 1
#define HAVE_STRLCPY 1
#define HAVE_POSIX_STRERROR_R 1
#define HAVE_SYS_SOCKIO_H 1
#endif

#define HAVE_LINUX_GETNETBYNAME_R 1
#define HAVE_ETHER_HOSTTON 1
#define HAVE_DECL_ETHER_HOSTTON 1
#define getaddrinfo sluice_getaddrinfo
#define freeaddrinfo sluice_freeaddrinfo
#define gethostbyname sluice_gethostbyname
#define getnetbyname_r sluice_getnetbyname_r
#define getprotobyname_r sluice_getprotobyname_r
#define ether_hostton sluice_ether_hostton
