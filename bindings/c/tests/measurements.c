// Measurements and the structured log. The conformance suite checks what is counted; this checks
// how C gets it.
#include "check.h"
#include <semaphore.h>

static const fencelock_field *named(const fencelock_field *fields, size_t count, const char *name) {
  for (size_t i = 0; i < count; i++)
    if (strcmp(fields[i].name, name) == 0)
      return &fields[i];
  return NULL;
}

static void list(void *userdata, const fencelock_instrument *instrument) {
  int *kinds = userdata;
  kinds[instrument->kind]++;
  CHECK(strncmp(instrument->name, "fencelock.", 10) == 0 && strlen(instrument->description) > 10);
  CHECK((instrument->bucket_count > 0) == (instrument->kind == FENCELOCK_INSTRUMENT_HISTOGRAM));
  CHECK((instrument->bucket_count > 0) == (instrument->buckets != NULL));
  if (strcmp(instrument->name, "fencelock.hold.duration") == 0)
    CHECK(strcmp(instrument->unit, "s") == 0 && instrument->buckets[0] == 0.0001);
}

static void instruments_are_listed(void) {
  int kinds[4] = {0};
  OK(fencelock_list_instruments(list, kinds, &error));
  CHECK(kinds[FENCELOCK_INSTRUMENT_COUNTER] > 0 && kinds[FENCELOCK_INSTRUMENT_LEVEL] > 0);
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_list_instruments(NULL, NULL, &error));
}

// A group with a NUL inside shows whether lengths are kept.
static const char GROUP[] = "a\0b";

struct totals {
  double acquires, leases;
  size_t holds;
};

static void add_series(void *userdata, const fencelock_series *series) {
  struct totals *totals = userdata;
  const fencelock_field *group =
      named(series->attributes, series->attribute_count, "fencelock.group");
  // A callback may call the library.
  OK(fencelock_list_instruments(list, (int[4]){0}, &error));
  if (group == NULL)
    return;
  CHECK(group->text_len == 3 && memcmp(group->text, GROUP, sizeof GROUP) == 0);
  CHECK(group->number == -1);
  if (strcmp(series->instrument->name, "fencelock.acquires") == 0)
    totals->acquires += series->values[0];
  if (strcmp(series->instrument->name, "fencelock.lease.active") == 0)
    totals->leases += series->values[0];
  if (strcmp(series->instrument->name, "fencelock.hold.duration") == 0)
    totals->holds += series->value_count;
}

static struct totals take(void) {
  struct totals totals = {0};
  OK(fencelock_take_measurements(add_series, &totals, &error));
  return totals;
}

static fencelock_lease *of_group(fencelock_client *client) {
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL;
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_group(options, GROUP, 3, &error));
  OK(fencelock_acquire(client, "a", 1, HANG_LIMIT_MS, options, &lease, &error));
  fencelock_options_free(options);
  return lease;
}

static void release(fencelock_lease *lease) {
  OK(fencelock_release(lease, &error));
  fencelock_lease_free(lease);
}

static void each_recorded_measurement_is_taken_once(fencelock_client *client) {
  release(of_group(client));
  CHECK(take().acquires == 0);
  OK(fencelock_measure(1, &error));
  EXPECT(FENCELOCK_INVALID_ARGUMENT, fencelock_take_measurements(NULL, NULL, &error));
  release(of_group(client));
  release(of_group(client));
  fencelock_lease *lease = of_group(client);
  struct totals first = take(), second = take();
  CHECK(first.acquires == 3 && first.leases == 1 && first.holds == 2);
  CHECK(second.acquires == 0 && second.leases == 1 && second.holds == 0);
  OK(fencelock_measure(0, &error));
  release(lease);
  release(of_group(client));
  CHECK(take().acquires == 0);
}

static sem_t logged;

static void write_record(void *userdata, const fencelock_log_record *record) {
  const fencelock_field *fields = record->fields;
  const size_t count = record->field_count;
  const fencelock_field *reason = named(fields, count, "reason");
  if (reason == NULL)
    return;
  const fencelock_field *lock = named(fields, count, "lock");
  CHECK(record->level == FENCELOCK_LOG_WARN && strcmp(reason->text, "max_hold") == 0);
  CHECK(strcmp(lock->text, "7") == 0 && lock->number == -1);
  CHECK(named(fields, count, "held_ms")->number >= 50);
  CHECK(strstr(record->message, "lock=") == NULL && strstr(record->line, " lock=\"7\"") != NULL);
  *(int64_t *)userdata = named(fields, count, "fence")->number;
  sem_post(&logged);
}

static void a_loss_is_logged_with_fields(fencelock_client *client) {
  fencelock_options *options = NULL;
  fencelock_lease *lease = NULL;
  int64_t fence = 0;
  CHECK(sem_init(&logged, 0, 0) == 0);
  OK(fencelock_set_log_records(FENCELOCK_LOG_WARN, write_record, &fence, &error));
  OK(fencelock_options_new(&options, &error));
  OK(fencelock_options_set_max_hold_ms(options, 500, &error));
  OK(fencelock_acquire(client, "7", 1, HANG_LIMIT_MS, options, &lease, &error));
  CHECK(sem_wait(&logged) == 0 && (uint64_t)fence == fence_of(lease));
  OK(fencelock_set_log(FENCELOCK_LOG_OFF, NULL, NULL, &error));
  fencelock_lease_free(lease);
  fencelock_options_free(options);
}

int main(void) {
  fencelock_client *client = connected();
  instruments_are_listed();
  each_recorded_measurement_is_taken_once(client);
  a_loss_is_logged_with_fields(client);
  fencelock_client_free(client);
  return 0;
}
