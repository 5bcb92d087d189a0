// A daemon of which only one instance runs. A lease lasts through neither `fork` nor `exec`, so it
// is detached before each, and adopted after it. The lock stays taken in between.
#include <fencelock.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static const char *const VARIABLE = "MAILER_LEASE";
static fencelock_error *error;

static void must(int status) {
  if (status != FENCELOCK_OK) {
    fprintf(stderr, "%s\n", fencelock_error_message(error));
    exit(1);
  }
}

static void pass_on(fencelock_lease *lease) {
  fencelock_buffer *detached = NULL;
  const char *text = NULL;
  size_t length = 0;
  must(fencelock_lease_detach(lease, 30000, &detached, &error)); // adopt it within 30 s
  must(fencelock_buffer_data(detached, &text, &length, &error));
  setenv(VARIABLE, text, 1);
  fencelock_buffer_free(detached);
  fencelock_lease_free(lease);
}

static fencelock_lease *take_over(fencelock_client *client) {
  fencelock_lease *lease = NULL;
  must(fencelock_adopt(client, getenv(VARIABLE), FENCELOCK_AUTO_LENGTH, NULL, &lease, &error));
  unsetenv(VARIABLE); // the text is a secret
  return lease;
}

int main(int, char **arguments) {
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  must(fencelock_connect(NULL, NULL, &client, &error)); // FENCELOCK_URL

  if (getenv(VARIABLE) == NULL) {
    // Take the lock before the fork, so that a second start fails where its user sees that.
    must(fencelock_try_acquire(client, "mailer", FENCELOCK_AUTO_LENGTH, NULL, &lease, &error));
    if (lease == NULL) {
      fputs("already running\n", stderr);
      return 1;
    }
    pass_on(lease);
    if (daemon(1, 1) != 0)
      return 1;
    lease = take_over(client);
    puts("started"); // your work

    // Run the program again, as after an upgrade. `exec` flushes no buffer.
    fflush(NULL);
    pass_on(lease);
    execvp(arguments[0], arguments);
    return 1;
  }
  lease = take_over(client);
  puts("restarted"); // your work

  // Write all data first, and release last. An exit may leave a held lease to expire.
  fflush(NULL);
  must(fencelock_release(lease, &error));
  fencelock_lease_free(lease);
  fencelock_client_free(client);
}
