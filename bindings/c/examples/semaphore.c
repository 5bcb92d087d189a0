// Takes one of the three slots of a semaphore.
#include <fencelock.h>
#include <inttypes.h>
#include <stdio.h>

int main(void) {
  fencelock_client *client = NULL;
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL;
  fencelock_error *error = NULL;
  uint32_t slot = 0; // no other holder has the same one
  int failed =
      fencelock_connect(NULL, NULL, &client, &error) || fencelock_options_new(&options, &error) ||
      fencelock_options_set_slots(options, 3, &error) ||
      fencelock_acquire(client, "printers", FENCELOCK_AUTO_LENGTH, 5000, options, &lease, &error) ||
      fencelock_lease_slot(lease, &slot, &error);
  if (failed)
    fprintf(stderr, "%s\n", fencelock_error_message(error));
  else
    printf("printing on printer %" PRIu32 "\n", slot);
  fencelock_error_free(error);
  fencelock_lease_free(lease); // frees the slot
  fencelock_options_free(options);
  fencelock_client_free(client);
  return failed;
}
