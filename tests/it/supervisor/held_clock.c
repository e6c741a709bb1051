/* A machine that was suspended, as a process sees it: CLOCK_MONOTONIC has not counted the time. The length of the file
 * "slept" says for how many milliseconds. To be preloaded. */
#define _GNU_SOURCE
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
	struct stat slept;
	int is_held = clock == CLOCK_MONOTONIC && stat("slept", &slept) == 0;
	int failed = syscall(SYS_clock_gettime, clock, time);
	if (is_held && !failed) {
		long long nanos = time->tv_sec * 1000000000LL + time->tv_nsec - slept.st_size * 1000000LL;
		time->tv_sec = nanos / 1000000000;
		time->tv_nsec = nanos % 1000000000;
	}
	return failed;
}
