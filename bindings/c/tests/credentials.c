// Credentials from a callback and from a source. The server accepts any password of `default`.
#include "check.h"
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>

struct provider {
  const char *user; // NULL: leaves the request unanswered; empty: fails
  sem_t destroyed;
};

static void provide(void *userdata, fencelock_credentials *request) {
  const char *user = ((struct provider *)userdata)->user;
  if (user == NULL)
    return;
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_credentials_set(request, "", 0, "\xff", 1, &error));
  if (*user == '\0')
    OK(fencelock_credentials_fail(request, "no vault", 8, &error));
  else
    OK(fencelock_credentials_set(request, user, strlen(user), "secret", 6, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_credentials_fail(request, "twice", 5, &error));
}

static void destroy(void *userdata) { sem_post(&((struct provider *)userdata)->destroyed); }

static fencelock_client_options *patient_options(void) {
  fencelock_client_options *options = NULL;
  OK(fencelock_client_options_new(&options, &error));
  OK(fencelock_client_options_set_connect_timeout_ms(options, HANG_LIMIT_MS, &error));
  return options;
}

static void connects(const char *user, int32_t status, const char *message) {
  // Static, as the thread of `destroy` may still be in sem_post when this function returns.
  static struct provider providers[4], *next = providers;
  struct provider *provider = next++;
  fencelock_client_options *options = patient_options();
  fencelock_client *client = NULL;
  fencelock_error *failure = NULL;
  provider->user = user;
  CHECK(sem_init(&provider->destroyed, 0, 0) == 0);
  OK(fencelock_client_options_set_credentials(options, provide, provider, destroy, &error));
  CHECK(fencelock_connect(NULL, options, &client, &failure) == status);
  CHECK(status == FENCELOCK_OK || strstr(fencelock_error_message(failure), message) != NULL);
  CHECK(!fencelock_error_free(failure) && !fencelock_client_options_free(options));
  if (client != NULL) {
    fencelock_lease *lease = taken(client, "a");
    CHECK(sem_trywait(&provider->destroyed) != 0);
    OK(fencelock_release(lease, &error));
    CHECK(!fencelock_lease_free(lease) && !fencelock_client_free(client));
  }
  CHECK(sem_wait(&provider->destroyed) == 0);
}

static void *connect_with(void *options) {
  fencelock_client *client = NULL;
  OK(fencelock_connect(NULL, options, &client, &error));
  return client;
}

static void a_source_is_answered_by_another_thread(void) {
  fencelock_credential_source *source = NULL;
  fencelock_credentials *request = NULL;
  fencelock_client_options *options = patient_options();
  struct pollfd watched = {.events = POLLIN};
  pthread_t thread;
  void *client = NULL;
  int answers = 0;
  OK(fencelock_credential_source_new(&source, &error));
  OK(fencelock_client_options_set_credential_source(options, source, &error));
  OK(fencelock_credential_source_fd(source, &watched.fd, &error));
  OK(fencelock_credential_source_next(source, &request, &error));
  CHECK(request == NULL && pthread_create(&thread, NULL, connect_with, options) == 0);
  while (answers == 0) {
    CHECK(poll(&watched, 1, HANG_LIMIT_MS) == 1);
    OK(fencelock_credential_source_next(source, &request, &error));
    if (request != NULL)
      answers += !fencelock_credentials_set(request, "default", 7, "secret", 6, NULL);
  }
  CHECK(pthread_join(thread, &client) == 0 && !fencelock_client_free(client));

  fencelock_client *none = NULL;
  CHECK(!fencelock_credential_source_free(source));
  EXPECT(FENCELOCK_UNAVAILABLE, fencelock_connect(NULL, options, &none, &error));
  CHECK(!fencelock_client_options_free(options));
}

int main(void) {
  connects("default", FENCELOCK_OK, "");
  connects("stranger", FENCELOCK_DENIED, "");
  connects("", FENCELOCK_UNAVAILABLE, "no vault");
  connects(NULL, FENCELOCK_UNAVAILABLE, "without a call of fencelock_credentials_set");
  a_source_is_answered_by_another_thread();
  return 0;
}
