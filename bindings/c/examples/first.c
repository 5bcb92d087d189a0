#include <fencelock.h>
#include <stdio.h>

int main(void) {
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  int status = fencelock_connect(NULL, NULL, &client, NULL); // NULL: FENCELOCK_URL
  if (status == FENCELOCK_OK)
    status = fencelock_acquire(client, "invoice-17", 10, FENCELOCK_FOREVER, NULL, &lease, NULL);
  if (status == FENCELOCK_OK)
    puts("working under the lock");
  fencelock_lease_free(lease); // releases the lock
  fencelock_client_free(client);
  return status;
}
