// Wrappers of the C API that take a call's ID as an integer, as Go can't pass it as a pointer.
#ifndef FENCELOCK_GO_NATIVE_H
#define FENCELOCK_GO_NATIVE_H

#include <stddef.h>
#include <stdint.h>

#include "fencelock.h"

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

// The library exports this function, but fencelock.h leaves it out.
int32_t fencelock_internal_error_server_full(const fencelock_error *error, int32_t *is_full);

#endif
