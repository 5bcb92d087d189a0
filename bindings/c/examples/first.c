#include <fencelock.h>
#include <stdio.h>

int main(void) {
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  fencelock_error *error = NULL;
  int status = fencelock_connect(NULL, NULL, &client, &error); // NULL: FENCELOCK_URL
  if (status == FENCELOCK_OK)                                  // waits up to 5000 ms
    status =
        fencelock_acquire(client, "invoice-17", FENCELOCK_AUTO_LENGTH, 5000, NULL, &lease, &error);
  if (status == FENCELOCK_OK)
    puts("working under the lock");
  else
    fprintf(stderr, "%s\n", fencelock_error_message(error));
  fencelock_error_free(error);
  fencelock_lease_free(lease); // releases the lock
  fencelock_client_free(client);
  return status;
}
