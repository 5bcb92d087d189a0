// Takes a lock so often that the caller's thread gets a connection of its own. That writes by other
// system calls than the shared connection. The timeouts allow for valgrind on a busy machine.
#include <fencelock.h>

int main() {
  fencelock_client_options *options = nullptr;
  fencelock_client_options_new(&options, nullptr);
  fencelock_client_options_set_connect_timeout_ms(options, 60'000, nullptr);
  fencelock_client_options_set_response_timeout_ms(options, 60'000, nullptr);
  fencelock_client *client = nullptr;
  int status = fencelock_connect(nullptr, options, &client, nullptr);
  fencelock_client_options_free(options);
  for (int count = 0; count < 100 && status == FENCELOCK_OK; count++) {
    fencelock_lease *lease = nullptr;
    status = fencelock_acquire(client, "a", 1, 60'000, nullptr, &lease, nullptr);
    fencelock_lease_free(lease);
  }
  fencelock_client_free(client);
  return status;
}
