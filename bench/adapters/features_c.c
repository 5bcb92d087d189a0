// fencelock's C library for bench/features.py: `features_c FOLDER URL`.
#include "serve.h"
#include <fencelock.h>
#include <hiredis/hiredis.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { MAX_SIZE = 1000, NAME_SIZE = 256, HOUR_MS = 3600000 };
#define AUTO FENCELOCK_AUTO_LENGTH
#define EXPECT(condition) ((condition) ? (void)0 : die("line %d: not %s", __LINE__, #condition))
// Calls a function of fencelock with `&error` as its last argument, and exits if it fails.
#define MUST(function, ...)                                                                        \
  do {                                                                                             \
    fencelock_error *error = NULL;                                                                 \
    if (function(__VA_ARGS__, &error) != FENCELOCK_OK)                                             \
      die("%s: %s", #function, fencelock_error_message(error));                                    \
  } while (0)

typedef struct {
  char text[NAME_SIZE];
} name_t;

typedef struct {
  name_t name;
  pthread_t thread;
  long long acquired;
} caller_t;

typedef void step_t(caller_t *);

static const char *folder, *url;
static fencelock_client *client, *other;
static redisContext *redis;

// The present turn.
static char prefix[NAME_SIZE];
static int size;
static fencelock_options *options;
static step_t *operation;
static caller_t callers[MAX_SIZE];
static fencelock_lease *held[MAX_SIZE];
static int held_count;
// The ns that an operation reports in place of its whole duration, or 0.
static long long measured;
static pthread_barrier_t barrier;

static name_t number(const char *name, long long n) {
  name_t numbered;
  snprintf(numbered.text, NAME_SIZE, "%.200s-%04lld", name, n);
  return numbered;
}

static fencelock_lease *take(fencelock_client *owner, const char *name, fencelock_options *how) {
  fencelock_lease *lease;
  MUST(fencelock_acquire, owner, name, AUTO, FENCELOCK_FOREVER, how, &lease);
  return lease;
}

static void leave(fencelock_lease *lease) {
  MUST(fencelock_leave, lease);
  fencelock_lease_free(lease);
}

static void hold(fencelock_lease *lease) { held[held_count++] = lease; }

// Acquires a set of the caller's first `count` numbered locks. Returns NULL if a try finds one
// taken.
static fencelock_lease *take_set(fencelock_client *owner, caller_t *c, int count, int is_try) {
  fencelock_options *all;
  fencelock_lease *lease;
  MUST(fencelock_options_copy, options, &all);
  for (int i = 1; i < count; i++)
    MUST(fencelock_options_add_lock, all, owner, number(c->name.text, i).text, AUTO, options);
  if (is_try)
    MUST(fencelock_try_acquire, owner, number(c->name.text, 0).text, AUTO, all, &lease);
  else
    lease = take(owner, number(c->name.text, 0).text, all);
  fencelock_options_free(all);
  return lease;
}

static size_t count_holders(fencelock_inspection *inspection) {
  size_t holders;
  MUST(fencelock_inspection_holders, inspection, &holders);
  fencelock_inspection_free(inspection);
  return holders;
}

static uint64_t count_waiters(const char *name) {
  fencelock_inspection *inspection;
  uint64_t waiters;
  MUST(fencelock_inspect, other, name, AUTO, &inspection);
  MUST(fencelock_inspection_waiters, inspection, &waiters);
  fencelock_inspection_free(inspection);
  return waiters;
}

// Runs a job of `once`, or of `every` if `tick` is NULL. Returns whether it was due.
static int run_job(const char *name, const char *tick) {
  fencelock_options *job;
  fencelock_lease *lease;
  int32_t is_done = 0;
  MUST(fencelock_options_new, &job);
  if (tick != NULL) {
    MUST(fencelock_options_set_once, job, tick, AUTO, 0);
    lease = take(client, name, job);
    MUST(fencelock_lease_is_done, lease, &is_done);
  } else {
    MUST(fencelock_options_set_every_ms, job, HOUR_MS);
    MUST(fencelock_try_acquire, client, name, AUTO, job, &lease);
  }
  fencelock_options_free(job);
  if (lease == NULL)
    return 0;
  if (!is_done)
    MUST(fencelock_lease_mark_done, lease);
  leave(lease);
  return !is_done;
}

static redisReply *send_call(fencelock_script_call *call, int with_source) {
  fencelock_command sent;
  MUST(fencelock_script_call_command, call, with_source, &sent);
  redisReply *reply =
      redisCommandArgv(redis, (int)sent.count, (const char **)sent.words, sent.lengths);
  EXPECT(reply != NULL);
  return reply;
}

static void write_fenced(int count) {
  static const char *const words[] = {"SET", "data", "1"};
  fencelock_command commands[count];
  fencelock_script_call *call;
  for (int i = 0; i < count; i++)
    commands[i] = (fencelock_command){.count = 3, .words = words};
  MUST(fencelock_fenced_call, held[0], NULL, 0, 0, NULL, 0, commands, (size_t)count, &call);
  redisReply *reply = send_call(call, 0);
  if (reply->type == REDIS_REPLY_ERROR) { // The server lacks the script.
    freeReplyObject(reply);
    reply = send_call(call, 1);
  }
  EXPECT(reply->type == REDIS_REPLY_ARRAY && reply->element[0]->integer > 0);
  freeReplyObject(reply);
  fencelock_script_call_free(call);
}

static long long cpu_ns(void) {
  struct timespec t;
  clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
  return t.tv_sec * 1000000000LL + t.tv_nsec;
}

// Preparations, which run on the main thread.

static void hold_own(caller_t *c) { hold(take(client, c->name.text, NULL)); }
static void hold_elsewhere(caller_t *c) { hold(take(other, c->name.text, NULL)); }
static void hold_set(caller_t *c) { hold(take_set(client, c, size, 0)); }
static void hold_last(caller_t *c) { hold(take(other, number(c->name.text, size - 1).text, NULL)); }
static void finish_once(caller_t *c) { run_job(c->name.text, "tick"); }
static void finish_every(caller_t *c) { run_job(c->name.text, NULL); }
static void hold_listed(caller_t *c) { hold(take_set(other, c, size, 0)); }

static void hold_one_listed(caller_t *c) {
  leave(take_set(other, c, size, 0));
  hold(take_set(other, c, 1, 0));
}

static void hold_shares(caller_t *c) {
  for (int i = 0; i < size; i++)
    hold(take(other, c->name.text, options));
}

static void hold_many(caller_t *c) {
  for (int i = 0; i < size; i++)
    hold(take(client, number(c->name.text, i).text, options));
}

// Operations.

static void pair(caller_t *c) { leave(take(client, c->name.text, options)); }
static void new_name(caller_t *c) {
  leave(take(client, number(c->name.text, now_ns()).text, NULL));
}
static void linger(caller_t *c) { (void)c, leave(take(client, prefix, options)); }
static void set_pair(caller_t *c) { leave(take_set(client, c, size, 0)); }
static void extend(caller_t *c) { MUST(fencelock_lease_renew, held[c - callers]); }
static void once(caller_t *c) { EXPECT(run_job(c->name.text, number("tick", now_ns()).text)); }
static void once_done(caller_t *c) { EXPECT(!run_job(c->name.text, "tick")); }
static void every(caller_t *c) { EXPECT(run_job(number(c->name.text, now_ns()).text, NULL)); }
static void every_not_due(caller_t *c) { EXPECT(!run_job(c->name.text, NULL)); }
static void fenced(caller_t *c) { (void)c, write_fenced(size); }
static void fenced_set(caller_t *c) { (void)c, write_fenced(1); }

static void try_taken(caller_t *c) {
  fencelock_lease *lease;
  MUST(fencelock_try_acquire, client, c->name.text, AUTO, NULL, &lease);
  EXPECT(lease == NULL);
}

static void *wait_once(void *argument) {
  caller_t *waiter = argument;
  fencelock_lease *lease = take(client, waiter->name.text, options);
  waiter->acquired = now_ns();
  leave(lease);
  return NULL;
}

static void hand_off(caller_t *c) {
  static caller_t waiters[MAX_SIZE];
  fencelock_lease *lease = take(other, c->name.text, NULL);
  for (int i = 0; i < size; i++) {
    waiters[i].name = c->name;
    EXPECT(pthread_create(&waiters[i].thread, NULL, wait_once, &waiters[i]) == 0);
  }
  while (count_waiters(c->name.text) < (uint64_t)size)
    usleep(2000);
  usleep(2000); // A waiter is in the queue a moment before it begins to sleep.
  long long released = now_ns();
  leave(lease);
  for (int i = 0; i < size; i++) {
    pthread_join(waiters[i].thread, NULL);
    EXPECT(waiters[i].acquired > released);
    if (waiters[i].acquired - released > measured)
      measured = waiters[i].acquired - released;
  }
}

static void set_taken(caller_t *c) {
  long long begun = now_ns();
  EXPECT(take_set(client, c, size, 1) == NULL);
  measured = now_ns() - begun;
  // The try releases its locks in the background, so the next try could stop at one of them.
  leave(take_set(client, c, size - 1, 0));
}

static void renewal(caller_t *) {
  long long begun = cpu_ns();
  sleep(1);
  measured = cpu_ns() - begun;
  for (int i = 0; i < held_count; i++)
    MUST(fencelock_lease_check, held[i]);
}

static void inspect(caller_t *c) {
  fencelock_inspection *inspection;
  MUST(fencelock_inspect, client, c->name.text, AUTO, &inspection);
  EXPECT(count_holders(inspection) > 0);
}

static void watch(caller_t *c) {
  fencelock_leader_watch *leader_watch;
  fencelock_inspection *inspection;
  MUST(fencelock_leader_watch_new, client, c->name.text, AUTO, &leader_watch);
  MUST(fencelock_leader_watch_next, leader_watch, NULL, &inspection);
  EXPECT(count_holders(inspection) == 1);
  fencelock_leader_watch_free(leader_watch);
}

static void detach(caller_t *c) {
  fencelock_lease *lease = take(client, c->name.text, NULL);
  fencelock_buffer *detached;
  const char *text;
  size_t length;
  MUST(fencelock_lease_detach, lease, 0, &detached);
  fencelock_lease_free(lease);
  MUST(fencelock_buffer_data, detached, &text, &length);
  MUST(fencelock_adopt, other, text, length, NULL, &lease);
  fencelock_buffer_free(detached);
  leave(lease);
}

static size_t count_listed(caller_t *c) {
  char pattern[NAME_SIZE + 2];
  fencelock_listing *listing;
  size_t count;
  snprintf(pattern, sizeof pattern, "%s-*", c->name.text);
  MUST(fencelock_list, client, pattern, AUTO, MAX_SIZE, &listing, &count);
  fencelock_listing_free(listing);
  return count;
}

static void list(caller_t *c) { EXPECT(count_listed(c) == (size_t)size); }
static void list_released(caller_t *c) { EXPECT(count_listed(c) == 1); }

static void force_release(caller_t *c) {
  fencelock_lease *lease = take(client, c->name.text, NULL);
  int32_t was_held;
  MUST(fencelock_force_release, other, c->name.text, AUTO, &was_held);
  EXPECT(was_held && fencelock_release(lease, NULL) == FENCELOCK_LOST);
  fencelock_lease_free(lease);
}

static void fenced_file(caller_t *c) {
  static char content[MAX_SIZE * 1000];
  char path[4096];
  fencelock_fenced_file *file;
  snprintf(path, sizeof path, "%s/%s", folder, c->name.text);
  MUST(fencelock_lease_fenced_file, held[0], path, &file);
  MUST(fencelock_fenced_file_replace, file, content, (size_t)size * 1000);
  fencelock_fenced_file_free(file);
}

static void connect_pair(caller_t *c) {
  fencelock_client *fresh;
  MUST(fencelock_connect, url, NULL, &fresh);
  leave(take(fresh, c->name.text, NULL));
  MUST(fencelock_client_close, fresh);
  fencelock_client_free(fresh);
}

static void close_holder(caller_t *c) {
  fencelock_client *fresh;
  fencelock_lease *leases[size];
  MUST(fencelock_connect, url, NULL, &fresh);
  for (int i = 0; i < size; i++)
    leases[i] = take(fresh, number(c->name.text, i).text, NULL);
  long long begun = now_ns();
  MUST(fencelock_client_close, fresh);
  measured = now_ns() - begun;
  for (int i = 0; i < size; i++)
    fencelock_lease_free(leases[i]);
  fencelock_client_free(fresh);
}

static const struct feature {
  const char *name;
  step_t *prepare, *run;
  // An option of the turn's locks, and its value.
  const char *option;
  double value;
} features[] = {
    {"pair", NULL, pair, NULL, 0},
    {"new_name", NULL, new_name, NULL, 0},
    {"unconfirmed", NULL, pair, "confirm_release", 0},
    {"long_ttl", NULL, pair, "ttl", 60000},
    {"linger", NULL, linger, "linger", 20},
    {"try_taken", hold_elsewhere, try_taken, NULL, 0},
    {"hand_off", NULL, hand_off, NULL, 0},
    {"hand_off_readers", NULL, hand_off, "shared", 1},
    {"reader", hold_shares, pair, "shared", 1},
    {"slot", hold_shares, pair, "slots", 1024},
    {"set", NULL, set_pair, NULL, 0},
    {"set_of_readers", NULL, set_pair, "shared", 1},
    {"set_of_slots", NULL, set_pair, "slots", 4},
    {"set_taken", hold_last, set_taken, NULL, 0},
    {"extend", hold_own, extend, NULL, 0},
    {"renewal", hold_many, renewal, "ttl", 3000},
    {"once", NULL, once, NULL, 0},
    {"once_done", finish_once, once_done, NULL, 0},
    {"every", NULL, every, NULL, 0},
    {"every_not_due", finish_every, every_not_due, NULL, 0},
    // C has no election object: a leader acquires the lock, and the others inspect it.
    {"campaign", NULL, pair, NULL, 0},
    {"leader", hold_elsewhere, inspect, NULL, 0},
    {"watch", hold_elsewhere, watch, NULL, 0},
    {"detach", NULL, detach, NULL, 0},
    {"inspect", hold_elsewhere, inspect, NULL, 0},
    {"inspect_readers", hold_shares, inspect, "shared", 1},
    {"list", hold_listed, list, NULL, 0},
    {"list_released", hold_one_listed, list_released, NULL, 0},
    {"force_release", NULL, force_release, NULL, 0},
    {"fenced", hold_own, fenced, NULL, 0},
    {"fenced_set", hold_set, fenced_set, NULL, 0},
    {"fenced_file", hold_own, fenced_file, NULL, 0},
    {"connect", NULL, connect_pair, NULL, 0},
    {"close", NULL, close_holder, NULL, 0},
};

static const struct feature *find_feature(const char *name) {
  for (size_t i = 0; i < sizeof features / sizeof *features; i++)
    if (strcmp(features[i].name, name) == 0)
      return &features[i];
  die("no feature %s", name);
}

// Runs the operation between two waits at the barrier, until the turn has no operation any more.
static void *follow_barrier(void *caller) {
  for (;;) {
    pthread_barrier_wait(&barrier);
    if (operation == NULL)
      return NULL;
    operation(caller);
    pthread_barrier_wait(&barrier);
  }
}

// Prints the ns of each run. The main thread is the first caller.
static void run_turn(const struct feature *feature, int count, int ms) {
  EXPECT(size <= MAX_SIZE && count <= MAX_SIZE);
  MUST(fencelock_options_new, &options);
  if (feature->option != NULL)
    MUST(fencelock_options_set, options, feature->option, feature->value, NULL, 0);
  operation = feature->run;
  pthread_barrier_init(&barrier, NULL, (unsigned)count);
  for (int i = 0; i < count; i++) {
    callers[i].name = number(prefix, i);
    if (feature->prepare != NULL)
      feature->prepare(&callers[i]);
    if (i > 0)
      EXPECT(pthread_create(&callers[i].thread, NULL, follow_barrier, &callers[i]) == 0);
  }
  long long until = now_ns() + ms * 1000000LL;
  do {
    measured = 0;
    long long begun = now_ns();
    if (count > 1)
      pthread_barrier_wait(&barrier);
    operation(&callers[0]);
    if (count > 1)
      pthread_barrier_wait(&barrier);
    printf(" %lld", measured != 0 ? measured : now_ns() - begun);
  } while (now_ns() < until);
  operation = NULL;
  pthread_barrier_wait(&barrier);
  for (int i = 1; i < count; i++)
    pthread_join(callers[i].thread, NULL);
  pthread_barrier_destroy(&barrier);
  while (held_count > 0)
    leave(held[--held_count]);
  fencelock_options_free(options);
}

int main(int argc, char **argv) {
  char line[1024], feature[64];
  int port, count, ms;
  if (argc != 3 || sscanf(argv[2], "redis://127.0.0.1:%d", &port) != 1)
    die("usage: features_c FOLDER redis://127.0.0.1:PORT");
  folder = argv[1];
  url = argv[2];
  redis = redisConnect("127.0.0.1", port);
  EXPECT(redis != NULL && redis->err == 0);
  MUST(fencelock_connect, url, NULL, &client);
  MUST(fencelock_connect, url, NULL, &other);
  while (fgets(line, sizeof line, stdin) != NULL) {
    printf("ok");
    if (sscanf(line, "%63s %199s %d %d %d", feature, prefix, &size, &count, &ms) == 5)
      run_turn(find_feature(feature), count, ms);
    else
      EXPECT(strcmp(line, "hello\n") == 0);
    printf("\n");
    fflush(stdout);
  }
  MUST(fencelock_client_close, client);
  MUST(fencelock_client_close, other);
  return 0;
}
