// Loads libraries with dlopen, as Python, Node, Ruby and Java do. If the last one has the C
// interface, takes a lock with it.
#include <dlfcn.h>
#include <fencelock.h>
#include <stdio.h>

#define FIND(name) ((typeof(name) *)dlsym(library, #name))

int main(int count, char **paths) {
  void *library = NULL;
  for (int i = 1; i < count; i++) {
    library = dlopen(paths[i], RTLD_NOW | RTLD_GLOBAL);
    if (library == NULL) {
      fprintf(stderr, "%s\n", dlerror());
      return 1;
    }
  }
  if (FIND(fencelock_connect) == NULL) {
    puts("loaded");
    return 0;
  }
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  fencelock_error *error = NULL;
  if (FIND(fencelock_connect)(NULL, NULL, &client, &error) != FENCELOCK_OK ||
      FIND(fencelock_acquire)(client, "a", 1, 60000, NULL, &lease, &error) != FENCELOCK_OK ||
      FIND(fencelock_release)(lease, &error) != FENCELOCK_OK) {
    fprintf(stderr, "%s\n", FIND(fencelock_error_message)(error));
    return 1;
  }
  puts("loaded, and has taken a lock");
  return 0;
}
