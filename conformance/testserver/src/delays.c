/* Preloaded into a process, this delays its threads at random, as a busy machine does. One in
   ONE_IN of the calls below is followed by a sleep of up to LONGEST_MS. The test runner defines
   both. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>

static void maybe_sleep(void) {
  int error = errno;
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  unsigned seed = (unsigned)now.tv_nsec;
  if (rand_r(&seed) % ONE_IN == 0) {
    long us = rand_r(&seed) % (LONGEST_MS * 1000L);
    nanosleep(&(struct timespec){us / 1000000, us % 1000000 * 1000}, NULL);
  }
  errno = error;
}

/* Wraps a function that takes at most seven integers or pointers. */
#define DELAY_IF(name, condition)                                                                  \
  long name(long a, long b, long c, long d, long e, long f, long g) {                              \
    static long (*real)(long, long, long, long, long, long, long);                                 \
    if (!real)                                                                                     \
      real = dlsym(RTLD_NEXT, #name);                                                              \
    long result = real(a, b, c, d, e, f, g);                                                       \
    if (condition)                                                                                 \
      maybe_sleep();                                                                               \
    return result;                                                                                 \
  }
#define DELAY(name) DELAY_IF(name, 1)

/* The file store locks and unlocks by fcntl, so these prolong its transactions. */
DELAY(fcntl)
DELAY(fcntl64)
DELAY(connect)
DELAY(send)
DELAY(sendto)
DELAY(recv)
DELAY(read)
DELAY(write)
DELAY(writev)
DELAY(poll)
DELAY(epoll_wait)
DELAY(pthread_create)
/* Rust's threads wait for each other by this call. */
DELAY_IF(syscall, a == SYS_futex)
