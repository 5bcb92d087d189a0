// Detaches and adopts leases, and follows a leader: on the calling thread, and by events.
#include "check.h"

static fencelock_client *client;

static void expect_event(int32_t kind, void *userdata, int32_t status, fencelock_lease **lease) {
  fencelock_outcome outcome = {0};
  OK(fencelock_wait_event(client, HANG_LIMIT_MS, &outcome, &error));
  CHECK(outcome.kind == kind && outcome.userdata == userdata && outcome.status == status);
  CHECK(fencelock_error_free(outcome.error) == FENCELOCK_OK);
  if (lease != NULL)
    *lease = outcome.lease;
}

static void a_text_works_once(void) {
  fencelock_lease *lease = taken(client, "a"), *adopted = NULL, *none = NULL;
  fencelock_buffer *detached = NULL, *name = NULL;
  int32_t done = 0;
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_lease_detach(lease, 1, &detached, &error));
  CHECK(is_held(lease));
  OK(fencelock_lease_watch(lease, lease, &error));
  OK(fencelock_lease_detach(lease, 600000, &detached, &error));
  CHECK(!is_held(lease));
  OK(fencelock_leave(lease, &error));
  OK(fencelock_leave_or_begin(lease, 0, NULL, &done, &error));
  CHECK(done == 1);
  EXPECT(FENCELOCK_NOT_HELD, fencelock_release(lease, &error));
  const uint64_t fence = fence_of(lease);
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  OK(fencelock_try_acquire(client, "a", 1, NULL, &none, &error));
  CHECK(none == NULL);

  const char *text = text_of(detached);
  OK(fencelock_detached_name(text, strlen(text), &name, &error));
  CHECK(strcmp(text_of(name), "a") == 0);
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_adopt(client, text, 20, NULL, &none, &error));
  OK(fencelock_adopt(client, text, strlen(text), NULL, &adopted, &error));
  CHECK(fence_of(adopted) > fence);
  EXPECT(FENCELOCK_LOST, fencelock_adopt(client, text, strlen(text), NULL, &none, &error));
  OK(fencelock_release(adopted, &error));
  CHECK(!fencelock_lease_free(adopted) && !fencelock_buffer_free(detached));
  CHECK(!fencelock_buffer_free(name));
}

static void an_event_loop_detaches_and_adopts(void) {
  fencelock_lease *lease = taken(client, "b"), *adopted = NULL;
  fencelock_buffer *detached = NULL;
  fencelock_options *options = NULL;
  const char *text = NULL;
  size_t length = 0;
  // A call that fails at once has no event, so the next event is that of the second call.
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_begin_detach(lease, 1, NULL, &detached, &error));
  CHECK(is_held(lease) && detached == NULL);
  OK(fencelock_begin_detach(lease, 600000, &lease, &detached, &error));
  CHECK(!is_held(lease) && !fencelock_lease_free(lease));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_buffer_data(detached, &text, &length, &error));
  expect_event(FENCELOCK_EVENT_DETACH, &lease, FENCELOCK_OK, NULL);

  text = text_of(detached);
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_adopt(options, text, strlen(text), &error));
  OK(fencelock_begin_acquire(client, "b", 1, FENCELOCK_FOREVER, options, options, &error));
  expect_event(FENCELOCK_EVENT_ACQUIRE, options, FENCELOCK_OK, &adopted);
  OK(fencelock_release(adopted, &error));
  CHECK(!fencelock_lease_free(adopted) && !fencelock_buffer_free(detached));
  CHECK(!fencelock_options_free(options));
}

// Returns the leader's fence, or 0 if nobody leads, and frees the inspection.
static uint64_t take_leader(fencelock_inspection *seen) {
  size_t holders = 0;
  uint64_t fence = 0;
  OK(fencelock_inspection_holders(seen, &holders, &error));
  if (holders > 0)
    OK(fencelock_inspection_holder_fence(seen, 0, &fence, &error));
  CHECK(!fencelock_inspection_free(seen));
  return fence;
}

static void a_cancelled_watch_misses_nothing(void) {
  fencelock_leader_watch *watch = NULL;
  fencelock_inspection *seen = NULL;
  fencelock_cancel *cancel = NULL;
  OK(fencelock_leader_watch_new(client, "c", 1, &watch, &error));
  OK(fencelock_leader_watch_last(watch, &seen, &error));
  CHECK(seen == NULL);
  OK(fencelock_leader_watch_next(watch, NULL, &seen, &error));
  CHECK(take_leader(seen) == 0);

  OK(fencelock_cancel_new(&cancel, &error));
  OK(fencelock_leader_watch_begin_next(watch, cancel, cancel, &error));
  OK(fencelock_cancel_fire(cancel, &error));
  expect_event(FENCELOCK_EVENT_LEADER, cancel, FENCELOCK_CANCELLED, NULL);
  fencelock_lease *lead = taken(client, "c");
  EXPECT(FENCELOCK_CANCELLED, fencelock_leader_watch_next(watch, cancel, &seen, &error));

  OK(fencelock_leader_watch_begin_next(watch, NULL, watch, &error));
  expect_event(FENCELOCK_EVENT_LEADER, watch, FENCELOCK_OK, NULL);
  OK(fencelock_leader_watch_last(watch, &seen, &error));
  CHECK(take_leader(seen) == fence_of(lead));
  OK(fencelock_release(lead, &error));
  OK(fencelock_leader_watch_next(watch, NULL, &seen, &error));
  CHECK(take_leader(seen) == 0);
  CHECK(!fencelock_lease_free(lead) && !fencelock_cancel_free(cancel));
  CHECK(!fencelock_leader_watch_free(watch));
}

static void a_close_ends_a_watch_before_the_events(void) {
  fencelock_leader_watch *watch = NULL;
  fencelock_inspection *seen = NULL;
  fencelock_outcome outcome;
  OK(fencelock_leader_watch_new(client, "d", 1, &watch, &error));
  OK(fencelock_leader_watch_next(watch, NULL, &seen, &error));
  CHECK(take_leader(seen) == 0);
  OK(fencelock_leader_watch_begin_next(watch, NULL, NULL, &error));
  OK(fencelock_client_close(client, &error));
  expect_event(FENCELOCK_EVENT_LEADER, NULL, FENCELOCK_CLOSED, NULL);
  EXPECT(FENCELOCK_CLOSED, fencelock_leader_watch_next(watch, NULL, &seen, &error));
  EXPECT(FENCELOCK_CLOSED, fencelock_wait_event(client, FENCELOCK_FOREVER, &outcome, &error));
  CHECK(!fencelock_leader_watch_free(watch));
}

int main(void) {
  client = connected();
  a_text_works_once();
  an_event_loop_detaches_and_adopts();
  a_cancelled_watch_misses_nothing();
  a_close_ends_a_watch_before_the_events();
  return fencelock_client_free(client);
}
