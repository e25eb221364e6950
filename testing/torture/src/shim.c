/* A preloaded library that makes system calls fail, take longer or return a wrong time. The environment variable FAULTS
   names a folder. Each file in it enables a fault for as long as the file exists:

   fdatasync, pwrite   these calls fail with EIO
   full                pwrite fails with ENOSPC
   short               pwrite writes half of its pages (Linux never ends a write within a page)
   slow                fdatasync takes N ms longer, where N is the content of the file
   pread               this call waits
   slow-pread          it takes N ms longer
   slow-applying       the thread that applies entries sleeps N ms whenever it reads the clock
   throttled           it sleeps N times as long as it has worked
   clock               the wall clock is off by N ms; other clocks are correct
   suspended           the machine was suspended for N ms, which only CLOCK_BOOTTIME shows */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <time.h>
#include <unistd.h>

static int path_of(const char *fault, char *path, size_t size) {
    const char *folder = getenv("FAULTS");
    return folder != NULL && snprintf(path, size, "%s/%s", folder, fault) < (int)size;
}

static int is_enabled(const char *fault) {
    char path[4096];
    int before = errno;
    int exists = path_of(fault, path, sizeof path) && access(path, F_OK) == 0;
    errno = before;
    return exists;
}

static long fault_value(const char *fault) {
    char path[4096], text[32] = "";
    int before = errno;
    int file = path_of(fault, path, sizeof path) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file >= 0) {
        ssize_t count = read(file, text, sizeof text - 1);
        text[count > 0 ? count : 0] = 0;
        close(file);
    }
    errno = before;
    return strtol(text, NULL, 10);
}

/* Sleeps in steps, so that the delay ends as soon as the fault is removed. */
static void delay(const char *fault) {
    for (long waited = 0; waited < fault_value(fault); waited += 10) {
        struct timespec step = {0, 10 * 1000000};
        nanosleep(&step, NULL);
    }
}

int fdatasync(int fd) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    delay("slow");
    if (is_enabled("fdatasync")) {
        errno = EIO;
        return -1;
    }
    return real(fd);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    ssize_t (*real)(int, const void *, size_t, off64_t) =
        (ssize_t (*)(int, const void *, size_t, off64_t))dlsym(RTLD_NEXT, "pwrite64");
    if (is_enabled("pwrite")) {
        errno = EIO;
        return -1;
    }
    if (is_enabled("full")) {
        errno = ENOSPC;
        return -1;
    }
    return real(fd, bytes, is_enabled("short") ? count / 2 / 4096 * 4096 : count, offset);
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset) {
    return pwrite64(fd, bytes, count, offset);
}

ssize_t pread64(int fd, void *bytes, size_t count, off64_t offset) {
    while (is_enabled("pread")) {
        struct timespec step = {0, 10 * 1000000};
        nanosleep(&step, NULL);
    }
    delay("slow-pread");
    return syscall(SYS_pread64, fd, bytes, count, offset);
}

/* The offset of a clock. It is read far more often than it changes, so it is cached for 100 ms. Concurrent threads may
   both refresh it. */
struct clock_offset {
    const char *fault;
    _Atomic long checked_at_ms, offset_ms;
};

static long offset_ms_of(struct clock_offset *clock, int (*real)(clockid_t, struct timespec *)) {
    struct timespec now;
    if (real(CLOCK_MONOTONIC_COARSE, &now) == 0) {
        long now_ms = now.tv_sec * 1000 + now.tv_nsec / 1000000;
        if (now_ms - clock->checked_at_ms >= 100) {
            clock->checked_at_ms = now_ms;
            clock->offset_ms = fault_value(clock->fault);
        }
    }
    return clock->offset_ms;
}

static int is_applying_thread(void) {
    char thread[16];
    return prctl(PR_GET_NAME, thread) == 0 && strcmp(thread, "raftmap-state") == 0;
}

/* Sleeps `factor` times the processor time that this thread has used since the last call, or until the fault ends. */
static void throttle(long factor, int (*real)(clockid_t, struct timespec *)) {
    static __thread long paid_us, owed_us;
    struct timespec used;
    real(CLOCK_THREAD_CPUTIME_ID, &used);
    owed_us += paid_us > 0 ? (used.tv_sec * 1000000 + used.tv_nsec / 1000 - paid_us) * factor : 0;
    for (; owed_us >= 10000 && is_enabled("throttled"); owed_us -= 10000) {
        struct timespec step = {0, 10 * 1000000};
        nanosleep(&step, NULL);
    }
    real(CLOCK_THREAD_CPUTIME_ID, &used);
    paid_us = used.tv_sec * 1000000 + used.tv_nsec / 1000;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static struct clock_offset wall = {"clock", -1000, 0}, boot = {"suspended", -1000, 0};
    static struct clock_offset applying = {"slow-applying", -1000, 0}, throttled = {"throttled", -1000, 0};
    static int (*_Atomic cached)(clockid_t, struct timespec *);
    int (*real)(clockid_t, struct timespec *) = cached;
    if (real == NULL) {
        cached = real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    }
    if (offset_ms_of(&applying, real) > 0 && is_applying_thread()) {
        delay(applying.fault);
    }
    long factor = offset_ms_of(&throttled, real);
    if (factor > 0 && is_applying_thread()) {
        throttle(factor, real);
    }
    int result = real(clock, time);
    struct clock_offset *offset = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE ? &wall : clock == CLOCK_BOOTTIME ? &boot : NULL;
    if (result == 0 && offset != NULL) {
        long shift_ms = offset_ms_of(offset, real);
        time->tv_sec += shift_ms / 1000;
        time->tv_nsec += shift_ms % 1000 * 1000000;
        if (time->tv_nsec < 0) {
            time->tv_sec -= 1;
            time->tv_nsec += 1000000000;
        } else if (time->tv_nsec >= 1000000000) {
            time->tv_sec += 1;
            time->tv_nsec -= 1000000000;
        }
    }
    return result;
}
