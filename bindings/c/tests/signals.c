// The library takes no signal that the program blocks, and its writes raise none. Callbacks have
// the program's mask, which their child processes inherit.
#include "check.h"
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <unistd.h>

static sem_t called;

static int is_blocked(int number) {
  sigset_t mask;
  CHECK(pthread_sigmask(SIG_BLOCK, NULL, &mask) == 0);
  return sigismember(&mask, number);
}

static sigset_t block(int number) {
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, number);
  CHECK(pthread_sigmask(SIG_BLOCK, &set, NULL) == 0);
  return set;
}

static void check_mask(void *) {
  CHECK(is_blocked(SIGHUP) && !is_blocked(SIGINT) && !is_blocked(SIGCHLD));
  // By default, a write to a closed pipe would end the process.
  CHECK(is_blocked(SIGPIPE));
  sem_post(&called);
}

static void provide(void *userdata, fencelock_credentials *request) {
  check_mask(userdata);
  OK(fencelock_credentials_set(request, "default", 7, "secret", 6, &error));
}

static void credentials_run_with_the_programs_mask(int connects) {
  fencelock_client_options *options = NULL;
  fencelock_client *client = NULL;
  OK(fencelock_client_options_new(&options, &error));
  OK(fencelock_client_options_set_connect_timeout_ms(options, HANG_LIMIT_MS, &error));
  OK(fencelock_client_options_set_credentials(options, provide, NULL, check_mask, &error));
  if (connects)
    OK(fencelock_connect(NULL, options, &client, &error));
  CHECK(!fencelock_client_free(client) && !fencelock_client_options_free(options));
  CHECK(sem_wait(&called) == 0);
}

static void raise_at_log(void *userdata, int32_t, const char *) {
  check_mask(userdata);
  raise(SIGTERM);
}

static void raise_at_loss(void *lost, int32_t) {
  CHECK(is_blocked(SIGTERM) && !is_blocked(SIGCHLD));
  raise(SIGUSR1);
  raise(SIGUSR2);
  sem_post(lost);
}

static volatile sig_atomic_t handled;

static void handle(int number) { handled = number; }

static void signals_that_callbacks_raise_reach_the_program(fencelock_client *client) {
  static sem_t lost;
  fencelock_lease *lease = taken(client, "a");
  int number = 0;
  int32_t was_held = 0;
  CHECK(sem_init(&lost, 0, 0) == 0);
  signal(SIGUSR1, handle);
  // This starts the callbacks' thread before the program blocks its signal.
  OK(fencelock_set_log(FENCELOCK_LOG_OFF, raise_at_log, NULL, &error));
  CHECK(!is_blocked(SIGTERM));
  sigset_t term = block(SIGTERM), user = block(SIGUSR2);
  OK(fencelock_set_log(FENCELOCK_LOG_WARN, raise_at_log, NULL, &error));
  OK(fencelock_lease_on_lost(lease, raise_at_loss, &lost, &error));
  OK(fencelock_force_release(client, "a", 1, &was_held, &error));
  CHECK(sigwait(&term, &number) == 0 && number == SIGTERM);
  CHECK(sigwait(&user, &number) == 0 && number == SIGUSR2);
  CHECK(sem_wait(&lost) == 0 && handled == SIGUSR1);
  CHECK(!fencelock_lease_free(lease));
}

// macOS sends a pipe's SIGPIPE to the process, so the writer's mask does not hold it back.
#ifndef __APPLE__
static void a_warning_to_a_closed_pipe_raises_no_signal(fencelock_client *client) {
  fencelock_lease *lease = NULL;
  int ends[2], saved = dup(STDERR_FILENO);
  signal(SIGPIPE, SIG_DFL);
  CHECK(pipe(ends) == 0 && close(ends[0]) == 0 && dup2(ends[1], STDERR_FILENO) >= 0);
  // A name with a NUL gets a warning.
  OK(fencelock_acquire(client, "b", sizeof "b", HANG_LIMIT_MS, NULL, &lease, &error));
  CHECK(dup2(saved, STDERR_FILENO) >= 0 && !is_blocked(SIGPIPE));
  CHECK(!fencelock_lease_free(lease));
}

static void post_at_log(void *logged, int32_t, const char *) { sem_post(logged); }

static void a_callback_leaves_a_pending_signal_to_the_program(void) {
  static sem_t logged;
  fencelock_client *client = connected();
  fencelock_lease *lease = taken(client, "c");
  int number = 0;
  int32_t was_held = 0;
  CHECK(sem_init(&logged, 0, 0) == 0);
  OK(fencelock_set_log(FENCELOCK_LOG_WARN, post_at_log, &logged, &error));
  // The callback's mask lacks this signal.
  sigset_t alarm = block(SIGALRM);
  CHECK(kill(getpid(), SIGALRM) == 0);
  OK(fencelock_force_release(client, "c", 1, &was_held, &error));
  CHECK(sem_wait(&logged) == 0);
  CHECK(sigwait(&alarm, &number) == 0 && number == SIGALRM);
  CHECK(!fencelock_lease_free(lease) && !fencelock_client_free(client));
}
#endif

int main(void) {
  fencelock_client *client = connected();
  CHECK(sem_init(&called, 0, 0) == 0);
#ifndef __APPLE__
  a_warning_to_a_closed_pipe_raises_no_signal(client);
  a_callback_leaves_a_pending_signal_to_the_program();
#endif
  block(SIGHUP);
  credentials_run_with_the_programs_mask(0);
  credentials_run_with_the_programs_mask(1);
  signals_that_callbacks_raise_reach_the_program(client);
  CHECK(!fencelock_client_free(client));
  return 0;
}
