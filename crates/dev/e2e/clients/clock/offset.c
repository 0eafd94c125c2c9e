// A library for LD_PRELOAD that adds an offset to the wall clock of a process.
//
// The file that CLOCK_OFFSET_FILE names has the seconds, as an int64_t. A write to it takes effect at once.
// libfaketime cannot be used: it crashes at its start in a program that replaces malloc with mimalloc.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static const volatile int64_t *offset_seconds;

__attribute__((constructor)) static void load(void) {
    const char *path = getenv("CLOCK_OFFSET_FILE");
    int file = open(path == NULL ? "" : path, O_RDONLY);
    void *mapped = mmap(NULL, sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) {
        perror("map CLOCK_OFFSET_FILE");
        abort();
    }
    close(file);
    offset_seconds = mapped;
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real_clock_gettime(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        time->tv_sec += *offset_seconds;
    }
    return result;
}
