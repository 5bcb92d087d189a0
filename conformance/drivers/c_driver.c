// Drives fencelock's C interface: a thread for each request. See ../README.md.
#include "c_fenced.h"
#include "c_line.h"
#include <fencelock.h>
#include <pthread.h>
#include <stdarg.h>
#include <unistd.h>
#ifdef _WIN32
#include "c_windows.h"
#else
#include <sys/wait.h>
#define CAN_FORK "fork,"
#endif

static const char *const KINDS[] = {"ok",      "acquire_timeout",  "would_deadlock", "not_held",
                                    "lost",    "unavailable",      "denied",         "cancelled",
                                    "closed",  "invalid_argument", "unsupported",    "backend",
                                    "internal"};
static const char *const LOSSES[] = {"none",   "expired", "refused", "max_hold",
                                     "closed", "forked",  "session", "failed_over"};

// An entry in a list of objects that the runner refers to by name.
struct named {
  struct named *next;
  char *name;
  void *object;
};

static pthread_mutex_t registry = PTHREAD_MUTEX_INITIALIZER;
static struct named *clients, *leases, *tokens, *jobs, *watches, *files;

static void put(struct named **list, const char *name, void *object) {
  struct named *entry = non_null(malloc(sizeof *entry));
  *entry = (struct named){*list, non_null(strdup(name)), object};
  pthread_mutex_lock(&registry);
  entry->next = *list;
  *list = entry;
  pthread_mutex_unlock(&registry);
}

// Returns NULL for an unknown name, which the library then reports. `take` removes the entry.
static void *get(struct named **list, const char *name, int take) {
  void *object = NULL;
  pthread_mutex_lock(&registry);
  for (struct named **at = list; *at != NULL; at = &(*at)->next) {
    if (strcmp((*at)->name, name) != 0)
      continue;
    struct named *entry = *at;
    object = entry->object;
    if (take) {
      *at = entry->next;
      free(entry->name);
      free(entry);
    }
    break;
  }
  pthread_mutex_unlock(&registry);
  return object;
}

static void append_first_holder(struct text *out, const fencelock_inspection *inspection) {
  int32_t foreign = 0;
  uint32_t slot = 0;
  uint64_t fence = 0;
  const char *label = "";
  size_t length = 0;
  fencelock_inspection_holder_foreign(inspection, 0, &foreign, NULL);
  fencelock_inspection_holder_fence(inspection, 0, &fence, NULL);
  fencelock_inspection_holder_label(inspection, 0, &label, &length, NULL);
  fencelock_inspection_holder_slot(inspection, 0, &slot, NULL);
  append(out, " foreign=%d slot=%u label=", foreign, (unsigned)slot);
  append_encoded(out, label, length);
  if (fence != 0)
    append(out, " fence=%llu", (unsigned long long)fence);
}

static void append_error(struct text *out, int32_t status, fencelock_error *error) {
  int32_t loss = 0, retryable = 0, ambiguous = 0;
  fencelock_error_loss(error, &loss);
  fencelock_error_retryable(error, &retryable);
  fencelock_error_ambiguous(error, &ambiguous);
  append(out, "err %s code=%d message=", KINDS[status], fencelock_error_code(error));
  append_encoded(out, fencelock_error_message(error), strlen(fencelock_error_message(error)));
  if (loss != FENCELOCK_LOSS_NONE)
    append(out, " loss=%s", LOSSES[loss]);
  append(out, " retryable=%d ambiguous=%d", retryable, ambiguous);
  const char *lock = NULL;
  size_t lock_len = 0;
  fencelock_error_lock(error, &lock, &lock_len);
  if (lock != NULL) {
    append(out, " lock=");
    append_encoded(out, lock, lock_len);
  }
  fencelock_inspection *holders = NULL;
  fencelock_error_holder(error, &holders);
  if (holders != NULL)
    append_first_holder(out, holders);
  fencelock_inspection_free(holders);
  fencelock_error_free(error);
}

static fencelock_options *build_options(const struct request *request) {
  fencelock_options *options = NULL;
  const struct field *label = field(request, "label"), *group = field(request, "group");
  fencelock_options_new(&options, NULL);
  if (field(request, "ttl") != NULL)
    fencelock_options_set_ttl_ms(options, number(request, "ttl"), NULL);
  if (field(request, "renew") != NULL)
    fencelock_options_set_renew(options, number(request, "renew") != 0, NULL);
  if (field(request, "max_hold") != NULL)
    fencelock_options_set_max_hold_ms(options, number(request, "max_hold"), NULL);
  if (field(request, "min_replicas") != NULL)
    fencelock_options_set_min_replicas(options, (uint32_t)number(request, "min_replicas"), NULL);
  if (field(request, "shared") != NULL)
    fencelock_options_set_shared(options, 1, NULL);
  if (field(request, "slots") != NULL)
    fencelock_options_set_slots(options, (uint32_t)number(request, "slots"), NULL);
  if (field(request, "confirm_release") != NULL)
    fencelock_options_set_confirm_release(options, (int32_t)number(request, "confirm_release"),
                                          NULL);
  if (field(request, "linger") != NULL)
    fencelock_options_set_linger_ms(options, number(request, "linger"), NULL);
  if (field(request, "outlast_outage") != NULL)
    fencelock_options_set_outlast_outage(options, number(request, "outlast_outage") != 0, NULL);
  if (label != NULL)
    fencelock_options_set_label(options, label->value, label->length, NULL);
  if (group != NULL)
    fencelock_options_set_group(options, group->value, group->length, NULL);
  fencelock_options_set_cancel(options, get(&tokens, request->id, 0), NULL);
  return options;
}

static uint64_t timeout_ms(const struct request *request) {
  return field(request, "timeout") != NULL ? number(request, "timeout") : FENCELOCK_FOREVER;
}

static void on_lost(void *name, int32_t reason) {
  struct text line = {0};
  append(&line, "! lost lease=%s reason=%s at=%llu", (char *)name, LOSSES[reason], boot_ns());
  write_line(&line);
}

static unsigned long long waited_ns(const fencelock_lease *lease) {
  uint64_t waited = 0;
  fencelock_lease_waited_us(lease, &waited, NULL);
  return waited * 1000;
}

static void append_lease(struct text *out, fencelock_lease *lease) {
  unsigned long long at = boot_ns();
  uint64_t fence = 0, remaining = 0;
  uint32_t replicas = 0, slot = 0;
  fencelock_lease_fence(lease, &fence, NULL);
  fencelock_lease_remaining_ms(lease, &remaining, NULL);
  fencelock_lease_replicas(lease, &replicas, NULL);
  fencelock_lease_slot(lease, &slot, NULL);
  append(out, "ok at=%llu fence=%llu remaining=%llu replicas=%u slot=%u waited=%llu", at,
         (unsigned long long)fence, (unsigned long long)remaining * 1000000, (unsigned)replicas,
         (unsigned)slot, waited_ns(lease));
}

// Stores a lease, and registers a callback that reports its loss.
static void store_lease(const char *name, fencelock_lease *lease) {
  put(&leases, name, lease);
  // The name is never freed, as the callback may run at any time.
  fencelock_lease_on_lost(lease, on_lost, non_null(strdup(name)), NULL);
}

static int32_t acquire_lease(const struct request *request, fencelock_lease **lease,
                             fencelock_error **error) {
  const struct field *name = field(request, "name");
  fencelock_client *client = get(&clients, value(request, "client"), 0);
  fencelock_options *options = build_options(request);
  const struct field *text = field(request, "text");
  int32_t status;
  if (strcmp(request->op, "adopt") == 0)
    status = fencelock_adopt(client, text->value, text->length, options, lease, error);
  else if (strcmp(request->op, "try") == 0)
    status = fencelock_try_acquire(client, name->value, name->length, options, lease, error);
  else
    status = fencelock_acquire(client, name->value, name->length, timeout_ms(request), options,
                               lease, error);
  fencelock_options_free(options);
  return status;
}

static int32_t acquire(const struct request *request, struct text *out, fencelock_error **error) {
  fencelock_lease *lease = NULL;
  int32_t status = acquire_lease(request, &lease, error);
  if (status == FENCELOCK_OK && lease == NULL) {
    append(out, "ok busy=1");
  } else if (status == FENCELOCK_OK) {
    append_lease(out, lease);
    store_lease(value(request, "lease"), lease);
  }
  return status;
}

static int32_t set_section(const struct request *request, fencelock_error **error) {
  fencelock_client *client = get(&clients, value(request, "client"), 0);
  fencelock_options *all = build_options(request), *each = build_options(request);
  fencelock_lease *first = NULL;
  char name[256];
  for (unsigned at = 1; at < number(request, "n"); at++) {
    snprintf(name, sizeof name, "%s%u", value(request, "name"), at);
    fencelock_options_add_lock(all, client, name, strlen(name), each, NULL);
  }
  snprintf(name, sizeof name, "%s0", value(request, "name"));
  int32_t status =
      fencelock_acquire(client, name, strlen(name), FENCELOCK_FOREVER, all, &first, error);
  fencelock_options_free(each);
  fencelock_options_free(all);
  if (status == FENCELOCK_OK)
    status = fencelock_leave(first, error);
  fencelock_lease_free(first);
  return status;
}

static int32_t together(const struct request *request, struct text *out, fencelock_error **error) {
  const struct field *name = field(request, "name"), *with = field(request, "with");
  fencelock_client *client = get(&clients, value(request, "client"), 0);
  fencelock_options *options = build_options(request);
  fencelock_lease *lease = NULL, *other = NULL;
  fencelock_options_add_lock(options, client, with->value, with->length, NULL, NULL);
  int32_t status = fencelock_acquire(client, name->value, name->length, timeout_ms(request),
                                     options, &lease, error);
  fencelock_options_free(options);
  if (status == FENCELOCK_OK) {
    append(out, "ok waited=%llu", waited_ns(lease));
    fencelock_lease_next(lease, &other, NULL);
    store_lease(value(request, "lease"), lease);
    store_lease(value(request, "other"), other);
  }
  return status;
}

// Runs a job or a scope's body, which blocks until `finish` has this name. Returns whether it
// failed.
static int run_job(const char *name, fencelock_lease *lease) {
  int ends[2];
  char failed = 1;
  uint64_t fence = 0;
  struct text line = {0};
  if (pipe(ends) != 0)
    abort();
  put(&jobs, name, &ends[1]);
  fencelock_lease_fence(lease, &fence, NULL);
  append(&line, "! working lease=%s fence=%llu", name, (unsigned long long)fence);
  write_line(&line);
  if (read(ends[0], &failed, 1) != 1)
    abort();
  close(ends[0]);
  close(ends[1]);
  return failed;
}

static void on_set_lost(void *set, const char *lock, size_t lock_len, int32_t reason) {
  struct text line = {0};
  append(&line, "! set_lost set=%s reason=%s lock=", (char *)set, LOSSES[reason]);
  append_encoded(&line, lock, lock_len);
  write_line(&line);
}

// Acquires the locks in `names`, which are separated by commas.
static int32_t acquire_names(const struct request *request, fencelock_lease **first,
                             fencelock_error **error) {
  fencelock_client *client = get(&clients, value(request, "client"), 0);
  fencelock_options *all = build_options(request), *each = build_options(request);
  const char *names = value(request, "names");
  for (const char *comma = strchr(names, ','); comma != NULL; comma = strchr(comma + 1, ','))
    fencelock_options_add_lock(all, client, comma + 1, strcspn(comma + 1, ","), each, NULL);
  int32_t status =
      fencelock_acquire(client, names, strcspn(names, ","), FENCELOCK_FOREVER, all, first, error);
  fencelock_options_free(each);
  fencelock_options_free(all);
  return status;
}

// Takes the leases that `first` carries, and stores each lease and their set.
static fencelock_lease *store_set(const char *name, fencelock_lease *first) {
  fencelock_lease **members = NULL, *set = NULL;
  size_t count = 0;
  char member[256];
  for (fencelock_lease *next = first; next != NULL; fencelock_lease_next(first, &next, NULL)) {
    snprintf(member, sizeof member, "%s.%zu", name, count);
    put(&leases, member, next);
    members = non_null(realloc(members, (count + 1) * sizeof *members));
    members[count++] = next;
  }
  fencelock_lease_join(members, count, &set, NULL);
  free(members);
  put(&leases, name, set);
  return set;
}

// C has no scopes and no causes, so this does what a program does: it works, and then leaves.
static void set_scope(const struct request *request, struct text *out) {
  const char *name = value(request, "set");
  fencelock_lease *first = NULL;
  fencelock_error *error = NULL;
  int failed = 0;
  int32_t status = acquire_names(request, &first, &error);
  if (status == FENCELOCK_OK) {
    fencelock_lease *set = store_set(name, first);
    // The name is never freed, as the callback may run at any time.
    fencelock_lease_on_each_lost(set, on_set_lost, non_null(strdup(name)), NULL);
    failed = run_job(name, first);
    status = fencelock_leave(set, &error);
  }
  if (status != FENCELOCK_OK) {
    append_error(out, status, error);
    append(out, " cause=%d", failed);
  } else if (failed) {
    append(out, "err usage message=failed");
  }
}

static int32_t once(const struct request *request, struct text *out, fencelock_error **error) {
  const struct field *name = field(request, "name"), *tick = field(request, "tick");
  fencelock_options *options = build_options(request);
  fencelock_lease *lease = NULL;
  int32_t status = FENCELOCK_OK, is_done = 0, failed = 0;
  fencelock_client *client = get(&clients, value(request, "client"), 0);
  if (tick == NULL) {
    fencelock_options_set_every_ms(options, number(request, "every"), NULL);
    status = fencelock_try_acquire(client, name->value, name->length, options, &lease, error);
  } else {
    fencelock_options_set_once(options, tick->value, tick->length, 0, NULL);
    status = fencelock_acquire(client, name->value, name->length, timeout_ms(request), options,
                               &lease, error);
  }
  fencelock_options_free(options);
  if (status != FENCELOCK_OK)
    return status;
  if (lease == NULL) {
    append(out, "ok ran=0");
    return status;
  }
  fencelock_lease_is_done(lease, &is_done, NULL);
  if (!is_done) {
    failed = run_job(value(request, "lease"), lease);
    if (!failed)
      status = fencelock_lease_mark_done(lease, error);
  }
  fencelock_release(lease, NULL);
  fencelock_lease_free(lease);
  if (failed)
    append(out, "err usage message=failed");
  else
    append(out, "ok ran=%d", !is_done);
  return status;
}

static void finish(const struct request *request) {
  char failed = field(request, "failed") != NULL;
  int *end = get(&jobs, value(request, "lease"), 1);
  if (write(*end, &failed, 1) != 1)
    abort();
}

static int32_t held(const struct request *request, struct text *out, fencelock_error **error) {
  fencelock_lease *lease = get(&leases, value(request, "lease"), 0);
  int32_t is_held = 0;
  append_lease(out, lease);
  int32_t status = fencelock_lease_is_held(lease, &is_held, error);
  append(out, " held=%d", is_held);
  return status;
}

// Reads the user and the password from the first two lines of a file.
static void read_credentials(void *path, fencelock_credentials *request) {
  char user[256], password[256];
  FILE *file = fopen(path, "r");
  if (file != NULL && fgets(user, sizeof user, file) && fgets(password, sizeof password, file))
    fencelock_credentials_set(request, user, strcspn(user, "\n"), password, strcspn(password, "\n"),
                              NULL);
  else
    fencelock_credentials_fail(request, "no file", 7, NULL);
  if (file != NULL)
    fclose(file);
}

static int32_t connect_to(const struct request *request, fencelock_error **error) {
  fencelock_client_options *options = NULL;
  fencelock_client *client = NULL;
  const struct field *prefix = field(request, "prefix");
  fencelock_client_options_new(&options, NULL);
  if (prefix != NULL)
    fencelock_client_options_set_prefix(options, prefix->value, prefix->length, NULL);
  if (field(request, "response_timeout") != NULL)
    fencelock_client_options_set_response_timeout_ms(options, number(request, "response_timeout"),
                                                     NULL);
  if (field(request, "lazy") != NULL)
    fencelock_client_options_set_lazy(options, 1, NULL);
  if (field(request, "credentials") != NULL)
    fencelock_client_options_set_credentials(
        options, read_credentials, non_null(strdup(value(request, "credentials"))), free, NULL);
  int32_t status = fencelock_connect(value(request, "url"), options, &client, error);
  fencelock_client_options_free(options);
  if (status == FENCELOCK_OK)
    put(&clients, value(request, "client"), client);
  return status;
}

static int32_t inspect(const struct request *request, struct text *out, fencelock_error **error) {
  const struct field *name = field(request, "name");
  fencelock_inspection *inspection = NULL;
  int32_t status = fencelock_inspect(get(&clients, value(request, "client"), 0), name->value,
                                     name->length, &inspection, error);
  if (status != FENCELOCK_OK)
    return status;
  uint64_t waiters = 0;
  size_t holders = 0;
  fencelock_inspection_holders(inspection, &holders, NULL);
  fencelock_inspection_waiters(inspection, &waiters, NULL);
  append(out, "ok holders=%zu waiters=%llu", holders, (unsigned long long)waiters);
  if (holders > 0)
    append_first_holder(out, inspection);
  fencelock_inspection_free(inspection);
  return FENCELOCK_OK;
}

static int32_t list(const struct request *request, struct text *out, fencelock_error **error) {
  const struct field *pattern = field(request, "pattern");
  size_t limit = field(request, "limit") ? number(request, "limit") : 1000, count = 0;
  fencelock_listing *listing = NULL;
  int32_t status =
      fencelock_list(get(&clients, value(request, "client"), 0), pattern ? pattern->value : NULL,
                     pattern ? pattern->length : 0, limit, &listing, &count, error);
  if (status != FENCELOCK_OK)
    return status;
  append(out, "ok locks=");
  for (size_t i = 0; i < count; i++) {
    fencelock_inspection *lock = NULL;
    const char *name = "", *label = "";
    size_t name_len = 0, label_len = 0;
    uint64_t waiters = 0;
    fencelock_listing_get(listing, i, &lock, NULL);
    fencelock_inspection_name(lock, &name, &name_len, NULL);
    fencelock_inspection_holder_label(lock, 0, &label, &label_len, NULL);
    fencelock_inspection_waiters(lock, &waiters, NULL);
    append_encoded(out, name, name_len);
    append(out, ",%llu,", (unsigned long long)waiters);
    append_encoded(out, label, label_len);
    append(out, ";");
    fencelock_inspection_free(lock);
  }
  return fencelock_listing_free(listing);
}

static int32_t watch(const struct request *request, fencelock_error **error) {
  const struct field *name = field(request, "name");
  fencelock_leader_watch *made = NULL;
  int32_t status = fencelock_leader_watch_new(get(&clients, value(request, "client"), 0),
                                              name->value, name->length, &made, error);
  put(&watches, value(request, "watch"), made);
  return status;
}

static int32_t changed(const struct request *request, struct text *out, fencelock_error **error) {
  fencelock_inspection *inspection = NULL;
  size_t holders = 0;
  int32_t status = fencelock_leader_watch_next(get(&watches, value(request, "watch"), 0),
                                               get(&tokens, request->id, 0), &inspection, error);
  fencelock_inspection_holders(inspection, &holders, NULL);
  append(out, "ok leads=%d", holders > 0);
  if (holders > 0)
    append_first_holder(out, inspection);
  fencelock_inspection_free(inspection);
  return status;
}

// Appends the bytes of a buffer, which may be NULL, and frees it.
static void append_buffer(struct text *out, fencelock_buffer *buffer) {
  const char *bytes = "";
  size_t length = 0;
  fencelock_buffer_data(buffer, &bytes, &length, NULL);
  append_encoded(out, bytes, length);
  fencelock_buffer_free(buffer);
}

static int32_t detach(const struct request *request, struct text *out, fencelock_error **error) {
  fencelock_buffer *text = NULL;
  append(out, "ok at=%llu text=", boot_ns());
  int32_t status = fencelock_lease_detach(get(&leases, value(request, "lease"), 0),
                                          number(request, "keep"), &text, error);
  append_buffer(out, text);
  return status;
}

static int32_t open_file(const struct request *request, fencelock_error **error) {
  const char *path = value(request, "path");
  fencelock_fenced_file *file = NULL;
  int32_t status = field(request, "lease") != NULL
                       ? fencelock_lease_fenced_file(get(&leases, value(request, "lease"), 0), path,
                                                     &file, error)
                       : fencelock_fenced_file_open(path, number(request, "fence"), &file, error);
  put(&files, value(request, "file"), file);
  return status;
}

static int32_t read_file(const struct request *request, struct text *out, fencelock_error **error) {
  fencelock_buffer *content = NULL;
  int32_t status =
      fencelock_fenced_file_read(get(&files, value(request, "file"), 0), &content, error);
  append(out, "ok %s", content == NULL ? "missing=1" : "content=");
  append_buffer(out, content);
  return status;
}

// Executes the operations on fenced data, detached leases and watches.
static int32_t execute_other(const struct request *request, struct text *out,
                             fencelock_error **error) {
  const char *op = request->op;
  const struct field *content = field(request, "content");
  if (strcmp(op, "detach") == 0)
    return detach(request, out, error);
  if (strcmp(op, "watch") == 0)
    return watch(request, error);
  if (strcmp(op, "changed") == 0)
    return changed(request, out, error);
  if (strcmp(op, "fenced") == 0) {
    const char *key = field(request, "set") != NULL ? "set" : "lease";
    return fenced(request, get(&leases, value(request, key), 0), out, error);
  }
  if (strcmp(op, "open_file") == 0)
    return open_file(request, error);
  if (strcmp(op, "read_file") == 0)
    return read_file(request, out, error);
  if (strcmp(op, "replace_file") == 0)
    return fencelock_fenced_file_replace(get(&files, value(request, "file"), 0), content->value,
                                         content->length, error);
  append(out, "err usage message=no%%20such%%20operation");
  return FENCELOCK_OK;
}

static int32_t force_release(const struct request *request, struct text *out,
                             fencelock_error **error) {
  const struct field *name = field(request, "name");
  int32_t was_held = 0;
  int32_t status = fencelock_force_release(get(&clients, value(request, "client"), 0), name->value,
                                           name->length, &was_held, error);
  append(out, "ok was_held=%d", was_held);
  return status;
}

// Acquires and releases the lock `n` times, as fast as possible.
static int32_t sections(const struct request *request, struct text *out, fencelock_error **error) {
  append(out, "ok spans=");
  for (uint64_t n = number(request, "n"), i = 0; i < n; i++) {
    fencelock_lease *lease = NULL;
    uint64_t fence = 0;
    int32_t status = acquire_lease(request, &lease, error);
    if (status != FENCELOCK_OK)
      return status;
    fencelock_lease_fence(lease, &fence, NULL);
    unsigned long long from = boot_ns(), until = boot_ns();
    status = fencelock_release(lease, error);
    fencelock_lease_free(lease);
    if (status != FENCELOCK_OK)
      return status;
    append(out, "%s%llu:%llu:%llu", i == 0 ? "" : ",", (unsigned long long)fence, from, until);
  }
  return FENCELOCK_OK;
}

static void add_series(void *all, const fencelock_series *series) {
  append(all, "%s%s", ((struct text *)all)->length == 0 ? "" : ";", series->instrument->name);
  for (size_t i = 0; i < series->attribute_count; i++)
    append(all, ",%s=%s", series->attributes[i].name, series->attributes[i].text);
  for (size_t i = 0; i < series->value_count; i++)
    append(all, "%c%.9f", i == 0 ? ':' : ',', series->values[i]);
}

static int32_t measurements(struct text *out, fencelock_error **error) {
  struct text all = {0};
  int32_t status = fencelock_take_measurements(add_series, &all, error);
  append(out, "ok series=");
  append_encoded(out, all.bytes, all.length);
  free(all.bytes);
  return status;
}

static void append_loss(struct text *out, const char *what, fencelock_error *error) {
  int32_t loss = 0;
  fencelock_error_loss(error, &loss);
  append(out, " %s=%s", what, LOSSES[loss]);
  fencelock_error_free(error);
}

// Runs in a forked child, where the parent's lease must be lost and the client must still work.
static int32_t in_child(const struct request *request, struct text *out, fencelock_error **error) {
  fencelock_lease *parents = get(&leases, value(request, "lease"), 0), *own = NULL;
  fencelock_error *reported = NULL;
  int32_t is_held = 1;
  uint64_t fence = 0;
  fencelock_lease_is_held(parents, &is_held, NULL);
  append(out, "ok held=%d", is_held);
  fencelock_lease_check(parents, &reported);
  append_loss(out, "check", reported);
  fencelock_release(parents, &reported);
  append_loss(out, "release", reported);
  fencelock_lease_free(parents);
  int32_t status = acquire_lease(request, &own, error);
  if (status != FENCELOCK_OK)
    return status;
  fencelock_lease_fence(own, &fence, NULL);
  append(out, " fence=%llu", (unsigned long long)fence);
  return fencelock_release(own, error);
}

static void execute(const struct request *request, struct text *out);

#ifndef _WIN32
static void forked(const struct request *request, struct text *out) {
  int ends[2];
  if (pipe(ends) != 0)
    abort();
  pid_t child = fork();
  if (child == 0) {
    struct request inside = *request;
    struct text response = {0};
    inside.op = "in_child";
    execute(&inside, &response);
    _exit(write(ends[1], response.bytes, response.length) < 0);
  }
  close(ends[1]);
  char bytes[4096];
  for (ssize_t n; (n = read(ends[0], bytes, sizeof bytes)) > 0;)
    append(out, "%.*s", (int)n, bytes);
  close(ends[0]);
  waitpid(child, NULL, 0);
}
#endif

static void execute(const struct request *request, struct text *out) {
  const char *op = request->op;
  const size_t before = out->length;
  fencelock_error *error = NULL;
  int32_t status = FENCELOCK_OK;
  unsigned long long at = boot_ns();
  if (strcmp(op, "hello") == 0) {
    append(out, "ok name=c can=apart,cancel,drop,each_loss,exact_cancel," CAN_FORK "release_twice");
  } else if (strcmp(op, "connect") == 0) {
    status = connect_to(request, &error);
  } else if (strcmp(op, "close") == 0) {
    status = fencelock_client_close(get(&clients, value(request, "client"), 0), &error);
  } else if (strcmp(op, "acquire") == 0 || strcmp(op, "try") == 0 || strcmp(op, "adopt") == 0 ||
             strcmp(op, "campaign") == 0) {
    status = acquire(request, out, &error);
  } else if (strcmp(op, "set_section") == 0) {
    status = set_section(request, &error);
  } else if (strcmp(op, "set_scope") == 0) {
    set_scope(request, out);
  } else if (strcmp(op, "check_set") == 0) {
    status = fencelock_lease_check(get(&leases, value(request, "set"), 0), &error);
  } else if (strcmp(op, "release_set") == 0) {
    status = fencelock_release(get(&leases, value(request, "set"), 0), &error);
  } else if (strcmp(op, "together") == 0) {
    status = together(request, out, &error);
  } else if (strcmp(op, "once") == 0) {
    status = once(request, out, &error);
  } else if (strcmp(op, "finish") == 0) {
    finish(request);
  } else if (strcmp(op, "cancel") == 0) {
    // The token is NULL if the acquire has already finished.
    fencelock_cancel_fire(get(&tokens, value(request, "request"), 0), NULL);
  } else if (strcmp(op, "held") == 0) {
    status = held(request, out, &error);
  } else if (strcmp(op, "check") == 0) {
    status = fencelock_lease_check(get(&leases, value(request, "lease"), 0), &error);
  } else if (strcmp(op, "renew") == 0) {
    status = fencelock_lease_renew(get(&leases, value(request, "lease"), 0), &error);
  } else if (strcmp(op, "release") == 0) {
    status = fencelock_release(get(&leases, value(request, "lease"), 0), &error);
    append(out, "ok at=%llu", at);
  } else if (strcmp(op, "leave") == 0) {
    status = fencelock_leave(get(&leases, value(request, "lease"), 0), &error);
    append(out, "ok at=%llu", at);
  } else if (strcmp(op, "drop") == 0) {
    fencelock_lease_free(get(&leases, value(request, "lease"), 1));
    append(out, "ok at=%llu", at);
  } else if (strcmp(op, "inspect") == 0) {
    status = inspect(request, out, &error);
  } else if (strcmp(op, "list") == 0) {
    status = list(request, out, &error);
  } else if (strcmp(op, "force_release") == 0) {
    status = force_release(request, out, &error);
  } else if (strcmp(op, "sections") == 0) {
    status = sections(request, out, &error);
  } else if (strcmp(op, "measure") == 0) {
    status = fencelock_measure(1, &error);
  } else if (strcmp(op, "measurements") == 0) {
    status = measurements(out, &error);
#ifndef _WIN32
  } else if (strcmp(op, "fork") == 0) {
    forked(request, out);
#endif
  } else if (strcmp(op, "in_child") == 0) {
    status = in_child(request, out, &error);
  } else {
    status = execute_other(request, out, &error);
  }
  if (status != FENCELOCK_OK) {
    out->length = before;
    append_error(out, status, error);
  } else if (out->length == before) {
    append(out, "ok");
  }
}

static void *respond(void *argument) {
  struct request *request = argument;
  struct text line = {0};
  append(&line, "%s ", request->id);
  execute(request, &line);
  fencelock_cancel_free(get(&tokens, request->id, 1));
  write_line(&line);
  free_request(request);
  return NULL;
}

static void write_log(void *, int32_t level, const char *message) {
  fprintf(stderr, "%d %s\n", level, message);
}

int main(void) {
  char *line = NULL;
  size_t size = 0;
  if (getenv("FENCELOCK_DRIVER_QUIET") == NULL)
    fencelock_set_log(FENCELOCK_LOG_TRACE, write_log, NULL, NULL);
  // With MinGW, a thread that is detached while it starts can lose its argument, or never run.
  pthread_attr_t detached;
  pthread_attr_init(&detached);
  pthread_attr_setdetachstate(&detached, PTHREAD_CREATE_DETACHED);
  while (getline(&line, &size, stdin) > 0) {
    struct request *request = read_request(line);
    if (strcmp(request->op, "exit") == 0) {
      struct text response = {0};
      append(&response, "%s ok", request->id);
      write_line(&response);
      free_request(request);
      break;
    }
    // Registered before the thread starts, so that a `cancel` on the next line finds it.
    fencelock_cancel *token = NULL;
    fencelock_cancel_new(&token, NULL);
    put(&tokens, request->id, token);
    pthread_t thread;
    if (pthread_create(&thread, &detached, respond, request) != 0)
      abort();
  }
  free(line);
  return 0;
}
