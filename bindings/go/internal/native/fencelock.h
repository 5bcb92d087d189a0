// fencelock: distributed locks on Redis, Valkey, PostgreSQL, ZooKeeper, Kubernetes or a file.
// Link with -lfencelock; docs/languages/c.md shows how.
// Generated from bindings/c/src (make fmt); do not edit.
//
// While fencelock_lease_is_held sets *held, no other client holds the lock, if the server's stated
// assumptions hold. A process can be paused between that call and its write. Where correctness
// matters, pass fencelock_lease_fence to the resource that you write to, and let it reject smaller
// numbers.
//
// Conventions
//
// Status. Functions return an int32_t: FENCELOCK_OK (0), or the number of an error, which is never
//   reused. Exceptions are fencelock_error_code, fencelock_error_message, fencelock_version,
//   fencelock_abi_version, fencelock_fenced_source and fencelock_fenced_sha1, which return their
//   results directly.
// Errors. The last parameter `error` may be NULL. Otherwise a failure sets *error to an error that
//   says more; free it with fencelock_error_free.
// Results. Other out-parameters are written on success only. They must point to writable memory,
//   and must not be NULL unless the function allows it. The caller frees all that a function gives.
// Handles. A fencelock_client * and the like is not a pointer, but a number that is checked at each
//   use. A handle that is NULL, freed or of another kind is FENCELOCK_INVALID_ARGUMENT. Freeing
//   NULL does nothing. Where a function allows NULL for options, it means the defaults.
// Texts. Names, prefixes, labels and PEM texts are a pointer and a length in bytes; a length of 0
//   needs no pointer. URLs, paths, host names and TLS versions end in NUL. Texts are UTF-8, at most
//   64 KiB, PEM texts at most 4 MB. They must not change during the call. fencelock copies what
//   it keeps. A file's content, a mark and the words of a command may be any bytes, and longer.
//   For a C string, give FENCELOCK_AUTO_LENGTH as the length. `sizeof` counts the NUL, and so names
//   another lock. The first name with a NUL gets a warning, on standard error if no log was set.
// Times are in ms, unless a name says otherwise. The timeout FENCELOCK_FOREVER is no limit.
// Threads. Every function may be called from any thread, but not from a signal handler. Several
//   threads may use one handle at the same time. If a thread frees it, running calls continue to
//   their end. No function is a cancellation point: pthread_cancel acts after the call has
//   returned, at the thread's next such point. To end a wait, use a fencelock_cancel.
// Callbacks for losses and the log run on a thread of fencelock, one at a time. There, functions
//   that block fail with FENCELOCK_WOULD_DEADLOCK. No callback may throw.
// Fork. A child can use the parent's clients and options: its clients reconnect. Leases stay
//   with the parent. In the child they are lost (FENCELOCK_LOSS_FORKED), and freeing them leaves
//   the lock as it is. Events, callbacks and running operations also stay with the parent.
// Exit. `exit` and a return from `main` stop the callbacks, and give the releases that have begun up
//   to 1.2 s. Exit handlers and destructors can still use and release their leases. A lease that is
//   left is released only if no write can follow: on Linux with glibc, after stdio is flushed, and if
//   no other thread or child process is left. Otherwise it expires, as after `_exit`, `exec` or a
//   crash. fencelock's threads end once all clients and leases are freed.


#ifndef FENCELOCK_H
#define FENCELOCK_H

#include <stddef.h>
#include <stdint.h>

/**
 * As a length, stands for all bytes up to the first NUL. It differs from `(size_t)-1`, which is
 * refused, as it may be the result of a failed call.
 */
#define FENCELOCK_AUTO_LENGTH (SIZE_MAX / 2)

/**
 * Success. Every other status is a number of the list below, and never reused.
 */
#define FENCELOCK_OK 0

/**
 * The timeout elapsed while another client still held the lock.
 */
#define FENCELOCK_ACQUIRE_TIMEOUT 1

/**
 * The call would wait for itself.
 */
#define FENCELOCK_WOULD_DEADLOCK 2

/**
 * The lease has already been released.
 */
#define FENCELOCK_NOT_HELD 3

/**
 * The lease was lost; `fencelock_error_loss` and `fencelock_lease_lost_reason` say why.
 */
#define FENCELOCK_LOST 4

/**
 * The server can't be reached, or can't serve at the moment.
 */
#define FENCELOCK_UNAVAILABLE 5

/**
 * The server refused the password, the user or a command.
 */
#define FENCELOCK_DENIED 6

/**
 * The cancel token was fired.
 */
#define FENCELOCK_CANCELLED 7

/**
 * The client was closed.
 */
#define FENCELOCK_CLOSED 8

/**
 * A handle, an argument, an option or the URL is wrong; nothing was done.
 */
#define FENCELOCK_INVALID_ARGUMENT 9

/**
 * This build or this server does not support the request.
 */
#define FENCELOCK_UNSUPPORTED 10

/**
 * The server responded with an error.
 */
#define FENCELOCK_BACKEND 11

/**
 * A bug in fencelock.
 */
#define FENCELOCK_INTERNAL 12

/**
 * Not lost.
 */
#define FENCELOCK_LOSS_NONE 0

/**
 * The lease ended before it could be renewed.
 */
#define FENCELOCK_LOSS_EXPIRED 1

/**
 * The server no longer has the lease: released by `fencelock_force_release`, deleted or forgotten.
 */
#define FENCELOCK_LOSS_REFUSED 2

/**
 * The lease was held for `max_hold`.
 */
#define FENCELOCK_LOSS_MAX_HOLD 3

/**
 * The client was closed.
 */
#define FENCELOCK_LOSS_CLOSED 4

/**
 * The process forked; the lease stays with the parent.
 */
#define FENCELOCK_LOSS_FORKED 5

/**
 * The session with `ZooKeeper` ended.
 */
#define FENCELOCK_LOSS_SESSION 6

/**
 * Another server took over, and does not know of the lease.
 */
#define FENCELOCK_LOSS_FAILED_OVER 7

/**
 * The error has no detail.
 */
#define FENCELOCK_DETAIL_NONE 0

/**
 * Redis accepted the login, but the user lacks a permission.
 */
#define FENCELOCK_DETAIL_NO_PERMISSION 1

/**
 * Nobody holds the lock on PostgreSQL. The transaction of its last holder is still open, or another
 * waiter is first.
 */
#define FENCELOCK_DETAIL_OPEN_TRANSACTION 2

/**
 * Changes nothing.
 */
#define FENCELOCK_TOKEN_CHECK 0

/**
 * Releases the lock.
 */
#define FENCELOCK_TOKEN_RELEASE 1

/**
 * Sets the expiry to `time_ms` from now, or removes it for `INT64_MAX`. 0 releases the lock.
 */
#define FENCELOCK_TOKEN_SET 2

/**
 * Adds `time_ms` to the expiry, which may be negative. A lock without an expiry stays as it is,
 * and so does one that would have no time left.
 */
#define FENCELOCK_TOKEN_ADD 3

/**
 * As `fencelock_renew_by_token`.
 */
#define FENCELOCK_TOKEN_AT_LEAST 4

/**
 * Releases the lock by force if its holder has the id that is given as the token.
 */
#define FENCELOCK_TOKEN_RELEASE_HOLDER 5

/**
 * Sets the expiry to `time_ms` from now, which is above 0. A lock without an expiry stays as it is.
 */
#define FENCELOCK_TOKEN_REPLACE 6

/**
 * A timeout without a limit.
 */
#define FENCELOCK_FOREVER UINT64_MAX

/**
 * An acquire that `fencelock_begin_acquire` began has ended.
 */
#define FENCELOCK_EVENT_ACQUIRE 1

/**
 * A release that `fencelock_begin_release` began has ended.
 */
#define FENCELOCK_EVENT_RELEASE 2

/**
 * A lease that `fencelock_lease_watch` watches was lost.
 */
#define FENCELOCK_EVENT_LOST 3

/**
 * A detach that `fencelock_begin_detach` began has ended.
 */
#define FENCELOCK_EVENT_DETACH 4

/**
 * A wait that `fencelock_leader_watch_begin_next` began has ended.
 */
#define FENCELOCK_EVENT_LEADER 5

/**
 * No log.
 */
#define FENCELOCK_LOG_OFF 0

/**
 * Errors of fencelock itself.
 */
#define FENCELOCK_LOG_ERROR 1

/**
 * Also warnings: lost leases, failed renewals, long holds.
 */
#define FENCELOCK_LOG_WARN 2

/**
 * Also information for operators.
 */
#define FENCELOCK_LOG_INFO 3

/**
 * Also details that help to find a fault.
 */
#define FENCELOCK_LOG_DEBUG 4

/**
 * Everything.
 */
#define FENCELOCK_LOG_TRACE 5

/**
 * The number that `fencelock_abi_version` returns if header and library fit together.
 */
#define FENCELOCK_ABI_VERSION 0

/**
 * An instrument whose series has one value: its increase since the last take, which may be 0.
 */
#define FENCELOCK_INSTRUMENT_COUNTER 1

/**
 * An instrument whose series has one value in every take: its current value.
 */
#define FENCELOCK_INSTRUMENT_LEVEL 2

/**
 * An instrument whose series has its values since the last take, or a random 2,000 of them.
 */
#define FENCELOCK_INSTRUMENT_HISTOGRAM 3

/**
 * A text or other bytes that a function has returned; `fencelock_buffer_data` reads them.
 */
typedef struct fencelock_buffer fencelock_buffer;

/**
 * A cancel token. When it is fired, it ends every wait that uses it, and later ones at once.
 */
typedef struct fencelock_cancel fencelock_cancel;

/**
 * A client of one server or store, through which locks are acquired.
 */
typedef struct fencelock_client fencelock_client;

/**
 * Options of a client. An option that is not set has its default.
 */
typedef struct fencelock_client_options fencelock_client_options;

/**
 * A queue of requests for credentials, for a program that can't be called on another thread.
 */
typedef struct fencelock_credential_source fencelock_credential_source;

/**
 * A client's request for a user and a password. `fencelock_credentials_set` or
 * `fencelock_credentials_fail` answers it, and frees it.
 */
typedef struct fencelock_credentials fencelock_credentials;

/**
 * An error: what happened, to which lock, and what to do. It never shows a password or an owner
 * token.
 */
typedef struct fencelock_error fencelock_error;

/**
 * An event for an event loop.
 */
typedef struct fencelock_event fencelock_event;

/**
 * A file that a holder reads and replaces as a whole. Once a holder has opened it, the calls of all
 * holders with a smaller fencing token fail. The folder `FILE.fence` keeps the greatest token.
 */
typedef struct fencelock_fenced_file fencelock_fenced_file;

/**
 * The holders and the number of waiters of a lock, at one moment.
 */
typedef struct fencelock_inspection fencelock_inspection;

/**
 * Reports each change of a lock's holder, such as the leader of an election.
 */
typedef struct fencelock_leader_watch fencelock_leader_watch;

/**
 * One holding of a lock, from its grant until it is released or lost. It is renewed in the
 * background.
 *
 * A lease can also stand for several locks: see `fencelock_options_add_lock` and
 * `fencelock_lease_join`.
 */
typedef struct fencelock_lease fencelock_lease;

/**
 * The locks that `fencelock_list` has found, sorted by name.
 */
typedef struct fencelock_listing fencelock_listing;

/**
 * Options of a lock. An option that is not set has its default.
 */
typedef struct fencelock_options fencelock_options;

/**
 * The call of the script that runs commands only under a fencing token.
 */
typedef struct fencelock_script_call fencelock_script_call;

/**
 * Called when a client needs credentials. It has to answer the request before it returns.
 */
typedef void (*fencelock_credentials_callback)(void *userdata, fencelock_credentials *request);

/**
 * Called when fencelock no longer needs `userdata`.
 */
typedef void (*fencelock_destroy_callback)(void *userdata);

/**
 * Called for each line of the log, with one of `FENCELOCK_LOG_…`. The message ends in NUL, and is
 * valid during the call.
 */
typedef void (*fencelock_log_callback)(void *userdata, int32_t level, const char *message);

/**
 * A field of a log record, or an attribute of a series.
 */
typedef struct {
  /**
   * The field's name, such as `lock` or `fencelock.group`. It ends in NUL.
   */
  const char *name;
  /**
   * The value as text. It ends in NUL, and also contains one if the lock's name or group does.
   */
  const char *text;
  /**
   * The length of `text` in bytes, without the last NUL.
   */
  size_t text_len;
  /**
   * The value of a field that is a number: `fence`, and times such as `held_ms`. Otherwise -1.
   */
  int64_t number;
} fencelock_field;

/**
 * An entry of the log. Its texts end in NUL. Later versions may add members at the end.
 */
typedef struct {
  /**
   * One of `FENCELOCK_LOG_…`.
   */
  int32_t level;
  /**
   * The message without its fields.
   */
  const char *message;
  /**
   * The message and its fields in one line, as `fencelock_set_log` gives it.
   */
  const char *line;
  /**
   * The fields that apply, such as `lock`, `reason`, `fence`, `held_ms` and `waited_ms`.
   */
  const fencelock_field *fields;
  /**
   * The number of `fields`. With 0, `fields` is NULL.
   */
  size_t field_count;
} fencelock_log_record;

/**
 * Called for each log record. The record and its strings are valid only during the call.
 */
typedef void (*fencelock_record_callback)(void *userdata, const fencelock_log_record *record);

/**
 * Called when a lease is lost, with one of `FENCELOCK_LOSS_…`.
 */
typedef void (*fencelock_lost_callback)(void *userdata, int32_t reason);

/**
 * Called for each lock that is lost, with one of `FENCELOCK_LOSS_…`. Its name has `name_len` bytes
 * of UTF-8, ends in NUL, and is valid during the call.
 */
typedef void (*fencelock_each_lost_callback)(void *userdata,
                                             const char *name,
                                             size_t name_len,
                                             int32_t reason);

/**
 * A metric that fencelock records. Its texts end in NUL. Later versions may add members at the
 * end.
 */
typedef struct {
  /**
   * One of `FENCELOCK_INSTRUMENT_…`.
   */
  int32_t kind;
  /**
   * The name, by OpenTelemetry's conventions, such as `fencelock.wait.duration`.
   */
  const char *name;
  /**
   * `s` for seconds, `1` for a ratio, or the counted thing in braces.
   */
  const char *unit;
  /**
   * A human-readable description, one sentence long.
   */
  const char *description;
  /**
   * The upper bounds of the buckets that suit a histogram, in its unit.
   */
  const double *buckets;
  /**
   * The number of `buckets`; 0 for other kinds, whose `buckets` is NULL.
   */
  size_t bucket_count;
} fencelock_instrument;

/**
 * The measurements of one instrument with one set of attributes. Later versions may add members at
 * the end.
 */
typedef struct {
  /**
   * The instrument that the series belongs to.
   */
  const fencelock_instrument *instrument;
  /**
   * The attributes, such as `fencelock.group`. All series of an instrument have the same names.
   */
  const fencelock_field *attributes;
  /**
   * The number of `attributes`.
   */
  size_t attribute_count;
  /**
   * The values, in the instrument's unit. Their meaning depends on the instrument's kind.
   */
  const double *values;
  /**
   * The number of `values`, at least 1.
   */
  size_t value_count;
} fencelock_series;

/**
 * Called for each series, which is valid only during the call.
 */
typedef void (*fencelock_series_callback)(void *userdata, const fencelock_series *series);

/**
 * Called for each instrument, which is valid only during the call.
 */
typedef void (*fencelock_instrument_callback)(void *userdata, const fencelock_instrument *instrument);

/**
 * The secret by which the server knows a lease. A client that has it can release the lock.
 */
typedef struct {
  /**
   * The token as ASCII, with a NUL at its end.
   */
  char text[32];
} fencelock_owner_token;

/**
 * A Redis command as a list of words, beginning with its name.
 */
typedef struct {
  /**
   * The number of words.
   */
  size_t count;
  /**
   * The words.
   */
  const char *const *words;
  /**
   * The length of each word, which may then contain any bytes. NULL if all are texts that end in
   * NUL.
   */
  const size_t *lengths;
} fencelock_command;

/**
 * The whole result of a call in one struct, for languages in which each call into C is slow.
 */
typedef struct {
  /**
   * For an event, one of `FENCELOCK_EVENT_…`; 0 if there is no event.
   */
  int32_t kind;
  /**
   * For an event, the status of the operation that it reports.
   */
  int32_t status;
  /**
   * For an event, the `userdata` of the call that began the operation.
   */
  void *userdata;
  /**
   * A lease that was granted, to be freed with `fencelock_lease_free`; otherwise NULL.
   */
  fencelock_lease *lease;
  /**
   * The lease's fencing token.
   */
  uint64_t fence;
  /**
   * A token that ends the wait that has begun, to be freed with `fencelock_cancel_free`;
   * otherwise NULL.
   */
  fencelock_cancel *cancel;
  /**
   * For an event whose status is not `FENCELOCK_OK`, the error, to be freed with
   * `fencelock_error_free`.
   */
  fencelock_error *error;
} fencelock_outcome;

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

/**
 * Ends the lease in this process, and gives a text by which another process takes it over:
 * `fencelock_adopt`. The lock stays taken in between, for `keep_ms` at most: 50 ms to 24 h, and
 * never less than the TTL, which 0 stands for. The text is a secret, and has only letters, digits
 * and `-_.`. Free it with `fencelock_buffer_free`.
 *
 * Afterwards the lease is as if released: no loss is reported, and `fencelock_leave` does nothing.
 * It still has to be freed. Blocks for the response timeout at most (5 s by default). Any thread.
 *
 * Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`. The lease is still held after
 * `FENCELOCK_INVALID_ARGUMENT`, and after `FENCELOCK_UNSUPPORTED`: on `ZooKeeper`, and for a lock
 * that is shared, has slots, lingers or runs a job once. After `FENCELOCK_UNAVAILABLE`, the lock is
 * released in the background. `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_lease_detach(fencelock_lease *lease,
                               uint64_t keep_ms,
                               fencelock_buffer **text,
                               fencelock_error **error);

/**
 * Begins to detach the lease, and returns at once. From then on, the lease is not held. The result
 * comes as one event `FENCELOCK_EVENT_DETACH` with this `userdata`. `*text` is set now, and can be
 * read when that event's outcome was a success; free it in any case. Otherwise as
 * `fencelock_lease_detach`. Any thread.
 *
 * Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`, `FENCELOCK_INVALID_ARGUMENT`,
 * `FENCELOCK_UNSUPPORTED`. There is no event then, and the lease is unchanged.
 */
int32_t fencelock_begin_detach(fencelock_lease *lease,
                               uint64_t keep_ms,
                               void *userdata,
                               fencelock_buffer **text,
                               fencelock_error **error);

/**
 * Gives the name of the lock, without the prefix, whose lease a text of `fencelock_lease_detach`
 * stands for. Free `*name` with `fencelock_buffer_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also for any other text.
 */
int32_t fencelock_detached_name(const char *text,
                                size_t text_len,
                                fencelock_buffer **name,
                                fencelock_error **error);

/**
 * Takes over the lease that `fencelock_lease_detach` has turned into this text. The new lease has
 * a greater fencing token, and a text works only once. No waiter gets the lock in between.
 * `options` and `*lease` are as with `fencelock_acquire`. Blocks for the response timeout at most
 * (5 s by default). Any thread.
 *
 * Errors: `FENCELOCK_LOST` if the lease has ended, or was adopted before.
 * `FENCELOCK_INVALID_ARGUMENT` for a damaged text, or one from a client with another prefix.
 * `FENCELOCK_UNSUPPORTED` as `fencelock_lease_detach`. Otherwise as `fencelock_try_acquire`: after
 * `FENCELOCK_UNAVAILABLE`, call again with the same text.
 */
int32_t fencelock_adopt(fencelock_client *client,
                        const char *text,
                        size_t text_len,
                        const fencelock_options *options,
                        fencelock_lease **lease,
                        fencelock_error **error);

/**
 * Gets the `*data_len` bytes of a buffer. A NUL follows them, so a text can be used as a C string.
 * The buffer owns the bytes, which are valid until it is freed. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if `fencelock_begin_detach` has not filled the buffer.
 */
int32_t fencelock_buffer_data(const fencelock_buffer *buffer,
                              const char **data,
                              size_t *data_len,
                              fencelock_error **error);

/**
 * Frees a buffer; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_buffer_free(fencelock_buffer *buffer);

/**
 * Makes a cancel token; free it with `fencelock_cancel_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if `cancel` is NULL.
 */
int32_t fencelock_cancel_new(fencelock_cancel **cancel, fencelock_error **error);

/**
 * Fires a token. Every call that waits with it ends with `FENCELOCK_CANCELLED` within about 50 ms,
 * and leaves nothing behind. A wait that was begun with it in the background ends at once.
 * A call that already has its lease keeps the lease. Firing again does nothing. Any thread, but
 * not from a signal handler.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_cancel_fire(fencelock_cancel *cancel, fencelock_error **error);

/**
 * Frees a token, without firing it; NULL does nothing. Options that use the token keep it. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_cancel_free(fencelock_cancel *cancel);

/**
 * Connects to a server. Blocks for the connect timeout at most (5 s by default).
 *
 * `url` ends in NUL, such as `redis://localhost:6379/0`; NULL means the environment variable
 * `FENCELOCK_URL`. `options` may be NULL for the defaults, and may be freed or changed after the
 * call. On success, free `*client` with `fencelock_client_free`. Any thread.
 *
 * After a `fork`, the child's copy reconnects at its first use. Leases stay with the parent.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` for a URL that can't be read or options out of range,
 * `FENCELOCK_UNAVAILABLE`, `FENCELOCK_DENIED`, `FENCELOCK_CANCELLED`; `FENCELOCK_WOULD_DEADLOCK`
 * from a callback.
 */
int32_t fencelock_connect(const char *url,
                          const fencelock_client_options *options,
                          fencelock_client **client,
                          fencelock_error **error);

/**
 * Ends every wait of a client with `FENCELOCK_CLOSED`, releases every lease and closes the
 * connections. Gives up once the server has confirmed no release for about 1 s. The client still
 * has to be freed. Closing again does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_client_close(fencelock_client *client, fencelock_error **error);

/**
 * As `fencelock_client_close`, but lets running work finish first. For `grace_ms` at most, leases
 * are renewed, and may be released; `FENCELOCK_FOREVER` is no limit. After that, all leases are
 * released.
 *
 * From the call on, an acquire fails with `FENCELOCK_CLOSED`, and so do running waits. Blocks
 * until no lease is held any more, about 1 s longer than the grace time at most.
 * `fencelock_client_close` in another thread ends the grace time. Any thread.
 *
 * Errors: as `fencelock_client_close`.
 */
int32_t fencelock_client_close_within(fencelock_client *client,
                                      uint64_t grace_ms,
                                      fencelock_error **error);

/**
 * Gets the descriptor for an event loop. It is readable (poll, epoll, kqueue) when
 * `fencelock_next_event` has an event. Don't read from it. The client owns the descriptor, and
 * closes it when the client is freed, so remove it from the loop before. A forked child has
 * another descriptor. On Windows it is a `SOCKET`, for `WSAPoll` and `select`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if there are no more descriptors.
 */
int32_t fencelock_client_fd(fencelock_client *client, int *fd, fencelock_error **error);

/**
 * Frees a client; NULL does nothing. Waits that were begun in the background are cancelled.
 * Events are dropped, and their leases are released. Running calls of other threads continue to
 * their end. The program's own leases last until they are released, freed or lost;
 * `fencelock_client_close` ends them. Does not block. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_client_free(fencelock_client *client);

/**
 * Makes options of a client with nothing set; free them with `fencelock_client_options_free`. Any
 * thread. If two threads change them at once, one change is lost.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if `options` is NULL.
 */
int32_t fencelock_client_options_new(fencelock_client_options **options, fencelock_error **error);

/**
 * Sets the text before every lock's name: UTF-8, copied. Clients with different prefixes don't
 * exclude each other. The URL's `prefix` parameter means the same. Default none. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_prefix(fencelock_client_options *options,
                                            const char *prefix,
                                            size_t prefix_len,
                                            fencelock_error **error);

/**
 * Limits how long connecting may take, in ms: 1 to 3,600,000. For a lease, it is never longer than
 * the lease allows. Default 5,000. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_connect_timeout_ms(fencelock_client_options *options,
                                                        uint64_t timeout_ms,
                                                        fencelock_error **error);

/**
 * Limits how long a response may take, in ms: 1 to 3,600,000. For a lease, it is never longer than
 * the lease allows. Default 5,000. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_response_timeout_ms(fencelock_client_options *options,
                                                         uint64_t timeout_ms,
                                                         fencelock_error **error);

/**
 * Sets how long Redis grants no lock after a restart or a fail-over, so that holders can restore
 * their leases, in ms: 1,000 to 3,600,000, or 0 for no pause. No TTL may be longer. Connecting
 * fails for any other value, if the URL's `recovery_pause` differs, and for a pause on another
 * store. Default: about 1 s, which limits no TTL. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_recovery_pause_ms(fencelock_client_options *options,
                                                       uint64_t pause_ms,
                                                       fencelock_error **error);

/**
 * A non-zero value takes locks on a Redis that reports that it can't keep them, such as one with
 * the eviction policy `allkeys-lru`. Two clients can then hold one lock. Default 0: connecting
 * and each acquire fail with `FENCELOCK_UNSUPPORTED`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_danger_accept_unsafe_server(fencelock_client_options *options,
                                                                 int32_t accept,
                                                                 fencelock_error **error);

/**
 * Sets the CA certificates to trust instead of the system's. `path` ends in NUL, and names a PEM
 * file that is read when connecting. Options that begin with `set_tls_` need a `rediss://`,
 * `postgres://`, `kubernetes://` or `zookeeper+tls://` URL, and are refused with others.
 * Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_ca_file(fencelock_client_options *options,
                                                 const char *path,
                                                 fencelock_error **error);

/**
 * As `fencelock_client_options_set_tls_ca_file`, with the PEM text itself, which is copied. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_ca_pem(fencelock_client_options *options,
                                                const char *pem,
                                                size_t pem_len,
                                                fencelock_error **error);

/**
 * Sets the client certificate, followed by its chain. It needs a key: `set_tls_key_…`. `path` ends
 * in NUL, and names a PEM file that is read for each connection. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_cert_file(fencelock_client_options *options,
                                                   const char *path,
                                                   fencelock_error **error);

/**
 * As `fencelock_client_options_set_tls_cert_file`, with the PEM text itself, which is copied. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_cert_pem(fencelock_client_options *options,
                                                  const char *pem,
                                                  size_t pem_len,
                                                  fencelock_error **error);

/**
 * Sets the private key of the client certificate, not encrypted. `path` ends in NUL, and names a
 * PEM file that is read for each connection. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_key_file(fencelock_client_options *options,
                                                  const char *path,
                                                  fencelock_error **error);

/**
 * As `fencelock_client_options_set_tls_key_file`, with the PEM text itself, which is copied. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_key_pem(fencelock_client_options *options,
                                                 const char *pem,
                                                 size_t pem_len,
                                                 fencelock_error **error);

/**
 * Sets the name that the server's certificate must be for, which is also sent as SNI. `name` ends
 * in NUL. Default: the URL's host. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_server_name(fencelock_client_options *options,
                                                     const char *name,
                                                     fencelock_error **error);

/**
 * Sets the oldest version of TLS that the client accepts: "1.2" or "1.3", ending in NUL. Default
 * "1.2". Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_tls_min_version(fencelock_client_options *options,
                                                     const char *version,
                                                     fencelock_error **error);

/**
 * A non-zero value accepts any server certificate. An attacker on the network path can then read
 * the password and grant locks, so use it only for testing. Default 0. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_danger_accept_invalid_certs(fencelock_client_options *options,
                                                                 int32_t accept,
                                                                 fencelock_error **error);

/**
 * A non-zero value makes `fencelock_connect` only validate the URL and the options; the client
 * connects at its first use. Default 0. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_lazy(fencelock_client_options *options,
                                          int32_t lazy,
                                          fencelock_error **error);

/**
 * Sets the token that ends `fencelock_connect`; NULL for none. The token may be freed after the
 * call. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_cancel(fencelock_client_options *options,
                                            fencelock_cancel *cancel,
                                            fencelock_error **error);

/**
 * Frees options; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if they were freed before.
 */
int32_t fencelock_client_options_free(fencelock_client_options *options);

/**
 * Makes a source of credentials; free it with `fencelock_credential_source_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if `source` is NULL.
 */
int32_t fencelock_credential_source_new(fencelock_credential_source **source,
                                        fencelock_error **error);

/**
 * As `fencelock_client_options_set_credentials`, but clients put their requests into `source`. A
 * call that needs a connection waits for the answer, so make it on another thread than the one that
 * answers, or begin it in the background. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_client_options_set_credential_source(fencelock_client_options *options,
                                                       fencelock_credential_source *source,
                                                       fencelock_error **error);

/**
 * Gets a descriptor that is readable when `fencelock_credential_source_next` has a request. The
 * source owns it. Otherwise as `fencelock_client_fd`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if there are no more descriptors.
 */
int32_t fencelock_credential_source_fd(fencelock_credential_source *source,
                                       int *fd,
                                       fencelock_error **error);

/**
 * Takes the next request, without blocking: NULL in `*request` if there is none. Answer it at any
 * time, with `fencelock_credentials_set` or `fencelock_credentials_fail`. Any thread.
 *
 * Errors: as `fencelock_credential_source_fd`.
 */
int32_t fencelock_credential_source_next(fencelock_credential_source *source,
                                         fencelock_credentials **request,
                                         fencelock_error **error);

/**
 * Frees a source and closes its descriptor; NULL does nothing. Clients that use it keep the last
 * credentials that they got. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_credential_source_free(fencelock_credential_source *source);

/**
 * Sets a function that gives the user and the password for Redis or PostgreSQL, in place of the
 * URL's. Use it for passwords that rotate, and for access tokens. It is called before new
 * connections are opened, each time on a thread of its own, and may block. Calls may overlap. If it
 * fails, or takes more than 500 ms, its last result is used. A call may still run after its client
 * was freed.
 *
 * `destroy` may be NULL. Otherwise it is called once with `userdata`, on a thread of its own, when
 * neither options nor a client nor a running call need it. It is not called if this function fails,
 * or while the process ends. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`. With other backends, `fencelock_connect` fails with
 * `FENCELOCK_UNSUPPORTED`.
 */
int32_t fencelock_client_options_set_credentials(fencelock_client_options *options,
                                                 fencelock_credentials_callback callback,
                                                 void *userdata,
                                                 fencelock_destroy_callback destroy,
                                                 fencelock_error **error);

/**
 * Answers a request with a user and a password, which are copied. An empty user stands for the
 * URL's. On success, the request is freed. Does not block. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_credentials_set(fencelock_credentials *request,
                                  const char *user,
                                  size_t user_len,
                                  const char *password,
                                  size_t password_len,
                                  fencelock_error **error);

/**
 * Answers a request with the reason why there are no credentials. The reason appears in errors and
 * in the log, so it must contain no password. On success, the request is freed. Does not block. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_credentials_fail(fencelock_credentials *request,
                                   const char *reason,
                                   size_t reason_len,
                                   fencelock_error **error);

/**
 * The status of an error: one of the numbers from `FENCELOCK_ACQUIRE_TIMEOUT` on. For an invalid
 * handle, `FENCELOCK_INVALID_ARGUMENT`. Any thread.
 */
int32_t fencelock_error_code(const fencelock_error *error);

/**
 * What happened, to which lock, and what to do: one line of UTF-8 that ends in NUL. The error owns
 * the text, which is valid until the error is freed. Never NULL: for an invalid handle, the text
 * says so. Any thread.
 */
const char *fencelock_error_message(const fencelock_error *error);

/**
 * Gets the name of the lock that the error is about: `*name_len` bytes of UTF-8, without a NUL at
 * the end. For an error without a lock, NULL and 0. The error owns the text, which is valid until
 * the error is freed. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_error_lock(const fencelock_error *error, const char **name, size_t *name_len);

/**
 * Whether the same call may succeed later: 1 or 0. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_error_retryable(const fencelock_error *error, int32_t *retryable);

/**
 * Whether the server may have executed the command, although no response arrived: 1 or 0. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_error_ambiguous(const fencelock_error *error, int32_t *ambiguous);

/**
 * Why the lease was lost: one of `FENCELOCK_LOSS_…`; `FENCELOCK_LOSS_NONE` unless the code is
 * `FENCELOCK_LOST`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_error_loss(const fencelock_error *error, int32_t *loss);

/**
 * What sets the error apart from others with its code: one of `FENCELOCK_DETAIL_…`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_error_detail(const fencelock_error *error, int32_t *detail);

/**
 * Gets who held the lock when an acquire timed out: the holder with index 0 of `*inspection`, which
 * also has any other holders and the number of waiters. Free it with `fencelock_inspection_free`;
 * it may outlive the error. Sends no request. Any thread.
 *
 * `*inspection` is NULL unless the code is `FENCELOCK_ACQUIRE_TIMEOUT`. It is also NULL if the lock
 * had just become free, or the server did not name the holder within 200 ms.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_error_holder(const fencelock_error *error, fencelock_inspection **inspection);

/**
 * Frees an error; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_error_free(fencelock_error *error);

/**
 * Takes the next event of a client, without blocking: NULL in `*event` if there is none. Call it
 * when the client's descriptor is readable, once or until it gives none. On success, free `*event`
 * with `fencelock_event_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if there are no more descriptors.
 */
int32_t fencelock_next_event(fencelock_client *client,
                             fencelock_event **event,
                             fencelock_error **error);

/**
 * The kind of the event: one of `FENCELOCK_EVENT_…`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_event_kind(const fencelock_event *event, int32_t *kind, fencelock_error **error);

/**
 * The `userdata` of the call that the event is about. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_event_userdata(const fencelock_event *event,
                                 void **userdata,
                                 fencelock_error **error);

/**
 * Returns the status of the operation that the event reports, and gets its lease. It can be called
 * once for each event.
 *
 * `FENCELOCK_EVENT_ACQUIRE`: as `fencelock_acquire`; on success, free `*lease` with
 * `fencelock_lease_free`. `FENCELOCK_EVENT_RELEASE`: as `fencelock_release`.
 * `FENCELOCK_EVENT_LOST`: `FENCELOCK_LOST`, with the reason in the error.
 * `FENCELOCK_EVENT_DETACH`: as `fencelock_lease_detach`. `FENCELOCK_EVENT_LEADER`: as
 * `fencelock_leader_watch_next`. Except for an acquire, `lease` may be NULL, and is not written to.
 * A lease that the program does not take is released when the event is freed. Any thread.
 *
 * Errors: those of the call; `FENCELOCK_INVALID_ARGUMENT` also if the outcome was taken before.
 */
int32_t fencelock_event_outcome(fencelock_event *event,
                                fencelock_lease **lease,
                                fencelock_error **error);

/**
 * Frees an event; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_event_free(fencelock_event *event);

/**
 * The script of fenced writes, for `EVAL`. The text ends in NUL, and is always valid. Any thread.
 */
const char *fencelock_fenced_source(void);

/**
 * The hash of that script, for `EVALSHA`. The text ends in NUL, and is always valid. Any thread.
 */
const char *fencelock_fenced_sha1(void);

/**
 * Interprets the script's reply, which is an array: a status, and then each command's reply. For a
 * negative status, `failure` is the text at the index `-status`. For the status 0, it is the text
 * at the index 1, if the reply has one: that tells which lock of a set was refused. Otherwise it
 * may be empty. `lease` or `name` are those of `fencelock_fenced_call`. A positive status is always
 * a success. Does not block. Any thread.
 *
 * Errors: `FENCELOCK_LOST` if the token was refused, and no command has run. The client then asks
 * the server whether the lease has ended. `FENCELOCK_BACKEND` if a command has failed; the others
 * have run. `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_fenced_check(const fencelock_lease *lease,
                               const char *name,
                               size_t name_len,
                               int64_t status,
                               const char *failure,
                               size_t failure_len,
                               fencelock_error **error);

/**
 * Checks the lease for a fenced write, and gives the lock's name with the client's prefix. This is
 * for a program that builds the script's call elsewhere. `has_mark` is 0 or not 0. Free `*name` with
 * `fencelock_buffer_free`. Does not block. Any thread.
 *
 * Errors: as `fencelock_fenced_call`; `FENCELOCK_UNSUPPORTED` for a lease of several locks.
 */
int32_t fencelock_lease_fenced_name(const fencelock_lease *lease,
                                    int32_t has_mark,
                                    fencelock_buffer **name,
                                    fencelock_error **error);

/**
 * Asks the server in the background whether the lease still holds. Call it when a resource has
 * refused the fencing token; `fencelock_fenced_check` does so itself. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_confirm(const fencelock_lease *lease, fencelock_error **error);

/**
 * Opens a file under the lease of an exclusive lock, which is checked only now. `path` ends in NUL.
 * The file need not exist, but its folder must. Free `*file` with `fencelock_fenced_file_free`.
 * Blocks on the file system. Any thread.
 *
 * Errors: as `fencelock_lease_check` and `fencelock_fenced_file_open`; `FENCELOCK_UNSUPPORTED` for a
 * lease of several locks.
 */
int32_t fencelock_lease_fenced_file(const fencelock_lease *lease,
                                    const char *path,
                                    fencelock_fenced_file **file,
                                    fencelock_error **error);

/**
 * As `fencelock_lease_fenced_file`, for a process that was only told the fencing token. Any thread.
 *
 * Errors: `FENCELOCK_LOST` if a holder with a greater token has opened the file.
 * `FENCELOCK_INVALID_ARGUMENT`, also if the path is a folder, or its folder is missing.
 * `FENCELOCK_DENIED` without permission, and `FENCELOCK_BACKEND` for any other failure of the file
 * system. `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_fenced_file_open(const char *path,
                                   uint64_t fence,
                                   fencelock_fenced_file **file,
                                   fencelock_error **error);

/**
 * As `fencelock_fenced_file_open`, and the file's errors name this lock, unless `name` is empty. Any
 * thread.
 *
 * Errors: as `fencelock_fenced_file_open`.
 */
int32_t fencelock_fenced_file_open_for(const char *path,
                                       uint64_t fence,
                                       const char *name,
                                       size_t name_len,
                                       fencelock_fenced_file **file,
                                       fencelock_error **error);

/**
 * Reads the whole file: NULL in `*content` if it does not exist. Free `*content` with
 * `fencelock_buffer_free`. Blocks on the file system. Any thread.
 *
 * Errors: as `fencelock_fenced_file_open`.
 */
int32_t fencelock_fenced_file_read(const fencelock_fenced_file *file,
                                   fencelock_buffer **content,
                                   fencelock_error **error);

/**
 * Replaces the file atomically with any bytes, and blocks until the disk has them. The file keeps
 * its permissions. Any thread.
 *
 * Errors: as `fencelock_fenced_file_open`. The file is unchanged then, unless
 * `fencelock_error_ambiguous` marks the error.
 */
int32_t fencelock_fenced_file_replace(const fencelock_fenced_file *file,
                                      const char *content,
                                      size_t content_len,
                                      fencelock_error **error);

/**
 * Gives the file's absolute path, with all symbolic links resolved. Free `*path` with
 * `fencelock_buffer_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_fenced_file_path(const fencelock_fenced_file *file,
                                   fencelock_buffer **path,
                                   fencelock_error **error);

/**
 * Frees the handle of a file; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_fenced_file_free(fencelock_fenced_file *file);

/**
 * Gets the holders of a lock and the number of its waiters, without joining the queue. Blocks for
 * the response timeout at most (5 s by default). `name` is as with `fencelock_acquire`. On
 * success, free `*inspection` with `fencelock_inspection_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_UNAVAILABLE`, `FENCELOCK_DENIED`,
 * `FENCELOCK_CLOSED`, `FENCELOCK_BACKEND`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_inspect(fencelock_client *client,
                          const char *name,
                          size_t name_len,
                          fencelock_inspection **inspection,
                          fencelock_error **error);

/**
 * Takes a lock away from its holder, and hands it to the first waiter. `*was_held` is 1 if anybody
 * held the lock, which may also be a client of another library. Otherwise it is 0. Use it if a
 * holder hangs, and in tests that need a lost lease.
 *
 * The holder's lease is lost at once, with the reason `FENCELOCK_LOSS_REFUSED`. Its work is not
 * stopped: only the fencing token lets the resource reject its late writes. Blocks for the
 * response timeout at most (5 s by default). `name` is as with `fencelock_acquire`. Any thread.
 *
 * Errors: as `fencelock_inspect`. After an error that `fencelock_error_ambiguous` marks, the
 * holder may have lost the lock. Inspect the lock before you call again, or the next holder loses
 * it, too.
 */
int32_t fencelock_force_release(fencelock_client *client,
                                const char *name,
                                size_t name_len,
                                int32_t *was_held,
                                fencelock_error **error);

/**
 * The lock's name, without the client's prefix: UTF-8 of this length, without a NUL at its end.
 * The inspection owns the text, which is valid until the inspection is freed. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_inspection_name(const fencelock_inspection *inspection,
                                  const char **name,
                                  size_t *name_len,
                                  fencelock_error **error);

/**
 * The number of holders: 0 if the lock was free, at most 1 for an exclusive lock. Functions about
 * one holder take its index, from 0 on. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_inspection_holders(const fencelock_inspection *inspection,
                                     size_t *count,
                                     fencelock_error **error);

/**
 * Whether the lock was held: 1 or 0. `fencelock_inspection_holders` counts the holders. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_inspection_held(const fencelock_inspection *inspection,
                                  int32_t *held,
                                  fencelock_error **error);

/**
 * The number of waiters in the queue. Dead waiters count until they are noticed. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_inspection_waiters(const fencelock_inspection *inspection,
                                     uint64_t *waiters,
                                     fencelock_error **error);

/**
 * The fencing token of this holder's lease; 0 for a client of another library, which has none. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
 */
int32_t fencelock_inspection_holder_fence(const fencelock_inspection *inspection,
                                          size_t index,
                                          uint64_t *fence,
                                          fencelock_error **error);

/**
 * Whether this holder is a client of another library: 1 or 0. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
 */
int32_t fencelock_inspection_holder_foreign(const fencelock_inspection *inspection,
                                            size_t index,
                                            int32_t *foreign,
                                            fencelock_error **error);

/**
 * The TTL of this holder's lease in ms; 0 for a client of another library, whose TTL is not known.
 * Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
 */
int32_t fencelock_inspection_holder_ttl_ms(const fencelock_inspection *inspection,
                                           size_t index,
                                           uint64_t *ttl_ms,
                                           fencelock_error **error);

/**
 * The time in ms until this holder's lease ends if it is not renewed; `FENCELOCK_FOREVER` if it
 * has no end. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
 */
int32_t fencelock_inspection_holder_remaining_ms(const fencelock_inspection *inspection,
                                                 size_t index,
                                                 uint64_t *remaining_ms,
                                                 fencelock_error **error);

/**
 * This holder's slot; 0 for a lock without slots. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
 */
int32_t fencelock_inspection_holder_slot(const fencelock_inspection *inspection,
                                         size_t index,
                                         uint32_t *slot,
                                         fencelock_error **error);

/**
 * The label that this holder gave: UTF-8 of this length, without a NUL at its end. The inspection
 * owns the text, which is valid until the inspection is freed. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
 */
int32_t fencelock_inspection_holder_label(const fencelock_inspection *inspection,
                                          size_t index,
                                          const char **label,
                                          size_t *label_len,
                                          fencelock_error **error);

/**
 * A short text that tells holders apart, and is the same for the whole lease. It is not the owner
 * token. Otherwise as `fencelock_inspection_holder_label`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
 */
int32_t fencelock_inspection_holder_id(const fencelock_inspection *inspection,
                                       size_t index,
                                       const char **id,
                                       size_t *id_len,
                                       fencelock_error **error);

/**
 * Frees an inspection; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_inspection_free(fencelock_inspection *inspection);

/**
 * Makes a watch that follows the holder of a lock, without joining its queue. Nothing is sent yet.
 * `name` is as with `fencelock_acquire`, and is checked by the first wait. Free `*watch` with
 * `fencelock_leader_watch_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_leader_watch_new(fencelock_client *client,
                                   const char *name,
                                   size_t name_len,
                                   fencelock_leader_watch **watch,
                                   fencelock_error **error);

/**
 * Blocks until the leader differs from the one that was reported last. The first call reports the
 * present state. The leader is the inspection's holder 0, and without a holder, nobody leads. Free
 * `*inspection` with `fencelock_inspection_free`.
 *
 * The client asks the server every 250 ms, so it can miss a shorter term. An outage does not end
 * the wait, but `cancel` does, which may be NULL. The next call then reports the change. Any
 * thread.
 *
 * Errors: `FENCELOCK_CANCELLED`, `FENCELOCK_CLOSED`, `FENCELOCK_INVALID_ARGUMENT`,
 * `FENCELOCK_DENIED`, `FENCELOCK_BACKEND`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_leader_watch_next(fencelock_leader_watch *watch,
                                    fencelock_cancel *cancel,
                                    fencelock_inspection **inspection,
                                    fencelock_error **error);

/**
 * As `fencelock_leader_watch_next`, but returns at once. The result comes as one event
 * `FENCELOCK_EVENT_LEADER` with this `userdata`. When that event's outcome was a success,
 * `fencelock_leader_watch_last` gives the new state. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_CLOSED`, `FENCELOCK_INTERNAL`. After an error,
 * there is no event.
 */
int32_t fencelock_leader_watch_begin_next(fencelock_leader_watch *watch,
                                          fencelock_cancel *cancel,
                                          void *userdata,
                                          fencelock_error **error);

/**
 * Gives the state that the watch has reported last; NULL before the first one. Free `*inspection`
 * with `fencelock_inspection_free`. Sends no request. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_leader_watch_last(const fencelock_leader_watch *watch,
                                    fencelock_inspection **inspection,
                                    fencelock_error **error);

/**
 * Frees a watch; NULL does nothing. A wait that has begun continues until its token is fired. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_leader_watch_free(fencelock_leader_watch *watch);

/**
 * The fencing token. It is larger than that of every earlier lease of this lock, and below 2^53.
 * Pass it to the resource with each write, and let the resource reject smaller ones. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_fence(const fencelock_lease *lease,
                              uint64_t *fence,
                              fencelock_error **error);

/**
 * The time that the acquire spent in the queue, in microseconds. 0 if the first attempt got the
 * lock. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_waited_us(const fencelock_lease *lease,
                                  uint64_t *waited_us,
                                  fencelock_error **error);

/**
 * How many replicas had the lease when the lock was acquired, if
 * `fencelock_options_set_min_replicas` required some. Otherwise 0. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_replicas(const fencelock_lease *lease,
                                 uint32_t *replicas,
                                 fencelock_error **error);

/**
 * The lease's slot, from 0 on, which no other holder has at this time. 0 for a lock without slots.
 * Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_slot(const fencelock_lease *lease, uint32_t *slot, fencelock_error **error);

/**
 * Gives the lease of the next lock that was acquired together with this one
 * (`fencelock_options_add_lock`), in the order of the calls. NULL if none is left. It is a lease
 * of its own, and has to be freed like any other. The checks and the release of `lease` no longer
 * cover it; to cover both, make a set with `fencelock_lease_join`. Leases that the program does
 * not take end with this one. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_next(fencelock_lease *lease,
                             fencelock_lease **next,
                             fencelock_error **error);

/**
 * Whether the job of this lease (`fencelock_options_set_once`) was done before: 1 or 0. If so,
 * only release the lease, which may not hold the lock. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_is_done(const fencelock_lease *lease,
                                int32_t *done,
                                fencelock_error **error);

/**
 * Marks the job of this lease as done, so that no host does it again for this tick or period.
 * Call it before you release the lease. Blocks until the server has confirmed it; if the server
 * does not answer, for as long as the lease lasts. Any thread.
 *
 * Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`; `FENCELOCK_UNAVAILABLE` if the job could not be
 * marked, and another host may do it again; `FENCELOCK_INVALID_ARGUMENT`, also for a lease without
 * such a job; `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_lease_mark_done(fencelock_lease *lease, fencelock_error **error);

/**
 * Whether the lock is held at this moment: 1 or 0. The call reads the clock, and sends no request.
 * Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`. A lost or released lease is no error here; for that, see
 * `fencelock_lease_check`.
 */
int32_t fencelock_lease_is_held(const fencelock_lease *lease,
                                int32_t *held,
                                fencelock_error **error);

/**
 * The time until the lease ends if it is not renewed, in whole ms; 0 if it is not held. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_remaining_ms(const fencelock_lease *lease,
                                     uint64_t *remaining_ms,
                                     fencelock_error **error);

/**
 * Why the lease was lost: one of `FENCELOCK_LOSS_…`, `FENCELOCK_LOSS_NONE` if it was not. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_lost_reason(const fencelock_lease *lease,
                                    int32_t *reason,
                                    fencelock_error **error);

/**
 * Succeeds while the lock is held. Call it before each step of the protected work. The call sends
 * no request. Any thread.
 *
 * Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD` after a release, `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_check(const fencelock_lease *lease, fencelock_error **error);

/**
 * Renews the lease now, for its full TTL. Blocks for the response timeout at most (5 s by
 * default). Any thread.
 *
 * Errors: `FENCELOCK_LOST` if the server refused or the lease has ended. `FENCELOCK_UNAVAILABLE`
 * if the server could not be reached: the lease is still held until its deadline.
 * `FENCELOCK_NOT_HELD`, `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_lease_renew(fencelock_lease *lease, fencelock_error **error);

/**
 * Releases the lock, and hands it to the first waiter if there is one. Blocks for the response
 * timeout at most (5 s by default, never longer than the TTL). The lease still has to be freed.
 * Any thread.
 *
 * Errors: `FENCELOCK_LOST` if the lease was no longer held. `FENCELOCK_UNAVAILABLE` if the server
 * did not confirm the release, which is then repeated in the background until the lease ends.
 * `FENCELOCK_NOT_HELD` if the lease was released before; `FENCELOCK_INVALID_ARGUMENT`;
 * `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_release(fencelock_lease *lease, fencelock_error **error);

/**
 * Ends the lease's scope. That is `fencelock_release`, unless
 * `fencelock_options_set_confirm_release` has turned off the wait for the reply. Then the release
 * is sent, and repeated in the background until the server has it. After
 * `fencelock_lease_detach`, the call does nothing. The lease still has to be freed. Any thread.
 *
 * Errors: as `fencelock_release`. Without the wait, `FENCELOCK_LOST` only for a loss that the
 * client knows of, and never `FENCELOCK_UNAVAILABLE`.
 */
int32_t fencelock_leave(fencelock_lease *lease, fencelock_error **error);

/**
 * Begins to release the lock, and returns at once. From then on, the lease is not held. The result
 * comes as an event `FENCELOCK_EVENT_RELEASE` with this `userdata` from `fencelock_next_event`.
 * The lease may be freed before that. Any thread.
 *
 * Errors: `FENCELOCK_NOT_HELD` if it was released before, `FENCELOCK_LOST` in a forked child,
 * `FENCELOCK_INVALID_ARGUMENT`. There is no event then.
 */
int32_t fencelock_begin_release(fencelock_lease *lease, void *userdata, fencelock_error **error);

/**
 * Releases the lock without waiting for the response, as `fencelock_lease_free` does. The release
 * is sent before the next request of this thread, and its result is not reported. For a lease that
 * has ended, the call does nothing. The lease still has to be freed. Does not block. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_release_nowait(fencelock_lease *lease, fencelock_error **error);

/**
 * Stops the renewal without a release. The lock stays taken until its TTL is over. The lease
 * still has to be freed. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_abandon(fencelock_lease *lease, fencelock_error **error);

/**
 * Gives up a lease that a garbage collector has found. The program did not release it, and may still
 * be working under it. So a renewed lease stays held until its client closes, and a warning is logged.
 * A lease without renewal expires. The lease still has to be freed. Any thread.
 *
 * The lease of an acquire that could wait is left to expire once its own client waits for the lock. It
 * also is if you call `fencelock_lease_abandon` afterwards, to report that the thread or request which
 * acquired it has ended. That call leaves any other forgotten lease as it is.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_lease_forget(fencelock_lease *lease,
                               fencelock_error **error);

/**
 * Ends the lease, and leaves the lock taken for `keep` ms from now on, 24 h at most. The lock
 * stays taken even if the process ends. This is for a job that must not begin again sooner. The
 * lock never becomes free before the lease would have ended. On `ZooKeeper` it becomes free
 * exactly then. Blocks for the response timeout at most (5 s by default). The lease still has to
 * be freed. Any thread.
 *
 * Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`. `FENCELOCK_UNAVAILABLE` if the server could not
 * be reached: the lock then stays taken until the lease's deadline. `FENCELOCK_INVALID_ARGUMENT`;
 * `FENCELOCK_WOULD_DEADLOCK` from a callback.
 */
int32_t fencelock_lease_abandon_for(fencelock_lease *lease, uint64_t keep, fencelock_error **error);

/**
 * Frees a lease; NULL does nothing. A lease that was not released is released now. The release is
 * sent before the next request of this thread, and its result is not reported. If a callback of
 * this lease is running, the call waits for it. Otherwise it does not block. Freeing a set
 * from `fencelock_lease_join` releases nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_lease_free(fencelock_lease *lease);

/**
 * Joins `count` leases, at least one, into a set. They may belong to different clients. `*set` is
 * a `fencelock_lease` that stands for all of them in these calls:
 *
 * - `fencelock_lease_check`, `fencelock_lease_is_held`, `fencelock_lease_lost_reason` and
 *   `fencelock_lease_remaining_ms`. The set is held while each lease that the program has not
 *   released is held. It reports its first loss, even if that lease was released since.
 * - `fencelock_lease_watch`, `fencelock_lease_watch_each`, `fencelock_lease_on_lost` and
 *   `fencelock_lease_on_each_lost`.
 * - `fencelock_release`, `fencelock_leave` and their other forms. They release the leases that are
 *   left, in batches, and one failure stops no other release. The result is the first loss, or
 *   else the first other error. If no lease is left, a release gives `FENCELOCK_NOT_HELD`, and
 *   `fencelock_leave` succeeds.
 * - `fencelock_fenced_call`, its packed form, and `fencelock_fenced_check`.
 *
 * Other calls refuse a set. Its events come from the client of the first lease.
 *
 * The set only refers to its leases. Each can still be released alone, and has to be freed.
 * Freeing the set with `fencelock_lease_free` releases nothing. Does not block. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if one of the leases is a set.
 */
int32_t fencelock_lease_join(fencelock_lease *const *leases,
                             size_t count,
                             fencelock_lease **set,
                             fencelock_error **error);

/**
 * Lists the locks that any client holds or waits for: the first `limit` by name, such as 1000.
 * `*count` is their number. On success, free `*listing` with `fencelock_listing_free`. Any thread.
 *
 * In `pattern`, `*` stands for any text, `?` for one character, and nothing else is special. It is
 * compared with names without the client's prefix. NULL with a length of 0 matches all names. The
 * markers of finished jobs are listed only if the pattern ends with `:done`. A pattern of more
 * than 4,096 bytes is `FENCELOCK_INVALID_ARGUMENT`.
 *
 * Blocks for many round trips: on Redis it scans all keys, whatever the pattern.
 *
 * Errors: as `fencelock_inspect`, also if Redis refuses `SCAN`.
 */
int32_t fencelock_list(fencelock_client *client,
                       const char *pattern,
                       size_t pattern_len,
                       size_t limit,
                       fencelock_listing **listing,
                       size_t *count,
                       fencelock_error **error);

/**
 * Copies the lock with this index, from 0 on. On success, free `*inspection` with
 * `fencelock_inspection_free`; it may outlive the listing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no lock has this index.
 */
int32_t fencelock_listing_get(const fencelock_listing *listing,
                              size_t index,
                              fencelock_inspection **inspection,
                              fencelock_error **error);

/**
 * Frees a listing; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_listing_free(fencelock_listing *listing);

/**
 * Acquires a lock, and waits in the queue for `timeout_ms` ms at most. 0 makes one attempt,
 * `FENCELOCK_FOREVER` is no limit. Blocks for so long. Locks are not reentrant: a thread that
 * already holds the lock would wait for itself. A recovery pause of Redis can add up to 1.2 s, once.
 *
 * `name` is UTF-8 of `name_len` bytes, 1 to 512 with the client's prefix, and needs no NUL.
 * For a C string, `name_len` may be `FENCELOCK_AUTO_LENGTH`.
 * `options` may be NULL for the defaults, and may be freed or changed after the call. On success,
 * free `*lease` with `fencelock_lease_free`. Any thread.
 *
 * Errors: `FENCELOCK_ACQUIRE_TIMEOUT`, `FENCELOCK_UNAVAILABLE`, `FENCELOCK_DENIED`,
 * `FENCELOCK_CANCELLED`, `FENCELOCK_CLOSED`, `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_BACKEND`;
 * `FENCELOCK_WOULD_DEADLOCK` from a callback. After an error, nothing is left behind.
 */
int32_t fencelock_acquire(fencelock_client *client,
                          const char *name,
                          size_t name_len,
                          uint64_t timeout_ms,
                          const fencelock_options *options,
                          fencelock_lease **lease,
                          fencelock_error **error);

/**
 * Acquires a lock if it is free at this moment. If another client holds the lock or waits for it,
 * the call succeeds with NULL in `*lease`. Blocks for a round trip to the server, which
 * `fencelock_options_set_try_within_ms` limits. Otherwise as `fencelock_acquire`. Any thread.
 *
 * Errors: as `fencelock_acquire`, except `FENCELOCK_ACQUIRE_TIMEOUT`.
 */
int32_t fencelock_try_acquire(fencelock_client *client,
                              const char *name,
                              size_t name_len,
                              const fencelock_options *options,
                              fencelock_lease **lease,
                              fencelock_error **error);

/**
 * Begins to acquire a lock, and returns at once. The result comes as one event
 * `FENCELOCK_EVENT_ACQUIRE` with this `userdata` from `fencelock_next_event`. The cancel token of
 * the options ends the wait. Otherwise as `fencelock_acquire`; a timeout of 0 makes one attempt.
 * Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_CLOSED`, `FENCELOCK_INTERNAL`. After an error,
 * there is no event.
 */
int32_t fencelock_begin_acquire(fencelock_client *client,
                                const char *name,
                                size_t name_len,
                                uint64_t timeout_ms,
                                const fencelock_options *options,
                                void *userdata,
                                fencelock_error **error);

/**
 * Sends fencelock's log to a callback: all messages of this `level` and more severe ones. `level`
 * is one of `FENCELOCK_LOG_…`. The callback runs on a thread of fencelock, one message at a time,
 * and must not call functions that block. A process has one such callback. The next call replaces
 * it, and NULL removes it, whatever the level. When this call has returned, the earlier callback
 * no longer runs, unless this was called from within it. Passwords and owner tokens are never
 * logged. A forked child has to set the callback again. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` for an unknown level; `FENCELOCK_INTERNAL` if no thread can
 * be started.
 */
int32_t fencelock_set_log(int32_t level,
                          fencelock_log_callback callback,
                          void *userdata,
                          fencelock_error **error);

/**
 * As `fencelock_set_log`, for a structured log: the callback gets the message and its fields
 * separately. A process has one log callback, so each of the two functions replaces the other's.
 * Any thread.
 *
 * Errors: as `fencelock_set_log`.
 */
int32_t fencelock_set_log_records(int32_t level,
                                  fencelock_record_callback callback,
                                  void *userdata,
                                  fencelock_error **error);

/**
 * Reports the loss of this lease as an event `FENCELOCK_EVENT_LOST` with this `userdata` from
 * `fencelock_next_event`. The event comes at most once, and not after the lease was released or
 * freed. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_INTERNAL`.
 */
int32_t fencelock_lease_watch(fencelock_lease *lease, void *userdata, fencelock_error **error);

/**
 * As `fencelock_lease_watch`, but a lease that stands for several locks gives an event for each
 * one that is lost. `fencelock_error_lock` of the event's error names it. Any thread.
 *
 * Errors: as `fencelock_lease_watch`.
 */
int32_t fencelock_lease_watch_each(fencelock_lease *lease, void *userdata, fencelock_error **error);

/**
 * Calls back once if this lease is lost, with `userdata` and one of `FENCELOCK_LOSS_…`. Callbacks
 * run one at a time, on a thread of fencelock that does nothing else. They may block, and may call
 * every function that does not block. After a release, there is no callback. When
 * `fencelock_lease_free` has returned, no callback runs any more, unless `fencelock_lease_free`
 * was called from the callback itself. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if no thread can be started.
 */
int32_t fencelock_lease_on_lost(fencelock_lease *lease,
                                fencelock_lost_callback callback,
                                void *userdata,
                                fencelock_error **error);

/**
 * As `fencelock_lease_on_lost`, but a lease that stands for several locks calls back for each one
 * that is lost, with its name. Any thread.
 *
 * Errors: as `fencelock_lease_on_lost`.
 */
int32_t fencelock_lease_on_each_lost(fencelock_lease *lease,
                                     fencelock_each_lost_callback callback,
                                     void *userdata,
                                     fencelock_error **error);

/**
 * Starts (non-zero) or stops (0, the default) recording measurements for all clients of this
 * process. Starting drops measurements that were not taken. Memory is bounded, even if the program
 * never takes any. A forked child keeps recording, without its parent's measurements. Any thread.
 *
 * Errors: only `FENCELOCK_INTERNAL`.
 */
int32_t fencelock_measure(int32_t on, fencelock_error **error);

/**
 * Takes the measurements since the last take, and the current value of every level. Call it about
 * once a second, from one place in the program: each measurement is returned once. The callback
 * runs for each series on the calling thread, before this call returns. It may call any function
 * of fencelock. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if `callback` is NULL.
 */
int32_t fencelock_take_measurements(fencelock_series_callback callback,
                                    void *userdata,
                                    fencelock_error **error);

/**
 * Lists every instrument that fencelock has. The callback runs for each instrument on the calling
 * thread, before this call returns. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if `callback` is NULL.
 */
int32_t fencelock_list_instruments(fencelock_instrument_callback callback,
                                   void *userdata,
                                   fencelock_error **error);

/**
 * Makes options with nothing set; free them with `fencelock_options_free`. They may be used for
 * any number of calls and locks. Any thread. If two threads change them at once, one change is
 * lost.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if `options` is NULL.
 */
int32_t fencelock_options_new(fencelock_options **options, fencelock_error **error);

/**
 * Copies options, so that a change of the copy doesn't affect the original. If `options` is NULL,
 * the copy has the defaults. Free `*copy` with `fencelock_options_free`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_copy(const fencelock_options *options,
                               fencelock_options **copy,
                               fencelock_error **error);

/**
 * Sets the option of a lock with this `name`, a NUL-terminated text such as "ttl" or "label". The
 * reference lists the options. If `text` is NULL, the value is `number`: a time in ms, a count, or
 * 0 or 1. Otherwise it is the `text_len` bytes of `text`, which are copied. The range is checked
 * when a lock is acquired. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also for an unknown name or a value of another type.
 */
int32_t fencelock_options_set(fencelock_options *options,
                              const char *name,
                              double number,
                              const char *text,
                              size_t text_len,
                              fencelock_error **error);

/**
 * Limits how long the server may take to answer `fencelock_try_acquire`, in ms. After that, the
 * error is `FENCELOCK_UNAVAILABLE`. Default and maximum: the client's response timeout. Any
 * thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_try_within_ms(fencelock_options *options,
                                            uint64_t within_ms,
                                            fencelock_error **error);

/**
 * Sets how long a lease lasts without renewal, and so how long a crashed holder blocks the others.
 * In ms: 50 to 3,600,000 (1 h), without renewal to 86,400,000 (24 h). The value is checked when a
 * lock is acquired. Default 10,000, on Kubernetes 30,000. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_ttl_ms(fencelock_options *options,
                                     uint64_t ttl_ms,
                                     fencelock_error **error);

/**
 * Sets whether the lease is renewed in the background at each third of its TTL: 0 or not 0.
 * Without renewal, the lease ends after its TTL. Default 1. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_renew(fencelock_options *options,
                                    int32_t renew,
                                    fencelock_error **error);

/**
 * Sets the longest time that a lease is held, in ms, at least 50. Then the lease is lost with the
 * reason `FENCELOCK_LOSS_MAX_HOLD`, and the lock is released. `FENCELOCK_FOREVER`, the default, is
 * no limit. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_max_hold_ms(fencelock_options *options,
                                          uint64_t max_hold_ms,
                                          fencelock_error **error);

/**
 * Sets a text that `fencelock_inspect` shows of the holder: UTF-8 of at most 128 bytes, copied.
 * The default, and an empty text, name the host and the process. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_label(fencelock_options *options,
                                    const char *label,
                                    size_t label_len,
                                    fencelock_error **error);

/**
 * Sets the group under which the lock is measured, such as "orders": UTF-8 of 1 to 64 bytes,
 * copied. It should contain no id, as a process distinguishes only 100 groups. The length is
 * checked when a lock is acquired. Default "default". Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_group(fencelock_options *options,
                                    const char *group,
                                    size_t group_len,
                                    fencelock_error **error);

/**
 * Sets whether `fencelock_leave` waits for the server's reply: 1, the default, or 0. Without that
 * wait, a critical section takes one round trip instead of two. A loss that only the reply shows
 * is then logged as a warning. `fencelock_release` always waits. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_confirm_release(fencelock_options *options,
                                              int32_t confirm,
                                              fencelock_error **error);

/**
 * Sets how many Redis replicas must have the lock before an acquire returns. If fewer confirm in
 * time, the lock is released, and the error `FENCELOCK_UNAVAILABLE` gives their number. The lease
 * is also renewed only while that many replicas have it. Default 0. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_min_replicas(fencelock_options *options,
                                           uint32_t count,
                                           fencelock_error **error);

/**
 * Sets whether others may hold the lock at the same time, if they also set it: 1 or 0. Without it,
 * a lock has one holder, the writer. Default 0. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_shared(fencelock_options *options,
                                     int32_t shared,
                                     fencelock_error **error);

/**
 * Sets how many may hold the lock at a time, 1 to 1024; `fencelock_lease_slot` gives the slot of a
 * lease. Default: one holder. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_slots(fencelock_options *options,
                                    uint32_t count,
                                    fencelock_error **error);

/**
 * Sets how long the client may keep the lock for its own callers while another client waits, in
 * ms: 1 to 1000, such as 20. Use it for a lock that many threads of this process want: the client
 * then hands the lock from caller to caller in microseconds. The value is checked when a lock is
 * acquired. Default: off, so each release goes to the server. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_linger_ms(fencelock_options *options,
                                        uint64_t linger_ms,
                                        fencelock_error **error);

/**
 * Sets a fixed expiry in ms, in place of the TTL and its renewal. `FENCELOCK_FOREVER` is none, and
 * less than 50 ms becomes 50 ms. Abandon the lease after the acquire: the server then owns the
 * expiry, and `fencelock_token_action` changes it. No expiry and more than 24 h need an exclusive
 * lock on Redis. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_expiry_ms(fencelock_options *options,
                                        uint64_t expiry_ms,
                                        fencelock_error **error);

/**
 * Sets the owner token of an exclusive lock with a fixed expiry on Redis: any bytes that don't
 * begin with "fl1-", copied. A second acquire with the same token waits. Default: a random token.
 * Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_token(fencelock_options *options,
                                    const char *token,
                                    size_t token_len,
                                    fencelock_error **error);

/**
 * Sets how long single attempts are retried while the server is unreachable, in ms. An acquire's
 * timeout then limits only the wait for a taken lock: its first attempt has the client's response
 * timeout. Default: off, and 0 with a fixed expiry. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_outage_ms(fencelock_options *options,
                                        uint64_t outage_ms,
                                        fencelock_error **error);

/**
 * Sets the id of a holder, as `fencelock_inspect` shows it; it is copied. The acquire joins the
 * queue, and then releases the lock by force if that holder still has it. So no newcomer gets the
 * lock in between. For one exclusive lock, and not on `ZooKeeper`. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_replaces(fencelock_options *options,
                                       const char *holder_id,
                                       size_t holder_id_len,
                                       fencelock_error **error);

/**
 * Sets whether an acquire without a timeout keeps waiting through an outage of any length: 0 or not
 * 0. Default 0: it fails with `FENCELOCK_UNAVAILABLE` after 30 s without the server. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_outlast_outage(fencelock_options *options,
                                             int32_t outlast,
                                             fencelock_error **error);

/**
 * Sets a text of `fencelock_lease_detach`, which is copied. An acquire then acts as
 * `fencelock_adopt`, whatever its timeout, so an event loop can adopt by `fencelock_begin_acquire`.
 * `fencelock_detached_name` gives the name to acquire. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_adopt(fencelock_options *options,
                                    const char *text,
                                    size_t text_len,
                                    fencelock_error **error);

/**
 * Adds a lock that is acquired together with the one of the call: both or none. Further calls add
 * more, up to 10,000 locks. `other` has the options of this lock, or is NULL for the defaults; both
 * are copied. Two callers can't deadlock, whatever the order in which they name the locks. Any
 * thread.
 *
 * The acquire gives one lease, which carries the others until `fencelock_lease_next` takes them.
 * Like a set from `fencelock_lease_join`, it reports the losses of the leases that it carries, and
 * releases them together. It also renews, abandons and frees them. Its fencing token, slot and
 * owner token are those of the first lock.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`; the acquire also fails with it if a lock is named twice.
 */
int32_t fencelock_options_add_lock(fencelock_options *options,
                                   fencelock_client *client,
                                   const char *name,
                                   size_t name_len,
                                   const fencelock_options *other,
                                   fencelock_error **error);

/**
 * Makes the lock that of a job which runs once for each tick, on one host of many. `tick` is a
 * text that is the same on all hosts, such as the time for which the job was planned; it is
 * copied. If `fencelock_lease_is_done` says that the job was done, do nothing. Otherwise do the
 * job, then call `fencelock_lease_mark_done`. Release the lease in both cases. The mark lasts for
 * `keep_ms`, at most 366 days; 0 means 7 days. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_once(fencelock_options *options,
                                   const char *tick,
                                   size_t tick_len,
                                   uint64_t keep_ms,
                                   fencelock_error **error);

/**
 * Makes the lock that of a job which runs on one host of many, once in each `period_ms`: 1 s to
 * 366 days. Call `fencelock_try_acquire` on each host at its start, and then from a timer with
 * this period. For a job at a fixed hour, call it only at that hour. The call gives no
 * lease if the job is not due, or runs elsewhere. With a lease, do the job, call
 * `fencelock_lease_mark_done` if it has succeeded, and release the lease. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_every_ms(fencelock_options *options,
                                       uint64_t period_ms,
                                       fencelock_error **error);

/**
 * Sets the token that ends waits with these options; NULL for none. The token may be freed after
 * the call. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_options_set_cancel(fencelock_options *options,
                                     fencelock_cancel *cancel,
                                     fencelock_error **error);

/**
 * Frees options; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if they were freed before.
 */
int32_t fencelock_options_free(fencelock_options *options);

/**
 * The owner token of a lease, for `fencelock_release_by_token` in another process. Abandon the
 * lease before you pass the token on: its holder is not notified of that release. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`, also for a chosen token that is not ASCII of up to 31 bytes.
 */
int32_t fencelock_lease_owner_token(const fencelock_lease *lease,
                                    fencelock_owner_token *token,
                                    fencelock_error **error);

/**
 * Releases the lease that has this owner token, and hands the lock to the first waiter.
 * `*was_held` is 0 if the token does not hold the lock: a later holder is never affected. `token`
 * ends with a NUL, and `name` is as with `fencelock_acquire`. Blocks for the response timeout at
 * most (5 s by default). Any thread.
 *
 * Errors: as `fencelock_inspect`. `FENCELOCK_INVALID_ARGUMENT` for another library's token,
 * `FENCELOCK_UNSUPPORTED` on `ZooKeeper`.
 */
int32_t fencelock_release_by_token(fencelock_client *client,
                                   const char *name,
                                   size_t name_len,
                                   const char *token,
                                   int32_t *was_held,
                                   fencelock_error **error);

/**
 * Keeps the lock of the lease that has this owner token taken for `ttl_ms` from now on, or longer
 * if it was before. `ttl_ms` is 50 ms to 24 h. All else is as with `fencelock_release_by_token`.
 * Any thread.
 *
 * Errors: as `fencelock_release_by_token`.
 */
int32_t fencelock_renew_by_token(fencelock_client *client,
                                 const char *name,
                                 size_t name_len,
                                 const char *token,
                                 uint64_t ttl_ms,
                                 int32_t *was_held,
                                 fencelock_error **error);

/**
 * Acts on a lock if this token holds it. `action` is one of `FENCELOCK_TOKEN_…`, and `token` has
 * `token_len` bytes. On Redis, it may be any value of the lock's key. `*was_held` is 0 if the token
 * does not hold the lock. Otherwise the lock is held for `*valid_ms` from the start of this call,
 * or without end for `FENCELOCK_FOREVER`. While the server is unreachable, the call blocks and
 * retries for `outage_ms`; 0 means the response timeout. Any thread.
 *
 * Errors: as `fencelock_inspect`. `FENCELOCK_UNSUPPORTED` on `ZooKeeper`. Except for an exclusive
 * lock on Redis, also for an expiry that is shortened, removed or above 24 h.
 */
int32_t fencelock_token_action(fencelock_client *client,
                               const char *name,
                               size_t name_len,
                               const char *token,
                               size_t token_len,
                               int32_t action,
                               int64_t time_ms,
                               uint64_t outage_ms,
                               int32_t *was_held,
                               uint64_t *valid_ms,
                               fencelock_error **error);

/**
 * As `fencelock_fenced_call`, with flat buffers. Their numbers have 32 bits, in little-endian order,
 * and a word is its length followed by its bytes. `commands` has, for each command, the number of
 * its words and these words. `call` gets the number of the script's keys, that of its arguments, and
 * then all of them as words.
 *
 * `*call_len` is the size of the result. If that exceeds `call_capacity`, the function succeeds
 * without writing to `call`: call it again with more room. Any thread.
 *
 * Errors: as `fencelock_fenced_call`.
 */
int32_t fencelock_fenced_call_packed(const fencelock_lease *lease,
                                     const char *name,
                                     size_t name_len,
                                     uint64_t fence,
                                     const char *mark,
                                     size_t mark_len,
                                     const uint8_t *commands,
                                     size_t commands_len,
                                     uint8_t *call,
                                     size_t call_capacity,
                                     size_t *call_len,
                                     fencelock_error **error);

/**
 * Builds the call that makes Redis run all `commands` under a fencing token, or none. Send
 * `fencelock_script_call_command` with your own Redis client, and pass the reply to
 * `fencelock_fenced_check`. Free `*call` with `fencelock_script_call_free`.
 *
 * Pass either `lease`, with an empty `name` and a `fence` of 0, or NULL with the lock's name
 * including its prefix and the fencing token. If `mark` is NULL, the commands run while the lease
 * holds, and the data must be on the lock's server. Otherwise `mark` is a key in any Redis, and they
 * run if no greater token has used it. Does not block. Any thread.
 *
 * With a set from `fencelock_lease_join`, the commands run only while every lease is still held,
 * apart from those already released. That needs at most 500 locks, on one server and in one slot,
 * and no mark: otherwise the call fails with `FENCELOCK_UNSUPPORTED`. The lease of several locks
 * (`fencelock_options_add_lock`) is checked in the same way. To write under one of those locks,
 * first take the others out with `fencelock_lease_next`.
 *
 * Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`. Without a mark, `FENCELOCK_UNSUPPORTED` if the
 * lock lingers or is not on Redis. `FENCELOCK_INVALID_ARGUMENT`, also for a command that is empty,
 * has more than 7,000 words, or can't run in a script.
 */
int32_t fencelock_fenced_call(const fencelock_lease *lease,
                              const char *name,
                              size_t name_len,
                              uint64_t fence,
                              const char *mark,
                              size_t mark_len,
                              const fencelock_command *commands,
                              size_t command_count,
                              fencelock_script_call **call,
                              fencelock_error **error);

/**
 * Gets the command to send: `EVALSHA` if `with_source` is 0, otherwise `EVAL`. Send the first, and
 * the second only after the error `NOSCRIPT`. Never repeat a command whose reply was lost, as it may
 * have run. The words don't end in NUL. The call owns them, and they are valid until it is freed.
 * Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`.
 */
int32_t fencelock_script_call_command(const fencelock_script_call *call,
                                      int32_t with_source,
                                      fencelock_command *command,
                                      fencelock_error **error);

/**
 * Frees a call; NULL does nothing. Any thread.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
 */
int32_t fencelock_script_call_free(fencelock_script_call *call);

/**
 * Acquires a lock on the calling thread if that is quick, and otherwise continues in the
 * background. This is for languages in which many callers share few threads. Blocks for 0.3 s at
 * most. If `may_block` is 0, the call never blocks, and always continues in the background.
 *
 * If it succeeds at once, `*outcome` has the lease, and there is no event. Otherwise `*outcome`
 * has a cancel token that ends the wait when it is fired. The result then comes as one event
 * `FENCELOCK_EVENT_ACQUIRE` with this `userdata`. Otherwise as `fencelock_acquire`, but the
 * options' own cancel token is ignored. Any thread.
 *
 * Errors: as `fencelock_acquire`. After an error, there is no event.
 */
int32_t fencelock_acquire_or_begin(fencelock_client *client,
                                   const char *name,
                                   size_t name_len,
                                   uint64_t timeout_ms,
                                   const fencelock_options *options,
                                   int32_t may_block,
                                   void *userdata,
                                   fencelock_outcome *outcome,
                                   fencelock_error **error);

/**
 * As `fencelock_acquire_or_begin` with a timeout of 0, for a caller that only asks whether it got
 * the lock. The error for a taken lock names no holder, which saves a request. Any thread.
 *
 * Errors: as `fencelock_acquire`, so `FENCELOCK_ACQUIRE_TIMEOUT` if the lock is taken. After an
 * error, there is no event.
 */
int32_t fencelock_try_acquire_or_begin(fencelock_client *client,
                                       const char *name,
                                       size_t name_len,
                                       const fencelock_options *options,
                                       int32_t may_block,
                                       void *userdata,
                                       fencelock_outcome *outcome,
                                       fencelock_error **error);

/**
 * The last step of an acquire whose caller may run long after the lease was handed out, as a
 * coroutine or a thread of an interpreter does. Call it when the caller runs, before any other use
 * of the lease. Does not block. Any thread.
 *
 * If the acquire may return the lease, `*cancel` is NULL. Otherwise the lease has ended meanwhile,
 * and the acquire continues within its time limit: free the lease. `*cancel` is then a token that
 * ends the wait, to be freed with `fencelock_cancel_free`. The result comes as one event
 * `FENCELOCK_EVENT_ACQUIRE` with this `userdata`.
 *
 * Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_CLOSED` if the lease has ended and its client
 * was closed. After an error, there is no event.
 */
int32_t fencelock_accept_or_resume(fencelock_lease *lease,
                                   void *userdata,
                                   fencelock_cancel **cancel,
                                   fencelock_error **error);

/**
 * Releases the lock on the calling thread if the server answers soon, and otherwise continues in
 * the background. Blocks for 0.3 s at most, and not at all if `may_block` is 0. `*done` is 1 if
 * the release is done. If it is 0, the result comes as an event `FENCELOCK_EVENT_RELEASE` with
 * this `userdata`. Otherwise as `fencelock_release`. Any thread.
 *
 * Errors: as `fencelock_release`. After an error, there is no event.
 */
int32_t fencelock_release_or_begin(fencelock_lease *lease,
                                   int32_t may_block,
                                   void *userdata,
                                   int32_t *done,
                                   fencelock_error **error);

/**
 * As `fencelock_release_or_begin`, for the end of a scope. If the lock needs no confirmation
 * (`fencelock_leave`), the call does not block, and `*done` is 1 once the release is sent. Any
 * thread.
 *
 * Errors: as `fencelock_leave`. After an error, there is no event.
 */
int32_t fencelock_leave_or_begin(fencelock_lease *lease,
                                 int32_t may_block,
                                 void *userdata,
                                 int32_t *done,
                                 fencelock_error **error);

/**
 * As `fencelock_next_event`, but waits for an event if there is none: for `timeout_ms` ms at most,
 * `FENCELOCK_FOREVER` is no limit. This is for a thread that does nothing else. `*outcome` has the
 * whole event. Its kind is 0 if the time is over, or if a signal interrupted the wait. Any thread.
 *
 * Errors: as `fencelock_next_event`. `FENCELOCK_CLOSED` if the client was closed and all events
 * have been fetched, or if another thread frees the client: the thread can then end.
 */
int32_t fencelock_wait_event(fencelock_client *client,
                             uint64_t timeout_ms,
                             fencelock_outcome *outcome,
                             fencelock_error **error);

/**
 * The library's version, such as "0.1.0". The text is always valid. Any thread.
 */
const char *fencelock_version(void);

/**
 * The number of the library's binary interface, which is also that of the soname. A program that
 * loads the library by itself compares it with the `FENCELOCK_ABI_VERSION` that it was compiled
 * with. Any thread.
 */
uint32_t fencelock_abi_version(void);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* FENCELOCK_H */
