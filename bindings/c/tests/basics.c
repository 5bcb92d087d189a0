// Tests the basic behaviour of each function, against a real server.
#include "check.h"
#include <pthread.h>
#include <semaphore.h>
#ifdef _WIN32
#include <ws2tcpip.h>
#else
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>
#endif

// Returns a local port that refuses connections. It stays bound, so no other server takes it.
static int closed_port(void) {
#ifdef _WIN32
  WSADATA winsock;
  CHECK(WSAStartup(MAKEWORD(2, 2), &winsock) == 0);
  SOCKET bound = socket(AF_INET, SOCK_STREAM, 0);
#else
  int bound = socket(AF_INET, SOCK_STREAM, 0);
#endif
  struct sockaddr_in address = {.sin_family = AF_INET};
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  socklen_t length = sizeof address;
  CHECK(bind(bound, (struct sockaddr *)&address, length) == 0);
  CHECK(getsockname(bound, (struct sockaddr *)&address, &length) == 0);
  return ntohs(address.sin_port);
}

static sem_t called;
static int32_t lost_reason;

static void on_lost(void *userdata, int32_t reason) {
  lost_reason = reason;
  // In a callback, a blocking call fails instead of blocking.
  fencelock_lease *lease = *(fencelock_lease **)userdata;
  EXPECT(FENCELOCK_WOULD_DEADLOCK, fencelock_release(lease, &error));
  EXPECT(FENCELOCK_LOST, fencelock_lease_check(lease, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  sem_post(&called);
}

static void fences_grow_and_a_lock_excludes(fencelock_client *client) {
  fencelock_lease *first = taken(client, "a"), *second = first;
  uint64_t fence = fence_of(first), remaining = 0;
  CHECK(fence > 0 && is_held(first));
  OK(fencelock_lease_remaining_ms(first, &remaining, &error));
  CHECK(remaining > 0 && remaining <= 10000);
  OK(fencelock_try_acquire(client, "a", 1, NULL, &second, &error));
  CHECK(second == NULL);
  second = first;
  EXPECT(FENCELOCK_ACQUIRE_TIMEOUT, fencelock_acquire(client, "a", 1, 0, NULL, &second, &error));
  EXPECT(FENCELOCK_ACQUIRE_TIMEOUT, fencelock_acquire(client, "a", 1, 3000, NULL, &second, &error));
  CHECK(second == first); // written on success only
  OK(fencelock_lease_renew(first, &error));
  OK(fencelock_lease_check(first, &error));
  OK(fencelock_release(first, &error));
  CHECK(!is_held(first));
  EXPECT(FENCELOCK_NOT_HELD, fencelock_release(first, &error));
  EXPECT(FENCELOCK_NOT_HELD, fencelock_lease_check(first, &error));
  second = taken(client, "a");
  CHECK(fence_of(second) > fence);
  CHECK(fencelock_lease_free(first) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(second) == FENCELOCK_OK); // releases
  CHECK(fencelock_lease_free(taken(client, "a")) == FENCELOCK_OK);
}

static void a_cancelled_acquire_of_several_locks_names_none(fencelock_client *client) {
  fencelock_lease *none = NULL;
  fencelock_options *options = NULL;
  fencelock_cancel *cancel = NULL;
  fencelock_error *failure = NULL;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_add_lock(options, client, "b", 1, NULL, &error));
  OK(fencelock_cancel_new(&cancel, &error));
  OK(fencelock_options_set_cancel(options, cancel, &error));
  OK(fencelock_cancel_fire(cancel, &error));
  CHECK(fencelock_acquire(client, "a", 1, 0, options, &none, &failure) == FENCELOCK_CANCELLED);
  CHECK(strstr(fencelock_error_message(failure), "\"a\"") == NULL);
  CHECK(fencelock_error_free(failure) == FENCELOCK_OK);
  CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
}

static void errors_have_a_code_a_message_and_a_lock(fencelock_client *client) {
  fencelock_lease *holder = taken(client, "x\"y"), *none = NULL;
  fencelock_error *said = NULL;
  int32_t answer = -1;
  const char *lock = NULL;
  size_t length = 0;
  CHECK(fencelock_acquire(client, "x\"y", 3, 0, NULL, &none, &said) == FENCELOCK_ACQUIRE_TIMEOUT);
  CHECK(strstr(fencelock_error_message(said), "\"x\\\"y\"") != NULL);
  CHECK(fencelock_error_lock(said, &lock, &length) == FENCELOCK_OK);
  CHECK(length == 3 && memcmp(lock, "x\"y", 3) == 0);
  CHECK(fencelock_error_retryable(said, &answer) == FENCELOCK_OK && answer == 1);
  CHECK(fencelock_error_ambiguous(said, &answer) == FENCELOCK_OK && answer == 0);
  CHECK(fencelock_error_loss(said, &answer) == FENCELOCK_OK && answer == FENCELOCK_LOSS_NONE);
  CHECK(fencelock_error_free(said) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  // The error parameter is optional.
  CHECK(fencelock_acquire(client, "", 0, 0, NULL, &none, NULL) == FENCELOCK_INVALID_ARGUMENT);
  EXPECT(FENCELOCK_INVALID_ARGUMENT,
         fencelock_acquire(client, "\xff\xfe", 2, 0, NULL, &none, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT,
         fencelock_acquire(client, "x", SIZE_MAX, 0, NULL, &none, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_acquire(client, NULL, 1, 0, NULL, &none, &error));
  // An excessive length is rejected before any memory is read.
  EXPECT(FENCELOCK_INVALID_ARGUMENT,
         fencelock_acquire(client, "x", UINT32_MAX, 0, NULL, &none, &error));
  fencelock_client *other = NULL;
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_connect("gopher://x", NULL, &other, &error));
  char closed[64];
  snprintf(closed, sizeof closed, "redis://127.0.0.1:%d/0", closed_port());
  EXPECT(FENCELOCK_UNAVAILABLE, fencelock_connect(closed, NULL, &other, &error));
  enum { ENDLESS = 65537 };
  char *endless = malloc(ENDLESS);
  memset(endless, 'x', ENDLESS);
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_connect(endless, NULL, &other, &error));
  free(endless);
  CHECK(none == NULL && other == NULL);
}

static void options_go_by_name(fencelock_client *client) {
  const int32_t wrong = FENCELOCK_INVALID_ARGUMENT;
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL;
  fencelock_inspection *seen = NULL;
  const char *label = NULL;
  size_t label_len = 0;
  uint64_t ttl_ms = 0;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set(options, "ttl", 600000, NULL, 0, &error));
  OK(fencelock_options_set(options, "label", 0, "me", 2, &error));
  EXPECT(wrong, fencelock_options_set(options, "tll", 1000, NULL, 0, &error));
  EXPECT(wrong, fencelock_options_set(options, "ttl", 0, "1000", 4, &error));
  EXPECT(wrong, fencelock_options_set(options, NULL, 1000, NULL, 0, &error));
  OK(fencelock_acquire(client, "named", 5, 0, options, &lease, &error));
  OK(fencelock_inspect(client, "named", 5, &seen, &error));
  OK(fencelock_inspection_holder_ttl_ms(seen, 0, &ttl_ms, &error));
  OK(fencelock_inspection_holder_label(seen, 0, &label, &label_len, &error));
  CHECK(ttl_ms == 600000 && label_len == 2 && memcmp(label, "me", 2) == 0);
  CHECK(fencelock_inspection_free(seen) == FENCELOCK_OK);
  OK(fencelock_release(lease, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
}

static void options_take_effect(fencelock_client *client) {
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL;
  fencelock_inspection *seen = NULL;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_ttl_ms(options, 49, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_acquire(client, "b", 1, 0, options, &lease, &error));
  OK(fencelock_options_set_ttl_ms(options, 7200000, &error));
  OK(fencelock_options_set_renew(options, 0, &error));
  OK(fencelock_options_set_max_hold_ms(options, FENCELOCK_FOREVER, &error));
  OK(fencelock_options_set_label(options, "me", 2, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_options_set_label(options, "\xff", 1, &error));
  OK(fencelock_acquire(client, "b", 1, 0, options, &lease, &error));
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);

  OK(fencelock_inspect(client, "b", 1, &seen, &error));
  int32_t foreign = 1;
  uint64_t fence = 0, ttl = 0, remaining = 0, waiters = 7;
  const char *label = NULL, *id = NULL;
  size_t holders = 0, label_len = 0, id_len = 0;
  OK(fencelock_inspection_holders(seen, &holders, &error));
  OK(fencelock_inspection_waiters(seen, &waiters, &error));
  OK(fencelock_inspection_holder_fence(seen, 0, &fence, &error));
  OK(fencelock_inspection_holder_foreign(seen, 0, &foreign, &error));
  OK(fencelock_inspection_holder_ttl_ms(seen, 0, &ttl, &error));
  OK(fencelock_inspection_holder_remaining_ms(seen, 0, &remaining, &error));
  OK(fencelock_inspection_holder_label(seen, 0, &label, &label_len, &error));
  OK(fencelock_inspection_holder_id(seen, 0, &id, &id_len, &error));
  CHECK(holders == 1 && waiters == 0 && foreign == 0 && fence == fence_of(lease));
  CHECK(ttl == 7200000 && remaining > 0 && remaining <= ttl && id_len > 0);
  CHECK(label_len == 2 && memcmp(label, "me", 2) == 0);
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_inspection_holder_fence(seen, 1, &fence, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT,
         fencelock_inspection_holder_label(seen, SIZE_MAX, &label, &label_len, &error));
  CHECK(fencelock_inspection_free(seen) == FENCELOCK_OK);
  OK(fencelock_release(lease, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  OK(fencelock_inspect(client, "b", 1, &seen, &error));
  OK(fencelock_inspection_holders(seen, &holders, &error));
  CHECK(holders == 0);
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_inspection_holder_fence(seen, 0, &fence, &error));
  CHECK(fencelock_inspection_free(seen) == FENCELOCK_OK);
}

static void a_client_has_its_prefix(void) {
  fencelock_client_options *options = NULL;
  fencelock_client *mine = NULL, *plain = connected();
  fencelock_lease *lease = NULL;
  OK(fencelock_client_options_new(&options, &error));
  OK(fencelock_client_options_set_prefix(options, "p:", 2, &error));
  OK(fencelock_client_options_set_connect_timeout_ms(options, HANG_LIMIT_MS, &error));
  OK(fencelock_client_options_set_response_timeout_ms(options, HANG_LIMIT_MS, &error));
  OK(fencelock_client_options_set_lazy(options, 1, &error));
  OK(fencelock_connect(NULL, options, &mine, &error));
  OK(fencelock_client_options_set_response_timeout_ms(options, 0, &error));
  fencelock_client *none = NULL;
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_connect(NULL, options, &none, &error));
  CHECK(fencelock_client_options_free(options) == FENCELOCK_OK);
  OK(fencelock_acquire(mine, "c", 1, 0, NULL, &lease, &error));
  fencelock_lease *same = NULL;
  OK(fencelock_try_acquire(plain, "p:c", 3, NULL, &same, &error));
  CHECK(same == NULL);
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  CHECK(fencelock_client_free(mine) == FENCELOCK_OK);
  CHECK(fencelock_client_free(plain) == FENCELOCK_OK);
}

static void a_loss_is_called_back(fencelock_client *client) {
  fencelock_options *options = NULL;
  static fencelock_lease *lease;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_max_hold_ms(options, 100, &error));
  OK(fencelock_acquire(client, "d", 1, HANG_LIMIT_MS, options, &lease, &error));
  OK(fencelock_lease_on_lost(lease, on_lost, &lease, &error));
  CHECK(sem_wait(&called) == 0);
  CHECK(lost_reason == FENCELOCK_LOSS_MAX_HOLD);
  CHECK(fencelock_lease_free(lease) == FENCELOCK_INVALID_ARGUMENT); // the callback freed it
  // A callback that is registered after the loss is called at once.
  OK(fencelock_acquire(client, "d2", 2, HANG_LIMIT_MS, options, &lease, &error));
  int32_t reason = FENCELOCK_LOSS_NONE;
  while (reason == FENCELOCK_LOSS_NONE)
    OK(fencelock_lease_lost_reason(lease, &reason, &error));
  EXPECT(FENCELOCK_LOST, fencelock_release(lease, &error));
  OK(fencelock_lease_on_lost(lease, on_lost, &lease, &error));
  CHECK(sem_wait(&called) == 0);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
}

struct slow {
  sem_t begun;
  int over;
};

static void slow_callback(void *userdata, int32_t) {
  struct slow *slow = userdata;
  sem_post(&slow->begun);
  for (volatile int i = 0; i < 30000000; i++)
    ;
  slow->over = 1;
}

static void no_callback_runs_after_free(fencelock_client *client) {
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL;
  struct slow *slow = calloc(1, sizeof *slow);
  sem_init(&slow->begun, 0, 0);
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_max_hold_ms(options, 50, &error));
  OK(fencelock_acquire(client, "e", 1, HANG_LIMIT_MS, options, &lease, &error));
  OK(fencelock_lease_on_lost(lease, slow_callback, slow, &error));
  CHECK(sem_wait(&slow->begun) == 0);
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK); // waits for the callback
  CHECK(slow->over);
  sem_destroy(&slow->begun);
  free(slow);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
}

static void *fire_token(void *cancel) {
  OK(fencelock_cancel_fire(cancel, &error));
  return NULL;
}

static void a_token_ends_a_wait(fencelock_client *client) {
  fencelock_lease *holder = taken(client, "f"), *none = NULL;
  fencelock_options *options = NULL;
  fencelock_cancel *cancel = NULL;
  pthread_t thread;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_cancel_new(&cancel, &error));
  OK(fencelock_options_set_cancel(options, cancel, &error));
  CHECK(pthread_create(&thread, NULL, fire_token, cancel) == 0);
  EXPECT(FENCELOCK_CANCELLED,
         fencelock_acquire(client, "f", 1, FENCELOCK_FOREVER, options, &none, &error));
  CHECK(pthread_join(thread, NULL) == 0);
  CHECK(fencelock_cancel_free(cancel) == FENCELOCK_OK);
  OK(fencelock_release(holder, &error));
  CHECK(fencelock_lease_free(holder) == FENCELOCK_OK);
  // The token stays fired, and the options keep it alive.
  EXPECT(FENCELOCK_CANCELLED, fencelock_try_acquire(client, "f", 1, options, &none, &error));
  OK(fencelock_options_set_cancel(options, NULL, &error));
  // The cancelled acquire may have been granted, and its release may still be in flight.
  OK(fencelock_acquire(client, "f", 1, HANG_LIMIT_MS, options, &none, &error));
  OK(fencelock_release(none, &error));
  CHECK(fencelock_lease_free(none) == FENCELOCK_OK);
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
}

static sem_t logged;

static void write_log(void *userdata, int32_t level, const char *message) {
  CHECK(level >= FENCELOCK_LOG_ERROR && level <= FENCELOCK_LOG_WARN);
  if (strstr(message, userdata) != NULL)
    sem_post(&logged);
}

static void a_c_string_needs_no_length(fencelock_client *client) {
  fencelock_lease *lease = taken(client, "sized"), *other = NULL;
  OK(fencelock_try_acquire(client, "sized", FENCELOCK_AUTO_LENGTH, NULL, &other, &error));
  CHECK(other == NULL);
  EXPECT(FENCELOCK_INVALID_ARGUMENT,
         fencelock_try_acquire(client, NULL, FENCELOCK_AUTO_LENGTH, NULL, &other, &error));
  OK(fencelock_set_log(FENCELOCK_LOG_WARN, write_log, (void *)"\"sized\" includes a NUL", &error));
  OK(fencelock_try_acquire(client, "sized", sizeof "sized", NULL, &other, &error));
  CHECK(other != NULL && sem_wait(&logged) == 0);
  OK(fencelock_set_log(FENCELOCK_LOG_OFF, NULL, NULL, &error));
  CHECK(fencelock_lease_free(other) == FENCELOCK_OK && fencelock_lease_free(lease) == FENCELOCK_OK);
}

static void an_abandoned_lease_is_logged_and_stays(fencelock_client *client) {
  fencelock_lease *lease = taken(client, "log me"), *none = NULL;
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_set_log(6, write_log, NULL, &error));
  OK(fencelock_set_log(FENCELOCK_LOG_WARN, write_log, (void *)"log me", &error));
  OK(fencelock_lease_abandon(lease, &error));
  CHECK(sem_wait(&logged) == 0);
  OK(fencelock_set_log(FENCELOCK_LOG_OFF, NULL, NULL, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  OK(fencelock_try_acquire(client, "log me", 6, NULL, &none, &error));
  CHECK(none == NULL);
}

static void an_abandoned_lease_is_released_by_its_token(fencelock_client *client) {
  fencelock_lease *lease = taken(client, "passed");
  fencelock_owner_token token;
  int32_t was_held = 0;
  OK(fencelock_lease_owner_token(lease, &token, &error));
  OK(fencelock_lease_abandon_for(lease, 60000, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  OK(fencelock_renew_by_token(client, "passed", 6, token.text, 90000, &was_held, &error));
  CHECK(was_held == 1);
  OK(fencelock_release_by_token(client, "passed", 6, token.text, &was_held, &error));
  CHECK(was_held == 1);
  OK(fencelock_release_by_token(client, "passed", 6, token.text, &was_held, &error));
  CHECK(was_held == 0);
  EXPECT(FENCELOCK_INVALID_ARGUMENT,
         fencelock_release_by_token(client, "passed", 6, "theirs", &was_held, &error));
}

static void *close_within(void *client) {
  OK(fencelock_client_close_within(client, FENCELOCK_FOREVER, &error));
  return NULL;
}

static void closing_with_grace_waits_for_the_release(void) {
  fencelock_client *client = connected();
  fencelock_lease *lease = taken(client, "grace"), *none = NULL;
  pthread_t closing;
  CHECK(pthread_create(&closing, NULL, close_within, client) == 0);
  while (fencelock_try_acquire(client, "h", 1, NULL, &none, NULL) != FENCELOCK_CLOSED)
    CHECK(fencelock_lease_free(none) == FENCELOCK_OK);
  OK(fencelock_lease_check(lease, &error));
  OK(fencelock_release(lease, &error));
  CHECK(pthread_join(closing, NULL) == 0);
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
}

static void closing_ends_everything(fencelock_client *client) {
  fencelock_lease *lease = taken(client, "g");
  int32_t reason = 0;
  OK(fencelock_client_close(client, &error));
  OK(fencelock_client_close(client, &error));
  OK(fencelock_lease_lost_reason(lease, &reason, &error));
  CHECK(reason == FENCELOCK_LOSS_CLOSED);
  fencelock_lease *none = NULL;
  EXPECT(FENCELOCK_CLOSED, fencelock_acquire(client, "g", 1, 0, NULL, &none, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
}

int main(void) {
  CHECK(fencelock_abi_version() == FENCELOCK_ABI_VERSION);
  CHECK(strchr(fencelock_version(), '.') != NULL);
  sem_init(&called, 0, 0);
  sem_init(&logged, 0, 0);
  fencelock_client *client = connected();
  fences_grow_and_a_lock_excludes(client);
  errors_have_a_code_a_message_and_a_lock(client);
  a_cancelled_acquire_of_several_locks_names_none(client);
  options_go_by_name(client);
  options_take_effect(client);
  a_client_has_its_prefix();
  a_loss_is_called_back(client);
  no_callback_runs_after_free(client);
  a_token_ends_a_wait(client);
  a_c_string_needs_no_length(client);
  an_abandoned_lease_is_logged_and_stays(client);
  an_abandoned_lease_is_released_by_its_token(client);
  closing_with_grace_waits_for_the_release();
  closing_ends_everything(client);
  return 0;
}
