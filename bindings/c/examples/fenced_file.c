// Replaces a file, unless a newer holder has opened it.
#include <fencelock.h>

int main(void) {
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  fencelock_fenced_file *file = NULL;
  fencelock_buffer *old = NULL; // stays NULL if the file is missing
  int failed =
      fencelock_connect(NULL, NULL, &client, NULL) ||
      fencelock_acquire(client, "report", FENCELOCK_AUTO_LENGTH, 5000, NULL, &lease, NULL) ||
      fencelock_lease_fenced_file(lease, "report.txt", &file, NULL) ||
      fencelock_fenced_file_read(file, &old, NULL) ||
      fencelock_fenced_file_replace(file, old ? "again" : "first", FENCELOCK_AUTO_LENGTH, NULL);
  fencelock_buffer_free(old);
  fencelock_fenced_file_free(file);
  fencelock_lease_free(lease);
  fencelock_client_free(client);
  return failed;
}
