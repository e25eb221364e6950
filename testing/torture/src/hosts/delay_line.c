/* Delays packets on kernels without netem: `delay_line DEVICE MILLISECONDS` reads each packet that is routed to an existing
   tun device, and writes it back after that time. It exits when its standard input ends.

   This is C because attaching to the device needs an ioctl, and the workspace forbids unsafe Rust. */
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

enum { CAPACITY = 16384, PACKET_BYTES_MAX = 1500 };

static struct packet {
    long due_us;
    ssize_t size;
    char bytes[PACKET_BYTES_MAX];
} ring[CAPACITY];

static long now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

int main(int count, char **arguments) {
    if (count != 3) {
        return 2;
    }
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    strncpy(request.ifr_name, arguments[1], IFNAMSIZ - 1);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0) {
        perror("delay_line: /dev/net/tun");
        return 1;
    }
    /* A busy machine must not add to the delay. */
    setpriority(PRIO_PROCESS, 0, -10);
    long delay_us = atol(arguments[2]) * 1000;
    unsigned long taken = 0, sent = 0;
    for (;;) {
        while (taken - sent < CAPACITY) {
            struct packet *packet = &ring[taken % CAPACITY];
            if ((packet->size = read(device, packet->bytes, PACKET_BYTES_MAX)) <= 0) {
                break;
            }
            packet->due_us = now_us() + delay_us;
            taken++;
        }
        long now = now_us();
        for (; sent < taken && ring[sent % CAPACITY].due_us <= now; sent++) {
            if (write(device, ring[sent % CAPACITY].bytes, ring[sent % CAPACITY].size) < 0) {
                perror("delay_line: write");
            }
        }
        struct pollfd awaited[] = {{STDIN_FILENO, POLLIN, 0}, {device, taken - sent < CAPACITY ? POLLIN : 0, 0}};
        poll(awaited, 2, sent < taken ? (int)((ring[sent % CAPACITY].due_us - now + 999) / 1000) : -1);
        if (awaited[0].revents != 0) {
            return 0;
        }
    }
}
