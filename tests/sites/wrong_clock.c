// A library to preload. CLOCK_SHIFT moves the wall clock by so many seconds, and CLOCK_RATE is the speed of the monotonic clock.
// libfaketime cannot change that speed for Rust, which passes its deadlines to futex(2) directly.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);
static long double rate = 1;
static long shift;

__attribute__((constructor)) static void load(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    if (getenv("CLOCK_RATE")) rate = atof(getenv("CLOCK_RATE"));
    if (getenv("CLOCK_SHIFT")) shift = atol(getenv("CLOCK_SHIFT"));
}

static struct timespec scaled(struct timespec time, long double factor) {
    long double seconds = (time.tv_sec + time.tv_nsec / 1e9L) * factor;
    return (struct timespec){.tv_sec = seconds, .tv_nsec = (seconds - (time_t)seconds) * 1e9L};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!real_clock_gettime) load();
    int result = real_clock_gettime(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += shift;
    if (result == 0 && clock == CLOCK_MONOTONIC) *time = scaled(*time, rate);
    return result;
}

long syscall(long number, ...) {
    if (!real_syscall) load();
    long words[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) words[i] = va_arg(list, long);
    va_end(list);
    struct timespec limit;
    int operation = words[1] & ~FUTEX_PRIVATE_FLAG;
    if (number == SYS_futex && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) && words[3]) {
        limit = scaled(*(struct timespec *)words[3], 1 / rate);
        words[3] = (long)&limit;
    }
    return real_syscall(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
