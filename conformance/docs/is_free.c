// Exits with 0 if the lock that its argument names can be acquired without a wait.
#include <fencelock.h>
#include <stdio.h>
#include <string.h>

int main(int count, char **arguments) {
  if (count != 2)
    return 2;
  const char *name = arguments[1];
  fencelock_error *error = NULL;
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  int status = fencelock_connect(NULL, NULL, &client, &error);
  if (status == FENCELOCK_OK)
    status = fencelock_acquire(client, name, strlen(name), 0, NULL, &lease, &error);
  if (status != FENCELOCK_OK) {
    fprintf(stderr, "%s is not free: status %d\n", name, status);
    return 1;
  }
  fencelock_lease_free(lease);
  fencelock_client_free(client);
  return 0;
}
