// Shifts a process's wall clock by the number of seconds to which the symbolic link $CLOCK_AHEAD points.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    char seconds[32] = {0};
    if (clock == CLOCK_REALTIME && readlink(getenv("CLOCK_AHEAD"), seconds, sizeof seconds - 1) > 0) {
        time->tv_sec += atol(seconds);
    }
    return result;
}
