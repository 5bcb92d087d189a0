// The `_or_begin` calls, which complete on the calling thread or report their result by an event.
#include "check.h"
#include <pthread.h>
#include <time.h>

static fencelock_client *client;

static fencelock_outcome next(int32_t kind, const void *userdata) {
  fencelock_outcome event = {0};
  while (event.kind == 0)
    OK(fencelock_wait_event(client, HANG_LIMIT_MS, &event, &error));
  CHECK(event.kind == kind && event.userdata == userdata);
  CHECK((event.status == FENCELOCK_OK) == (event.error == NULL));
  return event;
}

static void expect_no_event(void) {
  fencelock_outcome event = {0};
  OK(fencelock_wait_event(client, 10, &event, &error));
  CHECK(event.kind == 0);
}

static fencelock_outcome acquire_or_begin(const char *name, uint64_t timeout_ms, int32_t may_block,
                                          void *with) {
  fencelock_outcome outcome = {0};
  OK(fencelock_acquire_or_begin(client, name, strlen(name), timeout_ms, NULL, may_block, with,
                                &outcome, &error));
  CHECK((outcome.lease == NULL) != (outcome.cancel == NULL));
  CHECK(outcome.lease == NULL || outcome.fence == fence_of(outcome.lease));
  return outcome;
}

// A call stays on the thread only if the server answers within 300 ms, so this awaits such a pair.
static void a_free_lock_is_acquired_and_released_at_once(void) {
  for (int on_thread = 0; !on_thread;) {
    fencelock_outcome outcome = acquire_or_begin("a", HANG_LIMIT_MS, 1, NULL);
    fencelock_lease *lease =
        outcome.lease ? outcome.lease : next(FENCELOCK_EVENT_ACQUIRE, NULL).lease;
    int32_t done = 0;
    CHECK(lease != NULL && is_held(lease));
    OK(fencelock_release_or_begin(lease, 1, NULL, &done, &error));
    CHECK(!is_held(lease));
    CHECK(done || next(FENCELOCK_EVENT_RELEASE, NULL).status == FENCELOCK_OK);
    on_thread = outcome.lease != NULL && done;
    EXPECT(FENCELOCK_NOT_HELD, fencelock_release_or_begin(lease, 1, NULL, &done, &error));
    CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
    CHECK(fencelock_cancel_free(outcome.cancel) == FENCELOCK_OK);
    expect_no_event();
  }
}

static void a_non_blocking_call_gets_an_event(void) {
  int32_t done = 1;
  fencelock_cancel *cancel = acquire_or_begin("a", HANG_LIMIT_MS, 0, &done).cancel;
  CHECK(cancel != NULL && fencelock_cancel_free(cancel) == FENCELOCK_OK);
  fencelock_outcome event = next(FENCELOCK_EVENT_ACQUIRE, &done);
  CHECK(event.fence == fence_of(event.lease));
  OK(fencelock_release_or_begin(event.lease, 0, &cancel, &done, &error));
  CHECK(!done && next(FENCELOCK_EVENT_RELEASE, &cancel).status == FENCELOCK_OK);
  CHECK(fencelock_lease_free(event.lease) == FENCELOCK_OK);
}

static void a_waiter_gets_an_event_or_is_cancelled(void) {
  fencelock_lease *holder = taken(client, "b");
  fencelock_cancel *first = acquire_or_begin("b", HANG_LIMIT_MS, 1, &first).cancel;
  fencelock_cancel *second = acquire_or_begin("b", HANG_LIMIT_MS, 1, &second).cancel;
  fencelock_outcome none = {0};
  int32_t status = fencelock_acquire_or_begin(client, "b", 1, 0, NULL, 1, NULL, &none, NULL);
  if (status == FENCELOCK_OK) { // the server was too slow for the thread
    fencelock_outcome late = next(FENCELOCK_EVENT_ACQUIRE, NULL);
    status = late.status;
    CHECK(fencelock_error_free(late.error) == FENCELOCK_OK);
    CHECK(fencelock_cancel_free(none.cancel) == FENCELOCK_OK);
  }
  CHECK(status == FENCELOCK_ACQUIRE_TIMEOUT);
  OK(fencelock_cancel_fire(first, &error));
  fencelock_outcome event = next(FENCELOCK_EVENT_ACQUIRE, &first);
  CHECK(event.status == FENCELOCK_CANCELLED && event.lease == NULL);
  CHECK(fencelock_error_free(event.error) == FENCELOCK_OK);
  expect_no_event();
  OK(fencelock_release(holder, &error));
  event = next(FENCELOCK_EVENT_ACQUIRE, &second);
  CHECK(event.status == FENCELOCK_OK && event.fence > fence_of(holder));
  CHECK(fencelock_lease_free(event.lease) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  CHECK(fencelock_cancel_free(first) == FENCELOCK_OK);
  CHECK(fencelock_cancel_free(second) == FENCELOCK_OK);
}

// Returns a lease that has expired since it was handed out.
static fencelock_lease *expired(const char *name) {
  fencelock_options *brief = NULL;
  fencelock_lease *lease = NULL;
  OK(fencelock_options_new(&brief, &error));
  OK(fencelock_options_set_ttl_ms(brief, 500, &error));
  OK(fencelock_options_set_renew(brief, 0, &error));
  OK(fencelock_acquire(client, name, strlen(name), HANG_LIMIT_MS, brief, &lease, &error));
  CHECK(fencelock_options_free(brief) == FENCELOCK_OK);
  OK(fencelock_lease_watch(lease, NULL, &error));
  CHECK(fencelock_error_free(next(FENCELOCK_EVENT_LOST, NULL).error) == FENCELOCK_OK);
  return lease;
}

static void a_late_caller_resumes_its_acquire(void) {
  fencelock_lease *ended = expired("d"), *holder = NULL;
  fencelock_cancel *cancel = NULL;
  OK(fencelock_acquire(client, "d", 1, HANG_LIMIT_MS, NULL, &holder, &error));
  OK(fencelock_accept_or_resume(holder, NULL, &cancel, &error));
  CHECK(cancel == NULL);
  OK(fencelock_accept_or_resume(ended, &ended, &cancel, &error));
  CHECK(cancel != NULL && fencelock_lease_free(ended) == FENCELOCK_OK);
  expect_no_event();
  OK(fencelock_release(holder, &error));
  fencelock_outcome event = next(FENCELOCK_EVENT_ACQUIRE, &ended);
  CHECK(event.status == FENCELOCK_OK && event.fence > fence_of(holder));
  CHECK(fencelock_lease_free(event.lease) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);

  // The reader of a closed client's events may have ended, so the call itself fails.
  ended = expired("d");
  OK(fencelock_client_close(client, &error));
  EXPECT(FENCELOCK_CLOSED, fencelock_accept_or_resume(ended, NULL, &cancel, &error));
  CHECK(fencelock_lease_free(ended) == FENCELOCK_OK);
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
  client = connected();
}

enum { THREADS = 40, ROUNDS = 50 };
static _Atomic int decided;

// More threads than may send requests themselves: some results come as events, and none is lost.
static void *acquire_own_lock(void *name) {
  for (int round = 0; round < ROUNDS; round++) {
    fencelock_outcome outcome = acquire_or_begin(name, HANG_LIMIT_MS, 1, NULL);
    int32_t done = 0;
    if (outcome.lease != NULL) {
      OK(fencelock_release_or_begin(outcome.lease, 1, NULL, &done, &error));
      CHECK(fencelock_lease_free(outcome.lease) == FENCELOCK_OK);
      decided += done;
    }
    CHECK(fencelock_cancel_free(outcome.cancel) == FENCELOCK_OK);
  }
  return NULL;
}

static void many_threads_get_each_result_once(void) {
  pthread_t threads[THREADS];
  char names[THREADS][16];
  for (int i = 0; i < THREADS; i++) {
    snprintf(names[i], sizeof names[i], "m%d", i);
    CHECK(pthread_create(&threads[i], NULL, acquire_own_lock, names[i]) == 0);
  }
  while (decided < THREADS * ROUNDS) {
    fencelock_outcome event = {0};
    OK(fencelock_wait_event(client, 10, &event, &error));
    if (event.kind == 0)
      continue;
    if (event.error != NULL)
      fprintf(stderr, "%s\n", fencelock_error_message(event.error));
    CHECK(event.status == FENCELOCK_OK);
    CHECK(fencelock_lease_free(event.lease) == FENCELOCK_OK);
    decided++;
  }
  for (int i = 0; i < THREADS; i++)
    CHECK(pthread_join(threads[i], NULL) == 0);
  expect_no_event();
}

static void a_closed_client_reports_only_pending_operations(void) {
  fencelock_lease *holder = taken(client, "c");
  fencelock_cancel *cancel = acquire_or_begin("c", HANG_LIMIT_MS, 1, &holder).cancel;
  OK(fencelock_client_close(client, &error));
  fencelock_outcome event = next(FENCELOCK_EVENT_ACQUIRE, &holder);
  CHECK(event.status == FENCELOCK_CLOSED && fencelock_error_free(event.error) == FENCELOCK_OK);
  EXPECT(FENCELOCK_CLOSED, fencelock_wait_event(client, FENCELOCK_FOREVER, &event, &error));
  CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
  client = connected();
}

static void *waits(void *status) {
  fencelock_outcome event = {0};
  *(int32_t *)status = fencelock_wait_event(client, FENCELOCK_FOREVER, &event, NULL);
  return NULL;
}

static void freeing_the_client_ends_a_wait_for_events(void) {
  // Whether the other thread has entered the wait shows only afterwards: if it came too late, its
  // handle was invalid.
  for (;; client = connected()) {
    pthread_t thread;
    int32_t status = FENCELOCK_OK;
    CHECK(pthread_create(&thread, NULL, waits, &status) == 0);
    struct timespec moment = {.tv_nsec = 50 * 1000 * 1000};
    nanosleep(&moment, NULL);
    CHECK(fencelock_client_free(client) == FENCELOCK_OK);
    CHECK(pthread_join(thread, NULL) == 0);
    if (status == FENCELOCK_CLOSED)
      return;
    CHECK(status == FENCELOCK_INVALID_ARGUMENT);
  }
}

int main(void) {
  client = connected();
  a_free_lock_is_acquired_and_released_at_once();
  a_non_blocking_call_gets_an_event();
  a_waiter_gets_an_event_or_is_cancelled();
  a_late_caller_resumes_its_acquire();
  many_threads_get_each_result_once();
  a_closed_client_reports_only_pending_operations();
  freeing_the_client_ends_a_wait_for_events();
  return 0;
}
