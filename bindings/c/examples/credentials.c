// Logs in with the password that a file has when a connection is opened.
#include <fencelock.h>
#include <stdio.h>
#include <string.h>

static void read_password(void *path, fencelock_credentials *request) {
  char line[4096];
  FILE *file = fopen(path, "r");
  if (file && fgets(line, sizeof line, file))
    fencelock_credentials_set(request, "default", FENCELOCK_AUTO_LENGTH, line, strcspn(line, "\n"),
                              NULL);
  else
    fencelock_credentials_fail(request, "no password file", FENCELOCK_AUTO_LENGTH, NULL);
  if (file)
    fclose(file);
}

int main(void) {
  fencelock_client_options *options = NULL;
  fencelock_client *client = NULL;
  fencelock_client_options_new(&options, NULL);
  fencelock_client_options_set_credentials(options, read_password, "password.txt", NULL, NULL);
  int failed = fencelock_connect(NULL, options, &client, NULL);
  fencelock_client_options_free(options);
  fencelock_client_free(client);
  return failed;
}
