// The options for a server that can't keep a lock, and for the recovery pause. The argument is the
// URL of a server that may evict any key.
#include "check.h"

static void expect_acquire(int32_t status, const char *url, fencelock_client_options *settings,
                           fencelock_options *options) {
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  OK(fencelock_connect(url, settings, &client, &error));
  EXPECT(status, fencelock_acquire(client, "a", 1, HANG_LIMIT_MS, options, &lease, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  CHECK(fencelock_client_free(client) == FENCELOCK_OK);
}

int main(int count, char **arguments) {
  CHECK(count == 2);
  const char *evicting = arguments[1];
  fencelock_client_options *settings = NULL;
  OK(fencelock_client_options_new(&settings, &error));
  OK(fencelock_client_options_set_connect_timeout_ms(settings, HANG_LIMIT_MS, &error));
  OK(fencelock_client_options_set_response_timeout_ms(settings, HANG_LIMIT_MS, &error));
  fencelock_client *client = NULL;
  EXPECT(FENCELOCK_UNSUPPORTED, fencelock_connect(evicting, settings, &client, &error));
  OK(fencelock_client_options_set_danger_accept_unsafe_server(settings, 1, &error));
  expect_acquire(FENCELOCK_OK, evicting, settings, NULL);

  fencelock_options *long_ttl = NULL;
  OK(fencelock_options_new(&long_ttl, &error));
  OK(fencelock_options_set_ttl_ms(long_ttl, 300000, &error));
  OK(fencelock_client_options_set_recovery_pause_ms(settings, 0, &error));
  expect_acquire(FENCELOCK_OK, NULL, settings, long_ttl);
  OK(fencelock_client_options_set_recovery_pause_ms(settings, 2000, &error));
  expect_acquire(FENCELOCK_INVALID_ARGUMENT, NULL, settings, long_ttl);
  CHECK(fencelock_options_free(long_ttl) == FENCELOCK_OK);

  fencelock_error *refusal = NULL;
  OK(fencelock_client_options_set_recovery_pause_ms(settings, 5, &error));
  CHECK(fencelock_connect(NULL, settings, &client, &refusal) == FENCELOCK_INVALID_ARGUMENT);
  CHECK(strstr(fencelock_error_message(refusal), "recovery_pause"));
  CHECK(fencelock_error_free(refusal) == FENCELOCK_OK);
  CHECK(fencelock_client_options_free(settings) == FENCELOCK_OK);
}
