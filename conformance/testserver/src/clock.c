/* Preloaded into a process to control its wall clock, by these variables:
   FENCELOCK_TEST_BOOTED_US  The time of the boot. The wall clock then follows the boot clock, so
                             that no setting of the machine's clock reaches the process.
   FENCELOCK_TEST_CLOCK      A shared file with two numbers in us: an offset, and a time at which
                             the clock is frozen unless that number is 0. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static long long booted_us, zero;
static volatile long long *offset = &zero, *frozen_at = &zero;

__attribute__((constructor)) static void open_offset(void) {
  const char *booted = getenv("FENCELOCK_TEST_BOOTED_US"), *path = getenv("FENCELOCK_TEST_CLOCK");
  booted_us = booted ? atoll(booted) : 0;
  if (!path)
    return;
  int file = open(path, O_RDONLY | O_CLOEXEC);
  void *page = file < 0 ? MAP_FAILED : mmap(NULL, 16, PROT_READ, MAP_SHARED, file, 0);
  if (page == MAP_FAILED)
    abort();
  offset = page;
  frozen_at = offset + 1;
}

/* If /proc/cpuinfo shows a constant cycle counter, Valkey reads the wall clock only once in a ms,
   and adds the cycles since. A frozen clock would then jump back and forth, so that file looks
   empty. */
static FILE *open_by(const char *function, const char *path, const char *mode) {
  FILE *(*real)(const char *, const char *) = dlsym(RTLD_NEXT, function);
  int is_hidden = !strcmp(path, "/proc/cpuinfo") && strstr(program_invocation_name, "valkey");
  return real(is_hidden ? "/dev/null" : path, mode);
}

FILE *fopen(const char *path, const char *mode) { return open_by("fopen", path, mode); }

FILE *fopen64(const char *path, const char *mode) { return open_by("fopen64", path, mode); }

int clock_gettime(clockid_t clock, struct timespec *time) {
  int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
  long failed = syscall(SYS_clock_gettime, is_wall && booted_us ? CLOCK_BOOTTIME : clock, time);
  if (failed || !is_wall)
    return (int)failed;
  long long stopped = *frozen_at;
  if (stopped) {
    time->tv_sec = stopped / 1000000;
    time->tv_nsec = (long)(stopped % 1000000) * 1000;
    return 0;
  }
  long long ahead = booted_us + *offset, ns = time->tv_nsec + (ahead % 1000000) * 1000;
  time->tv_sec += ahead / 1000000;
  if (ns < 0 || ns >= 1000000000) {
    time->tv_sec += ns < 0 ? -1 : 1;
    ns += ns < 0 ? 1000000000 : -1000000000;
  }
  time->tv_nsec = (long)ns;
  return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
  struct timespec now;
  (void)zone;
  if (clock_gettime(CLOCK_REALTIME, &now))
    return -1;
  time->tv_sec = now.tv_sec;
  time->tv_usec = now.tv_nsec / 1000;
  return 0;
}

time_t time(time_t *where) {
  struct timespec now;
  if (clock_gettime(CLOCK_REALTIME, &now))
    return -1;
  if (where)
    *where = now.tv_sec;
  return now.tv_sec;
}
