/* Preloaded into a driver. While the file that FENCELOCK_TEST_NO_THREADS names exists, no thread
   can be started, as in a container at its process limit. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

typedef int create(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);

int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *),
                   void *argument) {
  const char *file = getenv("FENCELOCK_TEST_NO_THREADS");
  if (file && !access(file, F_OK))
    return EAGAIN;
  create *next = (create *)dlsym(RTLD_NEXT, "pthread_create");
  return next(thread, attributes, run, argument);
}
