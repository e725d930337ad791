/* A library for LD_PRELOAD. Each flush first waits for the milliseconds in the file that FLUSH_MS_FILE names. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void wait_for_disk(void) {
    FILE *file = fopen(getenv("FLUSH_MS_FILE"), "re");
    int ms = 0;
    if (!file) return;
    if (fscanf(file, "%d", &ms) == 1) usleep(ms * 1000);
    fclose(file);
}

/* Without direct writes, every flush passes through the two functions below. */
int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    if (flags & O_DIRECT) {
        errno = EINVAL;
        return -1;
    }
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int fdatasync(int fd) {
    wait_for_disk();
    return syscall(SYS_fdatasync, fd);
}

int fsync(int fd) {
    wait_for_disk();
    return syscall(SYS_fsync, fd);
}
