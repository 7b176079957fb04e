// Loaded with LD_PRELOAD: the wall clock of this one process is 30 days ahead while its working directory has the file "ahead".
// The file can name another number of seconds.
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int saved = errno;
    long seconds = 0;
    int file = clock == CLOCK_REALTIME ? open("ahead", O_RDONLY) : -1;
    if (file >= 0) {
        char text[32] = {0};
        seconds = read(file, text, sizeof text - 1) > 0 ? atol(text) : 30 * 24 * 3600;
        close(file);
    }
    errno = saved;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0) {
        time->tv_sec += seconds;
    }
    return result;
}
