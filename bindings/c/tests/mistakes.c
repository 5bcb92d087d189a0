// Makes two mistakes in a callback, which the suppressions that we install must not hide: a data
// race for ThreadSanitizer, and a jump on an uninitialised value for valgrind.
#include "check.h"
#include <stdatomic.h>
#include <unistd.h>

static int unguarded;
static atomic_bool has_run;

static void mistaken_callback(void *uninitialised, int32_t) {
  unguarded++;
  if (*(int *)uninitialised == 17)
    puts("17");
  atomic_store_explicit(&has_run, true, memory_order_relaxed);
}

int main(void) {
  fencelock_client *client = connected();
  fencelock_lease *lease = taken(client, "mistakes");
  OK(fencelock_lease_on_lost(lease, mistaken_callback, malloc(sizeof(int)), &error));
  OK(fencelock_client_close(client, &error));
  unguarded++;
  // A relaxed load does not order the two increments.
  for (int ms = 0; !atomic_load_explicit(&has_run, memory_order_relaxed); ms++) {
    CHECK(ms < HANG_LIMIT_MS);
    usleep(1000);
  }
}
