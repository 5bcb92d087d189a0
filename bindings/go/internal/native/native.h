// Wrappers of the C API that take a call's ID as an integer, as Go can't pass it as a pointer.
#ifndef FENCELOCK_GO_NATIVE_H
#define FENCELOCK_GO_NATIVE_H

#include <stddef.h>
#include <stdint.h>

#include "fencelock.h"

#ifndef FENCELOCK_REQUIRED
// Weak symbols let the program link without the library. They are all null in that case.
#pragma weak fencelock_abi_version
#pragma weak fencelock_acquire_or_begin
#pragma weak fencelock_begin_detach
#pragma weak fencelock_buffer_data
#pragma weak fencelock_buffer_free
#pragma weak fencelock_cancel_fire
#pragma weak fencelock_cancel_free
#pragma weak fencelock_cancel_new
#pragma weak fencelock_client_close
#pragma weak fencelock_client_close_within
#pragma weak fencelock_client_fd
#pragma weak fencelock_client_free
#pragma weak fencelock_client_options_free
#pragma weak fencelock_client_options_new
#pragma weak fencelock_client_options_set_cancel
#pragma weak fencelock_client_options_set_connect_timeout_ms
#pragma weak fencelock_client_options_set_credentials
#pragma weak fencelock_client_options_set_danger_accept_invalid_certs
#pragma weak fencelock_client_options_set_danger_accept_unsafe_server
#pragma weak fencelock_client_options_set_lazy
#pragma weak fencelock_client_options_set_prefix
#pragma weak fencelock_client_options_set_recovery_pause_ms
#pragma weak fencelock_client_options_set_response_timeout_ms
#pragma weak fencelock_client_options_set_tls_ca_pem
#pragma weak fencelock_client_options_set_tls_cert_pem
#pragma weak fencelock_client_options_set_tls_key_pem
#pragma weak fencelock_client_options_set_tls_min_version
#pragma weak fencelock_client_options_set_tls_server_name
#pragma weak fencelock_connect
#pragma weak fencelock_credentials_fail
#pragma weak fencelock_credentials_set
#pragma weak fencelock_detached_name
#pragma weak fencelock_error_ambiguous
#pragma weak fencelock_error_free
#pragma weak fencelock_error_holder
#pragma weak fencelock_error_lock
#pragma weak fencelock_error_loss
#pragma weak fencelock_error_message
#pragma weak fencelock_error_retryable
#pragma weak fencelock_fenced_call_packed
#pragma weak fencelock_fenced_check
#pragma weak fencelock_fenced_file_free
#pragma weak fencelock_fenced_file_open
#pragma weak fencelock_fenced_file_read
#pragma weak fencelock_fenced_file_replace
#pragma weak fencelock_fenced_sha1
#pragma weak fencelock_fenced_source
#pragma weak fencelock_force_release
#pragma weak fencelock_inspect
#pragma weak fencelock_inspection_free
#pragma weak fencelock_inspection_holder_fence
#pragma weak fencelock_inspection_holder_foreign
#pragma weak fencelock_inspection_holder_id
#pragma weak fencelock_inspection_holder_label
#pragma weak fencelock_inspection_holder_remaining_ms
#pragma weak fencelock_inspection_holder_slot
#pragma weak fencelock_inspection_holder_ttl_ms
#pragma weak fencelock_inspection_holders
#pragma weak fencelock_inspection_name
#pragma weak fencelock_inspection_waiters
#pragma weak fencelock_leader_watch_begin_next
#pragma weak fencelock_leader_watch_free
#pragma weak fencelock_leader_watch_last
#pragma weak fencelock_leader_watch_new
#pragma weak fencelock_lease_abandon
#pragma weak fencelock_lease_forget
#pragma weak fencelock_lease_check
#pragma weak fencelock_lease_fence
#pragma weak fencelock_lease_fenced_file
#pragma weak fencelock_lease_free
#pragma weak fencelock_lease_is_done
#pragma weak fencelock_lease_is_held
#pragma weak fencelock_lease_join
#pragma weak fencelock_lease_mark_done
#pragma weak fencelock_lease_next
#pragma weak fencelock_lease_owner_token
#pragma weak fencelock_lease_remaining_ms
#pragma weak fencelock_lease_renew
#pragma weak fencelock_lease_replicas
#pragma weak fencelock_lease_slot
#pragma weak fencelock_lease_waited_us
#pragma weak fencelock_lease_watch
#pragma weak fencelock_leave_or_begin
#pragma weak fencelock_list
#pragma weak fencelock_list_instruments
#pragma weak fencelock_listing_free
#pragma weak fencelock_listing_get
#pragma weak fencelock_measure
#pragma weak fencelock_options_add_lock
#pragma weak fencelock_options_free
#pragma weak fencelock_options_new
#pragma weak fencelock_options_set
#pragma weak fencelock_options_set_once
#pragma weak fencelock_release_or_begin
#pragma weak fencelock_set_log_records
#pragma weak fencelock_take_measurements
#pragma weak fencelock_token_action
#pragma weak fencelock_try_acquire_or_begin
#pragma weak fencelock_wait_event
#endif

static inline int32_t fencelock_go_acquire(fencelock_client *client, const char *name,
                                           size_t name_len, uint64_t timeout_ms, int32_t is_try,
                                           const fencelock_options *options, int32_t may_block,
                                           uintptr_t call, fencelock_outcome *outcome,
                                           fencelock_error **error) {
  if (is_try)
    return fencelock_try_acquire_or_begin(client, name, name_len, options, may_block, (void *)call,
                                          outcome, error);
  return fencelock_acquire_or_begin(client, name, name_len, timeout_ms, options, may_block,
                                    (void *)call, outcome, error);
}

static inline int32_t fencelock_go_release(fencelock_lease *lease, int32_t leaves,
                                           int32_t may_block, uintptr_t call, int32_t *done,
                                           fencelock_error **error) {
  if (leaves)
    return fencelock_leave_or_begin(lease, may_block, (void *)call, done, error);
  return fencelock_release_or_begin(lease, may_block, (void *)call, done, error);
}

static inline int32_t fencelock_go_watch(fencelock_lease *lease, uintptr_t call,
                                         fencelock_error **error) {
  return fencelock_lease_watch(lease, (void *)call, error);
}

static inline int32_t fencelock_go_detach(fencelock_lease *lease, uint64_t keep_ms, uintptr_t call,
                                          fencelock_buffer **text, fencelock_error **error) {
  return fencelock_begin_detach(lease, keep_ms, (void *)call, text, error);
}

static inline int32_t fencelock_go_next_leader(fencelock_leader_watch *watch,
                                               fencelock_cancel *cancel, uintptr_t call,
                                               fencelock_error **error) {
  return fencelock_leader_watch_begin_next(watch, cancel, (void *)call, error);
}

// fencelock.h leaves this function out. On Linux it is always weak, so a library without it links.
int32_t fencelock_internal_error_server_full(const fencelock_error *error, int32_t *is_full);
#ifdef __linux__
#pragma weak fencelock_internal_error_server_full
#endif

static inline int32_t fencelock_go_is_server_full(const fencelock_error *error) {
  int32_t is_full = 0;
#ifdef __linux__
  if (!fencelock_internal_error_server_full)
    return 0;
#endif
  fencelock_internal_error_server_full(error, &is_full);
  return is_full;
}

// Returns whether the library is linked, and has the ABI that fencelock.h describes.
static inline int32_t fencelock_go_is_linked(void) {
#ifndef FENCELOCK_REQUIRED
  // An older library has the same version of the ABI, but lacks the newest function.
  if (!fencelock_abi_version || !fencelock_client_options_set_recovery_pause_ms)
    return 0;
#endif
  return fencelock_abi_version() == FENCELOCK_ABI_VERSION;
}

#endif
