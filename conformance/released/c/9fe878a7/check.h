// Assertions and helpers that the test programs share.
#ifndef CHECK_H
#define CHECK_H

#include <fencelock.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHECK(condition)                                                                           \
  do {                                                                                             \
    if (!(condition)) {                                                                            \
      fprintf(stderr, "%s:%d: not so: %s\n", __FILE__, __LINE__, #condition);                      \
      abort();                                                                                     \
    }                                                                                              \
  } while (0)

#ifdef __APPLE__
// On macOS, sem_init always fails, so a counter with a condition variable stands in.
#include <pthread.h>
#include <semaphore.h>

typedef struct {
  pthread_mutex_t mutex;
  pthread_cond_t posted;
  unsigned count;
} test_semaphore;

static inline int test_semaphore_init(test_semaphore *self, unsigned count) {
  self->count = count;
  return pthread_mutex_init(&self->mutex, NULL) || pthread_cond_init(&self->posted, NULL);
}

static inline int test_semaphore_destroy(test_semaphore *self) {
  return pthread_cond_destroy(&self->posted) || pthread_mutex_destroy(&self->mutex);
}

static inline int test_semaphore_post(test_semaphore *self) {
  pthread_mutex_lock(&self->mutex);
  self->count++;
  pthread_cond_signal(&self->posted);
  return pthread_mutex_unlock(&self->mutex);
}

static inline int test_semaphore_take(test_semaphore *self, int may_wait) {
  pthread_mutex_lock(&self->mutex);
  while (may_wait && self->count == 0)
    pthread_cond_wait(&self->posted, &self->mutex);
  int is_taken = self->count > 0;
  self->count -= is_taken;
  pthread_mutex_unlock(&self->mutex);
  return is_taken ? 0 : -1;
}

#define sem_t test_semaphore
#define sem_init(self, is_shared, count) test_semaphore_init(self, count)
#define sem_destroy test_semaphore_destroy
#define sem_post test_semaphore_post
#define sem_wait(self) test_semaphore_take(self, 1)
#define sem_trywait(self) test_semaphore_take(self, 0)
#endif

// How long a test waits for an event before it reports a hang.
enum { HANG_LIMIT_MS = 60000 };

// Asserts that a call returns this status and, if it fails, an error with the same code.
#define EXPECT(status, call)                                                                       \
  do {                                                                                             \
    fencelock_error *error = NULL;                                                                 \
    int32_t gave = (call);                                                                         \
    if (gave != (status)) {                                                                        \
      fprintf(stderr, "%s:%d: %s gave %d, not %d: %s\n", __FILE__, __LINE__, #call, gave,          \
              (int)(status), error ? fencelock_error_message(error) : "");                         \
      abort();                                                                                     \
    }                                                                                              \
    CHECK((error == NULL) == (gave == FENCELOCK_OK));                                              \
    CHECK(error == NULL || fencelock_error_code(error) == gave);                                   \
    CHECK(fencelock_error_free(error) == FENCELOCK_OK);                                            \
  } while (0)

#define OK(call) EXPECT(FENCELOCK_OK, call)

// On a busy machine, a program with sanitizers can outlast the default timeouts of 5 s.
static inline fencelock_client *connected(void) {
  fencelock_client *client = NULL;
  fencelock_client_options *options = NULL;
  OK(fencelock_client_options_new(&options, &error));
  OK(fencelock_client_options_set_connect_timeout_ms(options, HANG_LIMIT_MS, &error));
  OK(fencelock_client_options_set_response_timeout_ms(options, HANG_LIMIT_MS, &error));
  OK(fencelock_connect(NULL, options, &client, &error));
  CHECK(fencelock_client_options_free(options) == FENCELOCK_OK);
  CHECK(client != NULL);
  return client;
}

static inline fencelock_lease *taken(fencelock_client *client, const char *name) {
  fencelock_lease *lease = NULL;
  OK(fencelock_acquire(client, name, strlen(name), HANG_LIMIT_MS, NULL, &lease, &error));
  CHECK(lease != NULL);
  return lease;
}

static inline int is_held(const fencelock_lease *lease) {
  int32_t held = -1;
  OK(fencelock_lease_is_held(lease, &held, &error));
  return held;
}

static inline uint64_t fence_of(const fencelock_lease *lease) {
  uint64_t fence = 0;
  OK(fencelock_lease_fence(lease, &fence, &error));
  return fence;
}

static inline const char *text_of(const fencelock_buffer *buffer) {
  const char *text = NULL;
  size_t length = 0;
  OK(fencelock_buffer_data(buffer, &text, &length, &error));
  CHECK(strlen(text) == length);
  return text;
}

#endif
