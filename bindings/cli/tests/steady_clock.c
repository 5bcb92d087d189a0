// For LD_PRELOAD: a wall clock that nobody can set. It is the monotonic one plus OFFSET seconds.

#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
  int result = (int)syscall(SYS_clock_gettime, is_wall ? CLOCK_MONOTONIC : clock, now);
  if (is_wall) {
    now->tv_sec += OFFSET;
  }
  return result;
}

int gettimeofday(struct timeval *now, void *zone) {
  struct timespec exact;
  int result = clock_gettime(CLOCK_REALTIME, &exact);
  *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
  return zone ? (int)syscall(SYS_gettimeofday, NULL, zone) : result;
}

time_t time(time_t *copy) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (copy) {
    *copy = now.tv_sec;
  }
  return now.tv_sec;
}
