// Loaded with LD_PRELOAD: the wall clock of this one process is 30 days ahead while its working directory has the file "ahead".
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int saved = errno;
    int is_ahead = clock == CLOCK_REALTIME && access("ahead", F_OK) == 0;
    errno = saved;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && is_ahead) {
        time->tv_sec += 30 * 24 * 3600;
    }
    return result;
}
