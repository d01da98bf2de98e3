// Shifts the wall clock of a program: the file $IRONHUB_CLOCK has the offset in seconds as a 64-bit number, which tests
// change while the program runs. Monotonic clocks are not affected, except that with
// $IRONHUB_CLOCK_SUSPENDS the offset also counts as time for which the machine was suspended. libfaketime would read a file in each call.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset;
static int suspends;

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("IRONHUB_CLOCK");
    suspends = getenv("IRONHUB_CLOCK_SUSPENDS") != NULL;
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *page = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    if (page != MAP_FAILED) offset = page;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (result == 0 && offset && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += *offset;
    // The year keeps this clock positive.
    if (result == 0 && offset && suspends && clock == CLOCK_BOOTTIME) now->tv_sec += *offset + 365 * 86400;
    return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    (void)zone;
    struct timespec time;
    int result = clock_gettime(CLOCK_REALTIME, &time);
    now->tv_sec = time.tv_sec;
    now->tv_usec = time.tv_nsec / 1000;
    return result;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}
