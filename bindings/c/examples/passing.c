// Passes a lease on as a text. Usually another process adopts it.
#include <fencelock.h>

int main(void) {
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL, *adopted = NULL;
  fencelock_buffer *detached = NULL;
  const char *text = NULL; // a secret: send it with the job, and don't log it
  size_t length = 0;
  int failed =
      fencelock_connect(NULL, NULL, &client, NULL) ||
      fencelock_acquire(client, "export-7", FENCELOCK_AUTO_LENGTH, 5000, NULL, &lease, NULL) ||
      fencelock_lease_detach(lease, 60000, &detached, NULL) || // taken for 60 s at most
      fencelock_buffer_data(detached, &text, &length, NULL) ||
      fencelock_adopt(client, text, length, NULL, &adopted, NULL);
  fencelock_buffer_free(detached);
  fencelock_lease_free(lease);
  fencelock_lease_free(adopted);
  fencelock_client_free(client);
  return failed;
}
