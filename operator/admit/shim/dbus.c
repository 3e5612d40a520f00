// Replaces libpcap's D-Bus capture code. Sluice never captures with libpcap.

#include <stddef.h>

void *dbus_create(const char *device, char *error, int *is_ours) {
    (void)device, (void)error;
    *is_ours = 0;
    return NULL;
}

int dbus_findalldevs(void *devices, char *error) {
    (void)devices, (void)error;
    return 0;
}
