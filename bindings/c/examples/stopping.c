// Works until SIGTERM or Ctrl-C, and finishes the current job before it exits.
#include <fencelock.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

static sigset_t stopping;

static void *close_when_told(void *client) {
  int which;
  sigwait(&stopping, &which);
  fencelock_client_close_within(client, 20000, NULL);
  return NULL;
}

int main(void) {
  // Block the signals before any thread starts, so that only sigwait receives them.
  sigemptyset(&stopping);
  sigaddset(&stopping, SIGTERM);
  sigaddset(&stopping, SIGINT);
  pthread_sigmask(SIG_BLOCK, &stopping, NULL);

  fencelock_error *error = NULL;
  fencelock_client *client = NULL; // FENCELOCK_URL
  int status = fencelock_connect(NULL, NULL, &client, &error);
  pthread_t closing;
  if (status == FENCELOCK_OK)
    pthread_create(&closing, NULL, close_when_told, client);

  const char *name = "send-invoices";
  while (status == FENCELOCK_OK) {
    fencelock_lease *lease = NULL;
    status = fencelock_acquire(client, name, FENCELOCK_AUTO_LENGTH, FENCELOCK_FOREVER, NULL, &lease,
                               &error);
    if (status != FENCELOCK_OK)
      break;
    uint64_t fence = 0;
    fencelock_lease_fence(lease, &fence, NULL);
    printf("begun with fencing token %" PRIu64 "\n", fence);
    fflush(stdout);
    usleep(500000); // your work
    printf("finished\n");
    fencelock_lease_free(lease); // releases it
  }
  if (status != FENCELOCK_CLOSED) {
    fprintf(stderr, "%s\n", fencelock_error_message(error));
    return 1;
  }
  fencelock_error_free(error);
  pthread_join(closing, NULL);
  printf("told to stop\n");
  fencelock_client_free(client);
  return 0;
}
