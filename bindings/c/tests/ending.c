// A release that a program has begun is finished at its exit. The argument is how it exits
// ("return" or "exit"), or "look" for the follow-up run that checks that the lock is free.
#include "check.h"

int main(int count, char **arguments) {
  CHECK(count == 2);
  fencelock_client *client = connected();
  fencelock_lease *lease = NULL;
  if (strcmp(arguments[1], "look") == 0) {
    OK(fencelock_acquire(client, "ending", 6, HANG_LIMIT_MS, NULL, &lease, &error));
    OK(fencelock_release(lease, &error));
    return 0;
  }
  fencelock_options *options = NULL;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_ttl_ms(options, 600000, &error));
  OK(fencelock_acquire(client, "ending", 6, HANG_LIMIT_MS, options, &lease, &error));
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
  if (strcmp(arguments[1], "exit") == 0)
    exit(0);
  return 0;
}
