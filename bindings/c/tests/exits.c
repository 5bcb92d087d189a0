// An exit frees a lock only after the program's last write, and the library lets its threads and
// its process end. Each case runs in a child, and takes the lock of its own name.
#include "check.h"
#include <linux/io_uring.h>
#include <pthread.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

// A forked child lacks the parent's threads, so memory that only they refer to looks leaked.
const char *__asan_default_options(void) { return "detect_leaks=0"; }

static fencelock_client *client;
static fencelock_lease *lease;
static const char *name;

// Takes the lock for longer than the test lasts, so that only a release frees it.
static void take(void) {
  fencelock_options *options = NULL;
  client = connected();
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_ttl_ms(options, 600000, &error));
  OK(fencelock_acquire(client, name, strlen(name), HANG_LIMIT_MS, options, &lease, &error));
  CHECK(fencelock_options_free(options) == FENCELOCK_OK);
}

static void *sleep_for_ever(void *) {
  for (;;)
    pause();
  return NULL;
}

static pthread_t start(void *(*work)(void *)) {
  pthread_t thread;
  CHECK(pthread_create(&thread, NULL, work, NULL) == 0);
  return thread;
}

static void ignore_loss(void *, int32_t) {}

static void ignore_line(void *, int32_t, const char *) {}

static ssize_t write_under_the_lock(void *, const char *, size_t length) {
  OK(fencelock_lease_renew(lease, &error));
  return (ssize_t)length;
}

static void leave_a_buffer(void) {
  take();
  // The thread for callbacks is none of the program's.
  OK(fencelock_lease_on_lost(lease, ignore_loss, NULL, &error));
  FILE *file = fopencookie(NULL, "w", (cookie_io_functions_t){.write = write_under_the_lock});
  CHECK(file != NULL && fputs("unflushed", file) >= 0);
}

static void use_and_free_the_lease(void) {
  OK(fencelock_lease_renew(lease, &error));
  CHECK(fencelock_lease_free(taken(client, "late")) == FENCELOCK_OK);
  CHECK(fencelock_lease_free(lease) == FENCELOCK_OK);
}

// Beside the thread, only the handler's own release can free the lock.
static void release_in_a_late_handler(void) {
  CHECK(atexit(use_and_free_the_lease) == 0);
  take();
  start(sleep_for_ever);
}

static void (*destructor)(void);

[[gnu::destructor]] static void run_destructor(void) {
  if (destructor != NULL)
    destructor();
}

static void release_in_a_destructor(void) {
  destructor = use_and_free_the_lease;
  take();
  start(sleep_for_ever);
}

static void leave_a_thread(void) {
  take();
  start(sleep_for_ever);
}

static void leave_a_thread_and_a_forgotten_lease(void) {
  leave_a_thread();
  OK(fencelock_lease_forget(lease, &error));
}

static void leave_a_child(void) {
  take();
  CHECK(popen("cat", "w") != NULL);
}

static void *map_ring(int ring, size_t size, off_t part) {
  void *mapped = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, ring, part);
  CHECK(mapped != MAP_FAILED);
  return mapped;
}

// Gives a request to a worker of io_uring, which the kernel lists among the threads. Returns false
// where io_uring is forbidden, as in most containers.
static bool submit_to_a_worker(struct io_uring_sqe request, unsigned awaited) {
  struct io_uring_params params = {};
  int ring = (int)syscall(SYS_io_uring_setup, 1, &params);
  if (ring < 0)
    return false;
  request.flags = IOSQE_ASYNC;
  *(struct io_uring_sqe *)map_ring(ring, sizeof request, IORING_OFF_SQES) = request;
  unsigned *queue = map_ring(ring, params.sq_off.array + sizeof *queue, IORING_OFF_SQ_RING);
  queue[params.sq_off.tail / sizeof *queue] = 1;
  CHECK(syscall(SYS_io_uring_enter, ring, 1, awaited, IORING_ENTER_GETEVENTS, NULL, 0) == 1);
  return true;
}

static void leave_an_idle_worker_of_the_kernel(void) {
  take();
  submit_to_a_worker((struct io_uring_sqe){.opcode = IORING_OP_NOP}, 1);
}

// The worker sleeps until the first pipe has data, and would then write it to the second.
static void leave_a_blocked_worker_of_the_kernel(void) {
  take();
  int from[2], to[2];
  CHECK(pipe(from) == 0 && pipe(to) == 0);
  struct io_uring_sqe splice = {.opcode = IORING_OP_SPLICE, .len = 1};
  splice.splice_fd_in = from[0];
  splice.fd = to[1];
  splice.splice_off_in = splice.off = UINT64_MAX;
  if (!submit_to_a_worker(splice, 0))
    start(sleep_for_ever);
}

// A later client has to start the threads again.
static void *use_two_clients(void *) {
  OK(fencelock_set_log(FENCELOCK_LOG_DEBUG, ignore_line, NULL, &error));
  for (int round = 0; round < 2; round++) {
    take();
    OK(fencelock_lease_on_lost(lease, ignore_loss, NULL, &error));
    OK(fencelock_release(lease, &error));
    CHECK(!fencelock_lease_free(lease) && !fencelock_client_free(client));
  }
  return NULL;
}

static void use_clients_at_the_end(void) { use_two_clients(NULL); }

// The handler runs once every thread has ended, also the library's.
static void end_the_main_thread(void) {
  CHECK(atexit(use_clients_at_the_end) == 0);
  start(use_two_clients);
  pthread_exit(NULL);
}

static void *work_while_cancelled(void *) {
  CHECK(pthread_cancel(pthread_self()) == 0);
  take();
  // Some of these go over the thread's own connection, once it has one.
  for (int round = 0; round < 20; round++)
    CHECK(fencelock_lease_free(taken(client, "beside")) == FENCELOCK_OK);
  OK(fencelock_release(lease, &error));
  pthread_testcancel();
  return NULL;
}

static void cancel_a_thread(void) {
  void *result = NULL;
  CHECK(pthread_join(start(work_while_cancelled), &result) == 0);
  CHECK(result == PTHREAD_CANCELED && !is_held(lease));
}

#define CASE(run, is_freed) {#run, run, is_freed}

static const struct {
  const char *name;
  void (*run)(void);
  bool is_freed;
} CASES[] = {
    CASE(leave_a_buffer, true),
    CASE(release_in_a_late_handler, true),
    CASE(release_in_a_destructor, true),
    CASE(leave_a_thread, false),
    CASE(leave_a_thread_and_a_forgotten_lease, false),
    CASE(leave_a_child, false),
    CASE(leave_an_idle_worker_of_the_kernel, true),
    CASE(leave_a_blocked_worker_of_the_kernel, false),
    CASE(end_the_main_thread, true),
    CASE(cancel_a_thread, true),
};

int main(void) {
  const size_t count = sizeof CASES / sizeof *CASES;
  // This process connects last, so that a child's handler can be older than the library's.
  for (size_t i = 0; i < count; i++) {
    name = CASES[i].name;
    fprintf(stderr, "%s\n", name);
    pid_t pid = fork();
    if (pid == 0) {
      CASES[i].run();
      return 0;
    }
    int status = -1;
    CHECK(waitpid(pid, &status, 0) == pid && status == 0);
  }
  client = connected();
  for (size_t i = 0; i < count; i++) {
    name = CASES[i].name;
    fprintf(stderr, "the lock of %s\n", name);
    EXPECT(CASES[i].is_freed ? FENCELOCK_OK : FENCELOCK_ACQUIRE_TIMEOUT,
           fencelock_acquire(client, name, strlen(name), CASES[i].is_freed ? HANG_LIMIT_MS : 0,
                             NULL, &lease, &error));
  }
}
