// Event loops: each operation yields one event, and the descriptor is readable when one is ready.
#include "check.h"
#ifdef _WIN32
#include <winsock2.h>
#define poll WSAPoll
#else
#include <poll.h>
#endif

static fencelock_client *client;
static int descriptor;

static int readable(int wait_ms) {
  struct pollfd watched = {.fd = descriptor, .events = POLLIN};
  int ready = poll(&watched, 1, wait_ms);
  CHECK(ready >= 0);
  return ready;
}

// Waits for the next event, like an event loop that handles one event in each iteration.
static fencelock_event *next(int32_t kind, const void *userdata) {
  fencelock_event *event = NULL;
  while (event == NULL) {
    CHECK(readable(HANG_LIMIT_MS));
    OK(fencelock_next_event(client, &event, &error));
  }
  int32_t had = 0;
  void *with = NULL;
  OK(fencelock_event_kind(event, &had, &error));
  OK(fencelock_event_userdata(event, &with, &error));
  CHECK(had == kind && with == userdata);
  return event;
}

static void expect_no_event(void) {
  // An event that was fetched before its wake-up leaves the descriptor readable once more.
  for (int tries = 0; tries < 100; tries++) {
    fencelock_event *event = NULL;
    OK(fencelock_next_event(client, &event, &error));
    CHECK(event == NULL);
    if (!readable(0))
      return;
  }
  CHECK(!"the descriptor stays readable");
}

static void begin(const char *name, uint64_t timeout_ms, fencelock_options *options, void *with) {
  OK(fencelock_begin_acquire(client, name, strlen(name), timeout_ms, options, with, &error));
}

static fencelock_lease *granted(void *with) {
  fencelock_event *event = next(FENCELOCK_EVENT_ACQUIRE, with);
  fencelock_lease *lease = NULL;
  OK(fencelock_event_outcome(event, &lease, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_event_outcome(event, &lease, &error));
  CHECK(fencelock_event_free(event) == FENCELOCK_OK);
  CHECK(lease != NULL && is_held(lease));
  return lease;
}

static void refused(int32_t status, void *with) {
  fencelock_event *event = next(FENCELOCK_EVENT_ACQUIRE, with);
  fencelock_lease *lease = NULL;
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_event_outcome(event, NULL, &error));
  EXPECT(status, fencelock_event_outcome(event, &lease, &error));
  CHECK(lease == NULL && fencelock_event_free(event) == FENCELOCK_OK);
}

static void release_by_event(fencelock_lease *lease) {
  OK(fencelock_begin_release(lease, lease, &error));
  CHECK(!is_held(lease));
  fencelock_event *event = next(FENCELOCK_EVENT_RELEASE, lease);
  OK(fencelock_event_outcome(event, NULL, &error));
  CHECK(fencelock_event_free(event) == FENCELOCK_OK);
  EXPECT(FENCELOCK_NOT_HELD, fencelock_begin_release(lease, lease, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
}

static void acquires_complete_in_queue_order(void) {
  int tags[2];
  begin("a", FENCELOCK_FOREVER, NULL, &tags[0]);
  fencelock_lease *first = granted(&tags[0]);
  begin("a", FENCELOCK_FOREVER, NULL, &tags[1]);
  begin("a", 0, NULL, &tags[0]);
  refused(FENCELOCK_ACQUIRE_TIMEOUT, &tags[0]);
  expect_no_event();
  CHECK(fencelock_lease_free(first) == FENCELOCK_OK);
  release_by_event(granted(&tags[1]));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_begin_acquire(client, "", 0, 0, NULL, NULL, &error));
  expect_no_event();
}

static void pending_events_keep_the_descriptor_readable(void) {
  enum { MANY = 20 };
  static const char *const names[] = {"m0", "m1", "m2", "m3"};
  int tags[MANY] = {0};
  for (int i = 0; i < MANY; i++)
    begin(names[i % 4], FENCELOCK_FOREVER, NULL, &tags[i]);
  for (int i = 0; i < MANY; i++) {
    fencelock_event *event = NULL;
    while (event == NULL) {
      CHECK(readable(HANG_LIMIT_MS));
      OK(fencelock_next_event(client, &event, &error));
    }
    void *with = NULL;
    OK(fencelock_event_userdata(event, &with, &error));
    CHECK(++*(int *)with == 1); // once each
    // Freeing the event releases its lease, which goes to the next waiter.
    CHECK(fencelock_event_free(event) == FENCELOCK_OK);
  }
  expect_no_event();
}

// A cancel races with the grant: exactly one of the two is reported.
static void a_cancel_races_a_grant(void) {
  for (int round = 0; round < 30; round++) {
    fencelock_options *options = NULL;
    fencelock_cancel *cancel = NULL;
    fencelock_event *event = NULL;
    fencelock_lease *lease = NULL;
    OK(fencelock_options_new(&options, &error));
    OK(fencelock_cancel_new(&cancel, &error));
    OK(fencelock_options_set_cancel(options, cancel, &error));
    begin("r", FENCELOCK_FOREVER, options, options);
    if (round % 2)
      CHECK(readable(HANG_LIMIT_MS));
    OK(fencelock_cancel_fire(cancel, &error));
    event = next(FENCELOCK_EVENT_ACQUIRE, options);
    int32_t status = fencelock_event_outcome(event, &lease, NULL);
    CHECK(status == (lease == NULL ? FENCELOCK_CANCELLED : FENCELOCK_OK));
    CHECK(fencelock_event_free(event) == FENCELOCK_OK);
    CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
    CHECK(fencelock_lease_free(taken(client, "r")) == FENCELOCK_OK);
    expect_no_event();
    CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);
    CHECK(fencelock_options_free(options) == FENCELOCK_OK);
  }
}

static void a_token_cancels_a_pending_acquire(void) {
  fencelock_options *options = NULL;
  fencelock_cancel *cancel = NULL;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_cancel_new(&cancel, &error));
  OK(fencelock_options_set_cancel(options, cancel, &error));
  fencelock_lease *holder = taken(client, "b");
  begin("b", FENCELOCK_FOREVER, options, options);
  OK(fencelock_cancel_fire(cancel, &error));
  refused(FENCELOCK_CANCELLED, options);
  begin("b", FENCELOCK_FOREVER, options, cancel); // fired already
  refused(FENCELOCK_CANCELLED, cancel);
  OK(fencelock_release(holder, &error));
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
  // The cancelled acquires have left the queue.
  CHECK(fencelock_lease_free(taken(client, "b")) == FENCELOCK_OK);
  expect_no_event();
}

static void a_loss_is_an_event(void) {
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL, *freed = NULL;
  fencelock_error *why = NULL;
  int32_t loss = 0;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_max_hold_ms(options, 100, &error));
  OK(fencelock_acquire(client, "c", 1, HANG_LIMIT_MS, options, &lease, &error));
  OK(fencelock_acquire(client, "d", 1, HANG_LIMIT_MS, options, &freed, &error));
  OK(fencelock_lease_watch(lease, &lease, &error));
  OK(fencelock_lease_watch(freed, &freed, &error));
  fencelock_event *event = NULL;
  // The event of a freed lease is not delivered.
  int32_t reason = FENCELOCK_LOSS_NONE;
  while (reason == FENCELOCK_LOSS_NONE)
    OK(fencelock_lease_lost_reason(freed, &reason, &error));
  CHECK(fencelock_lease_free(freed) == FENCELOCK_OK);
  event = next(FENCELOCK_EVENT_LOST, &lease);
  CHECK(fencelock_event_outcome(event, NULL, &why) == FENCELOCK_LOST);
  CHECK(fencelock_error_loss(why, &loss) == FENCELOCK_OK && loss == FENCELOCK_LOSS_MAX_HOLD);
  CHECK(strstr(fencelock_error_message(why), "\"c\"") != NULL);
  CHECK(fencelock_error_free(why) == FENCELOCK_OK);
  CHECK(fencelock_event_free(event) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
  expect_no_event();
}

static void a_freed_lock_is_free_for_the_next_request(void) {
  for (int round = 0; round < 50; round++) {
    begin("h", 0, NULL, &round);
    CHECK(fencelock_lease_free(granted(&round)) == FENCELOCK_OK);
  }
  // By the time of this acquire's response, the releases have been processed.
  begin("h", 0, NULL, NULL);
  release_by_event(granted(NULL));
  expect_no_event();
}

static void closing_right_after_cancelled_waits_leaves_nothing(void) {
  enum { MANY = 200 };
  fencelock_client *other = client;
  fencelock_options *options = NULL;
  fencelock_cancel *cancel = NULL;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_cancel_new(&cancel, &error));
  OK(fencelock_options_set_cancel(options, cancel, &error));
  client = connected();
  OK(fencelock_client_fd(client, &descriptor, &error));
  fencelock_lease *holder = taken(client, "i");
  for (int i = 0; i < MANY; i++)
    begin("i", FENCELOCK_FOREVER, options, options);
  OK(fencelock_cancel_fire(cancel, &error));
  OK(fencelock_release(holder, &error));
  for (int i = 0; i < MANY; i++)
    refused(FENCELOCK_CANCELLED, options);
  OK(fencelock_client_close(client, &error));
  fencelock_lease *next = NULL;
  OK(fencelock_try_acquire(other, "i", 1, NULL, &next, &error));
  CHECK(next != NULL);
  CHECK(fencelock_lease_free(next) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
  CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
  client = other;
  OK(fencelock_client_fd(client, &descriptor, &error));
}

static void await_waiters(fencelock_client *observer, uint64_t wanted) {
  uint64_t waiters = wanted + 1;
  while (waiters != wanted) {
    fencelock_inspection *seen = NULL;
    OK(fencelock_inspect(observer, "e", 1, &seen, &error));
    OK(fencelock_inspection_waiters(seen, &waiters, &error));
    CHECK(fencelock_inspection_free(seen) == FENCELOCK_OK);
  }
}

static void freeing_the_client_cancels_its_acquires(void) {
  fencelock_client *other = connected();
  fencelock_lease *holder = taken(other, "e");
  begin("e", FENCELOCK_FOREVER, NULL, NULL);
  begin("f", FENCELOCK_FOREVER, NULL, NULL);
  CHECK(readable(HANG_LIMIT_MS)); // granted, and not taken
  await_waiters(other, 1);
  fencelock_lease *kept = taken(client, "g");
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_lease_watch(kept, NULL, &error));
  // The pending acquire leaves the queue, although the lock is still held.
  await_waiters(other, 0);
  CHECK(is_held(kept));
  OK(fencelock_release(kept, &error));
  CHECK(fencelock_lease_free(kept) == FENCELOCK_OK);
  OK(fencelock_release(holder, &error));
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(taken(other, "e")) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(taken(other, "f")) == FENCELOCK_OK);
  OK(fencelock_client_close(other, &error));
  CHECK(fencelock_client_free(other) == FENCELOCK_OK);
}

// The first attempt at a fixed expiry joins no queue, so the loop has to read its reply.
static void poll_until_queued(void) {
  uint64_t waiters = 0;
  while (waiters == 0) {
    fencelock_inspection *seen = NULL;
    expect_no_event();
    OK(fencelock_inspect(client, "e", 1, &seen, &error));
    OK(fencelock_inspection_waiters(seen, &waiters, &error));
    CHECK(fencelock_inspection_free(seen) == FENCELOCK_OK);
  }
}

static void a_fixed_expiry_is_claimed_when_its_event_is_fetched(void) {
  fencelock_options *fixed = NULL;
  OK(fencelock_options_new(&fixed, &error));
  OK(fencelock_options_set_expiry_ms(fixed, FENCELOCK_FOREVER, &error));
  OK(fencelock_options_set_token(fixed, "job\0", 4, &error));
  fencelock_lease *holder = taken(client, "e");
  begin("e", FENCELOCK_FOREVER, fixed, fixed);
  poll_until_queued();
  OK(fencelock_release(holder, &error));
  int32_t was_held = 1;
  uint64_t valid_ms = 0;
  // The waiter has only an offer so far.
  OK(fencelock_token_action(client, "e", 1, "job\0", 4, FENCELOCK_TOKEN_CHECK, 0, 0, &was_held,
                            &valid_ms, &error));
  CHECK(!was_held);
  fencelock_lease *lease = granted(fixed);
  OK(fencelock_lease_abandon(lease, &error));
  OK(fencelock_token_action(client, "e", 1, "job\0", 4, FENCELOCK_TOKEN_CHECK, 0, 0, &was_held,
                            &valid_ms, &error));
  CHECK(was_held && valid_ms == FENCELOCK_FOREVER);
  OK(fencelock_token_action(client, "e", 1, "job\0", 4, FENCELOCK_TOKEN_SET, 1000000, 0, &was_held,
                            &valid_ms, &error));
  CHECK(was_held && valid_ms > 900000 && valid_ms < 1100000);

  // A cancel between the offer and its claim ends the acquire.
  fencelock_cancel *cancel = NULL;
  OK(fencelock_cancel_new(&cancel, &error));
  OK(fencelock_options_set_cancel(fixed, cancel, &error));
  begin("e", FENCELOCK_FOREVER, fixed, cancel);
  poll_until_queued();
  OK(fencelock_token_action(client, "e", 1, "job\0", 4, FENCELOCK_TOKEN_RELEASE, 0, 0, &was_held,
                            &valid_ms, &error));
  OK(fencelock_cancel_fire(cancel, &error));
  refused(FENCELOCK_CANCELLED, cancel);
  fencelock_lease *last = NULL;
  OK(fencelock_acquire(client, "e", 1, HANG_LIMIT_MS, NULL, &last, &error));
  OK(fencelock_release(last, &error));
  CHECK(fencelock_lease_free(last) == FENCELOCK_OK && fencelock_lease_free(lease) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);
  CHECK(fencelock_options_free(fixed) == FENCELOCK_OK);
}

int main(void) {
  client = connected();
  OK(fencelock_client_fd(client, &descriptor, &error));
  expect_no_event();
  acquires_complete_in_queue_order();
  pending_events_keep_the_descriptor_readable();
  a_token_cancels_a_pending_acquire();
  a_cancel_races_a_grant();
  a_loss_is_an_event();
  a_fixed_expiry_is_claimed_when_its_event_is_fetched();
  a_freed_lock_is_free_for_the_next_request();
  closing_right_after_cancelled_waits_leaves_nothing();
  freeing_the_client_cancels_its_acquires();
  return 0;
}
