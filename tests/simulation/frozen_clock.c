// Makes `clock_gettime` return a constant time in a process that loads this library with LD_PRELOAD. The simulation needs this
// to be repeatable, because a dependency reads the real clock. See `build_frozen_clock` in tests/simulation/main.rs.

#include <time.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    *now = (struct timespec){.tv_sec = 1000000000};
    return 0;
}
