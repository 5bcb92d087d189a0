// Runs a job once an hour, on one of many hosts. Each host runs this at its start, and hourly.
#include <fencelock.h>
#include <stdio.h>

int main(void) {
  fencelock_client *client = NULL;
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL; // stays NULL if the job is not due, or runs elsewhere
  fencelock_error *error = NULL;
  int failed =
      fencelock_connect(NULL, NULL, &client, &error) || fencelock_options_new(&options, &error) ||
      fencelock_options_set_every_ms(options, 60 * 60 * 1000, &error) ||
      fencelock_try_acquire(client, "report", FENCELOCK_AUTO_LENGTH, options, &lease, &error);
  if (!failed && lease != NULL) {
    puts("writing the report");
    // Leave this out if the job has failed, so that the next caller runs it.
    failed = fencelock_lease_mark_done(lease, &error) != FENCELOCK_OK;
  }
  if (failed)
    fprintf(stderr, "%s\n", fencelock_error_message(error));
  fencelock_error_free(error);
  fencelock_lease_free(lease);
  fencelock_options_free(options);
  fencelock_client_free(client);
  return failed;
}
