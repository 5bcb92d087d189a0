// fencelock for C++20 and later: RAII wrappers for the handles of fencelock.h, with exceptions or
// std::error_code. Header only; link with -lfencelock. Times are std::chrono durations, whole ms.
//
// A call throws fencelock::error. Calls that connect, acquire, check, renew and release have a
// second form with a std::error_code& at the end, which throws nothing except std::bad_alloc.
#ifndef FENCELOCK_HPP
#define FENCELOCK_HPP

// By default, MSVC reports its standard only in _MSVC_LANG.
#if __cplusplus < 202002L && !(defined(_MSVC_LANG) && _MSVC_LANG >= 202002L)
#error "fencelock.hpp needs C++20 or later: compile with -std=c++20, or include fencelock.h instead"
#endif

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <exception>
#include <functional>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <system_error>
#include <type_traits>
#include <utility>
#include <vector>

#include "fencelock.h"

namespace fencelock {

/// The kinds of error: the status codes of fencelock.h.
enum class errc : int {
  acquire_timeout = FENCELOCK_ACQUIRE_TIMEOUT,
  would_deadlock = FENCELOCK_WOULD_DEADLOCK,
  not_held = FENCELOCK_NOT_HELD,
  lost = FENCELOCK_LOST,
  unavailable = FENCELOCK_UNAVAILABLE,
  denied = FENCELOCK_DENIED,
  cancelled = FENCELOCK_CANCELLED,
  closed = FENCELOCK_CLOSED,
  invalid_argument = FENCELOCK_INVALID_ARGUMENT,
  unsupported = FENCELOCK_UNSUPPORTED,
  backend = FENCELOCK_BACKEND,
  internal = FENCELOCK_INTERNAL,
};

/// Why a lease was lost.
enum class loss : int {
  none = FENCELOCK_LOSS_NONE,
  expired = FENCELOCK_LOSS_EXPIRED,
  refused = FENCELOCK_LOSS_REFUSED,
  max_hold = FENCELOCK_LOSS_MAX_HOLD,
  closed = FENCELOCK_LOSS_CLOSED,
  forked = FENCELOCK_LOSS_FORKED,
  session = FENCELOCK_LOSS_SESSION,
  failed_over = FENCELOCK_LOSS_FAILED_OVER,
};

} // namespace fencelock

template <> struct std::is_error_code_enum<fencelock::errc> : std::true_type {};

namespace fencelock {

/// The category of fencelock's error codes. They also compare equal to timed_out, invalid_argument
/// and operation_canceled of std::errc.
inline const std::error_category &category() noexcept {
  class category_of_fencelock final : public std::error_category {
    const char *name() const noexcept override { return "fencelock"; }

    std::string message(int code) const override {
      static const char *const texts[] = {
          "success",       "acquire timeout",  "would deadlock", "not held",
          "lost",          "unavailable",      "denied",         "cancelled",
          "closed",        "invalid argument", "unsupported",    "error of the server",
          "internal error"};
      return code >= 0 && code <= FENCELOCK_INTERNAL ? texts[code] : "unknown";
    }

    std::error_condition default_error_condition(int code) const noexcept override {
      switch (code) {
      case FENCELOCK_ACQUIRE_TIMEOUT:
        return std::errc::timed_out;
      case FENCELOCK_INVALID_ARGUMENT:
        return std::errc::invalid_argument;
      case FENCELOCK_CANCELLED:
        return std::errc::operation_canceled;
      default:
        return {code, *this};
      }
    }
  };
  static const category_of_fencelock instance;
  return instance;
}

inline std::error_code make_error_code(errc code) noexcept {
  return {static_cast<int>(code), category()};
}

/// A client that holds a lock.
struct LockHolder {
  /// A short text that tells holders apart, and the holder's Options::label.
  std::string id, label;
  /// The fencing token; 0 for a client of another library.
  std::uint64_t fence = 0;
};

/// An error. what() says what happened, to which lock, and what to do.
class error : public std::system_error {
public:
  error(int code, std::string message, std::string lock = {}, fencelock::loss loss = loss::none,
        bool retryable = false, bool ambiguous = false, std::optional<LockHolder> holder = {})
      : std::system_error(code, category()), message_(std::move(message)), lock_(std::move(lock)),
        loss_(loss), retryable_(retryable), ambiguous_(ambiguous), holder_(std::move(holder)) {}

  const char *what() const noexcept override { return message_.c_str(); }

  /// The lock that the error is about; empty if it is about none.
  const std::string &lock() const noexcept { return lock_; }
  /// Why the lease was lost; none unless the code is errc::lost.
  fencelock::loss loss() const noexcept { return loss_; }
  /// Whether the same call may succeed later.
  bool retryable() const noexcept { return retryable_; }
  /// Whether the server may have executed the command, although no response arrived.
  bool ambiguous() const noexcept { return ambiguous_; }
  /// The lock's holder, if the code is errc::acquire_timeout; the first holder if there were
  /// several. Nothing if the lock had just become free, or the server did not name it in 200 ms.
  const std::optional<LockHolder> &holder() const noexcept { return holder_; }

private:
  std::string message_, lock_;
  fencelock::loss loss_;
  bool retryable_, ambiguous_;
  std::optional<LockHolder> holder_;
};

namespace detail {

template <class T, std::int32_t (*Free)(T *)> struct freed {
  void operator()(T *handle) const noexcept { Free(handle); }
};

template <class T, std::int32_t (*Free)(T *)> using owned = std::unique_ptr<T, freed<T, Free>>;

using error_handle = owned<fencelock_error, fencelock_error_free>;

// Copies the first holder of an inspection, which may be null, and frees the inspection.
inline std::optional<LockHolder> take_holder(fencelock_inspection *seen) {
  const owned<fencelock_inspection, fencelock_inspection_free> owner(seen);
  std::size_t holders = 0, id_len = 0, label_len = 0;
  const char *id = "", *label = "";
  std::uint64_t fence = 0;
  if (seen)
    fencelock_inspection_holders(seen, &holders, nullptr);
  if (holders == 0)
    return std::nullopt;
  fencelock_inspection_holder_id(seen, 0, &id, &id_len, nullptr);
  fencelock_inspection_holder_label(seen, 0, &label, &label_len, nullptr);
  fencelock_inspection_holder_fence(seen, 0, &fence, nullptr);
  return LockHolder{{id, id_len}, {label, label_len}, fence};
}

// Throws an error unless the status is FENCELOCK_OK. Takes ownership of `described`.
inline void check(std::int32_t status, fencelock_error *described) {
  if (status == FENCELOCK_OK)
    return;
  const error_handle owner(described);
  if (!described)
    throw error(status, category().message(status));
  const char *name = nullptr;
  std::size_t length = 0;
  std::int32_t reason = FENCELOCK_LOSS_NONE, retryable = 0, ambiguous = 0;
  fencelock_error_lock(described, &name, &length);
  fencelock_error_loss(described, &reason);
  fencelock_error_retryable(described, &retryable);
  fencelock_error_ambiguous(described, &ambiguous);
  fencelock_inspection *seen = nullptr;
  fencelock_error_holder(described, &seen);
  auto holder = take_holder(seen);
  throw error(status, fencelock_error_message(described),
              name ? std::string(name, length) : std::string(), static_cast<loss>(reason),
              retryable != 0, ambiguous != 0, std::move(holder));
}

// Runs `call` with an out-parameter for the error, and throws on failure.
template <class Call> void throwing(Call call) {
  fencelock_error *described = nullptr;
  const std::int32_t status = call(&described);
  check(status, described);
}

template <class Call> bool coded(std::error_code &code, Call call) {
  const std::int32_t status = call();
  code = status == FENCELOCK_OK ? std::error_code() : std::error_code(status, category());
  return status == FENCELOCK_OK;
}

// Runs a call that throws. After an error, sets `code` and returns an empty result.
template <class Call> auto caught(std::error_code &code, Call call) -> decltype(call()) {
  code.clear();
  try {
    return call();
  } catch (const error &thrown) {
    code = thrown.code();
    return {};
  }
}

inline std::uint64_t ms(std::optional<std::chrono::milliseconds> time) {
  if (!time)
    return FENCELOCK_FOREVER;
  if (time->count() < 0)
    throw error(FENCELOCK_INVALID_ARGUMENT, "a duration is negative");
  return static_cast<std::uint64_t>(time->count());
}

// Runs `call` with out-parameters for a handle and for the error, and returns the handle.
template <class T, class Call> T *made(Call call) {
  T *handle = nullptr;
  throwing([&](fencelock_error **error) { return call(&handle, error); });
  return handle;
}

// Copies the bytes of a buffer, and frees it.
inline std::string take_bytes(fencelock_buffer *buffer) {
  const owned<fencelock_buffer, fencelock_buffer_free> owner(buffer);
  const char *bytes = nullptr;
  std::size_t length = 0;
  throwing([&](auto error) { return fencelock_buffer_data(buffer, &bytes, &length, error); });
  return {bytes, length};
}

} // namespace detail

/// A cancel token: fire() ends waits from another thread, and later ones at once.
class CancelToken {
public:
  CancelToken() {
    detail::throwing([&](fencelock_error **error) {
      fencelock_cancel *made = nullptr;
      const auto status = fencelock_cancel_new(&made, error);
      handle_.reset(made);
      return status;
    });
  }

  void fire() noexcept { fencelock_cancel_fire(handle_.get(), nullptr); }
  fencelock_cancel *handle() const noexcept { return handle_.get(); }

private:
  detail::owned<fencelock_cancel, fencelock_cancel_free> handle_;
};

/// Options of a lock. An option that is not set has its default. Each setter returns the options.
class Options {
public:
  Options() {
    detail::throwing([&](fencelock_error **error) {
      fencelock_options *made = nullptr;
      const auto status = fencelock_options_new(&made, error);
      handle_.reset(made);
      return status;
    });
  }

  /// How long a crashed holder blocks the others: 50 ms to 1 h, without renewal 24 h.
  /// Default 10 s, on Kubernetes 30 s.
  Options &ttl(std::chrono::milliseconds time) {
    return set([&](auto error) {
      return fencelock_options_set_ttl_ms(handle(), detail::ms(time), error);
    });
  }
  /// Whether the lease is renewed in the background. Default true.
  Options &renew(bool renew) {
    return set([&](auto error) { return fencelock_options_set_renew(handle(), renew, error); });
  }
  /// The longest time that a lease is held. Default none.
  Options &max_hold(std::chrono::milliseconds time) {
    return set([&](auto error) {
      return fencelock_options_set_max_hold_ms(handle(), detail::ms(time), error);
    });
  }
  /// How long the server may take to answer Client::try_acquire. Default and maximum: the client's
  /// response timeout.
  Options &try_within(std::chrono::milliseconds time) {
    return set([&](auto error) {
      return fencelock_options_set_try_within_ms(handle(), detail::ms(time), error);
    });
  }
  /// A text that fencelock_inspect shows of the holder; at most 128 bytes.
  Options &label(std::string_view label) {
    return set([&](auto error) {
      return fencelock_options_set_label(handle(), label.data(), label.size(), error);
    });
  }
  /// The group under which the lock is measured, without an id; 1 to 64 bytes. Default "default".
  Options &group(std::string_view group) {
    return set([&](auto error) {
      return fencelock_options_set_group(handle(), group.data(), group.size(), error);
    });
  }
  /// Whether Lease::leave waits for the server's reply. Default true.
  Options &confirm_release(bool confirm) {
    return set([&](auto error) {
      return fencelock_options_set_confirm_release(handle(), confirm ? 1 : 0, error);
    });
  }
  /// How many Redis replicas must have the lock before an acquire returns. Default 0.
  Options &min_replicas(std::uint32_t count) {
    return set(
        [&](auto error) { return fencelock_options_set_min_replicas(handle(), count, error); });
  }
  /// Whether others may hold the lock at the same time, if they also set it. Default false: one
  /// holder, the writer.
  Options &shared(bool shared) {
    return set([&](auto error) { return fencelock_options_set_shared(handle(), shared, error); });
  }
  /// How many may hold the lock at a time, 1 to 1024. Default: one holder.
  Options &slots(std::uint32_t count) {
    return set([&](auto error) { return fencelock_options_set_slots(handle(), count, error); });
  }
  /// How long the client may keep the lock for its own callers while another client waits: 1 ms to
  /// 1 s. For locks that many threads of one process want. Default: off, so each release goes to
  /// the server.
  Options &linger(std::chrono::milliseconds time) {
    return set([&](auto error) {
      return fencelock_options_set_linger_ms(handle(), detail::ms(time), error);
    });
  }
  /// Whether an acquire without a timeout keeps waiting through an outage of any length. Default
  /// false: it fails after 30 s without the server.
  Options &outlast_outage(bool outlast) {
    return set(
        [&](auto error) { return fencelock_options_set_outlast_outage(handle(), outlast, error); });
  }
  /// The period of a job, for Client::every: 1 s to 366 days.
  Options &every(std::chrono::milliseconds period) {
    return set([&](auto error) {
      return fencelock_options_set_every_ms(handle(), detail::ms(period), error);
    });
  }
  /// The token that ends waits with these options.
  Options &cancel(const CancelToken &token) {
    return set(
        [&](auto error) { return fencelock_options_set_cancel(handle(), token.handle(), error); });
  }

  fencelock_options *handle() const noexcept { return handle_.get(); }

private:
  template <class Call> Options &set(Call call) {
    detail::throwing(call);
    return *this;
  }

  detail::owned<fencelock_options, fencelock_options_free> handle_;
};

/// Options of a client. An option that is not set has its default. For TLS, call the functions of
/// fencelock.h with handle().
class ClientOptions {
public:
  /// A user and a password. An empty user stands for the URL's.
  struct Credentials {
    std::string user, password;
  };

  ClientOptions() {
    detail::throwing([&](fencelock_error **error) {
      fencelock_client_options *made = nullptr;
      const auto status = fencelock_client_options_new(&made, error);
      handle_.reset(made);
      return status;
    });
  }

  /// The text before every lock's name. Default none.
  ClientOptions &prefix(std::string_view prefix) {
    return set([&](auto error) {
      return fencelock_client_options_set_prefix(handle(), prefix.data(), prefix.size(), error);
    });
  }
  /// How long connecting may take. Default 5 s.
  ClientOptions &connect_timeout(std::chrono::milliseconds time) {
    return set([&](auto error) {
      return fencelock_client_options_set_connect_timeout_ms(handle(), detail::ms(time), error);
    });
  }
  /// How long a response may take. Default 5 s.
  ClientOptions &response_timeout(std::chrono::milliseconds time) {
    return set([&](auto error) {
      return fencelock_client_options_set_response_timeout_ms(handle(), detail::ms(time), error);
    });
  }
  /// How long Redis grants no lock after a restart or a fail-over, so that holders can restore
  /// their leases: 1 s to 1 h, or zero for no pause. No TTL may be longer. Connecting fails for any
  /// other value, if the URL's `recovery_pause` differs, and for a pause on another store.
  /// Default: about 1 s, which limits no TTL.
  ClientOptions &recovery_pause(std::chrono::milliseconds time) {
    if (time.count() < 0)
      throw error(FENCELOCK_INVALID_ARGUMENT, "recovery_pause is negative");
    return set([&](auto error) {
      return fencelock_client_options_set_recovery_pause_ms(handle(), detail::ms(time), error);
    });
  }
  /// Whether to take locks on a Redis that reports that it can't keep them, such as one with the
  /// eviction policy `allkeys-lru`. Two clients can then hold one lock. Default false: each acquire
  /// on such a server fails with `FENCELOCK_UNSUPPORTED`.
  ClientOptions &danger_accept_unsafe_server(bool accept) {
    return set([&](auto error) {
      return fencelock_client_options_set_danger_accept_unsafe_server(handle(), accept, error);
    });
  }
  /// Whether the client connects at its first use. Default false.
  ClientOptions &lazy(bool lazy) {
    return set(
        [&](auto error) { return fencelock_client_options_set_lazy(handle(), lazy, error); });
  }
  /// A function that returns the credentials for new connections, in place of the URL's. It runs
  /// and is destroyed on threads of fencelock, perhaps after its client, so capture by value. Calls
  /// may block and overlap. If it throws, its last result is used, and what() is logged.
  ClientOptions &credentials(std::function<Credentials()> function) {
    if (!function)
      throw error(FENCELOCK_INVALID_ARGUMENT, "the credentials function is empty");
    auto owner = std::make_unique<Provider>(std::move(function));
    const auto destroy = [](void *provider) { delete static_cast<Provider *>(provider); };
    set([&](auto error) {
      return fencelock_client_options_set_credentials(handle(), provide, owner.get(), destroy,
                                                      error);
    });
    (void)owner.release();
    return *this;
  }
  /// The token that cancels connecting.
  ClientOptions &cancel(const CancelToken &token) {
    return set([&](auto error) {
      return fencelock_client_options_set_cancel(handle(), token.handle(), error);
    });
  }

  fencelock_client_options *handle() const noexcept { return handle_.get(); }

private:
  using Provider = std::function<Credentials()>;

  static void provide(void *provider, fencelock_credentials *request) noexcept {
    const auto fail = [&](std::string_view reason) {
      return fencelock_credentials_fail(request, reason.data(), reason.size(), nullptr);
    };
    try {
      const Credentials given = (*static_cast<Provider *>(provider))();
      if (fencelock_credentials_set(request, given.user.data(), given.user.size(),
                                    given.password.data(), given.password.size(),
                                    nullptr) != FENCELOCK_OK)
        fail("its result is too long, or not UTF-8");
    } catch (const std::exception &thrown) {
      if (fail(thrown.what()) != FENCELOCK_OK)
        fail("it threw an exception");
    } catch (...) {
      fail("it threw an exception");
    }
  }

  template <class Call> ClientOptions &set(Call call) {
    detail::throwing(call);
    return *this;
  }

  detail::owned<fencelock_client_options, fencelock_client_options_free> handle_;
};

/// A lease: one holding of a lock. It is move-only, and its destructor releases the lock. So keep
/// it in a variable. After a move, or if made by default, a lease is empty: is_held() is false, and
/// calls fail.
class Lease {
public:
  Lease() = default;
  /// Takes ownership of a lease handle of fencelock.h.
  explicit Lease(fencelock_lease *handle) noexcept : handle_(handle) {}

  explicit operator bool() const noexcept { return is_held(); }

  /// The fencing token: larger than that of every earlier lease of this lock; 0 if empty.
  std::uint64_t fence() const noexcept {
    std::uint64_t fence = 0;
    fencelock_lease_fence(handle(), &fence, nullptr);
    return fence;
  }
  /// The time that the acquire spent in the queue; 0 if the first attempt got the lock.
  std::chrono::microseconds waited() const noexcept {
    std::uint64_t waited = 0;
    fencelock_lease_waited_us(handle(), &waited, nullptr);
    return std::chrono::microseconds(static_cast<std::chrono::microseconds::rep>(waited));
  }
  /// How many replicas had the lease when the lock was acquired, if Options::min_replicas is set.
  std::uint32_t replicas() const noexcept {
    std::uint32_t replicas = 0;
    fencelock_lease_replicas(handle(), &replicas, nullptr);
    return replicas;
  }
  /// The lease's slot, from 0 on, which no other holder has at this time.
  std::uint32_t slot() const noexcept {
    std::uint32_t slot = 0;
    fencelock_lease_slot(handle(), &slot, nullptr);
    return slot;
  }
  /// Whether the lock is held at this moment.
  bool is_held() const noexcept {
    std::int32_t held = 0;
    fencelock_lease_is_held(handle(), &held, nullptr);
    return held != 0;
  }
  /// The time until the lease ends if it is not renewed.
  std::chrono::milliseconds remaining() const noexcept {
    std::uint64_t left = 0;
    fencelock_lease_remaining_ms(handle(), &left, nullptr);
    return std::chrono::milliseconds(static_cast<std::chrono::milliseconds::rep>(left));
  }
  /// The reason why the lease was lost; none if it was not.
  fencelock::loss lost_reason() const noexcept {
    std::int32_t reason = FENCELOCK_LOSS_NONE;
    fencelock_lease_lost_reason(handle(), &reason, nullptr);
    return static_cast<fencelock::loss>(reason);
  }

  /// Throws if the lock is no longer held.
  void check() const {
    detail::throwing([&](auto error) { return fencelock_lease_check(handle(), error); });
  }
  bool check(std::error_code &code) const noexcept {
    return detail::coded(code, [&] { return fencelock_lease_check(handle(), nullptr); });
  }
  /// Renews the lease now, for its full TTL.
  void renew() {
    detail::throwing([&](auto error) { return fencelock_lease_renew(handle(), error); });
  }
  bool renew(std::error_code &code) noexcept {
    return detail::coded(code, [&] { return fencelock_lease_renew(handle(), nullptr); });
  }
  /// Releases the lock, and hands it to the first waiter if there is one.
  void release() {
    detail::throwing([&](auto error) { return fencelock_release(handle(), error); });
  }
  bool release(std::error_code &code) noexcept {
    return detail::coded(code, [&] { return fencelock_release(handle(), nullptr); });
  }
  /// As release(), but doesn't wait for the reply if Options::confirm_release is off. Unlike the
  /// destructor, it reports a loss that the client knows of.
  void leave() {
    detail::throwing([&](auto error) { return fencelock_leave(handle(), error); });
  }
  bool leave(std::error_code &code) noexcept {
    return detail::coded(code, [&] { return fencelock_leave(handle(), nullptr); });
  }
  /// Ends the lease in this process, and returns a secret text for Client::adopt in another one.
  /// The lock stays taken for `keep` at most: up to 24 h, and never less than the TTL, the default.
  /// After errc::unsupported and errc::invalid_argument, the lease is still held.
  [[nodiscard]] std::string detach(std::optional<std::chrono::milliseconds> keep = {}) {
    // 0 would stand for the default, while 1 ms is refused as too short.
    const std::uint64_t keep_ms = keep ? (std::max)(detail::ms(keep), std::uint64_t{1}) : 0;
    return detail::take_bytes(detail::made<fencelock_buffer>([&](auto text, auto error) {
      return fencelock_lease_detach(handle(), keep_ms, text, error);
    }));
  }

  fencelock_lease *handle() const noexcept { return handle_.get(); }

private:
  detail::owned<fencelock_lease, fencelock_lease_free> handle_;
};

/// The leases of several locks as one, in the order of the locks; made by Client::acquire_all. It
/// is move-only, and its destructor releases the leases that are left, also those that were moved
/// out. Each lease has its own fencing token, and can be released or lost alone. After a move, or
/// if made by default, the set is empty: is_held() is false, and calls fail.
class Leases {
public:
  Leases() = default;
  /// Joins at least one lease into a set. The leases may belong to different clients.
  explicit Leases(std::vector<Lease> leases) : leases_(std::move(leases)) {
    std::vector<fencelock_lease *> handles;
    for (const Lease &lease : leases_)
      handles.push_back(lease.handle());
    all_ = Lease(detail::made<fencelock_lease>([&](auto set, auto error) {
      return fencelock_lease_join(handles.data(), handles.size(), set, error);
    }));
  }
  Leases(Leases &&) noexcept = default;
  Leases &operator=(Leases &&other) noexcept {
    Leases replaced(std::move(other));
    std::swap(leases_, replaced.leases_);
    std::swap(all_, replaced.all_);
    return *this;
  }
  ~Leases() { fencelock_release_nowait(handle(), nullptr); }

  explicit operator bool() const noexcept { return is_held(); }

  std::size_t size() const noexcept { return leases_.size(); }
  Lease &operator[](std::size_t index) noexcept { return leases_[index]; }
  const Lease &operator[](std::size_t index) const noexcept { return leases_[index]; }
  std::vector<Lease>::iterator begin() noexcept { return leases_.begin(); }
  std::vector<Lease>::iterator end() noexcept { return leases_.end(); }
  std::vector<Lease>::const_iterator begin() const noexcept { return leases_.begin(); }
  std::vector<Lease>::const_iterator end() const noexcept { return leases_.end(); }

  /// Whether no lease was lost, and at least one is not released yet.
  bool is_held() const noexcept { return all_.is_held(); }
  /// The time until the earliest expiry among the leases, if none is renewed.
  std::chrono::milliseconds remaining() const noexcept { return all_.remaining(); }
  /// The reason for the set's first loss; none if no lease was lost.
  fencelock::loss lost_reason() const noexcept { return all_.lost_reason(); }

  /// Throws the set's first loss, even if that lease was released since; error::lock names it.
  /// Throws errc::not_held if all leases were released.
  void check() const { all_.check(); }
  bool check(std::error_code &code) const noexcept { return all_.check(code); }
  /// Releases the leases that are left, together. One failure stops no other release. Throws the
  /// first loss, or else the first other error.
  void release() { all_.release(); }
  bool release(std::error_code &code) noexcept { return all_.release(code); }
  /// As release(), but doesn't wait for the locks that have Options::confirm_release off, and
  /// succeeds if no lease is left. Unlike the destructor, it reports a loss.
  void leave() { all_.leave(); }
  bool leave(std::error_code &code) noexcept { return all_.leave(code); }

  /// The set's handle, for calls such as fencelock_lease_on_each_lost.
  fencelock_lease *handle() const noexcept { return all_.handle(); }

private:
  std::vector<Lease> leases_;
  Lease all_;
};

/// Returns the name of the lock whose lease a text of Lease::detach stands for.
inline std::string detached_name(std::string_view text) {
  return detail::take_bytes(detail::made<fencelock_buffer>([&](auto name, auto error) {
    return fencelock_detached_name(text.data(), text.size(), name, error);
  }));
}

/// The parts of a fenced write, which your own Redis client sends: Redis runs the commands only
/// under one fencing token.
class Fenced {
public:
  /// A Redis command as a list of words, which may have any bytes.
  using Command = std::vector<std::string_view>;

  /// A call of the script. The words of its commands are valid for as long as it exists.
  class Call {
  public:
    /// The command to send first. Never repeat it if its reply was lost.
    Command by_hash() const { return command(0); }
    /// The command to send after the error NOSCRIPT.
    Command by_source() const { return command(1); }

  private:
    friend class Fenced;
    explicit Call(fencelock_script_call *handle) noexcept : handle_(handle) {}

    Command command(std::int32_t with_source) const {
      fencelock_command lent{};
      detail::throwing([&](auto error) {
        return fencelock_script_call_command(handle_.get(), with_source, &lent, error);
      });
      Command words;
      for (std::size_t i = 0; i < lent.count; i++)
        words.emplace_back(lent.words[i], lent.lengths[i]);
      return words;
    }

    detail::owned<fencelock_script_call, fencelock_script_call_free> handle_;
  };

  /// Commands run while this lease holds. Calls fail once the lease is destroyed.
  explicit Fenced(const Lease &lease) : lease_(lease.handle()) {}
  /// Commands run only while every lease is still held, apart from those already released. That
  /// needs at most 500 locks, on one server and in one slot, and no mark. Calls fail once the set
  /// is destroyed.
  explicit Fenced(const Leases &leases) : lease_(leases.handle()) {}
  /// For a process that was only told the lock's name, with its prefix, and the fencing token.
  Fenced(std::string name, std::uint64_t fence) : name_(std::move(name)), fence_(fence) {}

  /// Compares the token with this key, which keeps the greatest one. The data may then be in any
  /// Redis, and the lock on any backend.
  Fenced &mark(std::string key) {
    mark_ = std::move(key);
    return *this;
  }

  /// Checks the lease, and builds the call that runs all commands or none. Throws as
  /// fencelock_fenced_call fails.
  Call script_call(const std::vector<Command> &commands) const {
    std::vector<std::vector<const char *>> words(commands.size());
    std::vector<std::vector<std::size_t>> lengths(commands.size());
    std::vector<fencelock_command> lent;
    for (std::size_t i = 0; i < commands.size(); i++) {
      for (const std::string_view word : commands[i]) {
        words[i].push_back(word.data());
        lengths[i].push_back(word.size());
      }
      lent.push_back({words[i].size(), words[i].data(), lengths[i].data()});
    }
    return Call(detail::made<fencelock_script_call>([&](auto call, auto error) {
      return fencelock_fenced_call(lease_, name_.data(), name_.size(), fence_,
                                   mark_ ? mark_->data() : nullptr, mark_ ? mark_->size() : 0,
                                   lent.data(), lent.size(), call, error);
    }));
  }

  /// Interprets the first element of the reply. If that is negative, `failure` is the text at the
  /// index -status. If it is 0, `failure` is the text at the index 1, which a set's reply has.
  /// Throws errc::lost if no command has run, and errc::backend if one has failed.
  void check_status(std::int64_t status, std::string_view failure = {}) const {
    detail::throwing([&](auto error) {
      return fencelock_fenced_check(lease_, name_.data(), name_.size(), status, failure.data(),
                                    failure.size(), error);
    });
  }

private:
  const fencelock_lease *lease_ = nullptr;
  std::string name_;
  std::uint64_t fence_ = 0;
  std::optional<std::string> mark_;
};

/// A file that is read and replaced as a whole. Once a holder with a greater fencing token has
/// opened it, calls throw errc::lost. All calls block on the file system. Paths are UTF-8.
class FencedFile {
public:
  /// Opens the file under a lease, which is checked only now. Its folder must exist.
  FencedFile(const std::string &path, const Lease &lease)
      : handle_(detail::made<fencelock_fenced_file>([&](auto file, auto error) {
          return fencelock_lease_fenced_file(lease.handle(), path.c_str(), file, error);
        })) {}
  /// Opens the file for a process that was only told the fencing token.
  FencedFile(const std::string &path, std::uint64_t fence)
      : handle_(detail::made<fencelock_fenced_file>([&](auto file, auto error) {
          return fencelock_fenced_file_open(path.c_str(), fence, file, error);
        })) {}

  /// Returns the file's bytes, or nothing if it does not exist.
  std::optional<std::string> read() const {
    auto *content = detail::made<fencelock_buffer>([&](auto buffer, auto error) {
      return fencelock_fenced_file_read(handle(), buffer, error);
    });
    return content ? std::optional(detail::take_bytes(content)) : std::nullopt;
  }
  /// Replaces the file atomically, and waits for the disk.
  void replace(std::string_view content) {
    detail::throwing([&](auto error) {
      return fencelock_fenced_file_replace(handle(), content.data(), content.size(), error);
    });
  }

  fencelock_fenced_file *handle() const noexcept { return handle_.get(); }

private:
  detail::owned<fencelock_fenced_file, fencelock_fenced_file_free> handle_;
};

/// Follows the leader of an election, which is the holder of its lock; made by Client::watch. It is
/// also an endless range of the results of next().
class LeaderWatch {
public:
  using Leader = LockHolder;

  class iterator {
  public:
    using iterator_category = std::input_iterator_tag;
    using value_type = std::optional<Leader>;
    using difference_type = std::ptrdiff_t;
    using pointer = const value_type *;
    using reference = const value_type &;

    iterator() = default;
    explicit iterator(LeaderWatch &watch) : watch_(&watch), leader_(watch.next()) {}
    reference operator*() const noexcept { return leader_; }
    pointer operator->() const noexcept { return &leader_; }
    iterator &operator++() { return *this = iterator(*watch_); }
    iterator operator++(int) { return std::exchange(*this, iterator(*watch_)); }
    bool operator==(const iterator &other) const noexcept { return watch_ == other.watch_; }

  private:
    LeaderWatch *watch_ = nullptr;
    value_type leader_;
  };

  /// Blocks until the leader has changed, and returns it; nothing if nobody leads. The first call
  /// returns the present state. An outage does not end the wait. Throws errc::cancelled if the
  /// token was fired, and errc::closed if the client was closed.
  std::optional<Leader> next() {
    return detail::take_holder(detail::made<fencelock_inspection>([&](auto inspection, auto error) {
      return fencelock_leader_watch_next(handle(), cancel_, inspection, error);
    }));
  }

  iterator begin() { return iterator(*this); }
  iterator end() noexcept { return {}; }

  fencelock_leader_watch *handle() const noexcept { return handle_.get(); }

private:
  friend class Client;
  LeaderWatch(fencelock_client *client, std::string_view name, fencelock_cancel *cancel)
      : handle_(detail::made<fencelock_leader_watch>([&](auto watch, auto error) {
          return fencelock_leader_watch_new(client, name.data(), name.size(), watch, error);
        })),
        cancel_(cancel) {}

  detail::owned<fencelock_leader_watch, fencelock_leader_watch_free> handle_;
  fencelock_cancel *cancel_;
};

/// The result of a try: a std::optional with the lease, which is empty if the lock is taken.
template <class Held> class Attempt : public std::optional<Held> {
public:
  using std::optional<Held>::optional;
  using std::optional<Held>::operator=;
  /// Takes over the lease of an optional.
  Attempt(std::optional<Held> &&held) noexcept : std::optional<Held>(std::move(held)) {}

  explicit operator bool() const & noexcept { return this->has_value(); }
  /// Refuses `if (client.try_acquire(name))`, which would release the lock before its block.
  explicit operator bool() && = delete; // write: if (auto lease = client.try_acquire(name))
  /// Whether the try got no lease, because the lock is taken.
  bool operator!() const noexcept { return !this->has_value(); }
};

/// A client of one server or store. It is move-only, and works from any thread.
/// Its destructor leaves leases as they are; close() releases them.
class Client {
public:
  /// An empty client; calls fail.
  Client() = default;

  /// Connects to the URL in FENCELOCK_URL.
  static Client connect() { return connect_to(nullptr, nullptr); }
  static Client connect(std::error_code &code) { return connect_to(nullptr, nullptr, code); }
  static Client connect(const ClientOptions &options) {
    return connect_to(nullptr, options.handle());
  }
  static Client connect(const std::string &url) { return connect_to(url.c_str(), nullptr); }
  static Client connect(const std::string &url, const ClientOptions &options) {
    return connect_to(url.c_str(), options.handle());
  }
  static Client connect(const std::string &url, std::error_code &code) {
    return connect_to(url.c_str(), nullptr, code);
  }
  static Client connect(const std::string &url, const ClientOptions &options,
                        std::error_code &code) {
    return connect_to(url.c_str(), options.handle(), code);
  }

  /// Acquires a lock. The wait in the queue has no limit, unless a timeout is given.
  /// A recovery pause of Redis can add up to 1.2 s to the timeout, once.
  Lease acquire(std::string_view name, std::optional<std::chrono::milliseconds> timeout = {}) {
    return take(name, timeout, nullptr);
  }
  Lease acquire(std::string_view name, const Options &options,
                std::optional<std::chrono::milliseconds> timeout = {}) {
    return take(name, timeout, options.handle());
  }
  Lease acquire(std::string_view name, std::optional<std::chrono::milliseconds> timeout,
                std::error_code &code) {
    return take(name, timeout, nullptr, code);
  }
  Lease acquire(std::string_view name, const Options &options,
                std::optional<std::chrono::milliseconds> timeout, std::error_code &code) {
    return take(name, timeout, options.handle(), code);
  }

  /// Acquires a lock if it is free at this moment; otherwise returns nothing.
  Attempt<Lease> try_acquire(std::string_view name) { return attempt(name, nullptr); }
  Attempt<Lease> try_acquire(std::string_view name, const Options &options) {
    return attempt(name, options.handle());
  }
  Attempt<Lease> try_acquire(std::string_view name, std::error_code &code) {
    return attempt(name, nullptr, code);
  }
  Attempt<Lease> try_acquire(std::string_view name, const Options &options, std::error_code &code) {
    return attempt(name, options.handle(), code);
  }

  /// Refuses a list as a name. `{"a", "b"}` would otherwise compile, as a std::string_view from the
  /// pointer "a" to the pointer "b".
  template <std::size_t N, class... Rest>
    requires(N > 1)
  void acquire(const char *const (&)[N], Rest &&...) = delete; // write: acquire_all({"a", "b"})
  /// Refuses a list as a name, as acquire() does.
  template <std::size_t N, class... Rest>
    requires(N > 1)
  void try_acquire(const char *const (&)[N], Rest &&...) = delete; // write: try_acquire_all

  /// Acquires 1 to 10,000 different locks, all or none. Callers can't deadlock, in whatever order
  /// they name the locks. The options are for every lock, and the timeout for all together.
  Leases acquire_all(const std::vector<std::string> &names,
                     std::optional<std::chrono::milliseconds> timeout = {}) {
    return acquire_all(names, Options(), timeout);
  }
  Leases acquire_all(const std::vector<std::string> &names, const Options &options,
                     std::optional<std::chrono::milliseconds> timeout = {}) {
    const auto all = combine(names, options);
    return collect_leases(take(names.front(), timeout, all.get()));
  }
  Leases acquire_all(const std::vector<std::string> &names,
                     std::optional<std::chrono::milliseconds> timeout, std::error_code &code) {
    return acquire_all(names, Options(), timeout, code);
  }
  Leases acquire_all(const std::vector<std::string> &names, const Options &options,
                     std::optional<std::chrono::milliseconds> timeout, std::error_code &code) {
    return detail::caught(code, [&] { return acquire_all(names, options, timeout); });
  }

  /// Acquires all locks if they are free at this moment; otherwise returns nothing.
  Attempt<Leases> try_acquire_all(const std::vector<std::string> &names) {
    return try_acquire_all(names, Options());
  }
  Attempt<Leases> try_acquire_all(const std::vector<std::string> &names, const Options &options) {
    const auto all = combine(names, options);
    std::optional<Lease> first = attempt(names.front(), all.get());
    return first ? std::optional(collect_leases(std::move(*first))) : std::nullopt;
  }
  Attempt<Leases> try_acquire_all(const std::vector<std::string> &names, std::error_code &code) {
    return try_acquire_all(names, Options(), code);
  }
  Attempt<Leases> try_acquire_all(const std::vector<std::string> &names, const Options &options,
                                  std::error_code &code) {
    return detail::caught(code, [&] { return try_acquire_all(names, options); });
  }

  /// Calls `job(lease)` if it is due on this host, and returns whether it has. Call this on each
  /// host at its start and then once in each period: the job runs that often, and runs never
  /// overlap. If the job throws, or its host dies, the next caller runs it. An outage throws.
  template <class Job>
  bool every(std::string_view name, std::chrono::milliseconds period, Job &&job) {
    return every(name, Options().every(period), std::forward<Job>(job));
  }
  /// The same with further options, which must have the period: `Options().every(1h).ttl(1min)`.
  template <class Job> bool every(std::string_view name, const Options &options, Job &&job) {
    std::optional<Lease> lease = try_acquire(name, options);
    if (!lease)
      return false;
    std::forward<Job>(job)(*lease);
    detail::throwing([&](auto error) { return fencelock_lease_mark_done(lease->handle(), error); });
    return true;
  }

  /// Takes over the lease that Lease::detach has turned into this text. Throws errc::lost if that
  /// lease has ended, or was adopted before.
  Lease adopt(std::string_view text) { return take_over(text, nullptr); }
  Lease adopt(std::string_view text, const Options &options) {
    return take_over(text, options.handle());
  }

  /// Follows the holder of a lock, without joining its queue. The token ends the watch's waits, and
  /// has to outlive it.
  LeaderWatch watch(std::string_view name) { return {handle(), name, nullptr}; }
  LeaderWatch watch(std::string_view name, const CancelToken &token) {
    return {handle(), name, token.handle()};
  }

  /// Ends every wait, releases every lease and closes the connections.
  void close() {
    detail::throwing([&](auto error) { return fencelock_client_close(handle(), error); });
  }
  /// As close(), but lets running work finish first: holders have `grace` to release their leases.
  void close(std::chrono::milliseconds grace) {
    detail::throwing([&](auto error) {
      return fencelock_client_close_within(handle(), detail::ms(grace), error);
    });
  }

  fencelock_client *handle() const noexcept { return handle_.get(); }

private:
  static Client connect_to(const char *url, const fencelock_client_options *options) {
    Client made;
    detail::throwing([&](auto error) { return made.open(url, options, error); });
    return made;
  }

  static Client connect_to(const char *url, const fencelock_client_options *options,
                           std::error_code &code) {
    Client made;
    detail::coded(code, [&] { return made.open(url, options, nullptr); });
    return made;
  }

  std::int32_t open(const char *url, const fencelock_client_options *options,
                    fencelock_error **error) {
    fencelock_client *made = nullptr;
    const auto status = fencelock_connect(url, options, &made, error);
    handle_.reset(made);
    return status;
  }

  Lease take(std::string_view name, std::optional<std::chrono::milliseconds> timeout,
             const fencelock_options *options) {
    fencelock_lease *lease = nullptr;
    detail::throwing([&](auto error) {
      return fencelock_acquire(handle(), name.data(), name.size(), detail::ms(timeout), options,
                               &lease, error);
    });
    return Lease(lease);
  }

  Lease take(std::string_view name, std::optional<std::chrono::milliseconds> timeout,
             const fencelock_options *options, std::error_code &code) {
    fencelock_lease *lease = nullptr;
    if (timeout && timeout->count() < 0)
      code = errc::invalid_argument;
    else
      detail::coded(code, [&] {
        return fencelock_acquire(handle(), name.data(), name.size(), detail::ms(timeout), options,
                                 &lease, nullptr);
      });
    return Lease(lease);
  }

  // Returns the options of the first lock, with the other locks added.
  detail::owned<fencelock_options, fencelock_options_free>
  combine(const std::vector<std::string> &names, const Options &each) {
    if (names.empty())
      throw error(FENCELOCK_INVALID_ARGUMENT, "the list of locks is empty; give at least one name");
    detail::owned<fencelock_options, fencelock_options_free> all(detail::made<fencelock_options>(
        [&](auto copy, auto error) { return fencelock_options_copy(each.handle(), copy, error); }));
    for (auto name = names.begin() + 1; name != names.end(); ++name)
      detail::throwing([&](auto error) {
        return fencelock_options_add_lock(all.get(), handle(), name->data(), name->size(),
                                          each.handle(), error);
      });
    return all;
  }

  // Builds the set from the lease of an acquire of several locks. fencelock_lease_next gives the
  // leases of the other locks.
  static Leases collect_leases(Lease first) {
    const auto take_next = [carrier = first.handle()](auto next, auto error) {
      return fencelock_lease_next(carrier, next, error);
    };
    std::vector<Lease> leases;
    for (Lease next = std::move(first); next.handle();
         next = Lease(detail::made<fencelock_lease>(take_next)))
      leases.push_back(std::move(next));
    return Leases(std::move(leases));
  }

  Lease take_over(std::string_view text, const fencelock_options *options) {
    return Lease(detail::made<fencelock_lease>([&](auto lease, auto error) {
      return fencelock_adopt(handle(), text.data(), text.size(), options, lease, error);
    }));
  }

  std::optional<Lease> attempt(std::string_view name, const fencelock_options *options,
                               std::error_code &code) {
    fencelock_lease *lease = nullptr;
    detail::coded(code, [&] {
      return fencelock_try_acquire(handle(), name.data(), name.size(), options, &lease, nullptr);
    });
    return lease ? std::optional<Lease>(lease) : std::nullopt;
  }

  std::optional<Lease> attempt(std::string_view name, const fencelock_options *options) {
    fencelock_lease *lease = nullptr;
    detail::throwing([&](auto error) {
      return fencelock_try_acquire(handle(), name.data(), name.size(), options, &lease, error);
    });
    return lease ? std::optional<Lease>(lease) : std::nullopt;
  }

  detail::owned<fencelock_client, fencelock_client_free> handle_;
};

/// Measurements of all clients of this process. They have a namespace of their own, so that their
/// common names don't clash with those of a program that has `using namespace fencelock`.
namespace measurements {

/// What the values of a series mean.
enum class kind : int {
  /// One value: the increase since the last take, which may be 0.
  counter = FENCELOCK_INSTRUMENT_COUNTER,
  /// One value in every take: the current value.
  level = FENCELOCK_INSTRUMENT_LEVEL,
  /// The values since the last take, or a random 2,000 of them.
  histogram = FENCELOCK_INSTRUMENT_HISTOGRAM,
};

/// A metric that fencelock records; an owned copy of a fencelock_instrument.
struct Instrument {
  explicit Instrument(const fencelock_instrument &from)
      : kind(static_cast<measurements::kind>(from.kind)), name(from.name), unit(from.unit),
        description(from.description), buckets(from.buckets, from.buckets + from.bucket_count) {}

  measurements::kind kind;
  std::string name, unit, description;
  std::vector<double> buckets;
};

/// The measurements of one instrument with one set of attributes.
struct Series {
  explicit Series(const fencelock_series &from)
      : instrument(*from.instrument), values(from.values, from.values + from.value_count) {
    for (std::size_t i = 0; i < from.attribute_count; i++) {
      const fencelock_field &attribute = from.attributes[i];
      attributes.emplace(attribute.name, std::string(attribute.text, attribute.text_len));
    }
  }

  Instrument instrument;
  std::map<std::string, std::string> attributes;
  std::vector<double> values;
};

} // namespace measurements

namespace detail {

// Copies every item that a C function passes to its callback. No exception unwinds through C.
template <class Owned, class Lent>
std::vector<Owned> collect(std::int32_t (*lend)(void (*)(void *, const Lent *), void *,
                                                fencelock_error **)) {
  struct state {
    std::vector<Owned> all;
    std::exception_ptr thrown;
  } collected;
  const auto add = [](void *userdata, const Lent *one) {
    try {
      static_cast<state *>(userdata)->all.emplace_back(*one);
    } catch (...) {
      static_cast<state *>(userdata)->thrown = std::current_exception();
    }
  };
  throwing([&](fencelock_error **error) { return lend(add, &collected, error); });
  if (collected.thrown)
    std::rethrow_exception(collected.thrown);
  return std::move(collected.all);
}

} // namespace detail

namespace measurements {

/// Starts or stops recording. Default false. Starting drops measurements that were not taken.
inline void measure(bool on) noexcept { fencelock_measure(on, nullptr); }

/// Returns the measurements since the last take, and the current value of every level. Call it
/// about once a second, from one place in the program: each measurement is returned once.
inline std::vector<Series> take() { return detail::collect<Series>(fencelock_take_measurements); }

/// Lists every instrument that fencelock has.
inline std::vector<Instrument> instruments() {
  return detail::collect<Instrument>(fencelock_list_instruments);
}

} // namespace measurements

} // namespace fencelock

#endif
