// Calls every export with every invalid handle, and with a panic inside: each must return an error
// code, and the process must survive. The arguments are the list of exports, all of which are
// tested, and a path for a fenced file.
#include "check.h"

#ifdef _WIN32
// windows.h would define some of the names here.
__declspec(dllimport) int __stdcall SetEnvironmentVariableA(const char *, const char *);
#define setenv(name, value, replace) (!SetEnvironmentVariableA(name, value))
#define unsetenv(name) (!SetEnvironmentVariableA(name, NULL))
#endif

enum kind {
  ERROR,
  CANCEL,
  CLIENT,
  LEASE,
  EVENT,
  OPTIONS,
  CLIENT_OPTIONS,
  INSPECTION,
  BUFFER,
  WATCH,
  SOURCE,
  REQUEST,
  SCRIPT_CALL,
  FENCED_FILE,
  LISTING,
  KINDS,
  NONE
};

// The out-parameters. They are filled with 0x55, which a failed call must not change.
static union {
  unsigned char bytes[64];
  void *pointer;
  const char *text;
  int32_t number;
  uint64_t wide;
  uint32_t count;
  size_t length;
  int descriptor;
  fencelock_lease *lease;
  fencelock_client *client;
  fencelock_event *event;
  fencelock_inspection *inspection;
  fencelock_options *options;
  fencelock_client_options *client_options;
  fencelock_cancel *cancel;
  fencelock_outcome outcome;
  fencelock_owner_token token;
  fencelock_buffer *buffer;
  fencelock_leader_watch *watch;
  fencelock_credential_source *source;
  fencelock_credentials *request;
  fencelock_script_call *call;
  fencelock_command command;
  fencelock_fenced_file *file;
  fencelock_listing *listing;
} out, out2;
static fencelock_error **where;
static const char TOKEN[] = "fl1-0000000000000000000000";
static const char DETACHED[] = "fl1-0000000000000000000000.1..78.fbca42dc";
static void *handles[KINDS];

static void on_lost(void *, int32_t) {}
static void on_each_lost(void *, const char *, size_t, int32_t) {}
static void on_request(void *, fencelock_credentials *) {}

struct export {
  const char *name;
  enum kind kind; // of its first parameter
  int32_t (*call)(void *handle);
  int nullable; // whether NULL is a valid handle
};

#define CALL(function, ...)                                                                        \
  static int32_t call_##function([[maybe_unused]] void *handle) {                                  \
    return (fencelock_##function)(__VA_ARGS__);                                                    \
  }

CALL(error_code, handle)
CALL(error_lock, handle, &out.text, &out2.length)
CALL(error_retryable, handle, &out.number)
CALL(error_ambiguous, handle, &out.number)
CALL(error_loss, handle, &out.number)
CALL(error_detail, handle, &out.number)
CALL(error_holder, handle, &out.inspection)
CALL(error_free, handle)
// The header leaves this export out.
int32_t fencelock_internal_error_server_full(const fencelock_error *error, int32_t *is_full);
CALL(internal_error_server_full, handle, &out.number)
CALL(cancel_new, &out.cancel, where)
CALL(cancel_fire, handle, where)
CALL(cancel_free, handle)
CALL(connect, NULL, handle, &out.client, where)
CALL(client_close, handle, where)
CALL(client_close_within, handle, 0, where)
CALL(client_fd, handle, &out.descriptor, where)
CALL(client_free, handle)
CALL(acquire, handle, "x", 1, 0, NULL, &out.lease, where)
CALL(try_acquire, handle, "x", 1, NULL, &out.lease, where)
CALL(begin_acquire, handle, "x", 1, 0, NULL, NULL, where)
CALL(try_acquire_or_begin, handle, "x", 1, NULL, 1, NULL, &out.outcome, where)
CALL(acquire_or_begin, handle, "x", 1, 0, NULL, 1, NULL, &out.outcome, where)
CALL(inspect, handle, "x", 1, &out.inspection, where)
CALL(force_release, handle, "x", 1, &out.number, where)
CALL(release_by_token, handle, "x", 1, TOKEN, &out.number, where)
CALL(renew_by_token, handle, "x", 1, TOKEN, 1000, &out.number, where)
CALL(token_action, handle, "x", 1, "t", 1, FENCELOCK_TOKEN_CHECK, 0, 0, &out.number, &out2.wide,
     where)
CALL(next_event, handle, &out.event, where)
CALL(wait_event, handle, 0, &out.outcome, where)
CALL(lease_fence, handle, &out.wide, where)
CALL(lease_waited_us, handle, &out.wide, where)
CALL(lease_replicas, handle, &out.count, where)
CALL(lease_slot, handle, &out.count, where)
CALL(lease_join, (fencelock_lease *[]){handle}, 1, &out.lease, where)
CALL(lease_watch_each, handle, NULL, where)
CALL(lease_on_each_lost, handle, on_each_lost, NULL, where)
CALL(release_nowait, handle, where)
CALL(lease_next, handle, &out.lease, where)
CALL(lease_is_done, handle, &out.number, where)
CALL(lease_mark_done, handle, where)
CALL(lease_is_held, handle, &out.number, where)
CALL(lease_remaining_ms, handle, &out.wide, where)
CALL(lease_lost_reason, handle, &out.number, where)
CALL(lease_check, handle, where)
CALL(lease_renew, handle, where)
CALL(release, handle, where)
CALL(begin_release, handle, NULL, where)
CALL(release_or_begin, handle, 1, NULL, &out.number, where)
CALL(leave, handle, where)
CALL(leave_or_begin, handle, 1, NULL, &out.number, where)
CALL(accept_or_resume, handle, NULL, &out.cancel, where)
CALL(lease_watch, handle, NULL, where)
CALL(lease_on_lost, handle, on_lost, NULL, where)
CALL(lease_abandon, handle, where)
CALL(lease_abandon_for, handle, 1000, where)
CALL(lease_forget, handle, where)
CALL(lease_owner_token, handle, &out.token, where)
CALL(lease_free, handle)
CALL(event_kind, handle, &out.number, where)
CALL(event_userdata, handle, &out.pointer, where)
CALL(event_outcome, handle, &out.lease, where)
CALL(event_free, handle)
CALL(options_new, &out.options, where)
CALL(options_set_ttl_ms, handle, 1000, where)
CALL(options_set_renew, handle, 1, where)
CALL(options_set_confirm_release, handle, 1, where)
CALL(options_set_max_hold_ms, handle, 1000, where)
CALL(options_set_try_within_ms, handle, 1000, where)
CALL(options_set_label, handle, "x", 1, where)
CALL(options_set_group, handle, "x", 1, where)
CALL(options_set_min_replicas, handle, 1, where)
CALL(options_set_shared, handle, 1, where)
CALL(options_set_slots, handle, 1, where)
CALL(options_set_linger_ms, handle, 20, where)
CALL(options_set_expiry_ms, handle, 1000, where)
CALL(options_set_token, handle, "x", 1, where)
CALL(options_set_outage_ms, handle, 1000, where)
CALL(options_set_replaces, handle, "x", 1, where)
CALL(options_copy, handle, &out.options, where)
CALL(options_add_lock, handle, NULL, "x", 1, NULL, where)
CALL(options_set_every_ms, handle, 1000, where)
CALL(options_set_once, handle, "x", 1, 0, where)
CALL(options_set_cancel, handle, NULL, where)
CALL(options_free, handle)
CALL(client_options_new, &out.client_options, where)
CALL(client_options_set_prefix, handle, "x", 1, where)
CALL(client_options_set_connect_timeout_ms, handle, 1000, where)
CALL(client_options_set_response_timeout_ms, handle, 1000, where)
CALL(client_options_set_tls_ca_file, handle, "x", where)
CALL(client_options_set_tls_ca_pem, handle, "x", 1, where)
CALL(client_options_set_tls_cert_file, handle, "x", where)
CALL(client_options_set_tls_cert_pem, handle, "x", 1, where)
CALL(client_options_set_tls_key_file, handle, "x", where)
CALL(client_options_set_tls_key_pem, handle, "x", 1, where)
CALL(client_options_set_tls_server_name, handle, "x", where)
CALL(client_options_set_tls_min_version, handle, "1.3", where)
CALL(client_options_set_danger_accept_invalid_certs, handle, 0, where)
CALL(client_options_set_danger_accept_unsafe_server, handle, 0, where)
CALL(client_options_set_recovery_pause_ms, handle, 0, where)
CALL(client_options_set_lazy, handle, 0, where)
CALL(client_options_set_cancel, handle, NULL, where)
CALL(client_options_free, handle)
CALL(list, handle, "*", 1, 1, &out.listing, &out2.length, where)
CALL(listing_get, handle, 0, &out.inspection, where)
CALL(listing_free, handle)
CALL(inspection_name, handle, &out.text, &out2.length, where)
CALL(inspection_holders, handle, &out.length, where)
CALL(inspection_waiters, handle, &out.wide, where)
CALL(inspection_holder_id, handle, 0, &out.text, &out2.length, where)
CALL(inspection_held, handle, &out.number, where)
CALL(inspection_holder_fence, handle, 0, &out.wide, where)
CALL(inspection_holder_foreign, handle, 0, &out.number, where)
CALL(inspection_holder_slot, handle, 0, &out.count, where)
CALL(inspection_holder_ttl_ms, handle, 0, &out.wide, where)
CALL(inspection_holder_remaining_ms, handle, 0, &out.wide, where)
CALL(inspection_holder_label, handle, 0, &out.text, &out2.length, where)
CALL(inspection_free, handle)
CALL(set_log, FENCELOCK_LOG_OFF, NULL, NULL, where)
CALL(set_log_records, FENCELOCK_LOG_OFF, NULL, NULL, where)
CALL(measure, 0, where)
CALL(take_measurements, NULL, NULL, where)
CALL(list_instruments, NULL, NULL, where)
CALL(buffer_data, handle, &out.text, &out2.length, where)
CALL(buffer_free, handle)
CALL(lease_detach, handle, 0, &out.buffer, where)
CALL(begin_detach, handle, 0, NULL, &out.buffer, where)
CALL(detached_name, "x", 1, &out.buffer, where)
CALL(adopt, handle, DETACHED, sizeof DETACHED - 1, NULL, &out.lease, where)
CALL(options_set, handle, "ttl", 1000, NULL, 0, where)
CALL(options_set_adopt, handle, "x", 1, where)
CALL(options_set_outlast_outage, handle, 1, where)
CALL(leader_watch_new, handle, "x", 1, &out.watch, where)
CALL(leader_watch_next, handle, NULL, &out.inspection, where)
CALL(leader_watch_begin_next, handle, NULL, NULL, where)
CALL(leader_watch_last, handle, &out.inspection, where)
CALL(leader_watch_free, handle)
CALL(client_options_set_credentials, handle, on_request, NULL, NULL, where)
CALL(client_options_set_credential_source, handles[CLIENT_OPTIONS], handle, where)
CALL(credentials_set, handle, "x", 1, "x", 1, where)
CALL(credentials_fail, handle, "x", 1, where)
CALL(credential_source_new, &out.source, where)
CALL(credential_source_fd, handle, &out.descriptor, where)
CALL(credential_source_next, handle, &out.request, where)
CALL(credential_source_free, handle)
CALL(fenced_call, handle, NULL, 0, 0, NULL, 0, NULL, 0, &out.call, where)
CALL(fenced_call_packed, handle, NULL, 0, 0, NULL, 0, NULL, 0, out.bytes, sizeof out.bytes,
     &out2.length, where)
CALL(fenced_check, handle, NULL, 0, 1, NULL, 0, where)
CALL(lease_fenced_name, handle, 0, &out.buffer, where)
CALL(lease_confirm, handle, where)
CALL(script_call_command, handle, 0, &out.command, where)
CALL(script_call_free, handle)
CALL(lease_fenced_file, handle, "x", &out.file, where)
CALL(fenced_file_open, "x", 1, &out.file, where)
CALL(fenced_file_open_for, "x", 1, "x", 1, &out.file, where)
CALL(fenced_file_read, handle, &out.buffer, where)
CALL(fenced_file_replace, handle, "x", 1, where)
CALL(fenced_file_path, handle, &out.buffer, where)
CALL(fenced_file_free, handle)

#define EXPORT(function, kind, nullable) {"fencelock_" #function, kind, call_##function, nullable}

static const struct export EXPORTS[] = {
    EXPORT(error_code, ERROR, 0),
    EXPORT(error_lock, ERROR, 0),
    EXPORT(error_retryable, ERROR, 0),
    EXPORT(error_ambiguous, ERROR, 0),
    EXPORT(error_loss, ERROR, 0),
    EXPORT(error_detail, ERROR, 0),
    EXPORT(error_holder, ERROR, 0),
    EXPORT(error_free, ERROR, 1),
    EXPORT(internal_error_server_full, ERROR, 0),
    EXPORT(cancel_new, NONE, 0),
    EXPORT(cancel_fire, CANCEL, 0),
    EXPORT(cancel_free, CANCEL, 1),
    EXPORT(connect, CLIENT_OPTIONS, 1),
    EXPORT(client_close, CLIENT, 0),
    EXPORT(client_close_within, CLIENT, 0),
    EXPORT(client_fd, CLIENT, 0),
    EXPORT(client_free, CLIENT, 1),
    EXPORT(acquire, CLIENT, 0),
    EXPORT(try_acquire, CLIENT, 0),
    EXPORT(begin_acquire, CLIENT, 0),
    EXPORT(try_acquire_or_begin, CLIENT, 0),
    EXPORT(acquire_or_begin, CLIENT, 0),
    EXPORT(inspect, CLIENT, 0),
    EXPORT(force_release, CLIENT, 0),
    EXPORT(release_by_token, CLIENT, 0),
    EXPORT(renew_by_token, CLIENT, 0),
    EXPORT(token_action, CLIENT, 0),
    EXPORT(next_event, CLIENT, 0),
    EXPORT(wait_event, CLIENT, 0),
    EXPORT(lease_fence, LEASE, 0),
    EXPORT(lease_waited_us, LEASE, 0),
    EXPORT(lease_replicas, LEASE, 0),
    EXPORT(lease_slot, LEASE, 0),
    EXPORT(lease_join, LEASE, 0),
    EXPORT(lease_watch_each, LEASE, 0),
    EXPORT(lease_on_each_lost, LEASE, 0),
    EXPORT(release_nowait, LEASE, 0),
    EXPORT(lease_next, LEASE, 0),
    EXPORT(lease_is_done, LEASE, 0),
    EXPORT(lease_mark_done, LEASE, 0),
    EXPORT(lease_is_held, LEASE, 0),
    EXPORT(lease_remaining_ms, LEASE, 0),
    EXPORT(lease_lost_reason, LEASE, 0),
    EXPORT(lease_check, LEASE, 0),
    EXPORT(lease_renew, LEASE, 0),
    EXPORT(release, LEASE, 0),
    EXPORT(begin_release, LEASE, 0),
    EXPORT(release_or_begin, LEASE, 0),
    EXPORT(leave, LEASE, 0),
    EXPORT(leave_or_begin, LEASE, 0),
    EXPORT(accept_or_resume, LEASE, 0),
    EXPORT(lease_watch, LEASE, 0),
    EXPORT(lease_on_lost, LEASE, 0),
    EXPORT(lease_abandon, LEASE, 0),
    EXPORT(lease_abandon_for, LEASE, 0),
    EXPORT(lease_forget, LEASE, 0),
    EXPORT(lease_owner_token, LEASE, 0),
    EXPORT(lease_free, LEASE, 1),
    EXPORT(event_kind, EVENT, 0),
    EXPORT(event_userdata, EVENT, 0),
    EXPORT(event_outcome, EVENT, 0),
    EXPORT(event_free, EVENT, 1),
    EXPORT(options_new, NONE, 0),
    EXPORT(options_set_ttl_ms, OPTIONS, 0),
    EXPORT(options_set_renew, OPTIONS, 0),
    EXPORT(options_set_confirm_release, OPTIONS, 0),
    EXPORT(options_set_max_hold_ms, OPTIONS, 0),
    EXPORT(options_set_try_within_ms, OPTIONS, 0),
    EXPORT(options_set_label, OPTIONS, 0),
    EXPORT(options_set_group, OPTIONS, 0),
    EXPORT(options_set_min_replicas, OPTIONS, 0),
    EXPORT(options_set_shared, OPTIONS, 0),
    EXPORT(options_set_slots, OPTIONS, 0),
    EXPORT(options_set_linger_ms, OPTIONS, 0),
    EXPORT(options_set_expiry_ms, OPTIONS, 0),
    EXPORT(options_set_token, OPTIONS, 0),
    EXPORT(options_set_outage_ms, OPTIONS, 0),
    EXPORT(options_set_replaces, OPTIONS, 0),
    EXPORT(options_copy, OPTIONS, 1),
    EXPORT(options_add_lock, OPTIONS, 0),
    EXPORT(options_set_every_ms, OPTIONS, 0),
    EXPORT(options_set_once, OPTIONS, 0),
    EXPORT(options_set_cancel, OPTIONS, 0),
    EXPORT(options_free, OPTIONS, 1),
    EXPORT(client_options_new, NONE, 0),
    EXPORT(client_options_set_prefix, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_connect_timeout_ms, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_response_timeout_ms, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_ca_file, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_ca_pem, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_cert_file, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_cert_pem, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_key_file, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_key_pem, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_server_name, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_tls_min_version, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_danger_accept_invalid_certs, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_danger_accept_unsafe_server, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_recovery_pause_ms, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_lazy, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_cancel, CLIENT_OPTIONS, 0),
    EXPORT(client_options_free, CLIENT_OPTIONS, 1),
    EXPORT(list, CLIENT, 0),
    EXPORT(listing_get, LISTING, 0),
    EXPORT(listing_free, LISTING, 1),
    EXPORT(inspection_name, INSPECTION, 0),
    EXPORT(inspection_holders, INSPECTION, 0),
    EXPORT(inspection_waiters, INSPECTION, 0),
    EXPORT(inspection_holder_id, INSPECTION, 0),
    EXPORT(inspection_held, INSPECTION, 0),
    EXPORT(inspection_holder_fence, INSPECTION, 0),
    EXPORT(inspection_holder_foreign, INSPECTION, 0),
    EXPORT(inspection_holder_slot, INSPECTION, 0),
    EXPORT(inspection_holder_ttl_ms, INSPECTION, 0),
    EXPORT(inspection_holder_remaining_ms, INSPECTION, 0),
    EXPORT(inspection_holder_label, INSPECTION, 0),
    EXPORT(inspection_free, INSPECTION, 1),
    EXPORT(set_log, NONE, 0),
    EXPORT(set_log_records, NONE, 0),
    EXPORT(measure, NONE, 0),
    EXPORT(take_measurements, NONE, 0),
    EXPORT(list_instruments, NONE, 0),
    EXPORT(buffer_data, BUFFER, 0),
    EXPORT(buffer_free, BUFFER, 1),
    EXPORT(lease_detach, LEASE, 0),
    EXPORT(begin_detach, LEASE, 0),
    EXPORT(detached_name, NONE, 0),
    EXPORT(adopt, CLIENT, 0),
    EXPORT(options_set, OPTIONS, 0),
    EXPORT(options_set_adopt, OPTIONS, 0),
    EXPORT(options_set_outlast_outage, OPTIONS, 0),
    EXPORT(leader_watch_new, CLIENT, 0),
    EXPORT(leader_watch_next, WATCH, 0),
    EXPORT(leader_watch_begin_next, WATCH, 0),
    EXPORT(leader_watch_last, WATCH, 0),
    EXPORT(leader_watch_free, WATCH, 1),
    EXPORT(client_options_set_credentials, CLIENT_OPTIONS, 0),
    EXPORT(client_options_set_credential_source, SOURCE, 0),
    EXPORT(credentials_set, REQUEST, 0),
    EXPORT(credentials_fail, REQUEST, 0),
    EXPORT(credential_source_new, NONE, 0),
    EXPORT(credential_source_fd, SOURCE, 0),
    EXPORT(credential_source_next, SOURCE, 0),
    EXPORT(credential_source_free, SOURCE, 1),
    EXPORT(fenced_call, LEASE, 0),
    EXPORT(fenced_call_packed, LEASE, 0),
    EXPORT(fenced_check, LEASE, 1),
    EXPORT(lease_fenced_name, LEASE, 0),
    EXPORT(lease_confirm, LEASE, 0),
    EXPORT(script_call_command, SCRIPT_CALL, 0),
    EXPORT(script_call_free, SCRIPT_CALL, 1),
    EXPORT(lease_fenced_file, LEASE, 0),
    EXPORT(fenced_file_open, NONE, 0),
    EXPORT(fenced_file_open_for, NONE, 0),
    EXPORT(fenced_file_read, FENCED_FILE, 0),
    EXPORT(fenced_file_replace, FENCED_FILE, 0),
    EXPORT(fenced_file_path, FENCED_FILE, 0),
    EXPORT(fenced_file_free, FENCED_FILE, 1),
};
enum { COUNT = sizeof EXPORTS / sizeof *EXPORTS };

// The exports that return a value instead of a status.
static const char *const VALUE_EXPORTS[] = {"fencelock_version", "fencelock_abi_version",
                                            "fencelock_error_message", "fencelock_fenced_source",
                                            "fencelock_fenced_sha1"};
enum { VALUE_EXPORT_COUNT = sizeof VALUE_EXPORTS / sizeof *VALUE_EXPORTS };

static const struct export *find(const char *name) {
  for (size_t i = 0; i < COUNT; i++)
    if (strcmp(EXPORTS[i].name, name) == 0)
      return &EXPORTS[i];
  return NULL;
}

static void every_export_is_tested(const char *list) {
  FILE *file = fopen(list, "r");
  char name[256];
  size_t lines = 0;
  CHECK(file != NULL);
  while (fscanf(file, "%255s", name) == 1) {
    int known = find(name) != NULL;
    for (size_t i = 0; i < VALUE_EXPORT_COUNT; i++)
      known = known || strcmp(VALUE_EXPORTS[i], name) == 0;
    if (!known)
      fprintf(stderr, "%s is not tried here\n", name);
    CHECK(known);
    lines++;
  }
  CHECK(lines == COUNT + VALUE_EXPORT_COUNT);
  fclose(file);
}

// Checks that the call fails with this status and a message, and writes no out-parameter.
static void fails(const struct export *export, void *handle, int32_t status) {
  unsigned char untouched[sizeof out];
  fencelock_error *error = NULL;
  memset(untouched, 0x55, sizeof untouched);
  memset(&out, 0x55, sizeof out);
  memset(&out2, 0x55, sizeof out2);
  for (int with_error = 0; with_error < 2; with_error++) {
    where = with_error ? &error : NULL;
    int32_t gave = export->call(handle);
    if (gave != status)
      fprintf(stderr, "%s gave %d\n", export->name, gave);
    CHECK(gave == status);
  }
  CHECK(memcmp(&out, untouched, sizeof out) == 0);
  CHECK(memcmp(&out2, untouched, sizeof out2) == 0);
  if (error != NULL) {
    CHECK(fencelock_error_code(error) == status);
    CHECK(strlen(fencelock_error_message(error)) > 10);
  }
  CHECK(fencelock_error_free(error) == FENCELOCK_OK);
}

static void panics(const struct export *export, void *handle) {
  CHECK(setenv("FENCELOCK_PANIC_IN", export->name, 1) == 0);
  // `fails` calls these two exports itself, and they would panic there, too.
  if (strcmp(export->name, "fencelock_error_code") == 0 ||
      strcmp(export->name, "fencelock_error_free") == 0)
    CHECK(export->call(handle) == FENCELOCK_INTERNAL);
  else
    fails(export, handle, FENCELOCK_INTERNAL);
  CHECK(unsetenv("FENCELOCK_PANIC_IN") == 0);
}

static void make_one_of_each(void) {
  fencelock_client *client = connected();
  fencelock_lease *lease = taken(client, "every");
  fencelock_event *event = NULL;
  fencelock_inspection *seen = NULL;
  fencelock_options *options = NULL;
  fencelock_client_options *client_options = NULL;
  fencelock_cancel *cancel = NULL;
  fencelock_error *error = NULL;
  fencelock_lease *none = NULL;
  CHECK(fencelock_begin_acquire(client, "every", 5, 0, NULL, NULL, NULL) == FENCELOCK_OK);
  while (event == NULL)
    CHECK(fencelock_next_event(client, &event, NULL) == FENCELOCK_OK);
  CHECK(fencelock_inspect(client, "every", 5, &seen, NULL) == FENCELOCK_OK);
  CHECK(fencelock_options_new(&options, NULL) == FENCELOCK_OK);
  CHECK(fencelock_client_options_new(&client_options, NULL) == FENCELOCK_OK);
  CHECK(fencelock_cancel_new(&cancel, NULL) == FENCELOCK_OK);
  CHECK(fencelock_acquire(client, "", 0, 0, NULL, &none, &error) != FENCELOCK_OK);
  handles[CLIENT] = client, handles[LEASE] = lease, handles[EVENT] = event;
  handles[INSPECTION] = seen, handles[OPTIONS] = options, handles[CANCEL] = cancel;
  handles[CLIENT_OPTIONS] = client_options, handles[ERROR] = error;
}

// A lazy client asks for credentials when an acquire needs its connection.
static void make_a_request(void) {
  fencelock_client_options *options = NULL;
  fencelock_client *client = NULL;
  OK(fencelock_credential_source_new(&out.source, &error));
  handles[SOURCE] = out.source;
  OK(fencelock_client_options_new(&options, &error));
  OK(fencelock_client_options_set_lazy(options, 1, &error));
  OK(fencelock_client_options_set_credential_source(options, handles[SOURCE], &error));
  OK(fencelock_connect(NULL, options, &client, &error));
  OK(fencelock_begin_acquire(client, "x", 1, FENCELOCK_FOREVER, NULL, NULL, &error));
  for (out.request = NULL; out.request == NULL;)
    OK(fencelock_credential_source_next(handles[SOURCE], &out.request, &error));
  handles[REQUEST] = out.request;
  CHECK(!fencelock_client_options_free(options) && !fencelock_client_free(client));
}

static void make_one_of_each_result(const char *path) {
  OK(fencelock_detached_name(DETACHED, sizeof DETACHED - 1, &out.buffer, &error));
  handles[BUFFER] = out.buffer;
  OK(fencelock_leader_watch_new(handles[CLIENT], "x", 1, &out.watch, &error));
  handles[WATCH] = out.watch;
  OK(fencelock_fenced_call(NULL, "x", 1, 1, NULL, 0, NULL, 0, &out.call, &error));
  handles[SCRIPT_CALL] = out.call;
  OK(fencelock_fenced_file_open(path, 1, &out.file, &error));
  handles[FENCED_FILE] = out.file;
  OK(fencelock_list(handles[CLIENT], NULL, 0, SIZE_MAX, &out.listing, &out2.length, &error));
  handles[LISTING] = out.listing;
  EXPECT(FENCELOCK_INVALID_ARGUMENT,
         fencelock_listing_get(handles[LISTING], out2.length, &out.inspection, &error));
}

static void free_all(int32_t status) {
  CHECK(fencelock_buffer_free(handles[BUFFER]) == status);
  CHECK(fencelock_leader_watch_free(handles[WATCH]) == status);
  CHECK(fencelock_credentials_fail(handles[REQUEST], "x", 1, NULL) == status);
  CHECK(fencelock_credential_source_free(handles[SOURCE]) == status);
  CHECK(fencelock_script_call_free(handles[SCRIPT_CALL]) == status);
  CHECK(fencelock_fenced_file_free(handles[FENCED_FILE]) == status);
  CHECK(fencelock_listing_free(handles[LISTING]) == status);
  CHECK(fencelock_event_free(handles[EVENT]) == status);
  CHECK(fencelock_inspection_free(handles[INSPECTION]) == status);
  CHECK(fencelock_options_free(handles[OPTIONS]) == status);
  CHECK(fencelock_client_options_free(handles[CLIENT_OPTIONS]) == status);
  CHECK(fencelock_cancel_free(handles[CANCEL]) == status);
  CHECK(fencelock_error_free(handles[ERROR]) == status);
  CHECK(fencelock_lease_free(handles[LEASE]) == status);
  CHECK(fencelock_client_free(handles[CLIENT]) == status);
}

static void try_each(int freed) {
  int somewhere = 0;
  for (size_t i = 0; i < COUNT; i++) {
    const struct export *export = &EXPORTS[i];
    if (export->kind == NONE)
      continue;
    if (!export->nullable)
      fails(export, NULL, FENCELOCK_INVALID_ARGUMENT);
    // A real address is not a valid handle.
    fails(export, &somewhere, FENCELOCK_INVALID_ARGUMENT);
    for (enum kind kind = 0; kind < KINDS; kind++)
      if (kind != export->kind || freed)
        fails(export, handles[kind], FENCELOCK_INVALID_ARGUMENT);
  }
}

static void null_out_parameters_are_rejected(void) {
  fencelock_client *client = handles[CLIENT];
  fencelock_lease *lease = handles[LEASE];
  fencelock_error *of = handles[ERROR];
  int32_t wrong = FENCELOCK_INVALID_ARGUMENT;
  size_t length = 7;
  EXPECT(wrong, fencelock_connect(NULL, NULL, NULL, &error));
  EXPECT(wrong, fencelock_acquire(client, "free", 4, 0, NULL, NULL, &error));
  EXPECT(wrong, fencelock_try_acquire(client, "free", 4, NULL, NULL, &error));
  EXPECT(wrong, fencelock_inspect(client, "free", 4, NULL, &error));
  EXPECT(wrong, fencelock_next_event(client, NULL, &error));
  EXPECT(wrong, fencelock_client_fd(client, NULL, &error));
  EXPECT(wrong, fencelock_lease_fence(lease, NULL, &error));
  EXPECT(wrong, fencelock_lease_is_held(lease, NULL, &error));
  EXPECT(wrong, fencelock_lease_remaining_ms(lease, NULL, &error));
  EXPECT(wrong, fencelock_lease_lost_reason(lease, NULL, &error));
  EXPECT(wrong, fencelock_lease_on_lost(lease, NULL, NULL, &error));
  EXPECT(wrong, fencelock_options_new(NULL, &error));
  EXPECT(wrong, fencelock_client_options_new(NULL, &error));
  EXPECT(wrong, fencelock_cancel_new(NULL, &error));
  EXPECT(wrong, fencelock_event_kind(handles[EVENT], NULL, &error));
  EXPECT(wrong, fencelock_event_userdata(handles[EVENT], NULL, &error));
  EXPECT(wrong, fencelock_event_outcome(handles[EVENT], NULL, &error));
  EXPECT(wrong, fencelock_inspection_holders(handles[INSPECTION], NULL, &error));
  EXPECT(wrong, fencelock_inspection_holder_label(handles[INSPECTION], 0, NULL, &length, &error));
  EXPECT(wrong, fencelock_client_options_set_tls_ca_file(handles[CLIENT_OPTIONS], NULL, &error));
  EXPECT(wrong,
         fencelock_client_options_set_tls_min_version(handles[CLIENT_OPTIONS], "1.1", &error));
  EXPECT(wrong, fencelock_lease_detach(lease, 0, NULL, &error));
  EXPECT(wrong, fencelock_begin_detach(lease, 0, NULL, NULL, &error));
  EXPECT(wrong, fencelock_leader_watch_next(handles[WATCH], NULL, NULL, &error));
  EXPECT(wrong, fencelock_lease_fenced_file(lease, NULL, &out.file, &error));
  EXPECT(wrong, fencelock_client_options_set_credentials(handles[CLIENT_OPTIONS], NULL, NULL, NULL,
                                                         &error));
  CHECK(fencelock_error_lock(of, NULL, &length) == wrong && length == 7);
  CHECK(fencelock_error_retryable(of, NULL) == wrong);
  // None of the failed calls has acquired the lock.
  CHECK(fencelock_lease_free(taken(client, "free")) == FENCELOCK_OK);
}

static void freeing_null_does_nothing(void) {
  for (size_t i = 0; i < COUNT; i++)
    if (EXPORTS[i].nullable && EXPORTS[i].kind != CLIENT_OPTIONS)
      CHECK(EXPORTS[i].call(NULL) == FENCELOCK_OK);
  CHECK(fencelock_client_options_free(NULL) == FENCELOCK_OK);
  CHECK(strlen(fencelock_error_message(NULL)) > 0);
  CHECK(strlen(fencelock_error_message((void *)handles[LEASE])) > 0);
}

static void value_exports_survive_a_panic(void) {
  CHECK(setenv("FENCELOCK_PANIC_IN", "fencelock_version", 1) == 0);
  CHECK(fencelock_version() != NULL && strlen(fencelock_version()) == 0);
  CHECK(setenv("FENCELOCK_PANIC_IN", "fencelock_abi_version", 1) == 0);
  CHECK(fencelock_abi_version() == UINT32_MAX);
  CHECK(setenv("FENCELOCK_PANIC_IN", "fencelock_fenced_source", 1) == 0);
  CHECK(strlen(fencelock_fenced_source()) == 0);
  CHECK(setenv("FENCELOCK_PANIC_IN", "fencelock_fenced_sha1", 1) == 0);
  CHECK(strlen(fencelock_fenced_sha1()) == 0);
  CHECK(setenv("FENCELOCK_PANIC_IN", "fencelock_error_message", 1) == 0);
  CHECK(strlen(fencelock_error_message(NULL)) > 0);
  CHECK(unsetenv("FENCELOCK_PANIC_IN") == 0);
}

int main(int argc, char **argv) {
  CHECK(argc == 3);
  every_export_is_tested(argv[1]);
  make_one_of_each();
  make_one_of_each_result(argv[2]);
  make_a_request();
  try_each(0);
  null_out_parameters_are_rejected();
  freeing_null_does_nothing();
  for (size_t i = 0; i < COUNT; i++)
    panics(&EXPORTS[i], EXPORTS[i].kind == NONE ? NULL : handles[EXPORTS[i].kind]);
  value_exports_survive_a_panic();
  // The failed calls have not affected the lease.
  CHECK(is_held(handles[LEASE]));
  free_all(FENCELOCK_OK);
  free_all(FENCELOCK_INVALID_ARGUMENT);
  try_each(1);
  return 0;
}
