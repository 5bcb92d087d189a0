// A lease that stands for several locks: the first lease of an acquire, and a joined set.
#include "check.h"

#include <semaphore.h>

enum { SIZE = 3 };
static const char *const NAMES[SIZE] = {"apple", "pear", "plum"};
static fencelock_client *client, *rival;

// Acquires all of NAMES. The last lock is taken through `last`, which may be another client.
static fencelock_lease *acquire_all(fencelock_client *last) {
  fencelock_options *each = NULL, *all = NULL;
  fencelock_lease *first = NULL;
  // No lease may expire or be renewed by itself while a test runs.
  OK(fencelock_options_new(&each, &error));
  OK(fencelock_options_set_ttl_ms(each, 10 * HANG_LIMIT_MS, &error));
  OK(fencelock_options_new(&all, &error));
  OK(fencelock_options_set_ttl_ms(all, 10 * HANG_LIMIT_MS, &error));
  OK(fencelock_options_add_lock(all, client, NAMES[1], FENCELOCK_AUTO_LENGTH, each, &error));
  OK(fencelock_options_add_lock(all, last, NAMES[2], FENCELOCK_AUTO_LENGTH, each, &error));
  OK(fencelock_acquire(client, NAMES[0], FENCELOCK_AUTO_LENGTH, HANG_LIMIT_MS, all, &first,
                       &error));
  CHECK(!fencelock_options_free(all) && !fencelock_options_free(each));
  return first;
}

static fencelock_lease *join_all(fencelock_client *last, fencelock_lease *leases[SIZE]) {
  fencelock_lease *set = NULL;
  leases[0] = acquire_all(last);
  for (int i = 1; i < SIZE; i++)
    OK(fencelock_lease_next(leases[0], &leases[i], &error));
  OK(fencelock_lease_join(leases, SIZE, &set, &error));
  return set;
}

static void free_all(fencelock_lease *set, fencelock_lease *leases[SIZE]) {
  CHECK(fencelock_lease_free(set) == FENCELOCK_OK);
  for (int i = 0; i < SIZE; i++)
    CHECK(fencelock_lease_free(leases[i]) == FENCELOCK_OK);
}

static void force(const char *name) {
  int32_t was_held = 0;
  OK(fencelock_force_release(rival, name, FENCELOCK_AUTO_LENGTH, &was_held, &error));
  CHECK(was_held);
}

// Takes a lock away, and has its holder notice that.
static void lose(fencelock_lease *lease, const char *name) {
  force(name);
  EXPECT(FENCELOCK_LOST, fencelock_lease_renew(lease, &error));
}

static void await_all_free(void) {
  for (int i = 0; i < SIZE; i++) {
    fencelock_lease *lease = taken(rival, NAMES[i]);
    OK(fencelock_release(lease, &error));
    CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  }
}

// Checks and frees the error of a loss.
static void is_loss_of(fencelock_error *error, const char *expected) {
  const char *name = NULL;
  size_t length = 0;
  CHECK(fencelock_error_code(error) == FENCELOCK_LOST);
  CHECK(fencelock_error_lock(error, &name, &length) == FENCELOCK_OK);
  CHECK(length == strlen(expected) && memcmp(name, expected, length) == 0);
  CHECK(fencelock_error_free(error) == FENCELOCK_OK);
}

#define LOST(name, call)                                                                           \
  do {                                                                                             \
    fencelock_error *error = NULL;                                                                 \
    CHECK((call) == FENCELOCK_LOST);                                                               \
    is_loss_of(error, name);                                                                       \
  } while (0)

static fencelock_outcome await_event(int32_t kind, void *userdata) {
  fencelock_outcome event;
  OK(fencelock_wait_event(client, HANG_LIMIT_MS, &event, &error));
  CHECK(event.kind == kind && event.userdata == userdata);
  return event;
}

static sem_t called;
static int calls;
static char lost_names[64];

static void on_lost(void *userdata, int32_t reason) {
  CHECK(userdata == &calls && reason != FENCELOCK_LOSS_NONE);
  calls++;
  sem_post(&called);
}

static void on_each_lost(void *userdata, const char *name, size_t length, int32_t reason) {
  CHECK(userdata == lost_names && strlen(name) == length && reason != FENCELOCK_LOSS_NONE);
  strcat(lost_names, name);
  sem_post(&called);
}

static void a_first_lease_reports_the_loss_of_a_carried_one(fencelock_client *last) {
  fencelock_lease *first = acquire_all(last), *next = NULL;
  uint64_t remaining = 0;
  int32_t reason = FENCELOCK_LOSS_NONE;
  calls = 0;
  OK(fencelock_lease_on_lost(first, on_lost, &calls, &error));
  OK(fencelock_lease_watch(first, first, &error));
  OK(fencelock_lease_renew(first, &error));
  OK(fencelock_lease_remaining_ms(first, &remaining, &error));
  CHECK(is_held(first) && remaining > 0);
  lose(first, "plum");
  is_loss_of(await_event(FENCELOCK_EVENT_LOST, first).error, "plum");
  CHECK(sem_wait(&called) == 0 && calls == 1);
  LOST("plum", fencelock_lease_check(first, &error));
  LOST("plum", fencelock_lease_abandon_for(first, 1000, &error));
  OK(fencelock_lease_lost_reason(first, &reason, &error));
  OK(fencelock_lease_remaining_ms(first, &remaining, &error));
  CHECK(!is_held(first) && reason != FENCELOCK_LOSS_NONE && remaining == 0);
  LOST("plum", fencelock_release(first, &error));
  OK(fencelock_lease_next(first, &next, &error));
  CHECK(next == NULL);
  await_all_free();
  CHECK(fencelock_lease_free(first) == FENCELOCK_OK);
}

static void a_release_finds_the_loss_of_a_carried_lease(void) {
  fencelock_lease *first = acquire_all(client);
  force("pear");
  LOST("pear", fencelock_leave(first, &error));
  await_all_free();
  CHECK(fencelock_lease_free(first) == FENCELOCK_OK);
}

static void a_first_lease_does_not_answer_for_a_taken_one(void) {
  fencelock_lease *first = acquire_all(client), *pear = NULL;
  OK(fencelock_lease_watch(first, first, &error));
  OK(fencelock_lease_next(first, &pear, &error));
  lose(pear, "pear");
  OK(fencelock_lease_check(first, &error));
  lose(first, "plum");
  is_loss_of(await_event(FENCELOCK_EVENT_LOST, first).error, "plum");
  CHECK(!fencelock_lease_free(first) && !fencelock_lease_free(pear));
  await_all_free();

  first = acquire_all(client);
  OK(fencelock_lease_check(first, &error));
  OK(fencelock_lease_next(first, &pear, &error));
  OK(fencelock_release(first, &error));
  EXPECT(FENCELOCK_NOT_HELD, fencelock_lease_check(first, &error));
  EXPECT(FENCELOCK_NOT_HELD, fencelock_release(first, &error));
  OK(fencelock_release(pear, &error));
  await_all_free();
  CHECK(!fencelock_lease_free(first) && !fencelock_lease_free(pear));
}

static void a_detach_releases_the_carried_leases(void) {
  fencelock_lease *first = acquire_all(client);
  fencelock_buffer *text = NULL;
  OK(fencelock_lease_detach(first, 0, &text, &error));
  OK(fencelock_leave(first, &error));
  force("apple");
  await_all_free();
  CHECK(!fencelock_lease_free(first) && !fencelock_buffer_free(text));
}

static void a_set_reports_each_loss_and_keeps_the_first(fencelock_client *last) {
  fencelock_lease *leases[SIZE], *set = join_all(last, leases);
  calls = 0;
  lost_names[0] = '\0';
  OK(fencelock_lease_watch_each(set, set, &error));
  OK(fencelock_lease_on_lost(set, on_lost, &calls, &error));
  OK(fencelock_lease_on_each_lost(set, on_each_lost, lost_names, &error));
  lose(leases[2], "plum");
  CHECK(sem_wait(&called) == 0 && sem_wait(&called) == 0);
  LOST("plum", fencelock_release(leases[2], &error));
  is_loss_of(await_event(FENCELOCK_EVENT_LOST, set).error, "plum");
  lose(leases[1], "pear");
  is_loss_of(await_event(FENCELOCK_EVENT_LOST, set).error, "pear");
  CHECK(sem_wait(&called) == 0);
  CHECK(calls == 1 && strcmp(lost_names, "plumpear") == 0);
  CHECK(!is_held(set) && is_held(leases[0]));
  LOST("plum", fencelock_lease_check(set, &error));
  LOST("plum", fencelock_release(set, &error));
  await_all_free();
  free_all(set, leases);
}

static void a_set_releases_what_is_left_in_each_way(fencelock_client *last) {
  enum { RELEASE, LEAVE, BEGIN, RELEASE_OR_BEGIN, LEAVE_OR_BEGIN, NOWAIT, WAYS };
  for (int way = 0; way < WAYS; way++) {
    fencelock_lease *leases[SIZE], *set = join_all(last, leases);
    int32_t done = way != BEGIN;
    CHECK(fencelock_lease_free(leases[0]) == FENCELOCK_OK);
    leases[0] = NULL;
    OK(fencelock_lease_check(set, &error));
    OK(way == RELEASE            ? fencelock_release(set, &error)
       : way == LEAVE            ? fencelock_leave(set, &error)
       : way == BEGIN            ? fencelock_begin_release(set, set, &error)
       : way == RELEASE_OR_BEGIN ? fencelock_release_or_begin(set, 1, set, &done, &error)
       : way == LEAVE_OR_BEGIN   ? fencelock_leave_or_begin(set, 0, set, &done, &error)
                                 : fencelock_release_nowait(set, &error));
    CHECK(!is_held(set) && !is_held(leases[1]) && !is_held(leases[2]));
    CHECK(done || await_event(FENCELOCK_EVENT_RELEASE, set).status == FENCELOCK_OK);
    EXPECT(FENCELOCK_NOT_HELD, fencelock_release(set, &error));
    OK(fencelock_leave(set, &error));
    await_all_free();
    free_all(set, leases);
  }
}

static void a_set_only_refers_to_its_leases(void) {
  fencelock_lease *leases[SIZE], *set = join_all(client, leases), *none = NULL;
  uint64_t fence = 0;
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_lease_fence(set, &fence, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_lease_join(&set, 1, &none, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_lease_join(leases, 0, &none, &error));
  CHECK(fencelock_lease_free(set) == FENCELOCK_OK);
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_lease_check(set, &error));
  for (int i = 0; i < SIZE; i++)
    OK(fencelock_release(leases[i], &error));
  free_all(NULL, leases);
}

// Whether a fenced call under this lease has the word among its keys and arguments.
static int call_has_word(const fencelock_lease *lease, const char *word) {
  const char *const words[] = {"PING"};
  const fencelock_command ping = {1, words, NULL};
  fencelock_script_call *call = NULL;
  fencelock_command sent;
  int has = 0;
  OK(fencelock_fenced_call(lease, NULL, 0, 0, NULL, 0, &ping, 1, &call, &error));
  OK(fencelock_script_call_command(call, 0, &sent, &error));
  for (size_t i = 0; i < sent.count; i++)
    has |= sent.lengths[i] == strlen(word) && memcmp(sent.words[i], word, strlen(word)) == 0;
  CHECK(fencelock_script_call_free(call) == FENCELOCK_OK);
  return has;
}

static void a_fenced_call_checks_every_lock(void) {
  fencelock_lease *first = acquire_all(client), *set = NULL;
  fencelock_script_call *call = NULL;
  OK(fencelock_lease_join(&first, 1, &set, &error));
  CHECK(call_has_word(first, "plum") && call_has_word(set, "plum"));
  // No file, name or mark can stand for several locks.
  fencelock_buffer *name = NULL;
  fencelock_fenced_file *file = NULL;
  EXPECT(FENCELOCK_UNSUPPORTED, fencelock_lease_fenced_file(first, "/none/a", &file, &error));
  EXPECT(FENCELOCK_UNSUPPORTED, fencelock_lease_fenced_name(first, 0, &name, &error));
  EXPECT(FENCELOCK_UNSUPPORTED,
         fencelock_fenced_call(first, NULL, 0, 0, "mark", 4, NULL, 0, &call, &error));
  EXPECT(FENCELOCK_UNSUPPORTED,
         fencelock_fenced_call(set, NULL, 0, 0, "mark", 4, NULL, 0, &call, &error));
  LOST("pear", fencelock_fenced_check(set, NULL, 0, 0, "pear", 4, &error));
  LOST("pear", fencelock_fenced_check(first, NULL, 0, 0, "pear", 4, &error));
  // A program that passes no text for the status 0 still learns of the loss.
  OK(fencelock_lease_watch(first, first, &error));
  force("plum");
  EXPECT(FENCELOCK_LOST, fencelock_fenced_check(first, NULL, 0, 0, NULL, 0, &error));
  is_loss_of(await_event(FENCELOCK_EVENT_LOST, first).error, "plum");
  LOST("plum", fencelock_fenced_call(first, NULL, 0, 0, "mark", 4, NULL, 0, &call, &error));
  CHECK(!fencelock_lease_free(set) && !fencelock_lease_free(first));
  await_all_free();
}

static void a_forgotten_lease_and_those_that_it_carries_last_until_the_close(void) {
  fencelock_client *usual = client;
  client = connected();
  fencelock_lease *first = acquire_all(client), *none = NULL;
  OK(fencelock_lease_forget(first, &error));
  CHECK(fencelock_lease_free(first) == FENCELOCK_OK);
  for (int i = 0; i < SIZE; i++) {
    OK(fencelock_try_acquire(client, NAMES[i], FENCELOCK_AUTO_LENGTH, NULL, &none, &error));
    CHECK(none == NULL);
  }
  OK(fencelock_client_close(client, &error));
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
  client = usual;
  await_all_free();
}

int main(void) {
  fencelock_client *second = connected();
  client = connected();
  rival = connected();
  CHECK(sem_init(&called, 0, 0) == 0);
  for (int has_two_clients = 0; has_two_clients < 2; has_two_clients++) {
    fencelock_client *last = has_two_clients ? second : client;
    a_first_lease_reports_the_loss_of_a_carried_one(last);
    a_set_reports_each_loss_and_keeps_the_first(last);
    a_set_releases_what_is_left_in_each_way(last);
  }
  a_release_finds_the_loss_of_a_carried_lease();
  a_first_lease_does_not_answer_for_a_taken_one();
  a_detach_releases_the_carried_leases();
  a_forgotten_lease_and_those_that_it_carries_last_until_the_close();
  a_set_only_refers_to_its_leases();
  a_fenced_call_checks_every_lock();
  CHECK(!fencelock_client_free(client) && !fencelock_client_free(second));
  CHECK(fencelock_client_free(rival) == FENCELOCK_OK);
  return 0;
}
