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
